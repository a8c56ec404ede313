//! The members that the user names, and how to connect to them.
//!
//! From here on, `client/src/roster/` keeps them up to date.

use std::net::{IpAddr, SocketAddr};

use wardkeep_client::{Member, ReplicatedBuilder};
use wardkeep_config::{convert::with, protobuf::sources::ProtoFiles, proxy::ProxyFile};
use wardkeep_node::Describe as _;
use wardkeep_proto::endpoint::{address, is_tls};
use wardkeep_tls::{Credentials, MemberTls};

use super::{http::members::offer_http, learn::Descriptors};

/// The longest path or abstract name of a Unix socket on Linux.
const MAX_SOCKET_BYTES: usize = 107;

/// The port of an address with TLS that has none.
const TLS_PORT: u16 = 443;

const FORMS: &str = "write HOST:PORT, https://HOST:PORT, dns:///HOST:PORT or unix:PATH";

/// The members of a proxy's settings, checked.
pub struct Given {
    pub(super) members: Vec<Member>,
    tls: Option<MemberTls>,
    /// From the user's `.proto` files, for members that have no reflection.
    pub(super) descriptors: Descriptors,
}

impl Given {
    /// `has_certificate`: the proxy has one of the fleet. Members are then taken for nodes, unless their TLS is set.
    pub(super) fn read(file: &ProxyFile, has_certificate: bool) -> Result<Self, String> {
        let ProxyFile { member_tls, member_ca, member_cert, member_key, member_server_name, .. } = file;
        if member_cert.is_some() != member_key.is_some() {
            return Err("--member-cert and --member-key need each other".to_owned());
        }
        let certificate = member_cert.as_ref().zip(member_key.as_ref());
        let is_set =
            *member_tls || member_ca.is_some() || certificate.is_some() || member_server_name.is_some();
        if is_set && file.members.is_empty() {
            return Err("TLS is set for members, but there are none; add --member".to_owned());
        }
        let has_certificate = has_certificate && !file.is_http();
        let mut members = parse(&file.members, is_set || has_certificate)?;
        if file.workers.is_some() && members.is_empty() {
            return Err(
                "workers is for members; add --member, or write serve = { workers = N } in a ward".to_owned()
            );
        }
        if file.max_wait.is_some() && file.workers.is_none() {
            return Err("max_wait is for the queue of members; set workers, too".to_owned());
        }
        members =
            members.into_iter().map(|member| with(member, file.workers, Member::with_workers)).collect();
        if file.is_http() {
            offer_http(&mut members)?;
        }
        if is_set && members.iter().all(|it| it.uri.starts_with("unix")) {
            return Err(
                "TLS is set for members, but Unix sockets have none; remove the TLS settings".to_owned()
            );
        }
        let is_needed = !has_certificate && members.iter().any(|it| it.uri.starts_with("https://"));
        if is_needed && !is_set && members.iter().any(|it| it.uri.starts_with("dns:")) {
            let what = "beside a member with https://, those with dns:/// get TLS, too; pass --member-tls, or run two proxies";
            return Err(what.to_owned());
        }
        let tls = (is_set || is_needed).then(|| {
            let tls = with(MemberTls::default(), member_ca.as_ref(), MemberTls::authority);
            let tls = if file.is_http() && !file.http2 { tls.for_http1() } else { tls };
            let tls = with(tls, certificate, |tls, (chain, key)| tls.certificate(chain, key));
            with(tls, member_server_name.as_ref(), MemberTls::server_name)
        });
        tls.iter().try_for_each(MemberTls::check).map_err(|error| error.to_string())?;
        let mut descriptors = Descriptors::new();
        if !file.proto.is_empty() {
            let files = ProtoFiles { files: file.proto.clone(), import_paths: file.proto_path.clone() };
            let (encoded, services) = files.describe(std::path::Path::new(""))?;
            descriptors.extend(services.into_iter().map(|service| (service, encoded.clone())));
        }
        Ok(Self { members, tls, descriptors })
    }

    /// Adds to a channel what it needs to connect to members and nodes.
    pub(super) fn connect(
        &self,
        channel: ReplicatedBuilder,
        fleet: Option<Credentials>,
    ) -> ReplicatedBuilder {
        with(with(channel, fleet, ReplicatedBuilder::tls), self.tls.clone(), ReplicatedBuilder::member_tls)
    }
}

