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
    let MethodArgs { safe, idempotent, .. } = args.methods.clone();
    let HttpArgs { protocol, once, .. } = *args.http.clone();
    let file = args.config.clone().or_else(|| Path::new(FILE).exists().then(|| FILE.into()));
    let named_file = file.as_ref().map(|file| absolute(&working_folder.join(file)));
    let file = file.as_deref().map(absolute);
    let mut given = Vec::from_iter(args.observe.then_some("observe"));
    let mut given_for_proxy = [&given[..], &args.access_log.given(), &of_entrance(args).given()].concat();
    given.extend(args.http_listen.is_some().then_some("http_listen"));
    given_for_proxy.extend(args.listen.is_some().then_some("listen"));
    given_for_proxy.extend(args.affinity.is_some().then_some("affinity"));
    given_for_proxy.extend(args.policy.is_some().then_some("policy"));
    given_for_proxy.extend(args.attempts.is_some().then_some("attempts"));
    given_for_proxy.extend(protocol.is_some().then_some("protocol"));
    // The flag only adds to the list in the file.
    given_for_proxy.retain(|key| *key != "trusted_proxies");

    let ward = if args.command.is_empty() {
        if file.is_none() && !args.docker {
            return Err(format!(
                "there is no {FILE} here; write one with `wardkeep init`, or name a program: wardkeep up -- python app.py"
            ));
        }
        refuse_flags_of_command(args)?;
        None
    } else {
        Some(ward_of_command(args)?)
    };
    Ok(Source {
        file,
        named_file,
        ward,
        services: None,
        safe,
        idempotent,
        once,
        protocol,
        given,
        given_for_proxy,
    })
}

fn refuse_flags_of_command(args: &UpArgs) -> Result<(), String> {
    if !args.methods.proto.is_empty() {
        Err(format!("--proto is for a command; in {FILE}, write serve = {{ proto = [...] }}"))
    } else if args.workers.is_some() {
        Err(format!(
            "--workers is for a command; in {FILE}, write serve = {{ workers = N }}, or use the label wardkeep.workers"
        ))
    } else if args.http.probe.is_some() || args.http.http2 {
        Err(format!(
            "--probe and --http2 are for a command; in {FILE}, write probe = {{ http = \"/healthz\" }}, or `http2` in `serve`"
        ))
    } else {
        Ok(())
    }
}

/// The keys of the `[[ward]]` that the command line stands for.
fn ward_of_command(args: &UpArgs) -> Result<toml::Table, String> {
    let MethodArgs { proto, proto_path, .. } = &args.methods;
    let HttpArgs { protocol, probe, http2, .. } = &*args.http;
    if !proto.is_empty() {
        ProtoFiles { files: proto.clone(), import_paths: proto_path.clone() }.describe(Path::new(""))?;
    }
    if *protocol != Some(Protocol::Http) && (probe.is_some() || *http2) {
        return Err("--probe and --http2 are for HTTP; add --protocol http".to_owned());
    }

    let texts = |paths: &[PathBuf]| Vec::from_iter(paths.iter().map(|path| path.display().to_string()));
    let mut serve = toml::toml! {
        protocol = (if *protocol == Some(Protocol::Http) { "http" } else { "grpc" })
        http2 = (*http2)
        port = (!args.command.iter().any(|word| word.contains("{socket}")))
        proto = (texts(proto))
        proto_path = (texts(proto_path))
    };
    serve.extend(args.stop_first.map(|it| ("stop_first".to_owned(), it.into())));
    serve.extend(args.workers.map(|it| ("workers".to_owned(), i64::from(it.get()).into())));
    let mut ward = toml::toml! {
        name = (args.name.as_deref().unwrap_or(WARD))
        command = (args.command.clone())
        copies = (args.copies.unwrap_or(1))
        serve = serve
    };
    if let Some(path) = probe {
        ward.extend(toml::toml! { probe = { http = (path.as_str()) } });
    }
    Ok(ward)
}

/// The flags for HTTP, without those that describe wards.
fn of_entrance(args: &UpArgs) -> HttpArgs {
    HttpArgs { protocol: None, once: Vec::new(), probe: None, http2: false, ..*args.http.clone() }
}

pub(super) fn add_to_proxy(args: &UpArgs, file: &mut ProxyFile) {
    file.affinity = args.affinity.clone().or(file.affinity.take());
    file.policy = args.policy.or(file.policy);
    file.attempts = args.attempts.or(file.attempts);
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
