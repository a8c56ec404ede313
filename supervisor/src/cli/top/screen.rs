//! The state of `top`, and what keys do to it. No I/O.

use std::cmp::Reverse;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use wardkeep_console::{
    action::Action,
    summary::{Summary, service_name, service_path},
};
use wardkeep_report::{
    format::one_line,
    names::{name_of, path, wards_of},
    services::{self, services},
    words::{Tone, node_state, ward_state},
};

/// What the list can be sorted by. The figures follow the first two.
pub(super) const ORDERS: [&str; 6] = ["state", "name", "restarts", "oldest work", "memory", "calls"];

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) enum View {
    #[default]
    List,
    Story(String),
    Logs(String),
}

/// What keys are for at the moment.
#[derive(Default)]
pub(super) enum Input {
    #[default]
    Commands,
    Filter,
    Question(Action, String),
}

pub(super) enum Effect {
    Quit,
    Load,
    Run(Action, String),
}

/// A node, a ward, or a service on several nodes.
#[derive(Default)]
pub(super) struct Row {
    pub(super) name: String,
    pub(super) state: (String, Tone),
    pub(super) figures: [f64; 4],
    /// As in [`services::FIGURES`].
    pub(super) results: [String; 4],
    pub(super) note: String,
}

#[derive(Default)]
pub(super) struct Screen {
    pub(super) summary: Summary,
    /// Why the supervisor does not answer.
    pub(super) lost: Option<String>,
    pub(super) rows: Vec<Row>,
    /// The row that the user has moved to. It stays selected when the order changes.
    chosen: Option<String>,
    /// The first row on the screen, and how many fit.
    pub(super) first: usize,
    pub(super) height: usize,
    pub(super) order: usize,
    pub(super) filter: String,
    pub(super) view: View,
    /// The story or the output, and how many lines of it are below the screen.
    pub(super) text: String,
    pub(super) below: usize,
    pub(super) input: Input,
    pub(super) message: String,
    pub(super) colour: bool,
}

impl Screen {
    pub(super) fn new(summary: Summary, colour: bool) -> Self {
        let mut screen = Self { summary, colour, ..Self::default() };
        screen.list();
        screen
    }

    pub(super) fn update(&mut self, loaded: Result<(Summary, String), String>) {
        match loaded {
            Err(why) => self.lost = Some(why),
            Ok((summary, text)) => {
                (self.summary, self.lost) = (summary, None);
                // Text must not move while someone reads its older lines.
                if self.below == 0 {
                    self.text = text;
                }
                self.list();
            }
        }
    }

    fn list(&mut self) {
        let Self { summary, rows, filter, .. } = self;
        rows.clear();
        for service in services(&summary.fleet.wards).iter().filter(|service| service.wards.len() > 1) {
            let results = service.results();
            rows.push(Row {
                name: service_path(service.name),
                state: summary.service_state(service),
                figures: [0.0, 0.0, 0.0, results.per_second],
                results: services::figures(Some(&results)),
                note: format!("on {} nodes", service.wards.len()),
            });
        }
        for node in &summary.fleet.nodes {
            let (name, memory) =
                (name_of(node), if node.attending { node.resident_bytes as f64 } else { 0.0 });
            let state = summary.state(name, node_state(node));
            rows.push(Row {
                name: name.to_owned(),
                state,
                figures: [0.0, 0.0, memory, 0.0],
                ..Row::default()
            });
            rows.extend(wards_of(&summary.fleet, name).iter().map(|ward| {
                let name = path(ward);
                let (state, figures) = (summary.state(&name, ward_state(ward)), summary.figures(&name, ward));
                let results = services::figures(services::results(ward));
                Row { name, state, figures, results, note: one_line(&ward.status) }
            }));
        }
        rows.retain(|row| row.name.contains(&**filter) || row.state.0.contains(&**filter));
        match self.order {
            0 => rows.sort_by_key(|row| Reverse(row.state.1.max(Tone::Good))),
            1 => rows.sort_by(|a, b| a.name.cmp(&b.name)),
            order => rows.sort_by(|a, b| b.figures[order - 2].total_cmp(&a.figures[order - 2])),
        }
    }

    pub(super) fn selected(&self) -> usize {
        self.rows.iter().position(|row| Some(&row.name) == self.chosen.as_ref()).unwrap_or(0)
    }

    pub(super) fn press(&mut self, key: KeyEvent) -> Option<Effect> {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return (key.code == KeyCode::Char('c')).then_some(Effect::Quit);
        }
        self.message.clear();
        match (std::mem::replace(&mut self.input, Input::Commands), key.code) {
            (Input::Question(action, name), KeyCode::Char('y' | 'Y')) => {
                self.message = format!("{} ...", action.title(&name));
                return Some(Effect::Run(action, name));
            }
            (Input::Question(..), _) => self.message = "Nothing was changed.".into(),
            (Input::Filter, KeyCode::Enter) => {}
            (Input::Filter, KeyCode::Char(_) | KeyCode::Backspace) => {
                match key.code.as_char() {
                    Some(letter) => self.filter.push(letter),
                    None => drop(self.filter.pop()),
                }
                self.input = Input::Filter;
                self.list();
            }
            (_, code) => return self.command(code),
        }
        None
    }

    fn command(&mut self, key: KeyCode) -> Option<Effect> {
        use KeyCode::{Char, Down, End, Enter, Esc, Home, PageDown, PageUp, Up};
        let (is_list, page) = (self.view == View::List, self.height.cast_signed());
        let name = match &self.view {
            View::List => self.rows.get(self.selected()).map(|row| row.name.clone()),
            View::Story(name) | View::Logs(name) => Some(name.clone()),
        };
        let is_ward = name.as_ref().is_some_and(|name| name.contains('/'));
        match key {
            Char('q') => return Some(Effect::Quit),
            Up | Char('k') => self.scroll(-1),
            Down | Char('j') => self.scroll(1),
            PageUp => self.scroll(-page),
            PageDown | Char(' ') => self.scroll(page),
            Home | Char('g') => self.scroll(-isize::MAX),
            End | Char('G') => self.scroll(isize::MAX),
            Enter => return self.open(View::Story(name?)),
            Char('l' | 'r') if name.as_deref().and_then(service_name).is_some() => {
                self.message = "Choose the ward on one of its nodes.".into();
            }
            Char('l') if is_ward => return self.open(View::Logs(name?)),
            Char('l') => self.message = "Choose a ward to see its output.".into(),
            Char('r') => {
                self.input =
                    Input::Question(if is_ward { Action::RestartWard } else { Action::RestartNode }, name?)
            }
            Char('/') if is_list => self.input = Input::Filter,
            Char('s') if is_list => {
                (self.order, self.chosen) = ((self.order + 1) % ORDERS.len(), None);
                self.list();
            }
            Esc if is_list => {
                self.filter.clear();
                self.list();
            }
            Esc => return self.open(View::List),
            _ => {}
        }
        None
    }

    fn open(&mut self, view: View) -> Option<Effect> {
        (self.view, self.text, self.below) = (view, String::new(), 0);
        Some(Effect::Load)
    }

    fn scroll(&mut self, down: isize) {
        if self.view == View::List {
            let row = self.rows.get(self.selected().saturating_add_signed(down)).or(self.rows.last());
            self.chosen = row.map(|row| row.name.clone());
        } else {
            self.below = self
                .below
                .saturating_add_signed(-down)
                .min(self.text.lines().count().saturating_sub(self.height));
        }
    }
}