/// Reads texts like `[SERVICE=]ADDRESS[,ADDRESS...]`. `has_tls` is for addresses without a scheme.
fn parse(texts: &[String], has_tls: bool) -> Result<Vec<Member>, String> {
    let mut members = Vec::<Member>::new();
    for text in texts {
        let (service, addresses) = match text.split_once('=') {
            // The path of a socket may have one, too.
            Some((service, addresses)) if !service.contains(':') => (Some(service.trim()), addresses),
            _ => (None, text.as_str()),
        };
        if service.is_some_and(|name| name.is_empty() || name.contains(['/', ' '])) {
            return Err(format!(
                "the member {text:?} does not begin with a service; write package.Service=HOST:PORT, or for HTTP example.com=HOST:PORT"
            ));
        }
        for new in list(addresses.trim(), has_tls)? {
            let new = with(new, service, Member::offering);
            match members.iter_mut().find(|known| known.name == new.name) {
                None => members.push(new),
                Some(known)
                    if known.uri == new.uri && known.takes_any_service() == new.takes_any_service() =>
                {
                    known.offers.extend(new.offers);
                }
                Some(_) => {
                    return Err(format!(
                        "the member {} is listed twice, in different ways; keep one",
                        new.name
                    ));
                }
            }
        }
    }
    Ok(members)
}

/// Reads addresses with commas between them, in the forms of gRPC's `doc/naming.md`.
fn list(text: &str, has_tls: bool) -> Result<Vec<Member>, String> {
    let mut members = Vec::new();
    // `ipv4:` and `ipv6:` stand in front of a whole list.
    let mut family = None;
    for one in text.split(',').map(str::trim) {
        // In `dns:53`, the word is the name of a host.
        let scheme = one.split_once(':').filter(|(_, rest)| rest.parse::<u16>().is_err());
        let member = match scheme {
            Some((scheme @ ("unix" | "unix-abstract"), path)) => socket(scheme, path),
            Some(("dns", name)) => dns(name, has_tls),
            Some((scheme @ ("ipv4" | "ipv6"), address)) => {
                family = Some(scheme);
                ip(scheme, address, has_tls)
            }
            _ => match family {
                Some(scheme) => ip(scheme, one, has_tls).or_else(|why| host(one, has_tls).map_err(|_| why)),
                None => host(one, has_tls),
            },
        };
        members.push(member.map_err(|why| format!("{one:?} is not the address of a member; {why}"))?);
    }
    Ok(members)
}

/// `unix:PATH`, `unix:///PATH` or `unix-abstract:NAME`.
fn socket(scheme: &str, path: &str) -> Result<Member, &'static str> {
    let path = match path.strip_prefix("//").filter(|_| scheme == "unix") {
        Some(absolute) if absolute.starts_with('/') => absolute,
        Some(_) => return Err("write unix:RELATIVE/PATH, or unix:///ABSOLUTE/PATH with three slashes"),
        None => path,
    };
    if path.is_empty() || path.len() > MAX_SOCKET_BYTES {
        return Err("the path of a socket must have 1 to 107 bytes");
    }
    // Only a URI with an empty authority can have a path that begins with two slashes.
    let uri = if scheme == "unix" && path.starts_with("//") {
        format!("unix://{path}")
    } else {
        format!("{scheme}:{path}")
    };
    Ok(Member::new(&uri, &uri))
}

/// What follows `dns:`.
fn dns(name: &str, has_tls: bool) -> Result<Member, &'static str> {
    let name = name.strip_prefix("///").unwrap_or(name);
    if name.starts_with("//") {
        return Err(
            "names are looked up with the system's resolver, so write dns:///HOST:PORT with three slashes",
        );
    }
    if name.contains("://") {
        return Err(FORMS);
    }
    let uri = format!("dns:///{}", host(name, has_tls)?.name);
    Ok(Member::new(&uri, &uri))
}

/// An address of a list that begins with `ipv4:` or `ipv6:`.
fn ip(scheme: &str, text: &str, has_tls: bool) -> Result<Member, &'static str> {
    let without_port = || text.trim_matches(['[', ']']).parse::<IpAddr>().ok().filter(|_| has_tls);
    let address = text.parse::<SocketAddr>().ok().or_else(|| Some((without_port()?, TLS_PORT).into()));
    match address {
        Some(address) if address.is_ipv4() == (scheme == "ipv4") => host(&address.to_string(), has_tls),
        _ => Err("write ipv4:10.0.0.1:PORT or ipv6:[fd00::1]:PORT"),
    }
}

