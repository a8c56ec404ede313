//! Finds the folders of this process's control groups, in version 1 or 2 (see cgroups(7)).

use std::{
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use procfs::{
    ProcessCGroup,
    process::{MountInfo, Process},
};

/// The folders of a controller such as `memory`: that of this process, and then those above it, as far as they can be seen.
pub(super) fn folders(controller: &str) -> Vec<PathBuf> {
    static MOUNTS: LazyLock<Vec<MountInfo>> = LazyLock::new(|| {
        let all = Process::myself().and_then(|it| it.mountinfo()).into_iter().flatten();
        all.filter(|mount| mount.fs_type.starts_with("cgroup")).collect()
    });
    let own = Process::myself().and_then(|it| it.cgroups()).map_or_default(|groups| groups.0);
    folders_in(&own, &MOUNTS, controller).unwrap_or_default()
}

fn folders_in(own: &[ProcessCGroup], mounts: &[MountInfo], controller: &str) -> Option<Vec<PathBuf>> {
    let of_version_1 = own.iter().find(|group| group.controllers.iter().any(|it| it == controller));
    let (group, mount) = match of_version_1 {
        Some(group) => (group, mounts.iter().rfind(|it| it.super_options.contains_key(controller))?),
        None => {
            (own.iter().find(|it| it.hierarchy == 0)?, mounts.iter().rfind(|it| it.fs_type == "cgroup2")?)
        }
    };

    // A container may have only its own group mounted.
    let inner = Path::new(&group.pathname).strip_prefix(&mount.root).ok()?;
    Some(inner.ancestors().map(|it| mount.mount_point.join(it)).collect())
}

/// The first word of a file. `None` if that is no number, such as `max`.
pub(super) fn number(folder: &Path, file: &str) -> Option<u64> {
    fs::read_to_string(folder.join(file)).ok()?.split_whitespace().next()?.parse().ok()
}

/// The number behind a key, in a text with one such pair on each line.
pub(super) fn field(text: &str, key: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| if words.next()? == key { words.next()?.parse().ok() } else { None })
}

#[cfg(test)]
mod tests {
    use procfs::{FromRead as _, ProcessCGroups};

    use super::*;

    fn found(own: &str, mounts: &[&str]) -> Vec<PathBuf> {
        let mounts = Vec::from_iter(mounts.iter().map(|line| MountInfo::from_line(line).unwrap()));
        folders_in(&ProcessCGroups::from_read(own.as_bytes()).unwrap().0, &mounts, "memory")
            .unwrap_or_default()
    }

    #[test]
    fn the_groups_are_found_in_both_versions_and_in_a_container() {
        let unified = "30 23 0:26 / /cg rw - cgroup2 cgroup2 rw";
        assert_eq!(
            found("0::/a.slice/b\n", &[unified]),
            ["/cg/a.slice/b", "/cg/a.slice", "/cg"].map(PathBuf::from)
        );
        assert_eq!(found("0::/\n", &[unified]), [PathBuf::from("/cg")]);

        let of_container = "31 23 0:27 /docker/1 /memory rw - cgroup cgroup rw,memory";
        assert_eq!(
            found("4:memory:/docker/1\n0::/x\n", &[unified, of_container]),
            [PathBuf::from("/memory")]
        );
        assert!(found("4:memory:/elsewhere\n", &[of_container]).is_empty());
    }
}
