//! Finds the file that a program executes, and why it could not start.

use std::{
    env,
    ffi::OsStr,
    fs::{self, File},
    io::{self, ErrorKind, Read as _},
    os::unix::{ffi::OsStrExt as _, fs::PermissionsExt as _},
    path::{Path, PathBuf},
};

use nix::unistd::{AccessFlags, access};

use crate::{Program, StartError};

impl StartError {
    /// Finds the cause of an error that the operating system returned when it started the program.
    #[doc(hidden)]
    pub fn new(program: &Program, source: io::Error) -> Self {
        let name = program.name();
        if let Some(dir) = &program.dir {
            match fs::metadata(dir) {
                Err(e) if e.kind() == ErrorKind::NotFound => {
                    return Self::NoDirectory { program: name, dir: dir.clone() };
                }
                Ok(found) if found.is_dir() && may_execute(dir) => {}
                _ => return Self::ClosedDirectory { program: name, dir: dir.clone() },
            }
        }
        match source.kind() {
            ErrorKind::NotFound | ErrorKind::PermissionDenied => {}
            _ if is_other_architecture(program) => return Self::OtherArchitecture { program: name },
            _ => return Self::Other { program: name, source },
        }
        let Some(file) = file(program) else { return Self::NoProgram { program: name } };
        match fs::metadata(&file) {
            Ok(found) if found.is_dir() => return Self::IsDirectory { program: name },
            Ok(found) if found.permissions().mode() & 0o111 == 0 => {
                return Self::NotExecutable { program: name, file };
            }
            Ok(_) if may_execute(&file) => {}
            _ => return Self::NotPermitted { program: name, file },
        }
        if let Some(user) = program.user.as_ref().filter(|_| source.kind() == ErrorKind::PermissionDenied) {
            return Self::NotPermittedForUser { program: name, user: user.name.clone(), file };
        }
        // The program can be executed, so what is missing is its interpreter or its loader.
        let head = head(&file);
        let Some(line) = head.strip_prefix(b"#!") else { return Self::NoLoader { program: name } };
        let line = line.split(|byte| *byte == b'\n').next().unwrap_or_default();
        if line.ends_with(b"\r") {
            return Self::CarriageReturn { program: name, file };
        }
        let line = String::from_utf8_lossy(line);
        let interpreter = line.split_whitespace().next().unwrap_or_default().to_owned();
        Self::NoInterpreter { program: name, interpreter }
    }

    /// Finds out from the exit code whether a program that seemed to start is a binary for another
    /// architecture. Some C libraries let a shell run such a file as a script, which fails with one of the
    /// exit codes below.
    #[doc(hidden)]
    pub fn behind_exit(program: &Program, code: Option<i32>) -> Option<Self> {
        let other = matches!(code, Some(2 | 126 | 127)) && is_other_architecture(program);
        other.then(|| Self::OtherArchitecture { program: program.name() })
    }
}

fn is_other_architecture(program: &Program) -> bool {
    let its = file(program).and_then(|file| elf_machine(&file));
    its.is_some_and(|its| elf_machine(Path::new("/proc/self/exe")).is_some_and(|ours| ours != its))
}

/// The file that is executed. Looks it up as execvp(3) does, from the working directory of the program.
pub(crate) fn file(program: &Program) -> Option<PathBuf> {
    file_from(program, program.dir.as_deref().unwrap_or(Path::new("")))
}

/// The same from this directory. If no file in `PATH` may be executed, it is one that may not.
pub(crate) fn file_from(program: &Program, dir: &Path) -> Option<PathBuf> {
    if program.path.as_os_str().as_bytes().contains(&b'/') {
        return Some(dir.join(&program.path)).filter(|file| file.symlink_metadata().is_ok());
    }
    let path = program.env.get(OsStr::new("PATH")).cloned().or_else(|| env::var_os("PATH"))?;
    let found: Vec<_> = env::split_paths(&path)
        .map(|folder| dir.join(folder).join(&program.path))
        .filter(|file| file.is_file())
        .collect();
    found.iter().find(|file| may_execute(file)).or(found.first()).cloned()
}

fn may_execute(path: &Path) -> bool {
    access(path, AccessFlags::X_OK).is_ok()
}

/// The first bytes of a file.
fn head(file: &Path) -> Vec<u8> {
    let mut head = Vec::new();
    // A file that cannot be read counts as empty.
    let _ = File::open(file).and_then(|file| file.take(256).read_to_end(&mut head));
    head
}

/// The processor architecture of an ELF file (`e_machine` in its header).
fn elf_machine(file: &Path) -> Option<[u8; 2]> {
    let head = head(file);
    let machine = head.strip_prefix(b"\x7fELF").and_then(|_| head.get(18..20))?;
    machine.try_into().ok()
}
