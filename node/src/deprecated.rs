//! Names of release `62448541`. They keep its programs compiling, and the docs do not show them.

#[doc(hidden)]
#[deprecated(note = "use `ProgramOutput`")]
pub type Output = crate::ProgramOutput;

#[doc(hidden)]
#[deprecated(note = "use `NodeConfig`")]
pub type Configuration = crate::NodeConfig;

#[doc(hidden)]
#[deprecated(note = "use `ErrorBuffer`")]
pub type Ledger = crate::ErrorBuffer;

#[doc(hidden)]
#[deprecated(note = "use `wardkeep_node::Limits`")]
pub mod server {
    pub use wardkeep_server::http2::Listener;

    pub type Limits = crate::Limits;
}
