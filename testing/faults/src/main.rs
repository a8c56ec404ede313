//! `cargo faults`: runs the fault suite, the soak or the proxy. The suite exits with 0 if every promise held.

use std::{
    io::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use clap::{Args, Parser, Subcommand};
use wardkeep_faults::{
    Context as _, Outcome, SuiteError,
    containers::{self, Image},
    node::{self, NodeArgs},
    process,
    proxy::{Faults, Proxy, Way},
    suite::{self, ClusterKind, Fault, Row},
    trees,
    world::{self, Capabilities},
};
use wardkeep_node::telemetry;
use wardkeep_node::{shutdown_signal, telemetry::LogFormat};

/// Injects faults into a real wardkeep cluster under load and reports whether its promises hold
#[derive(Debug, Parser)]
#[command(name = "cargo faults", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(flatten)]
    suite: Suite,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Args, Debug)]
struct Suite {
    /// Faults to inject [default: all]
    names: Vec<String>,
    /// List all faults
    #[arg(long)]
    list: bool,
    /// Inject only the short selection that `.ci/run faults` runs
    #[arg(long, conflicts_with = "names")]
    short: bool,
    /// Only faults of clusters of this kind [default: both]
    #[arg(long, value_name = "OF", value_parser = ["process", "docker"])]
    cluster: Option<String>,
    /// Image that contains this program, statically linked [default: built first, removed at the end]
    #[arg(long)]
    image: Option<String>,
    /// Seed of everything that is random
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write the results to this file, as JSON
    #[arg(long, value_name = "FILE", default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/report.json"))]
    report: PathBuf,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a TCP proxy that injects network faults, until Ctrl-C
    Proxy(Box<ProxyArgs>),
    /// Inject random faults into one cluster for a long time and check that nothing grows
    Soak(SoakArgs),
    /// Break one service in random trees of services, and check that `status` names it
    Trees(trees::Args),
    /// Run one service of such a tree
    #[command(hide = true)]
    Tier(trees::tier::Args),
    /// Run one node of the suite's cluster
    #[command(hide = true)]
    Node(NodeArgs),
    /// Run one copy of a program that serves
    #[command(hide = true)]
    Copy { path: wardkeep_faults::answer::Path, port: u16 },
    /// Run the command `wardkeep`
    #[command(hide = true, disable_help_flag = true)]
    Wardkeep {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
}

#[derive(Args, Debug)]
struct SoakArgs {
    /// Duration in minutes
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// Seed of everything that is random
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Args, Debug)]
struct ProxyArgs {
    /// Address to listen on
    #[arg(long, value_name = "ADDR")]
    listen: String,
    /// Address to forward to
    #[arg(long, value_name = "ADDR")]
    to: SocketAddr,
    /// Seed of everything that is random
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Delay of all data, in each direction
    #[arg(long, value_parser = humantime::parse_duration, default_value = "0s")]
    latency: Duration,
    /// Vary the latency at random by up to this much, up and down
    #[arg(long, value_parser = humantime::parse_duration, default_value = "0s")]
    jitter: Duration,
    /// Bytes per second, per connection and direction (for example 64KiB)
    #[arg(long)]
    bandwidth: Option<bytesize::ByteSize>,
    /// Forward at most this many bytes at a time
    #[arg(long)]
    slice: Option<usize>,
    /// Hold back all data: to the server (up), from it (down), or both
    #[arg(long, value_name = "WAY", value_parser = ["up", "down", "both"])]
    blackhole: Option<String>,
    /// Share of new connections that are reset at once (0 to 1)
    #[arg(long, default_value_t = 0.0)]
    refuse: f64,
    /// Share of open connections that are reset each second (0 to 1)
    #[arg(long, default_value_t = 0.0)]
    kill: f64,
    /// Delay before a close is passed on to the other side
    #[arg(long, value_parser = humantime::parse_duration, default_value = "0s")]
    slow_close: Duration,
    /// Send everything from a client to the server twice, over two connections
    #[arg(long)]
    duplicate: bool,
}

