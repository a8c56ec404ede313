//! A release of a program: its command, and where its symbolic links led at one moment.
//!
//! A path is rewritten only if one of its links has moved since, and only as far as that link. So the `python` of a virtual
//! environment keeps its name, although it is a link, too.
//!
//! [`link`] follows the links of one path, [`script`] finds those in a start script, and [`sources`] notices files that
//! were changed in place. Its [`variables`] can change while it stays the same release.

mod link;
mod script;
mod sources;
mod variables;

use std::{
    ffi::{OsStr, OsString},
    hash::Hasher as _,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use wardkeep_proto::v1::ReleaseMarks;

pub use self::link::LinkTargets;
pub(crate) use self::sources::LastCheck;
use self::{
    link::Link,
    script::StartScript,
    sources::{Sources, is_code, is_of_system, stamp},
};
use crate::{Program, containers::short_id, program::executable, state_dir::hasher};

/// Gives a release a name, by which other nodes know it.
pub(crate) const RELEASE_VARIABLE: &str = "WARDKEEP_RELEASE";

/// What separates paths from the rest of an argument or a variable, as in `--lib=a:b`.
const SEPARATORS: [char; 4] = ['=', ':', ',', ' '];

/// See the [module](self). It is stored, so its tags must not change.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Release {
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
    /// Absent if an earlier release of wardkeep has stored it.
    #[prost(message, optional, tag = "9")]
    sources: Option<Sources>,
    #[prost(message, optional, tag = "10")]
    script: Option<StartScript>,
    /// The ID of an image. If it is set, nothing else is.
    #[prost(string, optional, tag = "11")]
    image_id: Option<String>,
    /// The `settings` of its marks before variables were applied to it. Absent: none were.
    #[prost(fixed64, optional, tag = "12")]
    first_settings: Option<u64>,
}

fn bytes(text: impl AsRef<OsStr>) -> Vec<u8> {
    text.as_ref().as_bytes().to_vec()
}

fn text(bytes: &[u8]) -> OsString {
    OsStr::from_bytes(bytes).to_owned()
}

/// The folder in which a program runs: as it is written, and without links.
fn dirs(program: &Program) -> (PathBuf, PathBuf) {
    let dir = std::env::current_dir().unwrap_or_default().join(program.dir.clone().unwrap_or_default());
    let real_dir = dir.canonicalize().unwrap_or_else(|_| dir.clone());
    (dir, real_dir)
}

/// The file that a command stands for.
fn executable(program: &Program, dir: &Path) -> PathBuf {
    executable::file_from(program, dir).unwrap_or_else(|| dir.join(&program.path))
}

impl Release {
    /// The release that a start of this program would run now. The program must be [resolved](Program::resolved).
    pub fn of(program: &Program) -> Self {
        if let Some(engine) = &program.engine {
            return Self::of_image(engine.service().borrow().tagged.as_deref().unwrap_or_default());
        }
        let outline = Self::outline(program);
        let (_, dir) = dirs(program);
        let script = StartScript::of(program, &executable(program, &dir), &dir);
        let main_file = PathBuf::from(text(&outline.main_file));
        let mut folders =
            Vec::from_iter(main_file.parent().filter(|_| is_code(&main_file)).map(Path::to_owned));
        let in_script = script.iter().flat_map(|it| &it.links);
        folders.extend(in_script.filter_map(|link| Some(link.steps.last()?.into())));
        // A module or a shell finds its files from where it runs.
        if !is_code(&main_file) || main_file.extension().is_some_and(|it| it == "sh") {
            folders.push(dir);
        }
        folders.retain(|folder| {
            !is_of_system(folder) || main_file.parent() == Some(folder) && is_code(&main_file)
        });
        folders.dedup();
        Self { sources: Some(Sources::of(&main_file, &folders, &outline.command[1..])), script, ..outline }
    }

    /// The same as if these links had not moved. Files with variables are read where the links lead now.
    pub fn of_program_through(program: &Program, targets: &LinkTargets) -> Self {
        let mut release = Self::of(program);
        let in_script = release.script.iter_mut().flat_map(|script| &mut script.links);
        release.links.iter_mut().chain(in_script).for_each(|link| link.follow(targets));
        if !release.has_moved() {
            return release;
        }

        let Self { main_file, stamp, sources, .. } = Self::of(&release.program(program));
        Self { main_file, stamp, sources, ..release }
    }

    /// Where the links lead through which a start of this program would go now. It reads no source file.
    pub fn link_targets_of(program: &Program) -> LinkTargets {
        let (_, dir) = dirs(program);
        let script = StartScript::of(program, &executable(program, &dir), &dir);
        Self { script, ..Self::outline(program) }.link_targets()
    }

