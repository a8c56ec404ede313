//! Resolves the addresses of a stack to function names, with the debug information of a binary.
//!
//! The first look-up takes tens of milliseconds and megabytes of memory. Use this in commands or on a thread
//! of its own, never on a thread of an async runtime.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
};

use addr2line::{Loader, demangle_auto};
use object::{Object as _, ObjectSegment as _};

use crate::{
    error::{hash, logical_site, stack},
    prefix, v1,
};

/// Maximum number of names in the cache.
const MAX_CACHED_NAMES: usize = 10_000;

/// Longest name that is stored in an error, in bytes. Longer ones are cut.
const MAX_NAME_LEN: usize = 200;

/// The debug information of one file, with a cache of resolved names.
pub struct Symbols {
    build_id: String,
    loader: Loader,
    names: HashMap<u64, Option<String>>,
}

impl Symbols {
    /// Reads an executable, or a file that `objcopy --only-keep-debug` made from one.
    ///
    /// # Errors
    /// Fails with one line of text if the file cannot be read or is no executable.
    pub fn of_file(path: &Path) -> Result<Self, String> {
        Self::load(path, file_build_id(path)?)
    }

    fn load(path: &Path, build_id: String) -> Result<Self, String> {
        let loader = Loader::new(path).map_err(|e| format!("{} cannot be read: {e}", path.display()))?;
        Ok(Self { build_id, loader, names: HashMap::new() })
    }

    /// Reads the program that is running. If its debug information is installed as a separate file, as
    /// distributions do it (`/usr/lib/debug/.build-id/`), reads that.
    ///
    /// # Errors
    /// See [`Symbols::of_file`].
    pub fn of_this_process() -> Result<Self, String> {
        let separate = stack::build_id()
            .split_at_checked(2)
            .map(|(folder, file)| PathBuf::from(format!("/usr/lib/debug/.build-id/{folder}/{file}.debug")));
        let separate = separate.filter(|file| file.exists());
        // To look for the ID in the file would copy all names of its symbols into memory.
        Self::load(separate.as_deref().unwrap_or(Path::new("/proc/self/exe")), stack::build_id().to_owned())
    }

    /// Identifies the build of the file. See [`super::build_id`].
    pub fn build_id(&self) -> &str {
        &self.build_id
    }

    /// The function at this address and the line in it. Functions that were inlined there come first,
    /// separated by `<`. Type arguments are left out, because they are long and say little. `None` if the
    /// file has no name for the address.
    pub fn name(&mut self, address: u64) -> Option<String> {
        if let Some(known) = self.names.get(&address) {
            return known.clone();
        }
        let name = self.look_up(address);
        if self.names.len() >= MAX_CACHED_NAMES {
            self.names.clear();
        }
        self.names.insert(address, name.clone());
        name
    }

    /// Adds the names of the functions to the stacks of an error that arose in this build. A stripped file has no
    /// names, and changes nothing.
    pub fn name_functions(&mut self, error: &mut v1::Error) {
        let origin = error.hops.last_mut().map(|hop| (&hop.frames, &mut hop.functions));
        let activities = error.activities.iter_mut().map(|it| (&it.frames, &mut it.lines));
        for (frames, functions) in activities.chain(origin) {
            let names: Vec<_> = frames.iter().map(|frame| self.name(*frame)).collect();
            if names.iter().any(Option::is_some) {
                *functions = names.into_iter().map(|name| short(&name.unwrap_or_default())).collect();
            }
        }
    }

    fn look_up(&self, address: u64) -> Option<String> {
        // The symbol has the full path of the function, which line tables do not have.
        let symbol = self.loader.find_symbol(address);
        let symbol = symbol.map(|name| readable(&demangle_auto(name.into(), None)));
        let mut functions = Vec::new();
        if let Ok(mut frames) = self.loader.find_frames(address) {
            while let Ok(Some(frame)) = frames.next() {
                let name = frame.function.and_then(|f| Some(readable(&f.demangle().ok()?)));
                let place =
                    frame.location.and_then(|at| Some((logical_site(at.file?), at.line.unwrap_or(0))));
                functions.push((name, place));
            }
        }
        match functions.last_mut() {
            Some((name, _)) => *name = symbol.or(name.take()),
            None => functions.push((symbol, None)),
        }
        let parts = functions.into_iter().filter_map(|(name, place)| {
            Some(match (name, place) {
                (None, None) => return None,
                (Some(name), None) => name,
                (name, Some((file, line))) => format!("{} ({file}:{line})", name.as_deref().unwrap_or("?")),
            })
        });
        let parts: Vec<_> = parts.collect();
        (!parts.is_empty()).then(|| parts.join(" < "))
    }
}

/// Whether a part of a [name](Symbols::name) is in the source of Rust, of a library that wardkeep uses, or of wardkeep.
pub fn is_in_library(function: &str) -> bool {
    const LIBRARIES: [&str; 13] = [
        "core",
        "std",
        "alloc",
        "tokio",
        "futures",
        "tracing",
        "tower",
        "tonic",
        "http",
        "backtrace",
        "node",
        "server",
        "proto",
    ];
    let file = function.rsplit_once(" (").map_or("std", |(_, file)| file);
    file.split(['/', '-']).next().is_some_and(|name| LIBRARIES.contains(&name))
}

