//! The operator's command line.
//!
//! Results go to stdout, and nothing else does. An error is one line on stderr and an [`Exit`] code. Every
//! wait ends when the effect is seen, after `--timeout`, or at Ctrl-C. Only `top`, `web`, `events -f`, `requests -f`
//! and `ward logs -f` have no timeout.
//!
//! This folder has the arguments, and one file for each command. What the page and `top` need as well is in `operator`
//! and `report`.

pub mod args;
pub(crate) mod call;
pub(crate) mod call_each;
pub(crate) mod change;
pub(crate) mod config;
pub(crate) mod deploy;
pub(crate) mod documents;
mod down;
pub(crate) mod each;
pub(crate) mod error;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod graph;
pub(crate) mod group;
pub(crate) mod health;
pub(crate) mod init;
pub(crate) mod install;
pub(crate) mod job;
pub(crate) mod logs;
pub(crate) mod method;
pub(crate) mod named;
pub(crate) mod node;
mod one_off;
pub(crate) mod overview;
pub(crate) mod protobuf;
mod requests;
mod rolling;
pub(crate) mod select;
pub(crate) mod state_dir;
pub(crate) mod status;
pub(crate) mod store;
pub(crate) mod store_pointer;
pub(crate) mod tls;
mod top;
mod upgrade;
pub(crate) mod ward;

use clap::{CommandFactory as _, FromArgMatches as _, error::ErrorKind, parser::ValueSource};
use futures_util::future::LocalBoxFuture;
use wardkeep_console::{operator::session::Session, web};

pub use crate::cli::args::Cli;
use crate::cli::args::{Command, JobCommand, words};
pub use wardkeep_console::operator::{
    exit::{Exit, Failure},
    out::fail,
};

/// Parses the command line. Prints help and usage errors itself, errors as JSON if `-o json` was given.
///
/// # Errors
/// The exit code that the program must end with: 0 after help or version, 2 after a usage error.
pub fn read() -> Result<Cli, Exit> {
    let parsed = args::help::grouped(Cli::command())
        .try_get_matches_from(words::understood(std::env::args_os().collect()));
    let parsed = parsed.and_then(|given| {
        let mut cli = Cli::from_arg_matches(&given)?;
        cli.global.timeout_is_given = given.value_source("timeout") == Some(ValueSource::CommandLine);
        Ok(cli.settled())
    });
    parsed.map_err(|error| {
        let is_asked_for = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
        if is_asked_for || !wants_json(std::env::args()) {
            // The reader may close the pipe early: `wardkeep --help | head`.
            let _ = error.print();
            return if is_asked_for { Exit::Ok } else { Exit::Usage };
        }
        let text = match error.kind() {
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => "a command is missing".to_owned(),
            _ => error.to_string(),
        };
        let first = text.lines().next().unwrap_or_default();
        fail(Failure::usage(first.trim_start_matches("error: ")), true)
    })
}

/// Guesses whether `-o json` was given, for a command line that clap could not parse.
fn wants_json(args: impl Iterator<Item = String>) -> bool {
    let words: Vec<String> = args.collect();
    let is_json = |value: &str| matches!(value, "json" | "jsonl");
    let apart = words.windows(2).any(|w| matches!(w[0].as_str(), "-o" | "--output") && is_json(&w[1]));
    apart
        || words.iter().any(|w| {
            w.strip_prefix("-o").is_some_and(is_json) || w.strip_prefix("--output=").is_some_and(is_json)
        })
}

/// Runs a command and reports its error on stderr. Refuses `serve`, which [`crate::serve`] runs.
pub fn run(cli: Cli) -> LocalBoxFuture<'static, Exit> {
    Box::pin(async move {
        let json = cli.global.output.is_json();
        let ends_itself = match &cli.command {
            Command::Call(args) => args.each.is_some(),
            Command::Job(JobCommand::Add(args)) => args.each.is_some(),
            Command::Top | Command::Web { .. } => true,
            _ => false,
        };
        let ended = tokio::select! {
            // Polled first, because a change that is interrupted has more to say.
            biased;
            ended = dispatch(cli) => ended,
            _ = tokio::signal::ctrl_c(), if !ends_itself => Err(Failure::interrupted()),
        };
        ended.unwrap_or_else(|failure| fail(failure, json))
    })
}

async fn dispatch(cli: Cli) -> Result<Exit, Failure> {
    let session = Session::new(&cli.global)?;
    match &cli.command {
        Command::Up(_) | Command::Serve(_) | Command::Proxy(_) => {
            Err(Failure::usage("`up`, `serve` and `proxy` have entry points of their own"))
        }
        Command::Status { all } => status::run(&session, *all).await,
        Command::Init => init::run(&session.out),
        Command::Down => down::run(&session).await,
        Command::Run(args) => one_off::run(args),
        Command::Graph => graph::run(&session).await,
        Command::Top => Box::pin(top::run(session)).await.map(|()| Exit::Ok),
        Command::Web { port, open } => Box::pin(web::run(session, *port, *open)).await.map(|()| Exit::Ok),
        Command::Node(command) => node::run(&session, command).await,
        Command::Ward(command) => ward::run(&session, command).await,
        Command::Group(command) => group::run(&session, command).await,
        Command::Config(command) => config::run(&session, command).await,
        Command::Deploy(args) => Box::pin(deploy::run(&session, args)).await,
        Command::Upgrade { nodes, change } => upgrade::run(&session, nodes, change).await,
        Command::Error(command) => error::run(&session, command).await,
        Command::Requests(args) => requests::run(&session, args).await,
        Command::Explain(args) => explain::run(&session, args).await,
        Command::Events(args) => events::run(&session, args).await,
        Command::Call(args) => call::run(&session, args).await,
        Command::Job(command) => job::run(&session, command).await,
        Command::Tls { command, store } => tls::run(&session, command, store).await,
        Command::Store(command) => store::run(&session, command).await,
        Command::Join(args) => tls::join(&session, args).await,
        Command::Health(args) => health::run(&session, args).await,
        Command::Named(verb) => named::run(&session, verb).await,
        Command::Completions { shell } => install::completions(&session.out, *shell),
        Command::ManPages { dir } => install::man_pages(dir),
        Command::CopyTo { dir } => install::copy_to(dir),
    }
}
