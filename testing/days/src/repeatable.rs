//! Plays each day in a process of its own, without chance, so that the same seed gives the same figures.
//!
//! Hash maps and tokio's `select!` take their seeds from the C library's `getrandom`, and tokio adds a counter of the process.

use std::{
    env,
    io::{self, Write as _},
    process::{Command, Stdio},
};

use serde::{Deserialize, Serialize};
use wardkeep_measure::days::Day;

use crate::{Result, control::Control, stage::Outcome, way::Way};

/// Takes the place of the C library's in this program. Rust's standard library allows for that.
///
/// # Safety
/// `buffer` has to be valid for so many bytes.
#[cfg(not(test))]
#[allow(unsafe_code)]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, bytes: usize, _flags: u32) -> isize {
    // SAFETY: see above.
    unsafe { buffer.write_bytes(7, bytes) };
    bytes.cast_signed()
}

#[derive(Deserialize, Serialize)]
pub(crate) enum Balancer {
    Control(Control),
    Ours(Way),
}

impl Balancer {
    pub(crate) fn play(self, day: &Day) -> Result<Outcome> {
        let job = serde_json::to_vec(&(&self, day))?;
        let mut command = Command::new(env::current_exe()?);
        let mut child = command.arg("--child").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        child.stdin.take().ok_or("it has no input")?.write_all(&job)?;

        let output = child.wait_with_output()?;
        if !output.status.success() {
            return Err(format!("its process has ended with {}", output.status).into());
        }
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}

/// The other side of [`Balancer::play`].
pub(crate) fn run_child() -> Result<()> {
    let outcome = match serde_json::from_str(&io::read_to_string(io::stdin())?)? {
        (Balancer::Control(control), day) => control.play(&day)?,
        (Balancer::Ours(way), day) => way.play(&day)?,
    };
    Ok(io::stdout().write_all(&serde_json::to_vec(&outcome)?)?)
}
