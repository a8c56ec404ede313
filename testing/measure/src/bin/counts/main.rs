//! Counts the instructions of the hot paths under callgrind and compares them with `bench/counts.json`:
//! `.ci/run counts`. Other work on the machine does not change such counts. `--update`
//! replaces the counts in the file.
#![forbid(unsafe_code)]

mod work;

use std::{env, error::Error, fs, path::Path, process::Command};

use clap::Parser;
use wardkeep_measure::{
    counts::{self, Counts},
    report,
};

/// Compares the instruction counts of the hot paths with those in bench/counts.json
#[derive(Parser)]
struct Args {
    /// Replace the counts in the file with the new ones
    #[arg(long)]
    update: bool,
    /// Run one piece of work. This is what runs under callgrind
    #[arg(long, hide = true)]
    run: Option<String>,
}

fn main() -> Result<(), Box<dyn Error>> {
    let args = Args::parse();
    if let Some(name) = args.run {
        let piece = work::PIECES.iter().find(|piece| piece.name == name).ok_or("no such work")?;
        return (piece.run)();
    }
    let folder = tempfile::tempdir()?;
    let mut now = Counts::new();
    for piece in work::PIECES {
        let out = folder.path().join(piece.name);
        now.insert(piece.name.to_owned(), count(piece, &out)?);
    }
    now.extend(count_requests()?);
    if args.update {
        counts::keep(&now)?;
    }
    let (lines, well) = counts::compare(&counts::kept()?, &now);
    let text = lines.join("\n");
    if well {
        // The counts are this program's output.
        #[allow(clippy::print_stdout)]
        {
            println!("{text}");
        }
        return Ok(());
    }
    Err(format!(
        "a hot path takes over {} % more instructions than {} says, or was added or removed; if that is intended, run this with --update\n{text}",
        counts::LEEWAY,
        counts::file().file_name().unwrap_or_default().display(),
    )
    .into())
}

/// Counts a request through the `wardkeep` command that has been built beside this program.
fn count_requests() -> Result<Counts, Box<dyn Error>> {
    let wardkeep = env::current_exe()?.with_file_name("wardkeep");
    let ran = Command::new(report::path("testing/steps/counts/instructions.py")).arg(wardkeep).output()?;
    if !ran.status.success() {
        return Err(format!("requests could not be counted: {}", String::from_utf8_lossy(&ran.stderr)).into());
    }
    Ok(serde_json::from_slice(&ran.stdout)?)
}

/// Runs a piece of work under callgrind. Only instructions within the function `piece.within` count.
fn count(piece: &work::Piece, out: &Path) -> Result<u64, Box<dyn Error>> {
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--quiet", &format!("--toggle-collect={}", piece.within)]);
    command.arg(format!("--callgrind-out-file={}", out.display()));
    command.arg(env::current_exe()?).args(["--run", piece.name]);
    let ran = command.output().map_err(|error| format!("valgrind does not start: {error}"))?;
    let said = String::from_utf8_lossy(&ran.stderr);
    if !ran.status.success() {
        return Err(format!("{} failed under valgrind: {said}", piece.name).into());
    }
    let total = counts::total(&fs::read_to_string(out)?);
    total.ok_or_else(|| format!("{}: {} was never called (inlined?)", piece.name, piece.within).into())
}
