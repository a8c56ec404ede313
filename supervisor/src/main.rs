//! The binary `wardkeep`: parses the command line, runs a daemon or a command, and returns the exit code.

use std::process::ExitCode;

use wardkeep::{
    cli::{
        self, Exit,
        args::{Command, Serve},
    },
    serve,
};
use wardkeep_server::upgrade;

fn main() -> ExitCode {
    wardkeep_server::process_state::use_built_in_name_services();
    upgrade::enable();
    if let Err(error) = serve::continue_if_parent() {
        eprintln!("wardkeep: cannot watch the process that has taken over: {error}");
        return Exit::Failed.into();
    }
    let cli = match cli::read() {
        Ok(cli) => cli,
        Err(exit) => return exit.into(),
    };
    if !matches!(cli.command, Command::Serve(Serve::EngineGuard))
        && let Err(error) = wardkeep_containers::guard::follow_user_of_up()
    {
        eprintln!("wardkeep: cannot become the user of `up`: {error}");
        return Exit::Failed.into();
    }
    let serves = matches!(cli.command, Command::Up(_) | Command::Serve(_) | Command::Proxy(_));
    let mut builder = if serves {
        tokio::runtime::Builder::new_multi_thread()
    } else {
        tokio::runtime::Builder::new_current_thread()
    };
    let runtime = match builder.enable_all().build() {
        Ok(runtime) => runtime,
        Err(e) => {
            eprintln!("wardkeep: cannot start: {e}");
            return Exit::Failed.into();
        }
    };
    let json = cli.global.output.is_json();
    let run = |daemon| match runtime.block_on(daemon) {
        Ok(()) => Exit::Ok,
        Err(error) => {
            let failure = serve::failure(error);
            upgrade::give_up_if_starting(&failure.message);
            cli::fail(failure, json)
        }
    };
    let exit = match cli.command {
        Command::Serve(Serve::Supervisor(args)) => run(serve::supervisor(args, &cli.log)),
        Command::Serve(Serve::Node(args)) => run(serve::node(args, &cli.log)),
        Command::Serve(Serve::EngineGuard) => run(serve::engine_guard()),
        Command::Up(args) => run(serve::up(args, cli.global, &cli.log)),
        Command::Proxy(args) => run(serve::proxy(args, cli.global, &cli.log)),
        _ => runtime.block_on(cli::run(cli)),
    };
    // After Ctrl-C a thread may still wait for an answer to a prompt. Do not wait for it.
    runtime.shutdown_background();
    exit.into()
}
