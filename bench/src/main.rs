//! `cargo measure`: compares wardkeep with similar libraries, in one run that anyone can repeat.
//!
//! Each group of measurements writes `bench/results/GROUP.json` and a plot. `docs/benchmarks.md` is then
//! written again from the results of all groups. Things that are compared take turns, over several rounds.
//! Every value is the median of its rounds, with the lowest and the highest.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::print_stdout, clippy::disallowed_methods)]

mod ask;
mod beside;
mod cancel;
mod child;
mod client;
mod counted;
mod curves;
mod echo;
mod erlang;
mod errors;
mod heal;
mod jobs;
mod leaders;
mod load;
mod machine;
mod node;
mod overload;
mod pages;
mod peers;
mod plot;
mod programs;
mod start;
mod tail;
mod tls;
mod weight;

use clap::{Parser, ValueEnum};
use wardkeep_measure::{page, proxies, report};

#[derive(Parser)]
#[command(name = "cargo measure", about = "Compares wardkeep with similar libraries")]
struct Args {
    /// Groups to measure [default: all]
    groups: Vec<Group>,
    /// How many times to measure each thing, in turns with the others
    #[arg(long, default_value_t = 9)]
    rounds: usize,
    /// How many calls to cancel in the group `cancel`, in total
    #[arg(long, default_value_t = 10_000_000)]
    cancels: u64,
    /// How many calls to time in the groups `proxies`, `http`, `fleet` and `tower`, for each trouble and proxy
    #[arg(long, default_value_t = 3_000)]
    calls: u32,
    /// How many runs of those calls to make, each with its own seed
    #[arg(long, default_value_t = 5)]
    seeds: u64,
    /// In those groups, measure this build of the command, and save nothing
    #[arg(long, value_name = "FILE")]
    wardkeep: Option<std::path::PathBuf>,
    /// In those groups and `overload`, measure only the rows and ways with this word in their names, or `hop`, and save nothing
    #[arg(long, value_name = "WORD")]
    only: Vec<String>,
    /// Measure nothing: only write docs/benchmarks.md again, from the existing results
    #[arg(long)]
    render: bool,
    /// In the group `days`, replay a minute of this CSV file with the columns at_s and cost_ms, and save nothing
    #[arg(long, value_name = "FILE")]
    trace: Option<std::path::PathBuf>,
    #[command(flatten)]
    replay: wardkeep_measure::days::Replay,
}

#[derive(Clone, Copy, ValueEnum)]
enum Group {
    /// What a node adds to a call
    Node,
    /// What the replicated channel adds to a call
    Client,
    /// How soon cancelled calls end, and what millions of them do to connections
    Cancel,
    /// Healthy servers and real kinds of traffic, beside HAProxy, nginx and gunicorn alone
    Days,
    /// Making well-formed errors, passing them on, and a flood of them
    Errors,
    /// The proxy in front of nodes beside Envoy, HAProxy and nginx, in many kinds of trouble
    Fleet,
    /// How soon a ward runs again after a crash, and how soon a frozen node is detected
    Heal,
    /// The proxy for HTTP beside Envoy, nginx, HAProxy, Caddy and Traefik
    Http,
    /// Adding and doing jobs, beside other job queues
    Jobs,
    /// A supervisor on PostgreSQL beside SQLite, and its failover beside etcd's
    Leaders,
    /// Ways to call three different servers, from idle to overload, and "The Tail at Scale"
    Tail,
    /// Servers that get up to ten times as many calls as they can answer
    Overload,
    /// What open pages cost a supervisor with 2,000 wards
    Pages,
    /// Programs behind a node, beside nginx, and a slow Python process behind the proxy
    Programs,
    /// `up` and the proxy for gRPC beside Envoy, HAProxy and nginx, in many kinds of trouble
    Proxies,
    /// Two copies at two requests a second, some of which hang, beside our earlier releases
    Small,
    /// What retries and hedges do to three tiers whose database fails or is slow, beside plain gRPC and Envoy
    Tiers,
    /// Handshakes and calls with mutual TLS, beside plaintext and tonic's own TLS
    Tls,
    /// The Rust client beside tower, in many kinds of trouble
    Tower,
    /// The cost of a pulse, a report and a ward, and fleets of up to a million wards
    Weight,
    /// How soon a new node answers, and what it uses when idle
    Start,
}

