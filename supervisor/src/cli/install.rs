//! `completions`, `man-pages` and `copy-to`: the files that an installation of the command consists of.

use std::{fs, io, path::Path};

use clap::CommandFactory as _;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    out::Out,
};
use wardkeep_server::whole_file;

use crate::cli::args::Cli;

/// Runs `completions`.
pub(crate) fn completions(out: &Out, shell: clap_complete::Shell) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "wardkeep", &mut script);
    out.text(&String::from_utf8_lossy(&script))?;
    Ok(Exit::Ok)
}

/// Runs `man-pages`.
pub(crate) fn man_pages(dir: &Path) -> Result<Exit, Failure> {
    write_into(dir, || clap_mangen::generate_to(Cli::command(), dir))
}

/// Runs `copy-to`. The copy replaces an earlier one at once, even if that is running.
pub(crate) fn copy_to(dir: &Path) -> Result<Exit, Failure> {
    write_into(dir, || {
        whole_file::replace(&dir.join("wardkeep"), &fs::read(std::env::current_exe()?)?, 0o755)
    })
}

fn write_into(dir: &Path, write: impl FnOnce() -> io::Result<()>) -> Result<Exit, Failure> {
    match fs::create_dir_all(dir).and_then(|()| write()) {
        Ok(()) => Ok(Exit::Ok),
        Err(error) => {
            let why =
                format!("cannot write into {}: {error}; name a folder that you may write to", dir.display());
            Err(Failure::failed(why))
        }
    }
}
