//! Projects whose folder is reached through a symbolic link, such as `/srv/shop/current`.
//!
//! When the link moves, the data has to stay the same. So a pointer outside of the folder remembers where that is: beside the
//! link, or else among the user's state files.

use std::{
    env, fs,
    os::unix::fs::{MetadataExt as _, symlink},
    path::{Path, PathBuf},
};

use super::{FOLDER, create_private_dir, is_trusted, short_hash, state_dir};

/// The current folder as the user has named it, with its links.
pub fn current_dir() -> Option<PathBuf> {
    let real = env::current_dir().ok()?;
    let named = env::var_os("PWD").map(PathBuf::from).filter(|it| it.is_absolute());
    named.filter(|it| it.canonicalize().is_ok_and(|it| it == real)).or(Some(real))
}

/// The link through which the user's shell has entered this folder, if that now leads to another release beside it.
pub(super) fn moved_from(folder: &Path) -> Option<PathBuf> {
    let link = env::var_os("PWD").map(PathBuf::from).filter(|it| it.is_absolute() && it.is_symlink())?;
    let is_beside = link.canonicalize().ok()?.parent() == folder.parent();
    (is_beside && !folder.join(FOLDER).exists()).then_some(link)
}

fn has_link(folder: &Path) -> bool {
    folder.ancestors().any(Path::is_symlink)
}

/// Where the pointer of a folder may be, the best place first.
fn pointers(folder: &Path) -> Vec<PathBuf> {
    let mut places = Vec::new();
    if let Some(name) = folder.file_name()
        && folder.is_symlink()
    {
        places.push(folder.with_file_name(format!("{FOLDER}-{}", name.display())));
    }
    if has_link(folder) {
        places
            .extend(state_dir().map(|dir| dir.join("projects").join(short_hash(&folder.to_string_lossy()))));
    }
    places
}

/// The data with which `up` has last run under this name. It may be gone.
pub(super) fn remembered(folder: &Path) -> Option<PathBuf> {
    let is_ours = |pointer: &PathBuf| pointer.symlink_metadata().is_ok_and(|it| is_trusted(it.uid(), folder));
    pointers(folder).into_iter().filter(is_ours).find_map(|pointer| pointer.read_link().ok())
}

/// Returns a warning if the next start might not find the `data`, or if somebody might delete it with an old release.
pub(super) fn remember(folder: &Path, data: &Path) -> Option<String> {
    let write = |pointer: &PathBuf| {
        create_private_dir(pointer.parent().unwrap_or(pointer))?;
        let _ = fs::remove_file(pointer);
        symlink(data, pointer)
    };
    let is_remembered = !has_link(folder)
        || remembered(folder).is_some_and(|known| known == data)
        || pointers(folder).iter().any(|pointer| write(pointer).is_ok());

    let name = folder.display();
    if !is_remembered {
        return Some(format!(
            "cannot write beside the link {name}, so the data will not follow it; set XDG_STATE_HOME to a writable folder"
        ));
    }
    let is_elsewhere = !folder.join(FOLDER).canonicalize().is_ok_and(|own| own == data);
    is_elsewhere
        .then(|| format!("{name} has moved, and its data stays in {}; do not delete that", data.display()))
}

/// The data for a start in this folder, and a notice if a link may have hidden earlier data.
pub(super) fn choose(folder: &Path) -> Result<(PathBuf, Option<String>), String> {
    let own = folder.join(FOLDER);
    let earlier = remembered(folder).and_then(|data| data.canonicalize().ok());
    match (earlier, own.canonicalize()) {
        (Some(earlier), Ok(found)) if earlier != found => Err(format!(
            "{} has last run with the data in {}, and now leads to {}; move the one that you do not want out of the way",
            folder.display(),
            earlier.display(),
            found.display()
        )),
        (Some(earlier), _) => Ok((earlier, None)),
        (None, Err(_)) if has_link(folder) => {
            let notice = format!("starting without history or jobs: there is no {} yet", own.display());
            Ok((own, Some(notice)))
        }
        (None, _) => Ok((own, None)),
    }
}
