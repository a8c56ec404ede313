//! A start script that follows a link itself, as in `cd current && exec python app.py`.
//!
//! When such a link has moved, the shell gets the script as it was, with the link's old target in place of its name.

use std::{
    collections::BTreeSet,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use super::link::Link;
use crate::Program;

const SHELLS: [&str; 6] = ["sh", "bash", "dash", "ash", "ksh", "zsh"];

/// A longer file is no start script.
const MAX_BYTES: u64 = 32 << 10;

/// Most folders in which a relative path is looked for.
const MAX_BASES: usize = 16;

/// Carries the script to the shell. It may have secrets, and all users can see arguments.
const VARIABLE: &str = "WARDKEEP_SCRIPT";

/// See the [module](self). It is stored, so its tags must not change.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StartScript {
    #[prost(string, tag = "1")]
    text: String,
    /// The links that it names, and where in the text each name begins.
    #[prost(message, repeated, tag = "2")]
    pub(super) links: Vec<Link>,
    #[prost(uint32, repeated, tag = "3")]
    offsets: Vec<u32>,
    /// The index of the argument that names the script, or is the script. Absent: it is the program.
    #[prost(uint32, optional, tag = "4")]
    argument: Option<u32>,
    #[prost(bool, tag = "5")]
    is_inline: bool,
}

fn is_shell(path: &str) -> bool {
    SHELLS.contains(&path.rsplit('/').next().unwrap_or_default())
}

/// The interpreter in the first line, with its options.
fn shebang(text: &str) -> Vec<&str> {
    let line = text.lines().next().and_then(|line| line.strip_prefix("#!"));
    line.unwrap_or_default().split_whitespace().collect()
}

fn read(file: &Path) -> Option<String> {
    file.metadata().ok().filter(|it| it.is_file() && it.len() <= MAX_BYTES)?;
    std::fs::read_to_string(file).ok()
}

/// Whether a shell gives this character no meaning.
fn is_plain(c: char) -> bool {
    c.is_alphanumeric() || "/._-+@".contains(c)
}

/// The words of a script that are paths, or parts of paths, each with its offset.
fn paths(text: &str) -> Vec<(usize, &str)> {
    let words = text.split(|c| !is_plain(c)).filter(|word| !word.is_empty());
    let with_offsets = words.map(|word| (word.as_ptr().addr() - text.as_ptr().addr(), word));
    let is_path = |(offset, word): &(usize, &str)| {
        let line = text[..*offset].rsplit('\n').next().unwrap_or_default();
        let before = line.trim_end_matches(['"', '\'', ' ']);
        let is_folder = ["cd", "pushd", "="].iter().any(|it| before.ends_with(it));
        !line.trim_start().starts_with('#') && (word.contains('/') || is_folder)
    };
    with_offsets.filter(is_path).collect()
}

/// The link to a folder or program that a path ends in. `path` may be relative, or begin with the name of a variable.
fn link_at(path: &Path, bases: &BTreeSet<PathBuf>) -> Option<PathBuf> {
    let name = path.file_name()?;
    let places = if path.is_absolute() && path.exists() {
        vec![path.to_owned()]
    } else {
        let relative = path.strip_prefix("/").unwrap_or(path);
        bases.iter().flat_map(|base| [base.join(relative), base.join(name)]).collect()
    };
    let can_run = |link: &PathBuf| link.metadata().is_ok_and(|it| it.mode() & 0o111 != 0);
    let links = places.into_iter().filter(|it| it.is_symlink() && can_run(it));
    let mut links: BTreeSet<_> =
        links.filter_map(|it| Some(it.parent()?.canonicalize().ok()?.join(name))).collect();
    links.pop_first().filter(|_| links.is_empty())
}

/// What has to stand in place of a link's name, if the link has moved.
fn old_target(link: &Link) -> Option<String> {
    let (folder, target) = (Path::new(link.steps.first()?).parent()?, link.moved()?);
    let relative = match Path::new(&target).strip_prefix(folder) {
        Ok(inside) => inside.to_str()?.to_owned(),
        Err(_) => "../".repeat(folder.components().count() - 1) + target.trim_start_matches('/'),
    };
    relative.chars().all(is_plain).then_some(relative)
}

