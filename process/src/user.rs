//! The user that a program runs as. Names come from `/etc/passwd` and `/etc/group`: the system's functions load plugins,
//! which a static program cannot do.

use std::fs;

use nix::unistd::{Gid, Uid, getegid, geteuid};
use procfs::process::Process;
use tokio::process::Command;
use wardkeep_server::{peer::user_name, process_state::switch_user};

/// What it takes to start a program as another user, to reach its socket, and to stop it. See capabilities(7).
const CAPABILITIES: [(u8, &str); 5] =
    [(0, "CHOWN"), (1, "DAC_OVERRIDE"), (5, "KILL"), (6, "SETGID"), (7, "SETUID")];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// Its name, or else its number.
    pub(crate) name: String,
    pub uid: u32,
    pub gid: u32,
    groups: Vec<u32>,
    home: String,
}

fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().map(|line| Vec::from_iter(line.split(':'))).filter(|row| row.len() >= 4)
}

/// The highest number means "no change" to the kernel.
fn number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|id| *id != u32::MAX)
}

/// Whether another user gets this variable of the node, as under sudo. The rest may be root's secrets.
fn is_inherited(name: &str) -> bool {
    ["PATH", "LANG", "LANGUAGE", "TZ"].contains(&name) || name.starts_with("LC_")
}

impl User {
    /// Looks up `USER` or `USER:GROUP`, and checks that this process may switch to it.
    pub(crate) fn named(text: &str) -> Result<Self, String> {
        let [users, groups] =
            ["/etc/passwd", "/etc/group"].map(|file| fs::read_to_string(file).unwrap_or_default());
        let user = Self::find(text, &users, &groups)?;
        if user.is_ours() {
            return Ok(user);
        }
        if !geteuid().is_root() {
            let own = user_name(geteuid().as_raw());
            return Err(format!(
                "the node runs as {own}, so it cannot switch to {text}; run it as root, or remove `user`"
            ));
        }
        let held = Process::myself().and_then(|us| us.status()).map_or(u64::MAX, |status| status.capeff);
        let missing =
            Vec::from_iter(CAPABILITIES.iter().filter(|(bit, _)| held >> bit & 1 == 0).map(|it| it.1));
        if !missing.is_empty() {
            let missing = missing.join(", ");
            return Err(format!(
                "the node cannot switch to {text}; give it the capabilities {missing}, or remove `user`"
            ));
        }
        Ok(user)
    }

    fn find(text: &str, users: &str, groups: &str) -> Result<Self, String> {
        let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
        let row = rows(users).find(|row| row[0] == user).or_else(|| rows(users).find(|row| row[2] == user));
        let field = |at: usize| row.as_ref().and_then(|row| row.get(at).copied());
        let uid = number(field(2).unwrap_or(user)).ok_or_else(|| {
            format!("/etc/passwd has no user {user:?}; create it, or write numbers such as \"1000:1000\"")
        })?;
        let gid = match group {
            Some(group) => number(rows(groups).find(|row| row[0] == group).map_or(group, |row| row[2]))
                .ok_or_else(|| {
                    format!("/etc/group has no group {group:?}; create it, or write its number")
                })?,
            None => field(3).and_then(number).ok_or_else(|| {
                format!("/etc/passwd has no user {uid}; add a group, as in \"{uid}:{uid}\"")
            })?,
        };
        let name = field(0).unwrap_or(user);
        let of_member = rows(groups).filter(|row| row[3].split(',').any(|member| member == name));
        let groups = std::iter::once(gid).chain(of_member.filter_map(|row| number(row[2]))).collect();
        Ok(Self { name: name.to_owned(), uid, gid, groups, home: field(5).unwrap_or("/").to_owned() })
    }

    fn is_ours(&self) -> bool {
        (self.uid, self.gid) == (geteuid().as_raw(), getegid().as_raw())
    }

    /// The variables of a login.
    pub(crate) fn variables(&self) -> [(&str, &str); 3] {
        [("HOME", &self.home), ("USER", &self.name), ("LOGNAME", &self.name)]
    }

    /// Makes the command run as this user, with the variables of a login.
    pub fn apply(&self, command: &mut Command) {
        if !self.is_ours() {
            command
                .env_clear()
                .envs(std::env::vars_os().filter(|(name, _)| is_inherited(&name.to_string_lossy())));
            let groups = self.groups.iter().copied().map(Gid::from_raw).collect();
            switch_user(command.as_std_mut(), Uid::from_raw(self.uid), Gid::from_raw(self.gid), groups);
        }
        command.envs(self.variables());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(text: &str) -> Result<(String, u32, Vec<u32>, String), String> {
        let users = "root:x:0:0::/root:/bin/sh\n\napp:x:100:101::/srv/app:/bin/false\n";
        let user = User::find(text, users, "app:x:101:\nssl:x:7:other,app\nwww:x:33:apple\n")?;
        Ok((user.name, user.uid, user.groups, user.home))
    }

    #[test]
    fn a_user_is_a_name_or_a_number_and_has_its_groups() {
        let app = |groups: &[u32]| Ok(("app".to_owned(), 100, groups.to_vec(), "/srv/app".to_owned()));
        assert_eq!(
            [find("app"), find("100"), find("app:www")],
            [app(&[101, 7]), app(&[101, 7]), app(&[33, 7])]
        );
        assert_eq!(find("500:600"), Ok(("500".to_owned(), 500, vec![600], "/".to_owned())));
    }

    #[test]
    fn nothing_unknown_ends_up_with_the_rights_of_root() {
        for (text, says) in [
            ("ap", "no user \"ap\""),
            ("", "no user \"\""),
            ("4294967295:1", "no user"),
            ("app:", "no group \"\""),
            ("500", "add a group, as in \"500:500\""),
        ] {
            assert!(find(text).unwrap_err().contains(says), "{text}");
        }
    }
}
