//! The members that the user names, and how to connect to them.

use wardkeep_client::{Member, Replicated, ReplicatedBuilder};
use wardkeep_proto::endpoint::{address, is_tls};
use wardkeep_tls::{Credentials, MemberTls};

use crate::config::{convert::with, proxy::ProxyFile};

/// The members of a proxy's settings, checked.
pub(crate) struct Given {
    pub(super) members: Vec<Member>,
    tls: Option<MemberTls>,
}

impl Given {
    /// `has_certificate`: the proxy has one of the fleet. Members are then taken for nodes, unless their TLS is set.
    pub(super) fn read(file: &ProxyFile, has_certificate: bool) -> Result<Self, String> {
        let ProxyFile { member_tls, member_ca, member_cert, member_key, member_server_name, .. } = file;
        let certificate = match (member_cert, member_key) {
            (Some(_), None) | (None, Some(_)) => {
                return Err("--member-cert and --member-key need each other".to_owned());
            }
            _ => member_cert.as_ref().zip(member_key.as_ref()),
        };
        let is_set =
            *member_tls || member_ca.is_some() || certificate.is_some() || member_server_name.is_some();
        if is_set && file.members.is_empty() {
            return Err("TLS is set for members, but there are none; add --member".to_owned());
        }
        let members = parse(&file.members, is_set || has_certificate)?;
        let is_needed = !has_certificate && members.iter().any(|it| it.uri.starts_with("https://"));
        if is_needed && !is_set && members.iter().any(|it| it.uri.starts_with("dns:")) {
            let what = "beside a member with https://, those with dns:/// get TLS, too; pass --member-tls, or run two proxies";
            return Err(what.to_owned());
        }
        let tls = (is_set || is_needed).then(|| {
            let tls = with(MemberTls::default(), member_ca.as_ref(), MemberTls::authority);
            let tls = with(tls, certificate, |tls, (chain, key)| tls.certificate(chain, key));
            with(tls, member_server_name.as_ref(), MemberTls::server_name)
        });
        tls.iter().try_for_each(MemberTls::check).map_err(|error| error.to_string())?;
        Ok(Self { members, tls })
    }

    /// Adds to a channel what it needs to connect to members and nodes.
    pub(super) fn connect(
        &self,
        channel: ReplicatedBuilder,
        fleet: Option<Credentials>,
    ) -> ReplicatedBuilder {
        with(with(channel, fleet, ReplicatedBuilder::tls), self.tls.clone(), ReplicatedBuilder::member_tls)
    }

    /// The same, for a channel that has no other settings.
    pub(super) fn connector(&self, fleet: Option<Credentials>) -> ReplicatedBuilder {
        self.connect(Replicated::builder(), fleet)
    }
}

/// Reads texts like `[SERVICE=]ADDRESS[,ADDRESS...]`. `has_tls` is for addresses without a scheme.
fn parse(texts: &[String], has_tls: bool) -> Result<Vec<Member>, String> {
    let mut members = Vec::<Member>::new();
    for text in texts {
        let (service, addresses) =
            text.split_once('=').map_or((None, &**text), |(it, rest)| (Some(it.trim()), rest));
        if service.is_some_and(|name| name.is_empty() || name.contains(['/', ' ', ':'])) {
            return Err(format!(
                "the member {text:?} does not begin with a service; write package.Service=HOST:PORT"
            ));
        }
        for one in addresses.split(',') {
            let new = member(one.trim(), has_tls).ok_or_else(|| {
                format!("{one:?} is not the address of a member; write HOST:PORT, https://HOST:PORT or dns:///HOST:PORT")
            })?;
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

fn member(text: &str, has_tls: bool) -> Option<Member> {
    let name = text.strip_prefix("dns:///");
    let uri = match name {
        None if text.contains("://") => address(text),
        _ => address(&format!("{}://{}", if has_tls { "https" } else { "http" }, name.unwrap_or(text))),
    };
    let uri = uri.ok().filter(|uri| uri.path_and_query().is_none_or(|path| path == "/"))?;
    let (host, authority) = (uri.host().filter(|host| !host.is_empty())?, uri.authority()?.as_str());
    let port = uri.port_u16().or((text.starts_with("https://") && authority == host).then_some(443))?;
    let scheme = if is_tls(&uri) { "https" } else { "http" };
    (port != 0 && !authority.contains('@')).then(|| match name {
        Some(_) => Member::new(text, format!("dns:///{host}:{port}")),
        None => Member::new(format!("{host}:{port}"), format!("{scheme}://{authority}")),
    })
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
            "unix:///a",
            "=a:1",
        ] {
            assert!(read(&[text], false).is_err(), "{text}");
        }
        assert!(read(&["a:1", "x.Y=a:1"], false).unwrap_err().contains("listed twice"));
    }
}
