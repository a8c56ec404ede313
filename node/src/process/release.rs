//! A release of a program: its command, and where its symbolic links led at one moment.
//!
//! A path is rewritten only if one of its links has moved since, and only as far as that link. So the `python` of a virtual
//! environment keeps its name, although it is a link, too.

use std::{
    ffi::{OsStr, OsString},
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
};

use crate::process::Program;

/// Most links in one path, as in Linux.
const MAX_LINKS: usize = 40;

/// What separates paths from the rest of an argument or a variable, as in `--lib=a:b`.
const SEPARATORS: [char; 4] = ['=', ':', ',', ' '];

/// See the [module](self). It is stored, so its tags must not change.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Release {
    /// The program and its arguments.
    #[prost(bytes = "vec", repeated, tag = "1")]
    command: Vec<Vec<u8>>,
    /// Names and values in turn.
    #[prost(bytes = "vec", repeated, tag = "2")]
    env: Vec<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "3")]
    dir: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "4")]
    descriptors: Option<Vec<u8>>,
    #[prost(message, repeated, tag = "5")]
    links: Vec<Link>,
    /// The script, or else the program, without links.
    #[prost(bytes = "vec", tag = "6")]
    main_file: Vec<u8>,
    /// Its length and the time of its last change.
    #[prost(int64, repeated, tag = "7")]
    stamp: Vec<i64>,
    /// The variables in which placeholders are plain text.
    #[prost(string, repeated, tag = "8")]
    literal_env: Vec<String>,
}

/// A path that has links.
#[derive(Clone, PartialEq, prost::Message)]
struct Link {
    /// As it was written.
    #[prost(string, tag = "1")]
    text: String,
    /// See [`steps`].
    #[prost(string, repeated, tag = "2")]
    steps: Vec<String>,
    /// It is part of the command, and something was there. The release is lost without that.
    #[prost(bool, tag = "3")]
    is_needed: bool,
}

fn bytes(text: impl AsRef<OsStr>) -> Vec<u8> {
    text.as_ref().as_bytes().to_vec()
}

fn text(bytes: &[u8]) -> OsString {
    OsStr::from_bytes(bytes).to_owned()
}

/// An absolute path, and then the same with one link after the other followed, from the left.
fn steps(path: &Path) -> Vec<String> {
    let follow = |path: &PathBuf| {
        let link = path.ancestors().filter(|it| it.is_symlink()).last()?;
        let target = link.parent()?.join(link.read_link().ok()?);
        Some(target.components().chain(path.strip_prefix(link).ok()?.components()).collect())
    };
    let all = std::iter::successors(Some(path.components().collect()), follow).take(MAX_LINKS);
    all.map(|path| path.to_string_lossy().into_owned()).collect()
}

fn stamp(file: &Path) -> Vec<i64> {
    file.metadata().map(|it| vec![it.size().cast_signed(), it.mtime(), it.mtime_nsec()]).unwrap_or_default()
}

/// The file that a command stands for.
fn executable(program: &Program, dir: &Path) -> PathBuf {
    let folders = program.env.get(OsStr::new("PATH")).cloned().or_else(|| std::env::var_os("PATH"));
    let folders = folders.filter(|_| !bytes(&program.path).contains(&b'/'));
    let mut paths = folders.iter().flat_map(std::env::split_paths).map(|it| dir.join(it).join(&program.path));
    paths.find(|path| path.is_file()).unwrap_or_else(|| dir.join(&program.path))
}

impl Link {
    fn of(text: &str, path: &Path) -> Option<Self> {
        let steps = steps(path);
        // Links in /proc lead elsewhere for each process.
        let counts = steps.len() > 1 && !steps.iter().any(|step| step.starts_with("/proc/"));
        counts.then(|| Self { text: text.to_owned(), steps, is_needed: path.exists() })
    }

    /// The first of its steps that still leads where it did. `None` if nothing is left there.
    fn way(&self) -> Option<usize> {
        for (i, step) in self.steps.iter().enumerate() {
            match steps(step.as_ref()) {
                now if now == self.steps[i..] => return Path::new(step).exists().then_some(i),
                // A link inside the release has gone with it.
                now if now.len() == 1 && i > 0 => return None,
                _ => {}
            }
        }
        None
    }

