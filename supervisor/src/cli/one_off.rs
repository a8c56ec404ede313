//! `run`: replaces this process with a command that has the live release, the folder, the variables and the user of a ward.
//!
//! It reads the project's files with the caller's own rights, and asks no daemon.

use std::{
    collections::HashMap,
    ffi::{OsStr, OsString},
    io,
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    path::Path,
};

use procfs::process::Process;
use wardkeep_config::up::{FILE, program_of};
use wardkeep_console::{
    operator::exit::{Exit, Failure},
    project::{self, Data, FOLDER, Found, started::Started},
};
use wardkeep_node::{Program, StoredReleases, user_name};

use crate::cli::args::RunArgs;

/// The ward of `wardkeep up -- COMMAND`.
const WARD_OF_COMMAND_LINE: &str = "app";

/// Variables by which a service manager or an upgrade speaks to `up` alone begin like this.
const NOT_INHERITED: [&str; 7] =
    ["NOTIFY_SOCKET", "WATCHDOG_", "LISTEN_", "INVOCATION_ID", "SYSTEMD_", "JOURNAL_STREAM", "WARDKEEP_"];

/// Runs `run`. It returns only if the command cannot be started.
pub(crate) fn run(args: &RunArgs) -> Result<Exit, Failure> {
    let Some((found, data)) = project::find_with_data() else {
        return Err(Failure::usage(format!("there is no {FILE} here; run it in the folder of your project")));
    };
    check_may_read(&found, data.as_ref())?;
    let is_up = data.as_ref().is_some_and(|it| it.is_in_use);
    let started = match (data, found) {
        (Some(data), _) => started_in(&data)?,
        (None, Found::NeverUp(folder) | Found::Down(folder)) => {
            Started { file: Some(folder.join(FILE)), named_folder: folder, ..Started::default() }
        }
        (None, Found::Up(_)) => Started::default(),
    };
    let folder = if is_up { &started.folder } else { &started.named_folder };
    std::env::set_current_dir(folder)
        .map_err(|error| Failure::failed(format!("cannot enter {}: {error}", folder.display())))?;

    let inherited = if is_up { variables_of_up(&started) } else { HashMap::new() };
    let ward = args.ward.strip_prefix(&format!("{}/", started.node)).unwrap_or(&args.ward);
    let (program, released_with) = find_program(&started, ward, &inherited)?;
    let (path, words) =
        args.command.split_first().ok_or_else(|| Failure::usage("name a command after --"))?;
    let stored = StoredReleases::new(started.releases.clone(), &started.node, &started.stored_as, is_up);
    let command = stored.command(ward, &program, released_with.as_deref(), (path, words));
    let mut command = command.map_err(Failure::failed)?;

    let is_set =
        |name: &OsString| command.get_envs().any(|(it, _)| it == name) || std::env::var_os(name).is_some();
    let missing = Vec::from_iter(inherited.into_iter().filter(|(name, _)| !is_set(name)));
    command.envs(missing);
    if let Some(dir) = command.get_current_dir().filter(|dir| !dir.is_dir()) {
        return Err(Failure::failed(format!("the folder of {} is gone: {}", args.ward, dir.display())));
    }
    cannot_start(path, &command.exec())
}

/// Fails if the data of a project belongs to another user. A command would take it for a project that has never run.
pub(super) fn check_may_read(found: &Found, data: Option<&Data>) -> Result<(), Failure> {
    let (Found::NeverUp(folder), None) = (found, data) else { return Ok(()) };
    match folder.join(FOLDER).read_dir() {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Err(belongs_to_another(&folder.join(FOLDER)))
        }
        _ => Ok(()),
    }
}

fn belongs_to_another(data: &Path) -> Failure {
    let owner = user_name(data.metadata().map_or(0, |it| it.uid()));
    Failure::new(
        Exit::Denied,
        format!("this project runs as {owner}; begin the command with: sudo -u {owner}"),
    )
}

fn started_in(data: &Data) -> Result<Started, Failure> {
    // A stored release names variables, so only its own user may start something with it.
    if data.dir.metadata().is_ok_and(|it| it.uid() != nix::unistd::geteuid().as_raw()) {
        return Err(belongs_to_another(&data.dir));
    }
    let why = "an earlier release of wardkeep has run this project; run `wardkeep upgrade`, or `wardkeep up`";
    Started::read(&data.dir).ok_or_else(|| Failure::failed(why))
}

/// Programs inherit these, for example from an `EnvironmentFile` of systemd.
fn variables_of_up(started: &Started) -> HashMap<OsString, OsString> {
    let process = Process::new(started.pid).ok();
    let process = process.filter(|it| it.stat().is_ok_and(|stat| stat.starttime == started.start_time));
    let mut variables = process.and_then(|it| it.environ().ok()).unwrap_or_default();
    variables
        .retain(|name, _| !NOT_INHERITED.iter().any(|it| name.as_encoded_bytes().starts_with(it.as_bytes())));
    variables
}

fn find_program(
    started: &Started,
    ward: &str,
    inherited: &HashMap<OsString, OsString>,
) -> Result<(Program, Option<String>), Failure> {
    let Some(file) = &started.file else {
        if ward != WARD_OF_COMMAND_LINE {
            return Err(Failure::usage(format!("the only ward of this project is {WARD_OF_COMMAND_LINE}")));
        }
        return Ok((Program::new(WARD_OF_COMMAND_LINE), None));
    };
    let variable = |name: &str| {
        let of_up = inherited.get(OsStr::new(name)).and_then(|value| value.to_str()).map(str::to_owned);
        of_up.or_else(|| std::env::var(name).ok())
    };
    program_of(file, ward, &variable).map_err(Failure::usage)
}

/// Ends with the exit codes of a shell, so that they cannot be taken for those of the command.
fn cannot_start(path: &OsStr, error: &io::Error) -> ! {
    eprintln!("wardkeep: cannot run {}: {error}", path.display());
    std::process::exit(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}
