//! Hashes by which equal failures are recognized and grouped.

use std::borrow::Cow;

use sha2::{Digest as _, Sha256};

use crate::v1;

/// Prefix of group hashes made by this version of the rule.
pub const GROUP_HASH_VERSION: &str = "g1";

/// Prefix of exact hashes made by this version of the rule.
pub const EXACT_HASH_VERSION: &str = "e1";

/// Our files and folders that have moved, and where they were. Their errors keep their groups. The first match counts.
const MOVED: [(&str, &str); 12] = [
    ("node/src/serving/forward/faults.rs", "node/src/serving/forward.rs"),
    ("node/src/serving/forward/http.rs", "node/src/serving/forward/envelope.rs"),
    ("wardkeep-config/src/", "supervisor/src/config/"),
    ("wardkeep-console/src/operator/", "supervisor/src/operator/"),
    ("wardkeep-console/src/", "supervisor/src/console/"),
    ("wardkeep-containers/src/", "supervisor/src/compose/"),
    ("wardkeep-daemon/src/", "supervisor/src/"),
    ("wardkeep-process/src/", "node/src/process/"),
    ("wardkeep-proxy/src/lib.rs", "supervisor/src/proxy/mod.rs"),
    ("wardkeep-proxy/src/", "supervisor/src/proxy/"),
    ("wardkeep-report/src/", "supervisor/src/report/"),
    ("wardkeep-transport/src/", "client/src/"),
];

/// Users have crates with these names, too. So in a site, ours keep the prefix `wardkeep-`.
const COMMON_NAMES: [&str; 9] =
    ["balance", "config", "console", "containers", "daemon", "process", "proxy", "report", "transport"];

/// The hash by which errors are grouped. The same failure has the same hash in any build and on any machine.
/// It is `g1-` and the first 16 hex digits of SHA-256 over the domain, the reason and the logical site where
/// the error occurred, each followed by a zero byte. Line numbers, IDs, times and texts are not included.
///
/// The site is the source file, so the hash changes when code moves to another file. Functions would be more
/// lasting, but a release binary does not know their names at this point.
///
/// For the exceptions of a program that serves gRPC, its node adds the words of the message as a fourth part.
pub fn group_hash(error: &v1::Error) -> String {
    group_hash_with(error, None)
}

pub(crate) fn group_hash_with(error: &v1::Error, cause: Option<&str>) -> String {
    let origin = error.hops.last().and_then(|hop| hop.sites.first()).map(|site| first_path(&site.file));
    let mut hasher = Sha256::new();
    for part in [error.domain.as_str(), error.kind.as_str()].into_iter().chain(origin.as_deref()).chain(cause)
    {
        hasher.update(part.as_bytes());
        hasher.update([0]);
    }
    short(GROUP_HASH_VERSION, hasher)
}

/// The path under which a file was first released.
fn first_path(site: &str) -> Cow<'_, str> {
    let moved = MOVED.iter().find_map(|(now, before)| Some(format!("{before}{}", site.strip_prefix(now)?)));
    moved.map_or(Cow::Borrowed(site), Cow::Owned)
}

/// The hash of a failure at one place of one build. It is `e1-` and the first 16 hex digits of SHA-256 over
/// the build ID, a zero byte, and the frame addresses where the error occurred: innermost first, eight bytes
/// each, little-endian. Empty if no addresses are known.
pub fn exact_hash(error: &v1::Error) -> String {
    let Some(hop) = error.hops.last().filter(|hop| !hop.frames.is_empty()) else { return String::new() };
    let mut hasher = Sha256::new();
    hasher.update(hop.build_id.as_bytes());
    hasher.update([0]);
    for frame in &hop.frames {
        hasher.update(frame.to_le_bytes());
    }
    short(EXACT_HASH_VERSION, hasher)
}

