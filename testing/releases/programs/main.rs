//! Programs that users of earlier releases wrote, with one module for each release. See README.md.
// The programs cannot be edited. If a new lint finds something in them, allow it here.
#![allow(deprecated, missing_docs, unreachable_pub, clippy::unwrap_used)]

mod error_groups;

#[path = "62448541/mod.rs"]
mod release_62448541;

#[path = "da87370/mod.rs"]
mod release_da87370;

#[path = "6eb8194d/mod.rs"]
mod release_6eb8194d;

#[path = "de588106/mod.rs"]
mod release_de588106;

#[path = "f203ae23/mod.rs"]
mod release_f203ae23;

#[path = "21f7b24d/mod.rs"]
mod release_21f7b24d;
