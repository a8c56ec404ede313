//! `wardkeep top`. [`screen`] has its state and its keys, and [`draw`] shows it. This file does the I/O.

mod draw;
mod screen;

use std::{
    io::{self, IsTerminal as _},
    pin::pin,
    time::Duration,
};

use crossterm::event::{Event, EventStream};
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use ratatui::DefaultTerminal;
use tokio::time::sleep;
use wardkeep_console::{
    operator::{
        error_text,
        exit::Failure,
        explanation,
        options::Format,
        out::Out,
        output_text,
        resolve::{self, Subject},
        result_tables,
        session::Session,
    },
    source::{Source, Supervisor},
    summary::{Summary, reason, service_name},
};
use wardkeep_node::shutdown_signal;
use wardkeep_report::{format::now, narrative, services::find_service};

use self::screen::{Effect, Screen, View};

const INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn run(mut session: Session) -> Result<(), Failure> {
    if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        return Err(Failure::usage("top needs a terminal; in scripts, use `wardkeep status`"));
    }
    // Notes on stderr would spoil the screen.
    session.out.format = Format::Json;
    let source = Source::new(Supervisor::At(session.clone()));
    let screen = Screen::new(Summary::of(&source, None).await?, session.out.colour);
    let shown = async { show(ratatui::try_init()?, screen, &source, &session).await }.await;
    // This fails if the terminal is gone.
    let _ = ratatui::try_restore();
    shown.map_err(|error| Failure::failed(format!("cannot use the terminal: {error}")))
}

async fn show(
    mut terminal: DefaultTerminal,
    mut screen: Screen,
    source: &Source,
    session: &Session,
) -> io::Result<()> {
    let (mut keys, mut changes, mut ended) =
        (EventStream::new(), FuturesUnordered::new(), pin!(shutdown_signal()));
    let mut loading = load(source, View::List, 0, INTERVAL).boxed_local();
    loop {
        let width = terminal.draw(|frame| draw::draw(frame, &mut screen))?.area.width;
        let mut pause = Duration::ZERO;
        tokio::select! {
            () = &mut ended => return Ok(()),
            event = keys.next() => {
                let Some(event) = event.transpose()? else { return Ok(()) };
                let Event::Key(key) = event else { continue };
                match screen.press(key) {
                    None => continue,
                    Some(Effect::Quit) => return Ok(()),
                    Some(Effect::Load) => {}
                    Some(Effect::Run(action, name)) => changes.push(async move {
                        let done = action.run(session, &name, "").await;
                        format!("{}: {}", action.title(&name), done.map_or_else(|why| reason(&why), |()| "done".into()))
                    }),
                }
            }
            Some(done) = changes.next() => screen.message = done,
            loaded = &mut loading => {
                screen.update(loaded.map_err(|why| reason(&why)));
                pause = INTERVAL;
            }
        }
        loading = load(source, screen.view.clone(), width, pause).boxed_local();
    }
}

/// The fleet, and the text of a view.
async fn load(
    source: &Source,
    view: View,
    width: u16,
    pause: Duration,
) -> Result<(Summary, String), Failure> {
    sleep(pause).await;
    let summary = Summary::of(source, None).await?;
    let out = Out { format: Format::Table, width: Some(width.max(20)), colour: false, terminal: true };
    let text =
        text(source, &summary, &view, &out).await.unwrap_or_else(|why| out.paragraph(&reason(&why), 0));
    Ok((summary, text))
}

async fn text(source: &Source, summary: &Summary, view: &View, out: &Out) -> Result<String, Failure> {
    let fleet = &summary.fleet;
    match view {
        View::List => Ok(String::new()),
        View::Logs(name) => {
            let lines = source.output(fleet, resolve::ward(fleet, name)?).await?;
            let text: String = lines
                .iter()
                .map(|line| out.paragraph(output_text::line_text(line, out).trim_end(), 0))
                .collect();
            Ok(if text.is_empty() { "It has printed nothing.".into() } else { text })
        }
        View::Story(name) if let Some(name) = service_name(name) => {
            let tables = find_service(fleet, name).map_or_default(|it| result_tables::of_service(&it));
            Ok(result_tables::render(&tables, out))
        }
        View::Story(name) => {
            let (subject, events) = (resolve::subject(fleet, name)?, source.events(fleet, name).await?);
            let ward = if let Subject::Ward(ward) = subject { Some(ward) } else { None };
            let mut text =
                explanation::table(&narrative::story(&events, ward.is_some()), &events, now(fleet), out)
                    .render(out);
            if ward.is_some()
                && let Some(error) = source.last_stall(&events).await
            {
                text += &format!("\nWHAT IT WAS DOING\n{}", error_text::doing(&error, out));
            }
            text += &result_tables::render(&ward.map_or_default(result_tables::of_ward), out);
            let present =
                explanation::headline(fleet, name, Some(subject), &explanation::budgets(fleet, name, ward));
            Ok(format!("{text}\n{}", out.paragraph(present.trim_end(), 0)))
        }
    }
}
