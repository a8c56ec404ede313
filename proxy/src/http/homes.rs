//! The homes of the sessions that were used last.
//!
//! During an upgrade, a user may have connections to two processes. Those share their tables through a journal.

use std::{
    collections::HashMap,
    fs::File,
    io::{self, Write as _},
    os::unix::fs::FileExt as _,
    sync::Arc,
};

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use wardkeep_proto::{affinity::Home, sync::Mutex};
use wardkeep_server::upgrade::{self, files, first_process};

/// A session is forgotten when so many others have been used since, or up to twice as many. That takes 18 MiB at most.
const MIN_REMEMBERED: usize = 400_000;

/// The name under which a successor inherits the journal. Another format needs another name.
const JOURNAL: &str = "sessions";

/// The key, the member and the copy.
type Entry = [u8; 16];

#[derive(Default)]
pub(super) struct Homes {
    recent: HashMap<u64, Home>,
    /// What `recent` had when it was full.
    older: HashMap<u64, Home>,
    journal: Option<Journal>,
}

/// A file in memory, to which each process appends what it learns.
struct Journal {
    file: File,
    bytes_read: u64,
}

fn encode(key: u64, home: Home) -> Entry {
    (u128::from(key) << 64 | u128::from(home.member) << 32 | u128::from(home.copy)).to_be_bytes()
}

fn decode(entry: Entry) -> (u64, Home) {
    let bits = u128::from_be_bytes(entry);
    ((bits >> 64) as u64, Home { member: (bits >> 32) as u32, copy: bits as u32 })
}

/// Continues with the table of a predecessor, and passes it on to a successor.
pub(super) fn share(homes: Arc<Mutex<Homes>>) {
    homes.lock().journal =
        files::take_named(JOURNAL).map(|file| Journal { file: file.into(), bytes_read: 0 });
    homes.lock().read_journal();
    upgrade::before_handover(move |manifest| match homes.lock().open_journal() {
        Ok(file) => manifest.add_file(JOURNAL, file),
        Err(error) => tracing::warn!(%error, "sessions cannot be handed over"),
    });
}

impl Homes {
    pub(super) fn get(&mut self, key: u64) -> Option<Home> {
        self.read_journal();
        if let Some(home) = self.recent.get(&key) {
            return Some(*home);
        }
        let home = self.older.remove(&key)?;
        self.remember(key, home);
        Some(home)
    }

    pub(super) fn insert(&mut self, key: u64, home: Home) {
        self.read_journal();
        self.remember(key, home);
        if let Some(journal) = &mut self.journal {
            // It fails only without memory.
            let _ = journal.file.write_all(&encode(key, home));
        }
    }

    fn remember(&mut self, key: u64, home: Home) {
        if self.recent.len() >= MIN_REMEMBERED {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(key, home);
    }

    /// Takes its new entries, and closes it if no other process is left.
    fn read_journal(&mut self) {
        let Some(mut journal) = self.journal.take() else { return };
        let is_shared = upgrade::is_leaving() || first_process::has_predecessor();
        let mut buffer = [0; 256 * size_of::<Entry>()];
        loop {
            let length = journal.file.read_at(&mut buffer, journal.bytes_read).unwrap_or(0);
            let (entries, _) = buffer[..length].as_chunks();
            for (key, home) in entries.iter().copied().map(decode) {
                self.remember(key, home);
            }
            journal.bytes_read += size_of_val(entries) as u64;
            if length < buffer.len() {
                break;
            }
        }
        self.journal = is_shared.then_some(journal);
    }

    /// A journal that has the whole table.
    fn open_journal(&mut self) -> io::Result<&File> {
        let journal = match self.journal.take() {
            Some(journal) => journal,
            None => {
                let mut file = files::in_memory()?;
                fcntl(&file, FcntlArg::F_SETFL(OFlag::O_APPEND))?;
                let all = self.older.iter().chain(&self.recent);
                let entries = Vec::from_iter(all.map(|(key, home)| encode(*key, *home)));
                file.write_all(entries.as_flattened())?;
                Journal { file, bytes_read: size_of_val(entries.as_slice()) as u64 }
            }
        };
        Ok(&self.journal.insert(journal).file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: Home = Home { member: 1, copy: 2 };
    const THERE: Home = Home { member: u32::MAX, copy: 4 };

    #[test]
    fn a_successor_gets_the_whole_table() {
        let mut old = Homes::default();
        (0..1_000).for_each(|key| old.insert(u64::MAX - key, THERE));
        let file = old.open_journal().unwrap().try_clone().unwrap();

        let mut new = Homes { journal: Some(Journal { file, bytes_read: 0 }), ..Homes::default() };
        assert!((0..1_000).all(|key| new.get(u64::MAX - key) == Some(THERE)));
        assert!(new.journal.is_none(), "no other process uses it");
    }

    #[test]
    fn the_table_is_bounded_and_keeps_a_session_that_is_in_use() {
        let mut homes = Homes::default();
        homes.insert(0, HERE);
        for key in 1..=2 * MIN_REMEMBERED as u64 {
            homes.insert(key, THERE);
            if key % 100_000 == 0 {
                assert_eq!(homes.get(0), Some(HERE));
            }
        }
        assert_eq!(homes.get(1), None);
    }
}
