//! Names of release `62448541`. They keep its programs compiling, and the docs do not show them.

#[doc(hidden)]
#[deprecated(
    note = "use `wardkeep::supervisor`; `How` is `LaunchKind`, `Configuration` is `SupervisorConfig`"
)]
pub mod daemon {
    use std::time::Duration;

    #[cfg(feature = "testing")]
    pub use crate::testing;
    use wardkeep_config::file;
    use wardkeep_daemon::supervisor;

    pub type Supervisor<L = tokio::net::TcpListener> = supervisor::Supervisor<L>;
    pub type SupervisorBuilder = supervisor::SupervisorBuilder;
    pub type SupervisorError = supervisor::SupervisorError;
    pub type Configuration = supervisor::SupervisorConfig;
    pub type Launch = supervisor::Launch;
    pub type How = supervisor::LaunchKind;

    pub const COMMAND_TIMEOUT: Duration = supervisor::COMMAND_TIMEOUT;
    pub const SOCKET: &str = supervisor::SOCKET;
    pub const HISTORY_AGE: Duration = file::HISTORY_AGE;
    pub const HISTORY_BYTES: u64 = file::HISTORY_BYTES;
    pub const MANDATE_GRACE: Duration = file::MANDATE_GRACE;
}

/// Constants that were in [`crate::serve`].
pub(crate) mod serve {
    macro_rules! default_addresses {
        ($($name:ident),+) => {$(
            #[doc(hidden)]
            #[deprecated(note = "`wardkeep::serve` is not for users; write the address itself")]
            pub const $name: &str = wardkeep_config::file::$name;
        )+};
    }

    default_addresses!(SUPERVISOR_ADDRESS, HTTP_ADDRESS, NODE_ADDRESS);
}