    /// Another way to where it led. `None` if it still leads there, or if nothing is left there.
    fn moved(&self) -> Option<String> {
        let end = if self.text.ends_with('/') { "/" } else { "" };
        self.way().filter(|&i| i > 0).map(|i| format!("{}{end}", self.steps[i]))
    }
}

impl Release {
    /// The release that a start of this program would run now. The program must be [resolved](Program::resolved).
    pub(crate) fn of(program: &Program) -> Self {
        let dir = std::env::current_dir().unwrap_or_default().join(program.dir.clone().unwrap_or_default());
        let real_dir = dir.canonicalize().unwrap_or_else(|_| dir.clone());
        let descriptors = program.serve.as_ref().and_then(|serve| serve.descriptors.as_ref());
        let executable = executable(program, &real_dir);
        let mut links = Vec::from_iter(Link::of(&program.path.to_string_lossy(), &executable));
        links.extend(program.dir.as_ref().and_then(|text| Link::of(text.to_str()?, &dir)));
        let in_text = |text: &OsStr| {
            let parts = text.to_str().into_iter().flat_map(|text| text.split(SEPARATORS).chain([text]));
            // A word that names a folder may as well be a module or a command.
            let paths = parts.filter(|it| it.contains('/') || real_dir.join(it).is_file());
            Vec::from_iter(paths.filter_map(|text| Link::of(text, &real_dir.join(text))))
        };
        links.extend(
            program
                .args
                .iter()
                .map(OsString::as_os_str)
                .chain(descriptors.map(|it| it.as_os_str()))
                .flat_map(in_text),
        );
        links.extend(
            program
                .env
                .values()
                .flat_map(|value| in_text(value))
                .map(|link| Link { is_needed: false, ..link }),
        );
        links.dedup();
        // Files that options name may be logs or data.
        let script = program.args.iter().find(|arg| !arg.as_bytes().starts_with(b"-"));
        let is_script = |file: &PathBuf| file.is_file() && is_code(file);
        let main_file = script.map(|arg| real_dir.join(arg)).filter(is_script).unwrap_or(executable);
        let main_file = main_file.canonicalize().unwrap_or(main_file);
        Self {
            command: [bytes(&program.path)].into_iter().chain(program.args.iter().map(bytes)).collect(),
            env: program.env.iter().flat_map(|(name, value)| [bytes(name), bytes(value)]).collect(),
            literal_env: program.literal_env.iter().cloned().collect(),
            dir: program.dir.as_ref().map(bytes),
            descriptors: descriptors.map(bytes),
            links,
            stamp: stamp(&main_file),
            main_file: bytes(main_file),
        }
    }

    /// The program that runs this release, with the other settings of `program`.
    pub(crate) fn program(&self, program: &Program) -> Program {
        let moved = |text: &str| self.links.iter().find(|link| link.text == text)?.moved();
        let part = |part: &str| {
            let path = part.trim_end_matches(SEPARATORS);
            moved(path).map_or_else(|| part.to_owned(), |new| new + &part[path.len()..])
        };
        let restored = |bytes: &Vec<u8>| match std::str::from_utf8(bytes) {
            Ok(all) => {
                moved(all).unwrap_or_else(|| all.split_inclusive(SEPARATORS).map(part).collect()).into()
            }
            Err(_) => text(bytes),
        };
        let (mut program, mut command) = (program.clone(), self.command.iter().map(restored));
        program.path = command.next().unwrap_or_default().into();
        program.args = command.collect();
        program.env =
            self.env.as_chunks().0.iter().map(|[name, value]| (text(name), restored(value))).collect();
        program.env_files.clear();
        program.literal_env = self.literal_env.iter().cloned().collect();
        program.dir = self.dir.as_ref().map(|dir| restored(dir).into());
        if let Some(serve) = &mut program.serve {
            serve.descriptors = self.descriptors.as_ref().map(|file| restored(file).into());
        }
        program
    }