fn main() -> ExitCode {
    let mut cli = Cli::parse();
    let mut rows = Vec::new();
    // Must happen before any other thread starts: existing threads would stay in the old namespaces.
    let capabilities = match &cli.command {
        None if cli.suite.list => Capabilities { docker: containers::available(), ..world::isolate() },
        None => {
            match cli.suite.containers_first() {
                Ok(first) => rows = first,
                Err(error) => return fail(&error),
            }
            let containers_only =
                cli.suite.wanted().iter().all(|fault| fault.cluster_kind == ClusterKind::Docker);
            if containers_only {
                Capabilities { docker: containers::available(), ..Capabilities::default() }
            } else {
                world::isolate()
            }
        }
        Some(Command::Soak(_)) => world::isolate(),
        Some(_) => Capabilities::default(),
    };
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(why) => return fail(&SuiteError(format!("cannot start the async runtime: {why}"))),
    };
    let ended = runtime.block_on(async {
        match cli.command {
            None => run_suite(cli.suite, capabilities, rows).await,
            Some(Command::Soak(args)) => soak(args).await,
            Some(Command::Trees(args)) => run_trees(args).await,
            Some(Command::Tier(args)) => trees::tier::serve(args).await.map(|()| ExitCode::SUCCESS),
            Some(Command::Proxy(args)) => proxy(*args).await,
            Some(Command::Node(args)) => run_node(args).await,
            Some(Command::Copy { path, port }) => node::copy(path, port).await.map(|()| ExitCode::SUCCESS),
            Some(Command::Wardkeep { args }) => wardkeep(args).await,
        }
    });
    runtime.shutdown_timeout(Duration::from_secs(1));
    ended.unwrap_or_else(|error| fail(&error))
}

fn fail(error: &SuiteError) -> ExitCode {
    eprintln!("cargo faults: {error}");
    ExitCode::FAILURE
}

fn say(line: &str) {
    // The reader may have closed the pipe (`cargo faults | head`). That is not an error.
    let _ = writeln!(std::io::stdout(), "{line}");
}

impl Suite {
    /// The selected faults, in the order in which they run.
    fn wanted(&self) -> Vec<Fault> {
        let wanted = |fault: &Fault| {
            let named = self.names.iter().any(|name| name == fault.name);
            let here = self.cluster.as_deref().is_none_or(|cluster| cluster == fault.cluster_kind.name());
            here && (named || self.names.is_empty() && (fault.short || !self.short))
        };
        suite::all().into_iter().filter(wanted).collect()
    }

    /// If both kinds of faults are selected, runs those on containers now, in a process of its own, and
    /// returns their rows. They need the host's network, which this process leaves for the other faults.
    fn containers_first(&mut self) -> Outcome<Vec<Row>> {
        let (of_containers, others): (Vec<Fault>, Vec<Fault>) =
            self.wanted().into_iter().partition(|fault| fault.cluster_kind == ClusterKind::Docker);
        if others.is_empty() || of_containers.is_empty() || !containers::available() {
            return Ok(Vec::new());
        }
        self.names = others.iter().map(|fault| fault.name.to_owned()).collect();
        self.short = false;
        let report = tempfile::NamedTempFile::new().context("a report")?;
        let mut part = std::process::Command::new(std::env::current_exe().context("this program")?);
        part.args(of_containers.iter().map(|fault| fault.name)).args(["--seed", &self.seed.to_string()]);
        part.args(self.image.iter().flat_map(|image| ["--image", image])).arg("--report").arg(report.path());
        part.env(process::PARENT, std::process::id().to_string());
        let ended = part.status().context("the part with containers")?;
        let rows = std::fs::read(report.path()).context("its report")?;
        serde_json::from_slice(&rows)
            .map_err(|_| SuiteError(format!("the part with containers ended with {ended}")))
    }
}

