//! Arguments of `tls` and `join`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use humantime::parse_duration;

/// Subcommands of `tls`.
#[derive(Debug, Subcommand)]
pub enum TlsCommand {
    /// Create an authority on the supervisor's machine, and a token for the first node
    #[command(after_help = "If you run it again with the same name, it only creates a token.\n\n\
        Example:\n  wardkeep tls init --name sup.example.com")]
    Init {
        /// Host name or IP address at which other machines reach the supervisor, with its port unless that is 7400
        #[arg(long, value_name = "HOST[:PORT]")]
        name: String,
        /// How long certificates are valid. They are renewed after a third of it
        #[arg(long, value_name = "DURATION", default_value = "30d", value_parser = parse_duration)]
        lifetime: Duration,
        /// The first token.
        #[command(flatten)]
        token: TokenArgs,
    },
    /// Create a token with which a machine can join
    #[command(
        after_help = "Examples:\n  wardkeep tls token --up\n  wardkeep tls token\n  wardkeep tls token --role operator --name eve\n  \
        wardkeep tls token --ttl 1h"
    )]
    Token(GrantArgs),
    /// List certificates, and tokens that can still be used
    Ls,
    /// Revoke a token or a certificate
    #[command(after_help = "Examples:\n  wardkeep tls revoke 3f9a01c2\n  wardkeep tls revoke operator/eve")]
    Revoke {
        /// The ID of a token, or ROLE/NAME of a certificate, as `tls ls` shows them
        id: String,
    },
    /// Replace the authority and all certificates, without an outage
    Rotate {
        /// Stop trusting the old authority, once all machines use the new one
        #[arg(long)]
        finish: bool,
        /// Finish although machines still use the old authority. They have to join again
        #[arg(long, requires = "finish")]
        force: bool,
    },
    /// Renew the certificate of this machine if it is due. Nodes and Rust clients do this by themselves
    Renew,
    /// Show the certificate of this machine
    #[command(after_help = "Exits with 0 if it is valid, 1 if it is not, 4 if there is none.")]
    Status,
}

/// Arguments of `tls token`.
#[derive(Args, Debug)]
pub struct GrantArgs {
    /// What the machine may do
    #[arg(long, default_value = "node", value_parser = ["node", "client", "operator", "viewer", "proxy"])]
    pub role: String,
    /// For `wardkeep up --join`. The machine may also see the fleet, and call wards that have no `allow`
    #[arg(long, conflicts_with_all = ["role", "ephemeral"])]
    pub up: bool,
    /// The only name that can join with it. It replaces a machine with that name [default: any free name]
    #[arg(long)]
    pub name: Option<String>,
    /// How the token is used.
    #[command(flatten)]
    pub token: TokenArgs,
}

/// How a new token is used.
#[derive(Args, Clone, Debug)]
pub struct TokenArgs {
    /// Any number of machines can use the token for this long [default: one machine, within a day]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub ttl: Option<Duration>,
    /// For pods and containers that come and go: one replaces an earlier one of its name, and none is reported
    /// for a certificate that expires
    #[arg(long, requires = "ttl")]
    pub ephemeral: bool,
    /// Write the token to this file instead of printing it
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
}

/// Arguments of `join`.
#[derive(Args, Debug)]
pub struct JoinArgs {
    /// What `wardkeep tls token` has printed
    #[arg(required_unless_present = "token_file")]
    pub token: Option<wardkeep_tls::Token>,
    /// Read the token from this file
    #[arg(long, value_name = "FILE", env = "WARDKEEP_TOKEN_FILE", hide_env_values = true)]
    pub token_file: Option<PathBuf>,
    /// Name in the certificate. A node must have the same name [default: the name of the machine]
    #[arg(long)]
    pub name: Option<String>,
    /// Host name at which clients reach this node; can be repeated [default: its IP address]
    #[arg(long, value_name = "HOST")]
    pub host: Vec<String>,
    /// Where this machine reaches the supervisor, if not at the address in the token
    #[arg(long, value_name = "HOST:PORT")]
    pub address: Option<http::uri::Authority>,
}