impl StartScript {
    /// `None` unless the program is a shell script that names a link. `dir` is where it runs.
    pub(super) fn of(program: &Program, executable: &Path, dir: &Path) -> Option<Self> {
        let (mut script, file) = Self::find(program, executable, dir)?;
        let text = script.text.clone();
        let paths = paths(&text);
        let named = paths.iter().map(|(_, word)| Path::new(word)).chain(program.env.values().map(Path::new));
        let named = named.filter(|it| it.is_absolute() && it.is_dir() && it.parent().is_some());
        let bases = [dir].into_iter().chain(file.as_deref().and_then(Path::parent)).chain(named);
        let bases = bases.take(MAX_BASES).map(Path::to_owned).collect();
        for (offset, word) in &paths {
            let mut start = 0;
            for name in word.split('/') {
                let is_variable = text[..offset + start].ends_with(['$', '{']);
                let path = Path::new(&word[..start + name.len()]);
                if !is_variable
                    && path.file_name().is_some_and(|it| it == name)
                    && let Some(link) = link_at(path, &bases).and_then(|path| Link::of(name, &path))
                {
                    script.links.push(link);
                    script.offsets.push((offset + start) as u32);
                }
                start += name.len() + 1;
            }
        }
        (!script.links.is_empty()).then_some(script)
    }

    /// The script without its links, and its file.
    fn find(program: &Program, executable: &Path, dir: &Path) -> Option<(Self, Option<PathBuf>)> {
        if !is_shell(program.path.to_str()?) {
            let text = read(executable).filter(|text| shebang(text).into_iter().any(is_shell))?;
            return Some((Self { text, ..Self::default() }, Some(executable.to_owned())));
        }
        let args = Vec::from_iter(program.args.iter().map(|arg| arg.to_str().unwrap_or_default()));
        let index = args.iter().position(|arg| !arg.starts_with('-'))?;
        let is_inline = args[..index].iter().any(|option| !option.starts_with("--") && option.contains('c'));
        let file = (!is_inline).then(|| dir.join(args[index]));
        let text = match &file {
            Some(file) => read(file)?,
            None => args[index].to_owned(),
        };
        Some((Self { text, argument: Some(index as u32), is_inline, ..Self::default() }, file))
    }

    /// Whether all its links lead where they did.
    pub(super) fn is_current(&self) -> bool {
        self.links.iter().all(|link| link.way() == Some(0))
    }

    /// Whether it can still be made to run what it ran.
    pub(super) fn is_intact(&self) -> bool {
        self.links.iter().all(|link| link.way() == Some(0) || old_target(link).is_some())
    }

    /// Makes a program run what this script ran.
    pub(super) fn restore(&self, program: &mut Program) {
        let mut text = self.text.clone();
        for (link, offset) in self.links.iter().zip(&self.offsets).rev() {
            let place = *offset as usize..*offset as usize + link.text.len();
            if let Some(target) = old_target(link)
                && text.get(place.clone()) == Some(&link.text)
            {
                text.replace_range(place, &target);
            }
        }
        if text == self.text {
            return;
        }
        let Some(index) = self.argument.map(|index| index as usize).or_else(|| self.call_shell(program))
        else {
            return;
        };
        if index >= program.args.len() {
            return;
        }
        if self.is_inline {
            program.args[index] = text.into();
            return;
        }
        // With -c, the argument that named the file is still $0.
        for own_name in ["${BASH_SOURCE[0]}", "${BASH_SOURCE}", "$BASH_SOURCE"] {
            text = text.replace(own_name, "${0}");
        }
        program.args.splice(index..index, ["-c".into(), format!("eval \"${VARIABLE}\"").into()]);
        program.env.insert(VARIABLE.into(), format!("unset {VARIABLE}; {text}").into());
        program.literal_env.insert(VARIABLE.to_owned());
    }

    /// Makes the script an argument of its shell, as the kernel would. Returns the index of that argument.
    fn call_shell(&self, program: &mut Program) -> Option<usize> {
        let words = shebang(&self.text);
        let (shell, options) = words.split_first()?;
        let script = std::mem::replace(&mut program.path, shell.into());
        program.args.splice(..0, options.iter().map(Into::into).chain([script.into_os_string()]));
        Some(options.len())
    }
}