impl Args {
    /// Builds the command, unless one is given.
    fn rig(&self) -> Result<proxies::Rig, Box<dyn std::error::Error>> {
        let wardkeep = match &self.wardkeep {
            Some(file) => std::path::absolute(file)?,
            None => proxies::builds::current()?,
        };
        Ok(proxies::Rig {
            job: child::command,
            tower: tail::balanced_by_tower,
            calls: self.calls,
            seeds: self.seeds,
            wardkeep,
            rounds: self.rounds,
            only: self.only.clone(),
        })
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    without_backtraces()?;
    if let Some((job, args)) = child::job() {
        match job.as_str() {
            "echo" => echo::job(&args),
            "flood" => child::print(&cancel::flood(&args)),
            "growth" => child::print(&weight::growth(&args)),
            "health" => start::job(),
            "jobs" => jobs::job_of_child(&args),
            "memory" => child::print(&weight::memory(&args)),
            "node" => heal::frozen(&args),
            "overload" => overload::job(&args),
            "proxies" => proxies::job(&args)?,
            "socket" => programs::on_socket(&args[0]),
            "wardkeep" => programs::daemon(&args),
            other => panic!("unknown job: {other}"),
        }
        return Ok(());
    }
    let args = Args::parse();
    // Most programs have a log, and what it enables takes time.
    errors::log_into_nothing();
    let groups = if args.groups.is_empty() { Group::value_variants() } else { &args.groups };
    for group in groups.iter().filter(|_| !args.render) {
        let machine = machine::describe()?;
        let measured = match group {
            Group::Node => node::measure(args.rounds)?,
            Group::Client => client::measure(args.rounds)?,
            Group::Start => start::measure(args.rounds)?,
            Group::Cancel => cancel::measure(args.rounds, args.cancels)?,
            Group::Days => {
                let trace = args.trace.as_deref().map(|file| (file, &args.replay));
                let measured = proxies::ordinary::measure(&args.rig()?, trace)?;
                if trace.is_some() {
                    continue;
                }
                measured
            }
            Group::Errors => errors::measure(args.rounds)?,
            Group::Heal => heal::measure(args.rounds)?,
            Group::Jobs => jobs::measure(args.rounds)?,
            Group::Leaders => leaders::measure(args.rounds)?,
            Group::Overload if !args.only.is_empty() => {
                overload::try_out(&args.only);
                continue;
            }
            Group::Overload => overload::measure(args.rounds),
            Group::Pages => pages::measure(args.rounds)?,
            Group::Programs => programs::measure(args.rounds)?,
            Group::Proxies => proxies::measure(&args.rig()?)?,
            Group::Http => proxies::plain_http::measure(&args.rig()?)?,
            Group::Fleet => proxies::measure_fleet(&args.rig()?)?,
            Group::Tower => proxies::measure_clients(&args.rig()?)?,
            Group::Small => proxies::ordinary::small::measure(&args.rig()?)?,
            Group::Tail => tail::measure(args.rounds)?,
            Group::Tiers => proxies::tiers::measure(&args.rig()?)?,
            Group::Tls => tls::measure(args.rounds)?,
            Group::Weight => weight::measure(args.rounds)?,
        };
        let measured = report::Report { machine, ..measured };
        if args.only.is_empty() && args.wardkeep.is_none() {
            report::save(&measured)?;
        } else {
            print!("{}", page::of_group(&measured));
        }
    }
    let reports = report::load()?;
    plot::write(&reports)?;
    Ok(page::write(&reports)?)
}

/// Some of the compared libraries capture backtraces if the environment asks for them, which they check only
/// once. So this program restarts itself with backtraces turned off, the default of an installed program.
fn without_backtraces() -> std::io::Result<()> {
    use std::{env, os::unix::process::CommandExt as _, process::Command};
    const ASKED: &str = "RUST_LIB_BACKTRACE";
    if env::var_os(ASKED).is_some_and(|value| value == "0") {
        return Ok(());
    }
    Err(Command::new(env::current_exe()?).args(env::args_os().skip(1)).env(ASKED, "0").exec())
}