fn short(version: &str, hasher: Sha256) -> String {
    format!("{version}-{}", hex(&hasher.finalize()[..8]))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// Removes from a source path what differs between machines, releases and ways to fetch a crate. The result
/// begins with the crate's folder, without its version. For a package at the root of its workspace, the
/// compiler reports no folder, so the path begins with `src`.
///
/// ```
/// use wardkeep_proto::error::logical_site;
/// assert_eq!(logical_site("/home/a/.cargo/registry/src/index/h2-0.4.20/src/server.rs"), "h2/src/server.rs");
/// assert_eq!(logical_site("node/src/host.rs"), "node/src/host.rs");
/// ```
pub fn logical_site(file: &str) -> String {
    site_beside(file, file!())
}

/// `this_file` shows where our other crates are, unless they come from a registry.
fn site_beside(file: &str, this_file: &str) -> String {
    if let Some(repository) = this_file.strip_suffix("proto/src/error/hash.rs")
        && let Some(path) = file.strip_prefix(repository)
        && path.split_once("/src/").is_some_and(|(folder, _)| COMMON_NAMES.contains(&folder))
    {
        return format!("wardkeep-{path}");
    }

    let mut parts: Vec<&str> = file.split(['/', '\\']).filter(|p| !p.is_empty()).collect();
    // A crate at the root of a git repository gets the repository's name. Its folder is named after the
    // revision.
    if let Some(at) = parts.iter().rposition(|p| *p == "checkouts").filter(|at| parts.len() > at + 3) {
        let repository = parts[at + 1].rsplit_once('-').map_or(parts[at + 1], |(name, _)| name);
        parts.drain(..at + 2);
        parts[0] = repository;
    }
    // Generated code is in the build folder of its crate: `build/CRATE-HASH/out/file.rs`.
    if let Some(at) =
        parts.iter().rposition(|p| *p == "out").filter(|at| *at >= 2 && parts[at - 2] == "build")
    {
        let krate = parts[at - 1].rsplit_once('-').map_or(parts[at - 1], |(name, _)| name);
        return format!("{krate}/{}", parts[at..].join("/"));
    }
    let before =
        |roots: &[&str]| parts.iter().rposition(|p| roots.contains(p)).and_then(|i| i.checked_sub(1));
    let Some(krate) = before(&["src"]).or_else(|| before(&["tests", "examples", "benches"])) else {
        return parts.join("/");
    };
    let name = match without_version(parts[krate]) {
        // Our folders are named differently than the crates we publish.
        "wardkeep" => "supervisor",
        name => name.strip_prefix("wardkeep-").filter(|it| !COMMON_NAMES.contains(it)).unwrap_or(name),
    };
    format!("{name}/{}", parts[krate + 1..].join("/"))
}

/// `h2-0.4.20-rc.1` -> `h2`.
fn without_version(name: &str) -> &str {
    let is_version = |text: &str| {
        let mut parts = text.splitn(3, '.');
        let mut number =
            || parts.next().is_some_and(|p| !p.is_empty() && p.bytes().all(|b| b.is_ascii_digit()));
        number() && number() && parts.next().is_some_and(|p| p.starts_with(|c: char| c.is_ascii_digit()))
    };
    let cut = name.match_indices('-').find(|(at, _)| is_version(&name[at + 1..]));
    cut.map_or(name, |(at, _)| &name[..at])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(kind: &str, file: &str, line: u32) -> v1::Error {
        let sites = vec![v1::Site { file: logical_site(file), line }];
        v1::Error {
            domain: "d".into(),
            kind: kind.into(),
            hops: vec![v1::Hop { sites, ..Default::default() }],
            ..Default::default()
        }
    }

    #[test]
    fn the_same_failure_has_the_same_hash_on_another_machine_and_line() {
        let here = group_hash(&error("K", "/home/a/.cargo/registry/src/x/h2-0.4.20/src/a.rs", 10));
        let there = group_hash(&error("K", "/opt/b/registry/src/y/h2-0.4.21/src/a.rs", 12));
        assert_eq!(here, there);
        assert!(here.starts_with("g1-"));
        assert_eq!(here.len(), 19);
    }

    #[test]
    fn a_crate_has_one_name_however_it_was_fetched() {
        for (file, site) in [
            ("/c/registry/src/x/h2-0.4.20-rc.1/src/a.rs", "h2/src/a.rs"),
            ("/c/registry/src/x/foo-2d-1.0.0+b-1/src/a.rs", "foo-2d/src/a.rs"),
            ("/c/registry/src/x/wardkeep-node-0.1.0/src/host.rs", "node/src/host.rs"),
            ("/c/registry/src/x/wardkeep-0.1.0/src/serve.rs", "supervisor/src/serve.rs"),
            ("/c/git/checkouts/shelf-0123456789abcdef/1a2b3c4/src/lib.rs", "shelf/src/lib.rs"),
            ("/c/git/checkouts/ward-keep-0123456789abcdef/1a2b3c4/src/lib.rs", "ward-keep/src/lib.rs"),
            ("/c/git/checkouts/many-0123456789abcdef/1a2b3c4/one/src/lib.rs", "one/src/lib.rs"),
            ("node/src/tests/mod.rs", "node/src/tests/mod.rs"),
            ("/src/app/tests/it.rs", "app/tests/it.rs"),
            ("C:\\work\\node\\src\\host.rs", "node/src/host.rs"),
            ("/w/target/debug/build/my-shelf-83edf8bd74bd64f2/out/shelf.v1.rs", "my-shelf/out/shelf.v1.rs"),
            ("src/main.rs", "src/main.rs"),
            ("", ""),
        ] {
            assert_eq!(logical_site(file), site, "{file}");
        }
    }

    #[test]
    fn our_moved_files_keep_their_paths_and_so_do_crates_of_users_with_the_same_names() {
        let path = |file: &str, this_file: &str| first_path(&site_beside(file, this_file)).into_owned();
        for (proto, proxy) in [
            ("/c/registry/src/x/wardkeep-proto-0.1.2", "/c/registry/src/x/wardkeep-proxy-0.1.2"),
            ("/c/git/checkouts/wardkeep-01/1a/proto", "/c/git/checkouts/wardkeep-01/1a/proxy"),
            ("vendor/wardkeep-proto", "vendor/wardkeep-proxy"),
            ("wardkeep/proto", "wardkeep/proxy"),
        ] {
            let this_file = format!("{proto}/src/error/hash.rs");
            assert_eq!(path(&format!("{proxy}/src/route.rs"), &this_file), "supervisor/src/proxy/route.rs");
            for of_user in ["proxy/src/route.rs", "config/src/lib.rs"] {
                assert_eq!(path(of_user, &this_file), of_user);
            }
        }
        assert_eq!(path("daemon/src/epoch.rs", file!()), "supervisor/src/epoch.rs");
    }

    #[test]
    fn another_kind_or_file_has_another_hash() {
        let base = group_hash(&error("K", "node/src/a.rs", 1));
        assert_ne!(base, group_hash(&error("L", "node/src/a.rs", 1)));
        assert_ne!(base, group_hash(&error("K", "node/src/b.rs", 1)));
    }
}
