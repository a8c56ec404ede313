//! Stores the variables of releases apart from them. They hold secrets, and the folder of a project is no place for those.

use prost::Message;
use wardkeep_server::secrets;

use super::{Releases, Stored};
use crate::{Program, Release, state_dir::StateFile};

#[derive(Message)]
struct VariablesFile {
    #[prost(message, repeated, tag = "1")]
    releases: Vec<Variables>,
}

#[derive(Message)]
struct Variables {
    /// The `settings` of the release's marks.
    #[prost(fixed64, tag = "1")]
    settings: u64,
    /// Names and values in turn.
    #[prost(bytes = "vec", repeated, tag = "2")]
    env: Vec<Vec<u8>>,
}

impl Releases {
    /// Also moves the variables that are stored with their releases.
    pub fn keep_variables_in(&mut self, file: Option<StateFile>) {
        let has_to_move = file.as_ref().is_some_and(|it| !it.exists()) && self.own.is_stored;
        self.variables_file = file;
        if has_to_move {
            self.store();
        }
    }
}

impl Stored {
    fn releases(&mut self) -> impl Iterator<Item = &mut Release> {
        self.good.iter_mut().chain(&mut self.previous).chain(&mut self.withdrawn)
    }

    pub(super) fn move_variables_to(&mut self, file: &StateFile) {
        let moved =
            self.releases().map(|it| Variables { settings: it.marks().settings, env: it.take_variables() });
        let releases = Vec::from_iter(moved);
        if releases.is_empty() {
            return file.remove();
        }
        self.settings = releases.iter().map(|it| it.settings).collect();
        self.variables_file = file.to_string();
        file.write(&VariablesFile { releases }.encode_to_vec());
    }

    /// If they are gone, as after a restore on another machine, each release gets those that the program has now.
    pub(super) fn fetch_variables(&mut self, beside: &StateFile, program: &Program) {
        if self.variables_file.is_empty() {
            return;
        }
        let bytes = beside.at(self.variables_file.clone().into()).read().unwrap_or_default();
        let mut known = VariablesFile::decode(&*bytes).unwrap_or_default().releases;
        let all_settings = std::mem::take(&mut self.settings);
        for (release, settings) in self.releases().zip(all_settings) {
            let env = match known.iter().position(|it| it.settings == settings) {
                Some(index) => known.remove(index).env,
                None => Release::of(&program.resolved().unwrap_or_else(|_| program.clone())).take_variables(),
            };
            for [name, value] in env.as_chunks().0 {
                secrets::add_earlier(&String::from_utf8_lossy(name), &String::from_utf8_lossy(value));
            }
            release.restore_variables(env, settings);
        }
    }
}
