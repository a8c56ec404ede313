//! What the flags of `up` add to its file.

use std::path::{Path, PathBuf};

use wardkeep_config::{
    protobuf::sources::ProtoFiles,
    proxy::{HttpArgs, MethodArgs, Protocol, ProxyFile},
    up::{FILE, Source},
};
use wardkeep_node::Describe as _;
use wardkeep_report::repeats::Declaring;

use crate::{cli::args::UpArgs, serve::absolute};

const WARD: &str = "app";

/// The file, and the ward that the flags describe.
pub(super) fn source(args: &UpArgs, working_folder: &Path) -> Result<Source, String> {
    let MethodArgs { safe, idempotent, proto, proto_path } = args.methods.clone();
    let HttpArgs { protocol, once, probe, http2, .. } = *args.http.clone();
    let file = args.config.clone().or_else(|| Path::new(FILE).exists().then(|| FILE.into()));
    let named_file = file.as_ref().map(|file| absolute(&working_folder.join(file)));
    let file = file.as_deref().map(absolute);
    let mut given = Vec::from_iter(args.observe.then_some("observe"));
    let mut given_for_proxy = [&given[..], &args.access_log.given(), &of_entrance(args).given()].concat();
    given.extend(args.http_listen.is_some().then_some("http_listen"));
    given_for_proxy.extend(args.listen.is_some().then_some("listen"));
    given_for_proxy.extend(args.affinity.is_some().then_some("affinity"));
    given_for_proxy.extend(protocol.is_some().then_some("protocol"));
    // The flag only adds to the list in the file.
    given_for_proxy.retain(|key| *key != "trusted_proxies");

    if args.command.is_empty() {
        return match file {
            None if !args.docker => Err(format!(
                "there is no {FILE} here; write one with `wardkeep init`, or name a program: wardkeep up -- python app.py"
            )),
            _ if !proto.is_empty() => {
                Err(format!("--proto is for a command; in {FILE}, write serve = {{ proto = [...] }}"))
            }
            _ if args.workers.is_some() => Err(format!(
                "--workers is for a command; in {FILE}, write serve = {{ workers = N }}, or use the label wardkeep.workers"
            )),
            _ if probe.is_some() || http2 => Err(format!(
                "--probe and --http2 are for a command; in {FILE}, write probe = {{ http = \"/healthz\" }}, or `http2` in `serve`"
            )),
            _ => Ok(Source {
                file,
                named_file,
                ward: None,
                services: None,
                safe,
                idempotent,
                once,
                protocol,
                given,
                given_for_proxy,
            }),
        };
    }
    let texts = |paths: &[PathBuf]| Vec::from_iter(paths.iter().map(|path| path.display().to_string()));
    let (protos, folders) = (texts(&proto), texts(&proto_path));
    if !proto.is_empty() {
        ProtoFiles { files: proto, import_paths: proto_path }.describe(Path::new(""))?;
    }
    let (name, command, copies) =
        (args.name.as_deref().unwrap_or(WARD), args.command.clone(), args.copies.unwrap_or(1));
    let port = !command.iter().any(|word| word.contains("{socket}"));
    let is_http = protocol == Some(Protocol::Http);
    if !is_http && (probe.is_some() || http2) {
        return Err("--probe and --http2 are for HTTP; add --protocol http".to_owned());
    }
    let speaks = if is_http { "http" } else { "grpc" };
    let mut ward = toml::toml! {
        name = name
        command = command
        copies = copies
        serve = { protocol = speaks, http2 = http2, port = port, proto = protos, proto_path = folders }
    };
    if let Some(stop_first) = args.stop_first
        && let Some(toml::Value::Table(serve)) = ward.get_mut("serve")
    {
        serve.insert("stop_first".to_owned(), stop_first.into());
    }
    if let Some(workers) = args.workers
        && let Some(toml::Value::Table(serve)) = ward.get_mut("serve")
    {
        serve.insert("workers".to_owned(), i64::from(workers.get()).into());
    }
    if let Some(path) = probe {
        ward.extend(toml::toml! { probe = { http = path } });
    }
    Ok(Source {
        file,
        named_file,
        ward: Some(ward),
        services: None,
        safe,
        idempotent,
        once,
        protocol,
        given,
        given_for_proxy,
    })
}

/// The flags for HTTP, without those that describe wards.
fn of_entrance(args: &UpArgs) -> HttpArgs {
    HttpArgs { protocol: None, once: Vec::new(), probe: None, http2: false, ..*args.http.clone() }
}

pub(super) fn add_to_proxy(args: &UpArgs, file: &mut ProxyFile) {
    file.affinity = args.affinity.clone().or(file.affinity.take());
    file.add_http_flags(of_entrance(args));
    args.access_log.clone().add_to(file);
}

/// How this user would say that a method may be repeated.
pub(super) fn declaring(args: &UpArgs) -> Declaring {
    if args.docker {
        Declaring::WithLabel
    } else if args.command.is_empty() {
        Declaring::InFile
    } else {
        Declaring::WithFlag
    }
}
