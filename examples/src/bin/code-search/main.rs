//! The quickstart: three different nodes search the same code, and things break while queries go on.
//!
//! The program starts itself again as a supervisor, which starts it again as each node. So everything happens
//! between real processes, over real connections.
//!
//! * `cluster.rs` starts the supervisor and talks to it, as any operator or client would.
//! * `child.rs` is the supervisor and the nodes.
//! * `load.rs` sends queries and checks the answers, `faults.rs` breaks things, and `report.rs` prints the
//!   result.

mod child;
mod cluster;
mod faults;
mod load;
mod report;
mod say;
mod stats;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};

use clap::{Parser, ValueEnum};
use wardkeep_examples::Failure;
use wardkeep_examples::search::{Corpus, DataPath, Sqlite, draw};
use wardkeep_node::shutdown_signal;

use cluster::Cluster;
use report::Report;
use say::Say;

/// Shows what wardkeep does: starts a supervisor and three nodes that search the same code, sends queries to
/// all of them at once, and breaks things in the meantime.
///
/// The exit code is 0 only if no query failed, all answers were the same, and everything recovered.
#[derive(Debug, Parser)]
#[command(name = "code-search", version)]
struct Args {
    #[command(subcommand)]
    child: Option<child::Child>,
    /// Folder to search [default: the crates that cargo has downloaded for this build]
    #[arg(long, value_name = "DIR")]
    corpus: Option<PathBuf>,
    /// Limit for the text to search, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 12, value_parser = clap::value_parser!(u64).range(1..=1024))]
    max_mib: u64,
    /// Number of queries before things break. Each is sent to every node alone, and to all nodes at once
    #[arg(long, value_name = "N", default_value_t = 400, value_parser = clap::value_parser!(u32).range(20..=100_000))]
    queries: u32,
    /// Seed of the queries
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Keep the cluster running at the end, and show commands to try
    #[arg(long)]
    stay: bool,
    /// Format of the result
    #[arg(short = 'o', long = "output", value_enum, default_value_t, value_name = "FORMAT")]
    output: Output,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Output {
    /// Tables for people
    #[default]
    Table,
    /// One JSON document
    Json,
}

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    let ended = match args.child {
        Some(child) => child::run(child).await.map(|()| true),
        None => quickstart(args).await,
    };
    match ended {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(failure) => {
            eprintln!("code-search: {}", failure.line);
            ExitCode::from(failure.exit)
        }
    }
}

async fn quickstart(args: Args) -> Result<bool, Failure> {
    let say = Say::new();
    let dir = tempfile::Builder::new().prefix("wardkeep-quickstart-").tempdir().map_err(Failure::failed)?;
    // Returning early is fine: the supervisor ends, with its nodes, when the pipe to its standard input
    // closes.
    let (cluster, report) = tokio::select! {
        ended = run(&args, dir.path(), &say) => ended?,
        () = shutdown_signal() => return Err(Failure { line: "interrupted".to_owned(), exit: 130 }),
    };
    if args.stay {
        cluster.stay(&say).await;
    }
    cluster.stop().await;
    Ok(report.is_good())
}

/// Starts the cluster, sends queries, breaks things, and prints the result.
async fn run(args: &Args, dir: &Path, say: &Say) -> Result<(Cluster, Report), Failure> {
    let corpus = prepare(args, dir, say)?;
    let queries = draw(&corpus, args.seed, args.queries as usize);
    if queries.is_empty() {
        let what = "the corpus has no words to search for: pass another directory with --corpus DIR";
        return Err(Failure::usage(what));
    }
    let (files, bytes) = (corpus.files.len(), corpus.bytes);
    drop(corpus);

    say.line("Starting a supervisor, which starts three nodes with the same service:");
    let cluster = Cluster::start(dir, args.stay).await?;
    for node in cluster.nodes().await? {
        say.line(&format!(
            "  {:<8} PID {:<7} {}  data path: {}",
            node.name, node.pid, node.uri, node.data_path
        ));
    }
    let mut baseline = load::measure_baseline(&cluster, &queries, say).await?;
    say.line("\nNow things break. Meanwhile, queries are sent to all nodes at once:");
    let faults = faults::all(&cluster, &baseline.expected, say).await?;
    let report = Report::new(files, bytes, &mut baseline, faults, args.queries);
    match args.output {
        Output::Json => report.print_json(),
        Output::Table => report.print_table(&baseline),
    }
    .map_err(Failure::failed)?;
    Ok((cluster, report))
}

/// Reads the corpus, and writes to disk what the nodes need to start: the list of files, and the index for
/// SQLite.
fn prepare(args: &Args, dir: &Path, say: &Say) -> Result<Arc<Corpus>, Failure> {
    let max_bytes = args.max_mib << 20;
    let progress = say.progress();
    let on_progress = |p: wardkeep_examples::search::Progress| progress.at(p);
    let corpus = match &args.corpus {
        Some(dir) => Corpus::from_dir(dir, max_bytes, &on_progress),
        None => Corpus::of_this_build(max_bytes, &on_progress),
    }
    .map_err(Failure::usage)?;
    progress.done();
    let cut = if corpus.truncated { ", limited by --max-mib" } else { "" };
    let (files, mb) = (corpus.files.len(), corpus.bytes as f64 / 1e6);
    say.line(&format!("The nodes search {files} files ({mb:.1} MB of text{cut}) in"));
    say.line(&format!("  {}", corpus.root.display()));
    corpus.save_list(&dir.join(child::LIST)).map_err(Failure::failed)?;
    let progress = say.progress();
    let begun = tokio::time::Instant::now();
    Sqlite::build(&corpus, dir, &|p| progress.at(p)).map_err(Failure::failed)?;
    progress.done();
    say.line(&format!(
        "Built the index on disk for {} in {:.1} s",
        DataPath::Sqlite,
        begun.elapsed().as_secs_f64()
    ));
    Ok(Arc::new(corpus))
}
