//! `error symbolize`: names the functions on the stack of an error from a stripped binary, using the
//! unstripped file.

use std::path::Path;

use serde_json::{Value as Json, json};
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    out::Out,
    table::Table,
};
use wardkeep_proto::{
    error::{is_of_this_build, symbols::Symbols},
    prefix,
    v1::{Error, Hop},
};

/// Names the functions if the error was made by the same build as this command. Nodes name theirs, but the
/// supervisor does not spend its time on that.
pub(crate) fn name_own(error: &mut Error) {
    if error.hops.last().is_some_and(|hop| hop.functions.is_empty() && is_of_this_build(hop))
        && let Ok(mut symbols) = Symbols::of_this_process()
    {
        symbols.name_functions(error);
    }
}

/// Runs `error symbolize`.
///
/// # Errors
/// Fails if the error has no addresses, or if the file cannot be read, is stripped, or is of another build.
pub(crate) fn run(error: &Error, exe: &Path, out: &Out) -> Result<Exit, Failure> {
    let mut symbols = Symbols::of_file(exe).map_err(Failure::usage)?;
    let hop = hop_of(error, &symbols, exe)?;
    let named = |&address| (format!("{address:#x}"), symbols.name(address));
    let frames: Vec<_> = hop.frames.iter().map(named).collect();
    if frames.iter().all(|(_, function)| function.is_none()) {
        let line = format!("{} is the right build, but it is stripped, too", exe.display());
        return Err(Failure::failed(line));
    }
    let mut table = Table::new(["ADDRESS", "FUNCTION"]);
    for (address, function) in &frames {
        table.row([address.into(), function.as_deref().unwrap_or("-").into()]);
    }
    let named = frames.iter().map(|(address, function)| json!({ "address": address, "function": function }));
    let document = json!({
        "schema": "wardkeep.frames/v1",
        "id": error.id,
        "build_id": hop.build_id,
        "frames": named.collect::<Json>(),
    });
    let names = frames.iter().map(|(address, function)| function.as_ref().unwrap_or(address));
    out.result(&document, names, &table.render(out))
}

/// The part of the stack that was recorded by the build of this file.
fn hop_of<'a>(error: &'a Error, symbols: &Symbols, exe: &Path) -> Result<&'a Hop, Failure> {
    let mut known = error.hops.iter().filter(|hop| !hop.frames.is_empty()).peekable();
    let Some(first) = known.peek().copied() else {
        let why = format!("error {} has no addresses, so there are no functions to name", error.id);
        return Err(Failure::usage(why));
    };
    known.find(|hop| hop.build_id == symbols.build_id()).ok_or_else(|| {
        Failure::usage(format!(
            "{} is build {}, but the error was made by build {}: give the unstripped file of that build",
            exe.display(),
            prefix(symbols.build_id(), 12),
            prefix(&first.build_id, 12)
        ))
    })
}