/// `HOST:PORT`, with or without `http://` or `https://`.
fn host(text: &str, has_tls: bool) -> Result<Member, &'static str> {
    let uri = if text.contains("://") {
        address(text)
    } else {
        address(&format!("{}://{text}", if has_tls { "https" } else { "http" }))
    };
    let uri = uri.ok().filter(|uri| uri.path_and_query().is_none_or(|path| path == "/")).ok_or(FORMS)?;
    let host = uri.host().filter(|host| !host.is_empty()).ok_or(FORMS)?;
    let authority = uri.authority().ok_or(FORMS)?.as_str();
    let port = uri.port_u16().or((is_tls(&uri) && authority == host).then_some(TLS_PORT)).ok_or(FORMS)?;
    if port == 0 || authority.contains('@') {
        return Err(FORMS);
    }
    let scheme = if is_tls(&uri) { "https" } else { "http" };
    Ok(Member::new(format!("{host}:{port}"), format!("{scheme}://{authority}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(texts: &[&str], has_tls: bool) -> Result<Vec<String>, String> {
        let show = |it: Member| format!("{} {} {}", it.name, it.uri, it.offers.len());
        Ok(parse(&Vec::from_iter(texts.iter().map(|it| it.to_string())), has_tls)?
            .into_iter()
            .map(show)
            .collect())
    }

    #[test]
    fn addresses_are_read_as_people_write_them() {
        let texts = ["a:1, [::1]:2", "https://b/", "x.Y=dns:///c:3", "x.Z=dns:///c:3", "http://a:1"];
        let members =
            ["a:1 http://a:1 0", "[::1]:2 http://[::1]:2 0", "b:443 https://b 0", "dns:///c:3 dns:///c:3 2"];
        assert_eq!(read(&texts, false).unwrap(), members);
        assert_eq!(read(&["a:1", "http://b:1"], true).unwrap(), ["a:1 https://a:1 0", "b:1 http://b:1 0"]);
    }

    #[test]
    fn the_forms_of_grpcs_naming_document_are_read() {
        let names = |text: &str, has_tls| {
            let members = parse(&[text.to_owned()], has_tls).unwrap();
            Vec::from_iter(members.into_iter().map(|it| it.uri)).join(" ")
        };
        for (text, uris) in [
            (
                "unix:a.sock,unix:/b,unix:///c=d,unix-abstract:e",
                "unix:a.sock unix:/b unix:/c=d unix-abstract:e",
            ),
            ("x.Y=unix:/a", "unix:/a"),
            ("dns:a:1,dns:///[::1]:2", "dns:///a:1 dns:///[::1]:2"),
            ("ipv4:10.0.0.1:1,10.0.0.2:2", "http://10.0.0.1:1 http://10.0.0.2:2"),
            ("ipv6:[::1]:1,[::2]:2", "http://[::1]:1 http://[::2]:2"),
            ("dns:53,unix:1", "http://dns:53 http://unix:1"),
        ] {
            assert_eq!(names(text, false), uris);
        }
        assert_eq!(
            names("dns:///a,b,ipv6:::1,::2", true),
            "dns:///a:443 https://b https://[::1]:443 https://[::2]:443"
        );
    }

    #[test]
    fn what_cannot_work_is_refused() {
        for text in [
            "",
            "a",
            ":1",
            "a:0",
            "a:99999",
            "https://a:x",
            "a:1/x",
            "u@a:1",
            "dns:///a",
            "dns://s/a:1",
            "unix:",
            "unix://a/b",
            "unix-abstract:",
            &format!("unix:/{}", "a".repeat(107)),
            "ipv4:a:1",
            "ipv4:[::1]:1",
            "ipv4:10.0.0.1",
            "ipv6:::1",
            "vsock:3:1",
            "xds:///a",
            "=a:1",
        ] {
            assert!(read(&[text], false).is_err(), "{text}");
        }
        assert!(read(&["a:1", "x.Y=a:1"], false).unwrap_err().contains("listed twice"));
    }
}
