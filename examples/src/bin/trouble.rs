//! A node with a service that misbehaves on request, for tests and demonstrations.
//!
//! ```sh
//! cargo run --bin trouble
//! wardkeep call --address http://127.0.0.1:7500 wardkeep.examples.v1.Trouble/Make '{"kind":"PANIC"}'
//! ```

use std::{io::Write as _, process::ExitCode, sync::Arc};

use clap::{Parser, ValueEnum};
use wardkeep_examples::{
    pb::{self, trouble_server::TroubleServer},
    trouble::{Counters, Relay, Trouble},
};
use wardkeep_node::telemetry;
use wardkeep_node::{Audience, Node, Ward, shutdown_signal, telemetry::LogFormat};
use wardkeep_proto::Error;

/// A node whose service misbehaves on request
#[derive(Debug, Parser)]
#[command(name = "trouble", version)]
struct Args {
    /// Address to listen on
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7500")]
    listen: String,
    /// Supervisor that watches over the node
    #[arg(long, value_name = "URL", env = "WARDKEEP_SUPERVISOR")]
    supervisor: Option<String>,
    /// The node's name
    #[arg(long, value_name = "NAME", default_value = "trouble")]
    name: String,
    /// Forward every call to the trouble node at this address
    #[arg(long, value_name = "URL")]
    next: Option<String>,
    /// How much callers learn about errors
    #[arg(long, value_name = "WHO", value_enum, default_value_t = Callers::Trusted)]
    audience: Callers,
    /// Never refuse a call because of overload
    #[arg(long, conflicts_with = "next")]
    unlimited: bool,
    /// Log format: text or json
    #[arg(long, value_name = "FORMAT", env = "WARDKEEP_LOG_FORMAT", default_value = "text")]
    log_format: LogFormat,
    /// Allow an address that other machines can reach. Nothing is encrypted
    #[arg(long)]
    insecure: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Callers {
    /// Everything: for your own people and programs
    Trusted,
    /// Only the code, a line for users, the ID, and when to try again
    Untrusted,
}

impl From<Callers> for Audience {
    fn from(callers: Callers) -> Self {
        match callers {
            Callers::Trusted => Self::Trusted,
            Callers::Untrusted => Self::Untrusted,
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    let _telemetry = match telemetry::init("trouble", args.log_format, 0) {
        Ok(telemetry) => telemetry,
        Err(line) => {
            eprintln!("trouble: {line}");
            return ExitCode::from(2);
        }
    };
    match run(args).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("trouble: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: Args) -> Result<(), Error> {
    let mut builder = Node::builder(args.name)
        .descriptors(pb::FILE_DESCRIPTOR_SET)
        .audience(args.audience.into())
        .restartable()
        .ward(ward(args.next.as_deref(), args.unlimited)?);
    if let Some(supervisor) = args.supervisor {
        builder = builder.supervisor(supervisor);
    }
    if args.insecure {
        builder = builder.insecure();
    }
    let node = builder.bind(&args.listen).await?;
    // Scripts read this line to find the port if they have passed port 0. If nobody reads it, go on.
    let _ = writeln!(std::io::stdout(), "listening on {}", node.local_addr());
    node.run_until(shutdown_signal()).await
}

/// The ward: the service itself, or with `next` the one that forwards calls to it.
fn ward(next: Option<&str>, unlimited: bool) -> Result<Ward, Error> {
    let Some(next) = next else {
        let counters = Arc::new(Counters::default());
        let ward = Ward::service("trouble", move |_| TroubleServer::new(Trouble::new(counters.clone())));
        return Ok(if unlimited { ward.unlimited() } else { ward }.into());
    };
    let relay = Relay::to(next, next)?;
    Ok(Ward::service("relay", move |_| TroubleServer::new(relay.clone())).into())
}
