//! Runs the live views of a fleet: `wardkeep top` and `wardkeep web`.

mod top;

use futures_util::future::LocalBoxFuture;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    options::Global,
    out::fail,
    session::Session,
};

/// Runs `wardkeep top`, and reports its error on stderr.
pub fn top(global: Global) -> LocalBoxFuture<'static, Exit> {
    run(global, top::run)
}

/// Runs `wardkeep web`, and reports its error on stderr.
pub fn web(global: Global, port: Option<u16>, open: bool) -> LocalBoxFuture<'static, Exit> {
    run(global, move |session| wardkeep_console::web::run(session, port, open))
}

fn run<F>(global: Global, command: impl FnOnce(Session) -> F + 'static) -> LocalBoxFuture<'static, Exit>
where
    F: Future<Output = Result<(), Failure>>,
{
    Box::pin(async move {
        let ended = async { command(Session::new(&global)?).await }.await;
        ended.map_or_else(|failure| fail(failure, global.output.is_json()), |()| Exit::Ok)
    })
}