    /// Whether its main file is as it was, and its other files and folders are still there.
    pub(crate) fn is_intact(&self) -> bool {
        let is_gone = |link: &Link| link.is_needed && link.way().is_none();
        stamp(text(&self.main_file).as_ref()) == self.stamp && !self.links.iter().any(is_gone)
    }

    /// Whether both have the same command and the same paths. If they differ, files were overwritten.
    pub(crate) fn has_place_of(&self, other: &Self) -> bool {
        let [ours, theirs] =
            [self, other].map(|it| (&it.command, &it.env, &it.literal_env, &it.dir, &it.descriptors));
        ours == theirs && self.links.iter().map(|it| &it.steps).eq(other.links.iter().map(|it| &it.steps))
    }
}

/// Whether an interpreter would run this file.
fn is_code(file: &Path) -> bool {
    let known = ["py", "pyz", "js", "mjs", "cjs", "ts", "jar", "dll", "rb", "php", "sh", "exs"];
    file.extension().is_some_and(|it| known.iter().any(|known| it == *known))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    fn point(link: &Path, target: &str) {
        let _ = fs::remove_file(link);
        symlink(target, link).unwrap();
    }

    /// Two releases, each with a virtual environment, and a link to the first.
    fn site() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        for release in ["1", "2"] {
            fs::create_dir(root.join(release)).unwrap();
            fs::write(root.join(release).join("app.py"), release).unwrap();
            point(&root.join(release).join("python"), "/bin/sh");
        }
        point(&root.join("current"), "1");
        point(&root.join("indirect"), "current/app.py");
        (dir, root)
    }

    #[test]
    fn a_path_is_rewritten_as_far_as_the_link_that_has_moved_and_only_then() {
        let (_dir, root) = site();
        let at = |release: &str| {
            let folder = format!("{}/{release}", root.display());
            let program = Program::new(format!("{folder}/python")).args(["app.py", "-m", "current"]);
            program.arg(format!("--lib={folder}/:/x")).env("APP", format!("{folder}/app.py")).dir(folder)
        };
        let indirect = root.join("indirect");
        let program = at("current").arg(&indirect);
        let release = Release::of(&program);
        let of_module = Release::of(&Program::new("sh").dir(root.join("current")));
        let restored = || format!("{:?}", release.program(&Program::new("other")));
        assert_eq!(restored(), format!("{program:?}"));
        point(&root.join("current"), "2");
        assert_eq!(restored(), format!("{:?}", at("1").arg(root.join("1/app.py"))));
        assert!(release.is_intact() && !release.has_place_of(&Release::of(&program)));
        fs::remove_dir_all(root.join("1")).unwrap();
        assert_eq!(restored(), format!("{program:?}"));
        assert!(!release.is_intact() && !of_module.is_intact());
    }

    #[test]
    fn an_overwritten_script_is_noticed_and_a_log_is_not() {
        let (_dir, root) = site();
        let program = Program::new("sh").args(["-e", "app.py", "log"]).dir(root.join("current"));
        fs::write(root.join("1/log"), "").unwrap();
        let release = Release::of(&program);
        fs::write(root.join("1/log"), "a line").unwrap();
        assert!(release.is_intact());
        fs::write(root.join("1/app.py"), "new").unwrap();
        assert!(!release.is_intact() && release.has_place_of(&Release::of(&program)));
    }

    #[test]
    fn a_literal_value_stays_literal_in_a_stored_release() {
        use prost::Message as _;

        let (_dir, root) = site();
        fs::write(root.join("env"), "URL='{host}:{port}'\nLISTEN=unix:{socket}\nPORT='{port}'").unwrap();
        let program = Program::new("sh").env_file(root.join("env"));
        let stored = Release::of(&program.resolved().unwrap()).encode_to_vec();
        let restored = Release::decode(&*stored).unwrap().program(&program);
        assert!(restored.mentions("{socket}") && !restored.mentions("{port}"));
        let filled = restored.env("PORT", "{port}").filled("{port}", "80").filled("{socket}", "/s");
        assert_eq!(Vec::from_iter(filled.env.values()), ["unix:/s", "80", "{host}:{port}"]);
    }
}
