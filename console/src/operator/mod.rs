//! What the command, the page and `top` share: options, the session with a supervisor, exit codes, output, and the
//! tables and texts that more than one of them shows.

pub mod address;
pub mod deploy_table;
pub mod error_text;
pub mod error_trail;
pub mod exit;
pub mod explanation;
pub mod node_table;
pub mod options;
pub mod out;
pub mod output_text;
pub mod request_text;
pub mod resolve;
pub mod result_tables;
pub mod session;
pub mod table;
pub mod ward_table;
