//! A supervisor and a node as real processes, and a view into the history file. The node has two wards that
//! write down each of their starts.

use std::{fs, time::Duration};

use nix::sys::signal::Signal;
use rusqlite::{Connection, OpenFlags};
use wardkeep_kit::{signal, until};
use wardkeep_proto::v1::{Fleet, Ward};

pub use crate::binary::{Site, within};

pub const VICTIM: &str = "victim";
pub const BYSTANDER: &str = "bystander";

impl Site {
    /// `group` has further settings of the victim's group.
    pub fn new(group: &str) -> Self {
        Self::grouped(group, "h")
    }

    /// Like [`Site::new`], with the bystander in the group `bystander`.
    pub fn grouped(group: &str, bystander: &str) -> Self {
        Self::of(&format!("[[group]]\nname = \"g\"\n{group}\n"), ["g", bystander])
    }

    /// With these groups, and the groups of the two wards.
    pub fn of(groups: &str, of_wards: [&str; 2]) -> Self {
        let site = Self::empty();
        site.write_supervisor(&format!("mandate_grace = \"10m\"\n{groups}"));
        let mut config = "name = \"n\"\n".to_owned();
        for (ward, group) in [VICTIM, BYSTANDER].into_iter().zip(of_wards) {
            let script = format!("echo $$ >> {}; exec sleep 1000", site.path(ward));
            config.push_str(&format!(
                "[[ward]]\nname = {ward:?}\ngroup = {group:?}\nrestart = \"transient\"\ngrace = \"1s\"\n\
                 command = [\"sh\", \"-c\", {script:?}]\n"
            ));
        }
        site.write("node.toml", &config);
        site
    }

    pub fn file(&self) -> String {
        self.path("data/history.db")
    }

    /// PIDs of a ward's incarnations, as it wrote them down itself.
    pub fn starts(&self, ward: &str) -> Vec<u32> {
        self.lines(ward).iter().map(|line| line.parse().unwrap()).collect()
    }

    /// Kills the current incarnation.
    pub fn crash(&self, ward: &str) {
        signal(*self.starts(ward).last().unwrap(), Signal::SIGKILL);
    }

    /// Waits until `seen` is true for a ward.
    pub async fn ward(&self, name: &str, seen: impl Fn(&Ward) -> bool) -> Ward {
        self.view().await.ward("n", name, seen).await
    }

    /// Waits until a ward runs in this incarnation, and has written down its start.
    pub async fn runs(&self, name: &str, incarnation: u64) {
        self.view().await.runs("n", name, incarnation).await;
        until(|| self.starts(name).len() as u64 >= incarnation).await;
    }

    /// Waits until no command is pending, and the node has reported several times since.
    pub async fn settled(&self) {
        until(|| self.count("intent WHERE closed_at IS NULL") == 0).await;
        let report = |fleet: &Fleet| fleet.nodes.iter().find(|n| n.attending).and_then(|n| n.last_report_at);
        for _ in 0..5 {
            let before = self.until(report).await;
            self.until(|fleet| report(fleet).filter(|at| *at != before)).await;
        }
    }

    /// Waits until the history file has such a row.
    pub async fn written(&self, from: &str) {
        until(|| self.count(from) > 0).await;
    }

    // --- the file ---

    /// Returns the result of `SELECT count(*) FROM ...`.
    pub fn count(&self, from: &str) -> i64 {
        self.ask(&format!("SELECT count(*) FROM {from}"))
    }

    pub fn ask<T: rusqlite::types::FromSql>(&self, sql: &str) -> T {
        look_into(&self.file()).query_row(sql, [], |row| row.get(0)).unwrap()
    }

    /// Checks that the file is intact and no event is missing.
    pub fn is_whole(&self) {
        assert_eq!(self.ask::<String>("PRAGMA integrity_check"), "ok");
        let gap = self.count("event WHERE sequence > 1 AND sequence - 1 NOT IN (SELECT sequence FROM event)");
        assert_eq!((gap, self.ask::<i64>("SELECT min(sequence) FROM event")), (0, 1));
    }
}

/// A test that failed prints the newest entries of the history.
impl Drop for Site {
    fn drop(&mut self) {
        if !std::thread::panicking() || !fs::exists(self.file()).unwrap() {
            return;
        }
        let db = look_into(&self.file());
        for sql in [
            "SELECT sequence || ' ' || strftime('%M:%f', at / 1000.0, 'unixepoch') || ' ' || node || '/' || ward || ' ' || text
             FROM event ORDER BY sequence DESC LIMIT 60",
            "SELECT 'intent ' || id || ' ' || aim || ' ' || ward || ' ' || incarnation || ' ' || coalesce(outcome, 'OPEN')
             FROM intent ORDER BY id DESC LIMIT 20",
            "SELECT 'hold ' || node || '/' || ward || ' ' || quarantined FROM hold",
        ] {
            let mut rows = db.prepare(sql).unwrap();
            let lines: Vec<String> = rows.query_map([], |row| row.get(0)).unwrap().flatten().collect();
            lines.iter().rev().for_each(|line| eprintln!("{line}"));
        }
        for ward in [VICTIM, BYSTANDER] {
            eprintln!("{ward} was started as {:?}", self.starts(ward));
        }
    }
}

fn look_into(path: &str) -> Connection {
    let db = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY).unwrap();
    db.busy_timeout(Duration::from_secs(5)).unwrap();
    db
}