    /// Where its links led, apart from those of the system.
    pub fn link_targets(&self) -> LinkTargets {
        let is_own = |link: &Path| !is_of_system(link) && !link.starts_with("/etc/alternatives");
        self.all_links().flat_map(Link::targets).filter(|(link, _)| is_own(link)).collect()
    }

    /// Whether one of its links leads elsewhere by now.
    pub fn has_moved(&self) -> bool {
        self.all_links().any(|link| link.moved().is_some())
    }

    pub fn of_image(id: &str) -> Self {
        Self { image_id: Some(id.to_owned()), ..Self::default() }
    }

    pub fn image(&self) -> Option<&str> {
        self.image_id.as_deref()
    }

    /// Whether it is an image that has been removed.
    pub fn is_pruned(&self, program: &Program) -> bool {
        let of_engine = self.image_id.as_ref().zip(program.engine.as_ref());
        of_engine.is_some_and(|(image, engine)| !engine.service().borrow().images.contains(image))
    }

    /// The same without what takes reading files.
    fn outline(program: &Program) -> Self {
        let (dir, real_dir) = dirs(program);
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
            sources: None,
            script: None,
            image_id: None,
            first_settings: None,
        }
    }

    /// The program that runs this release, with the other settings of `program`.
    pub fn program(&self, program: &Program) -> Program {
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
        if let Some(script) = &self.script {
            script.restore(&mut program);
        }
        program
    }

    /// Lets a program find its folder, its file and its script even if a link moves while it starts.
    pub fn pin(&self, program: &mut Program) {
        let link = |text: &OsStr| self.links.iter().find(|link| *link.text == *text);
        let real = |text: &OsStr| link(text)?.through_real_folders().map(Path::to_owned);

        if let Some(dir) = program.dir.as_ref().and_then(|dir| link(dir.as_os_str())?.steps.last())
            && Path::new(dir).is_dir()
        {
            program.dir = Some(dir.into());
        }
        if bytes(&program.path).contains(&b'/') {
            program.real_path = real(program.path.as_os_str());
        }
        let main_file = PathBuf::from(text(&self.main_file));
        for arg in &mut program.args {
            if let Some(script) = real(arg).filter(|it| it.canonicalize().is_ok_and(|it| it == main_file)) {
                *arg = script.into();
            }
        }
    }

    /// Adds what earlier releases of wardkeep have not stored, if the files are still there.
    pub(crate) fn completed(self) -> Self {
        if self.sources.is_some() || self.image_id.is_some() || !self.is_intact() {
            return self;
        }
        let Self { sources, script, .. } = Self::of(&self.program(&Program::new("")));
        Self { sources, script, ..self }
    }

    /// Whether its program and source files are as they were, and its other files and folders are still there.
    pub fn is_intact(&self) -> bool {
        self.is_still_intact(&mut LastCheck::default())
    }

    /// The same for a check that is repeated.
    pub(crate) fn is_still_intact(&self, last: &mut LastCheck) -> bool {
        let has_its_code = match &self.sources {
            Some(sources) => sources.are_intact(last),
            None if self.image_id.is_some() => true,
            None => stamp(text(&self.main_file).as_ref()) == self.stamp,
        };
        has_its_code
            && !self.links.iter().any(Link::is_gone)
            && self.script.as_ref().is_none_or(StartScript::is_intact)
    }

    /// Whether a start of this program would certainly run this release. It reads no source file.
    pub(crate) fn is_in_files(&self, program: &Program) -> bool {
        self.image_id.is_none()
            && self.has_command_of(&Self::outline(program))
            && self.script.as_ref().is_none_or(StartScript::is_current)
            && self.sources.as_ref().is_some_and(Sources::are_untouched)
    }

    fn has_command_of(&self, other: &Self) -> bool {
        let [ours, theirs] =
            [self, other].map(|it| (&it.command, &it.env, &it.literal_env, &it.dir, &it.descriptors));
        ours == theirs
            && self.image_id == other.image_id
            && self.links.iter().map(|it| &it.steps).eq(other.links.iter().map(|it| &it.steps))
    }

    fn all_links(&self) -> impl Iterator<Item = &Link> {
        self.links.iter().chain(self.script.iter().flat_map(|script| &script.links))
    }

    /// Whether both have the same command and the same paths. If they differ, files were overwritten.
    pub fn has_place_of(&self, other: &Self) -> bool {
        self.has_command_of(other)
            && self.all_links().map(|it| &it.steps).eq(other.all_links().map(|it| &it.steps))
    }

    /// How a supervisor tells it from others. They show no argument and no variable, except for its name.
    pub fn marks(&self) -> ReleaseMarks {
        let mut settings = hasher([0, 0]);
        if let Some(image) = &self.image_id {
            settings.write(image.as_bytes());
            let (name, hash) = (short_id(image).to_owned(), settings.finish());
            return ReleaseMarks { name, links: Vec::new(), content: hash, settings: hash };
        }
        let texts =
            self.command.iter().chain(&self.env).chain(&self.dir).chain(&self.descriptors).map(Vec::as_slice);
        for part in texts.chain(self.all_links().flat_map(|link| &link.steps).map(String::as_bytes)) {
            settings.write(part);
            settings.write(&[0]);
        }
        let mut links = Vec::from_iter(self.all_links().flat_map(Link::hops));
        links.sort();
        links.dedup();
        let name = self.env.as_chunks().0.iter().find(|[name, _]| name == RELEASE_VARIABLE.as_bytes());
        ReleaseMarks {
            name: name.map(|[_, value]| String::from_utf8_lossy(value).into_owned()).unwrap_or_default(),
            links,
            content: self.sources.as_ref().map_or(0, |sources| sources.hash),
            settings: self.first_settings.unwrap_or(settings.finish()),
        }
    }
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

    #[tokio::test]
    async fn a_link_that_moves_just_before_the_start_changes_neither_folder_nor_script_nor_program() {
        let (_dir, root) = site();
        fs::write(root.join("1/app.py"), "echo $0 $1 $(pwd -P)").unwrap();
        fs::remove_file(root.join("2/python")).unwrap();
        let current = root.join("current");
        let program =
            Program::new(current.join("python")).arg(current.join("app.py")).arg(current.join("log"));
        let mut program = program.dir(&current);
        Release::of(&program).pin(&mut program);

        point(&current, "2");
        let printed = program.base_command().output().await.unwrap().stdout;
        let root = root.display();
        assert_eq!(
            String::from_utf8(printed).unwrap(),
            format!("{root}/1/app.py {root}/current/log {root}/1\n")
        );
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
    fn a_module_that_the_script_names_belongs_to_the_release_and_its_neighbour_does_not() {
        let (_dir, root) = site();
        fs::create_dir(root.join("1/shop")).unwrap();
        let files =
            [("app.py", "import shop"), ("shop/__init__.py", "from . import cart"), ("shop/cart.py", "a")];
        for (file, text) in files.into_iter().chain([("other.py", "a")]) {
            fs::write(root.join("1").join(file), text).unwrap();
        }
        for args in [&["app.py"][..], &["-m", "app"]] {
            let program = Program::new("sh").args(args).dir(root.join("current"));
            let release = Release::of(&program);
            fs::write(root.join("1/other.py"), args[0]).unwrap();
            assert!(release.is_in_files(&program));
            fs::write(root.join("1/shop/cart.py"), "longer").unwrap();
            assert!(!release.is_intact() && Release::of(&program).marks() != release.marks());
            fs::write(root.join("1/shop/cart.py"), "a").unwrap();
            assert!(release.is_intact() && Release::of(&program).marks() == release.marks());
        }
    }

    #[test]
    fn a_start_script_runs_the_release_to_which_its_link_led() {
        use std::os::unix::fs::PermissionsExt as _;

        let (_dir, root) = site();
        let at = root.display();
        for text in [
            "cd current && cat app.py".to_owned(),
            format!("# Runs /current.\ncat {at}/current/app.py"),
            format!("APP={at}\ncd /\ncat \"${{APP}}/current/app.py\""),
            "cd \"$(dirname \"$0\")/current\"; [ -z \"$WARDKEEP_SCRIPT\" ] && cat app.py".to_owned(),
        ] {
            fs::write(root.join("start.sh"), format!("#!/bin/sh -e\n{text}")).unwrap();
            fs::set_permissions(root.join("start.sh"), fs::Permissions::from_mode(0o755)).unwrap();
            let sh = || Program::new("sh");
            for program in [sh().arg("start.sh"), sh().args(["-ec", &text]), Program::new("./start.sh")] {
                point(&root.join("current"), "1");
                let program = program.dir(&root);
                let release = Release::of(&program);
                point(&root.join("current"), "2");
                let Program { path, args, env, .. } = release.program(&program);
                let ran = std::process::Command::new(path).args(args).envs(env).current_dir(&root).output();
                assert_eq!(ran.unwrap().stdout, b"1", "{program:?}: {text}");
                assert!(release.is_intact() && !release.has_place_of(&Release::of(&program)));
            }
        }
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