/// Cuts a name. Inlined functions of libraries go first.
fn short(name: &str) -> String {
    let Some((inlined, function)) = name.rsplit_once(" < ").filter(|_| name.len() > MAX_NAME_LEN) else {
        return prefix(name, MAX_NAME_LEN).to_owned();
    };
    let own: Vec<_> = inlined.split(" < ").filter(|part| !is_in_library(part)).chain([function]).collect();
    prefix(&own.join(" < "), MAX_NAME_LEN).to_owned()
}

/// A name as people write it: `<std::sync::Mutex<u8>>::lock::{closure#0}` becomes `std::sync::Mutex::lock`.
fn readable(name: &str) -> String {
    let name = without_type_arguments(name);
    // The compiler adds parts such as `{closure#0}`, `{async_fn#0}` and `{shim:vtable#0}`.
    let parts =
        Vec::from_iter(name.split("::").filter(|part| !(part.starts_with('{') && part.ends_with('}'))));
    let name = parts.join("::");
    // `<Type as Trait>` needs its brackets, and a type alone does not.
    match name.strip_prefix('<').and_then(|rest| rest.split_once(">::")) {
        Some((of_type, method)) if !of_type.contains([' ', '<']) => format!("{of_type}::{method}"),
        _ => name,
    }
}

fn without_type_arguments(name: &str) -> String {
    let name = match name.rsplit_once("::h") {
        Some((path, hash)) if hash.len() == 16 && hash.bytes().all(|b| b.is_ascii_hexdigit()) => path,
        _ => name,
    };
    let mut short = String::with_capacity(name.len());
    let (mut depth, mut before) = (0, ' ');
    for c in name.chars() {
        match c {
            '>' if before == '-' => {}
            // Keep `<Type as Trait>`, which is part of the name. Drop the arguments of `name<Type>` and
            // `name::<Type>`.
            '<' if depth > 0 || before.is_alphanumeric() || matches!(before, '_' | ':' | '}') => depth += 1,
            '>' if depth > 0 => {
                depth -= 1;
                before = c;
                continue;
            }
            _ => {}
        }
        if depth == 0 {
            short.push(c);
        }
        before = c;
    }
    short.replace("::::", "::").trim_end_matches("::").to_owned()
}

/// The build ID of a file: its GNU build ID, or else the hash of its code.
fn file_build_id(path: &Path) -> Result<String, String> {
    let line = |e: &dyn std::fmt::Display| format!("{} cannot be read: {e}", path.display());
    let cache = object::ReadCache::new(std::fs::File::open(path).map_err(|e| line(&e))?);
    let file = object::File::parse(&cache).map_err(|e| line(&e))?;
    if let Ok(Some(id)) = file.build_id() {
        return Ok(hash::hex(id));
    }
    let code = file.segments().find(|segment| segment.permissions().executable());
    let code = code.and_then(|segment| segment.data().ok());
    code.map(stack::code_id).ok_or_else(|| line(&"it has no code"))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::error::{stack::build_id, unexpected::Bug};

    #[test]
    fn the_frames_of_an_error_can_be_resolved() {
        let error = Bug::because("x");
        let hop = error.as_proto().hops.last().unwrap();
        let mut symbols = Symbols::of_this_process().unwrap();
        assert_eq!(file_build_id(Path::new("/proc/self/exe")).unwrap(), build_id());
        assert_eq!((symbols.build_id(), hop.build_id.as_str()), (build_id(), build_id()));
        let names: Vec<_> = hop.frames.iter().filter_map(|frame| symbols.name(*frame)).collect();
        let ours = names.iter().find(|name| name.contains("the_frames_of_an_error_can_be_resolved"));
        assert!(ours.is_some_and(|name| name.contains("proto/src/error/symbols.rs:")), "{names:#?}");
        assert!(!names.iter().any(|name| name.contains("::h0")));
    }

    #[test]
    fn names_are_readable() {
        for (long, short) in [
            ("core::ptr::read::h0123456789abcdef", "core::ptr::read"),
            ("poll<alloc::boxed::Box<dyn Fn(u8) -> u8>>", "poll"),
            ("<a::B<C> as d::E<()>>::f::{{closure}}", "<a::B as d::E>::f"),
            ("<std::sync::Mutex<()>>::lock", "std::sync::Mutex::lock"),
            ("<shop::Cart>::add::<u8>::{closure#0}::{closure#1}", "shop::Cart::add"),
            ("shop::pay::{async_fn#0}", "shop::pay"),
            (
                "<a::f::{closure#0} as core::FnOnce<()>>::call_once::{shim:vtable#0}",
                "<a::f::{closure#0} as core::FnOnce>::call_once",
            ),
            ("core::ptr::drop_in_place::<u8>", "core::ptr::drop_in_place"),
            ("tokio::Local<T>::scope_inner", "tokio::Local::scope_inner"),
            ("a::b::<u8>::c", "a::b::c"),
            ("", ""),
        ] {
            assert_eq!(readable(long), short, "{long}");
        }
    }

    #[test]
    fn a_file_that_is_no_executable_is_refused_with_one_line() {
        let error = Symbols::of_file(Path::new("/etc/passwd")).err().unwrap();
        assert!(error.starts_with("/etc/passwd cannot be read"), "{error}");
    }
}
