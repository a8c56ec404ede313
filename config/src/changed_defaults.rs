//! What the safe defaults change for a project that has run with wardkeep 0.1, each with the key that restores it.

use crate::{file::WardEntry, proxy::ProxyFile, up::Settings};

/// One line for each change.
pub fn of(settings: &Settings) -> Vec<String> {
    let wards = &settings.node.0.ward;
    let mut lines = Vec::new();
    for ward in wards {
        lines.extend(of_ward(ward).into_iter().map(|change| format!("{}: {change}", ward.name)));
    }
    lines.extend(of_proxy(&settings.proxy));
    if wards.iter().any(|ward| ward.serve.is_some()) {
        lines.push("each deploy is watched for 10 minutes, and goes back if it fails; to do without, pass --watch 0s".to_owned());
    }
    lines
}

fn of_ward(ward: &WardEntry) -> Vec<&'static str> {
    let mut changes = Vec::new();
    if ward.user.is_some() {
        changes.push(
            "with `user`, it inherits only PATH, the locale and TZ; give it others in `env` or `env_file`",
        );
    }
    let Some(serve) = ward.serve.as_ref().filter(|_| !ward.is_only_watched()) else { return changes };

    let is_container = ward.engine.is_some();
    if serve.stop_first.is_none() && ward.copies.unwrap_or(1) == 1 && serve.address.is_none() {
        changes.push(if is_container {
            "with one replica, a deploy stops it first and has no trial; if it may run twice, add the label wardkeep.stop_first: \"false\""
        } else {
            "its only copy stops before the next starts, and its deploys have no trial; if it may run twice, write serve.stop_first = false"
        });
    }
    let has_port = ward.is_http() || serve.port || ward.command.iter().any(|word| word.contains("{port}"));
    if has_port && !serve.open_port && serve.address.is_none() && !is_container {
        changes.push("other machines cannot reach the ports of its copies; if they have to, write serve.open_port = true");
    }
    if !ward.is_http() {
        changes.push("idempotent methods are retried, but not hedged; name those that only read, as in safe = [\"*/Get*\"]");
    } else if ward.safe.is_empty() {
        changes.push(
            "a GET with a token in its address is sent once, and a deploy tries only cacheable pages and no cookies; name paths that only read, as in safe = [\"/items/*\"]",
        );
    }
    changes
}

fn of_proxy(proxy: &ProxyFile) -> Option<String> {
    let line = "a front proxy on this machine is trusted; if there is none, write trusted_proxies = [] under [proxy]";
    ((proxy.takes_http() || proxy.has_labelled_ports) && proxy.trusted_proxies.is_none())
        .then(|| line.to_owned())
}
