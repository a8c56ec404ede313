//! What the command, the page and `top` share: options, the session with a supervisor, exit codes, output, and the
//! tables and texts that more than one of them shows.

pub(crate) mod address;
pub(crate) mod deploy_table;
pub(crate) mod error_text;
pub(crate) mod error_trail;
pub(crate) mod exit;
pub(crate) mod explanation;
pub(crate) mod node_table;
pub(crate) mod options;
pub(crate) mod out;
pub(crate) mod output_text;
pub(crate) mod resolve;
pub(crate) mod result_tables;
pub(crate) mod session;
pub(crate) mod table;
pub(crate) mod ward_table;
