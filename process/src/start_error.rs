//! Explains why a program cannot be started, and what to do about it. The operating system has one error code
//! for many causes: "No such file" can mean the program, its working directory or its interpreter. So this
//! module looks at the files to tell the causes apart.

use std::{
    env,
    ffi::OsStr,
    fs::{self, File},
    io::{self, ErrorKind, Read as _},
    os::unix::{ffi::OsStrExt as _, fs::PermissionsExt as _},
    path::{Path, PathBuf},
};

use nix::unistd::{AccessFlags, access, geteuid};
use wardkeep_proto::{Kind, error::Code};

use crate::Program;

/// The reason why a program could not be started. The message of each variant says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The working directory does not exist.
    #[error("cannot start {program}: its dir {} does not exist; create it or correct `dir`", dir.display())]
    NoDirectory {
        /// The program.
        program: String,
        /// The working directory.
        dir: PathBuf,
    },
    /// The working directory is not a directory, or this user may not enter it.
    #[error("cannot start {program}: user {} cannot enter its dir {}: it must be a directory with permission x", geteuid(), dir.display())]
    ClosedDirectory {
        /// The program.
        program: String,
        /// The working directory.
        dir: PathBuf,
    },
    /// There is no such file, or no program with this name on `PATH`.
    #[error("cannot start {program}: {}", missing(program))]
    NoProgram {
        /// The program.
        program: String,
    },
    /// The path of the program is a directory.
    #[error("cannot start {program}: it is a directory; name a program in it")]
    IsDirectory {
        /// The program.
        program: String,
    },
    /// The file has no permission to be executed.
    #[error("cannot start {program}: it is not executable; run chmod +x {}", file.display())]
    NotExecutable {
        /// The program.
        program: String,
        /// Its file.
        file: PathBuf,
    },
    /// This user may not execute the file.
    #[error("cannot start {program}: user {} may not execute {}; check its owner and mode, the folders above it, and that its file system is not mounted noexec", geteuid(), file.display())]
    NotPermitted {
        /// The program.
        program: String,
        /// Its file.
        file: PathBuf,
    },
    /// The program is a script with Windows line endings.
    #[error("cannot start {program}: its lines end with CR LF, so its interpreter is not found; run sed -i 's/\\r$//' {}", file.display())]
    CarriageReturn {
        /// The program.
        program: String,
        /// Its file.
        file: PathBuf,
    },
    /// The program is a script, and its interpreter is missing.
    #[error(
        "cannot start {program}: its interpreter {interpreter} does not exist; install it or correct the first line"
    )]
    NoInterpreter {
        /// The program.
        program: String,
        /// The interpreter that its first line names.
        interpreter: String,
    },
    /// The program is a binary whose dynamic loader is missing.
    #[error(
        "cannot start {program}: this machine does not have the loader that it was built for; install its C library or build it for this system"
    )]
    NoLoader {
        /// The program.
        program: String,
    },
    /// The program is a binary for another processor architecture.
    #[error(
        "cannot start {program}: it was built for another processor than this machine's ({})",
        env::consts::ARCH
    )]
    OtherArchitecture {
        /// The program.
        program: String,
    },
    /// The program has to send notifications, and no socket can be opened for them.
    #[error("cannot start {program}: no socket for its notifications can be opened in TMPDIR ({}), /tmp, /run or /dev/shm ({source}); set TMPDIR to a directory in which user {} may write", env::temp_dir().display(), geteuid())]
    NoSocket {
        /// The program.
        program: String,
        /// The error for the first of these places.
        source: io::Error,
    },
    /// A file with its environment variables cannot be read.
    #[error("cannot start {program}: {what}")]
    EnvFile {
        /// The program.
        program: String,
        /// The file, the line, and what is wrong there.
        what: String,
    },
    /// The user that the program runs as may not execute it.
    #[error("cannot start {program}: its user {user} may not execute {} or its interpreter; check their modes and the folders above them", file.display())]
    NotPermittedForUser {
        /// The program.
        program: String,
        /// The name or number of the user.
        user: String,
        /// Its file.
        file: PathBuf,
    },
    /// Any other cause.
    #[error("cannot start {program}: {source}")]
    Other {
        /// The program.
        program: String,
        /// The error of the operating system.
        source: io::Error,
    },
}

/// What to do if there is no such program.
fn missing(program: &str) -> &'static str {
    if program.contains('/') {
        "there is no such file; install it or correct `command`"
    } else {
        "there is no such program on PATH; install it or name it with its whole path"
    }
}

impl Kind for StartError {
    fn domain(&self) -> &'static str {
        "wardkeep.node"
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::NoDirectory { .. } => "NO_SUCH_DIRECTORY",
            Self::ClosedDirectory { .. } => "DIRECTORY_NOT_PERMITTED",
            Self::NoProgram { .. } => "NO_SUCH_PROGRAM",
            Self::IsDirectory { .. } => "PROGRAM_IS_DIRECTORY",
            Self::NotExecutable { .. } => "NOT_EXECUTABLE",
            Self::NotPermitted { .. } | Self::NotPermittedForUser { .. } => "PROGRAM_NOT_PERMITTED",
            Self::EnvFile { .. } => "BAD_ENV_FILE",
            Self::CarriageReturn { .. } => "SCRIPT_WITH_CRLF",
            Self::NoInterpreter { .. } => "NO_SUCH_INTERPRETER",
            Self::NoLoader { .. } => "NO_SUCH_LOADER",
            Self::OtherArchitecture { .. } => "OTHER_ARCHITECTURE",
            Self::NoSocket { .. } => "NO_NOTIFY_SOCKET",
            Self::Other { .. } => "CANNOT_START",
        }
    }

    fn code(&self) -> Code {
        Code::Unavailable
    }

    fn user_message(&self) -> String {
        "The service could not be set up. Please tell its operators.".to_owned()
    }
}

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
pub(super) fn file(program: &Program) -> Option<PathBuf> {
    file_from(program, program.dir.as_deref().unwrap_or(Path::new("")))
}

/// The same from this directory. If no file in `PATH` may be executed, it is one that may not.
pub(super) fn file_from(program: &Program, dir: &Path) -> Option<PathBuf> {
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
