//! Explains why a program cannot be started, and what to do about it. The operating system has one error code
//! for many causes: "No such file" can mean the program, its working directory or its interpreter. So this
//! module looks at the files to tell the causes apart.

use std::{env, io, path::PathBuf};

use nix::unistd::geteuid;
use wardkeep_proto::{Kind, error::Code};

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