async fn run_suite(args: Suite, capabilities: Capabilities, mut rows: Vec<Row>) -> Outcome<ExitCode> {
    let all = suite::all();
    if args.list {
        for fault in &all {
            let lacking = fault.lacking(capabilities).map_or(String::new(), |why| format!(" [{why}]"));
            say(&format!("{:30}{}{lacking}", fault.name, fault.promised));
        }
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(unknown) = args.names.iter().find(|name| all.iter().all(|fault| fault.name != **name)) {
        eprintln!("cargo faults: unknown fault {unknown}; cargo faults --list shows all of them");
        return Ok(ExitCode::from(2));
    }
    let program = std::env::current_exe().context("this program")?;
    let wanted = args.wanted();
    let made = async {
        let of_containers = |fault: &Fault| {
            fault.cluster_kind == ClusterKind::Docker && fault.lacking(capabilities).is_none()
        };
        let image = match args.image {
            _ if !wanted.iter().any(of_containers) => None,
            Some(image) => Some(Image::of(image)),
            None => Some(Image::make().await?),
        };
        for fault in &wanted {
            if let Some(why) = fault.lacking(capabilities) {
                say(&format!("{:30}skipped: {why}", fault.name));
                continue;
            }
            let from = match (fault.cluster_kind, &image) {
                (ClusterKind::Docker, Some(image)) => Path::new(image.name()),
                _ => &program,
            };
            let row = fault.run(from, capabilities, args.seed).await;
            print_row(&row);
            rows.push(row);
        }
        Outcome::Ok(())
    };
    let interrupted = tokio::select! {
        made = made => { made?; false }
        () = shutdown_signal() => true,
        () = process::suite_ended() => true,
    };
    if interrupted {
        return Ok(ExitCode::from(130));
    }
    if std::env::var_os(process::PARENT).is_none() {
        say(&format!("\n{}", suite::table(&rows)));
        // Once more, because the end of a log is what people read.
        for row in rows.iter().filter(|row| !row.ok) {
            say(&format!("BROKEN {}: {}", row.fault, row.broken.join("; ")));
        }
    }
    write_report(&args.report, &rows)?;
    Ok(if rows.iter().all(|row| row.ok) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print_row(row: &Row) {
    let ms = |value: Option<u64>| value.map_or("-".to_owned(), |ms| format!("{ms} ms"));
    say(&format!(
        "{:30}{}  detected {}, healed {}; {} calls, {} failed, {} wrong, {} lost; {} restarts, {} false",
        row.fault,
        if row.ok { "ok    " } else { "BROKEN" },
        ms(row.detected_ms),
        ms(row.healed_ms),
        row.calls,
        row.failed,
        row.wrong,
        row.lost,
        row.restarts,
        row.false_restarts
    ));
    for line in row.broken.iter().chain(&row.events) {
        say(&format!("    {line}"));
    }
}

fn write_report(path: &Path, rows: &[Row]) -> Outcome<()> {
    let text = serde_json::to_string_pretty(rows).context("the report")?;
    std::fs::write(path, text + "\n").context(path.display())
}

async fn soak(args: SoakArgs) -> Outcome<ExitCode> {
    let program = std::env::current_exe().context("this program")?;
    let time = Duration::from_secs(args.minutes * 60);
    let report = tokio::select! {
        report = suite::soak::run(&program, time, args.seed, say) => report?,
        () = shutdown_signal() => return Ok(ExitCode::from(130)),
    };
    say("");
    for line in report.lines.iter().chain(&report.broken) {
        say(line);
    }
    let flat = report.broken.is_empty();
    say(if flat { "nothing has grown: ok" } else { "BROKEN" });
    Ok(if flat { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn run_trees(args: trees::Args) -> Outcome<ExitCode> {
    tokio::select! {
        has_passed = trees::run(&args, say) => Ok(if has_passed? { ExitCode::SUCCESS } else { ExitCode::FAILURE }),
        () = shutdown_signal() => Ok(ExitCode::from(130)),
    }
}

async fn proxy(args: ProxyArgs) -> Outcome<ExitCode> {
    let way = |is: &str| Way {
        latency: args.latency,
        jitter: args.jitter,
        bandwidth: args.bandwidth.map(|rate| rate.as_u64()),
        slice: args.slice,
        blackhole: args.blackhole.as_deref().is_some_and(|hole| hole == is || hole == "both"),
    };
    let faults = Faults {
        up: way("up"),
        down: way("down"),
        refuse: args.refuse,
        kill_per_second: args.kill,
        slow_close: args.slow_close,
        duplicate: args.duplicate,
    };
    let proxy = Proxy::start(&args.listen, args.to, args.seed).await.context(&args.listen)?;
    proxy.set(faults);
    say(&format!("{} forwards to {}, until Ctrl-C", proxy.address(), args.to));
    shutdown_signal().await;
    let counts = proxy.counts();
    proxy.stop().await;
    say(&format!("{} connections, {} refused, {} reset", counts.accepted, counts.refused, counts.reset));
    Ok(ExitCode::SUCCESS)
}

async fn run_node(args: NodeArgs) -> Outcome<ExitCode> {
    process::exit_with_suite();
    let _telemetry = telemetry::init("wardkeep-faults-node", LogFormat::Text, 0).context("the node's log")?;
    node::run(args).await.context("the node")?;
    Ok(ExitCode::SUCCESS)
}

/// Runs the command `wardkeep`, with the same code as the published program.
async fn wardkeep(args: Vec<String>) -> Outcome<ExitCode> {
    use wardkeep::cli::args::{Command, Serve};
    process::exit_with_suite();
    let line = std::iter::once("wardkeep".to_owned()).chain(args);
    let cli = wardkeep::cli::Cli::try_parse_from(line).context("wardkeep")?.settled();
    let ended = match cli.command {
        Command::Serve(Serve::Supervisor(args)) => wardkeep::serve::supervisor(args, &cli.log).await,
        Command::Serve(Serve::Node(args)) => wardkeep::serve::node(args, &cli.log).await,
        Command::Proxy(args) => wardkeep::serve::proxy(args, cli.global, &cli.log).await,
        _ => return Ok(wardkeep::cli::run(cli).await.into()),
    };
    match ended {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) => Ok(wardkeep::cli::fail(wardkeep::serve::failure(error), false).into()),
    }
}
