//! Live views of a fleet: the page, and `wardkeep top`.
//!
//! Both are clients of the API for operators, and use the same words as the command line. `source` asks the
//! supervisor, and shares each answer among all who look at about the same time. So the number of open pages does not
//! matter to the fleet.

mod action;
mod memo;
mod source;
mod summary;
mod top;
mod web;

use futures_util::future::LocalBoxFuture;

use crate::operator::{
    exit::{Exit, Failure},
    options::Global,
    out::fail,
    session::Session,
};

pub(crate) use self::web::{published, read_only};

/// Runs `wardkeep top`, and reports its error on stderr.
pub fn top(global: Global) -> LocalBoxFuture<'static, Exit> {
    run(global, top::run)
}

/// Runs `wardkeep web`, and reports its error on stderr.
pub fn web(global: Global, port: Option<u16>, open: bool) -> LocalBoxFuture<'static, Exit> {
    run(global, move |session| web::run(session, port, open))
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
