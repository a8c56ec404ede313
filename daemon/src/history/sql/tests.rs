use std::fs;

use rusqlite::{Connection, params_from_iter};

use super::*;
use crate::database::sqlite::pragma;

fn refused(spoil: impl FnOnce(&Path)) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("history.db");
    drop(SqlStore::open(&path).unwrap());
    spoil(&path);
    let line = SqlStore::open(&path).err().expect("refused").to_string();
    assert!(path.exists(), "it is left where it is");
    assert_eq!(line.lines().count(), 1, "{line}");
    line
}

fn sql(path: &Path, sql: &str) {
    Connection::open(path).unwrap().execute_batch(sql).unwrap();
}

#[test]
fn a_store_of_a_newer_version_is_refused() {
    let line = refused(|path| sql(path, "PRAGMA user_version = 9"));
    assert!(
        line.starts_with("it was written by a newer wardkeep (version 9, this one reads up to 3)"),
        "{line}"
    );
}

#[test]
fn a_database_of_another_program_is_refused() {
    let line = refused(|path| sql(path, "PRAGMA application_id = 5"));
    assert!(line.contains("not a wardkeep history"), "{line}");
}

#[test]
fn a_damaged_file_is_refused_and_left_as_it_is() {
    let line = refused(|path| {
        std::fs::write(path, "this is not a database, but long enough to be checked").unwrap()
    });
    assert!(line.starts_with("it is damaged") && line.contains(".recover"), "{line}");
    // The header is intact, but a page is damaged.
    let line = refused(|path| {
        let mut bytes = std::fs::read(path).unwrap();
        bytes[4_096..8_192].fill(0xA5);
        std::fs::write(path, bytes).unwrap();
    });
    assert!(line.starts_with("it is damaged"), "{line}");
}

#[test]
fn it_is_durable_and_marked_as_ours() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("history.db");
    let store = Sqlite::open(&path, &SCHEMA).unwrap();
    let head = std::fs::read(&path).unwrap();
    assert_eq!(&head[68..72], b"wdkp", "even without its log");
    let read = |name| pragma(&store.db, name).unwrap();
    assert_eq!(
        (read("synchronous"), read("application_id"), read("user_version")),
        (2, SCHEMA.application_id, 3)
    );
    assert_eq!(read("auto_vacuum"), 2, "space can be given back in small steps");
    let mode: String = store.db.pragma_query_value(None, "journal_mode", |row| row.get(0)).unwrap();
    assert_eq!(mode, "wal");
}

#[test]
fn writes_fail_while_the_file_is_gone_or_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let (path, aside) = (dir.path().join("history.db"), dir.path().join("aside"));
    let mut store = SqlStore::open(&path).unwrap();
    let mut commit = || store.commit(&[Arc::new(Write::default())]).map_err(|e| e.to_string());
    commit().unwrap();
    fs::rename(&path, &aside).unwrap();
    assert!(commit().unwrap_err().starts_with("its file is gone: put it back, or restart"));
    fs::write(&path, "").unwrap();
    assert!(commit().unwrap_err().starts_with("another file is in its place"));
    fs::rename(&aside, &path).unwrap();
    commit().unwrap();
}

#[test]
fn an_index_serves_each_query() {
    let dir = tempfile::tempdir().unwrap();
    let store = Sqlite::open(&dir.path().join("history.db"), &SCHEMA).unwrap();
    let filter = Filter {
        node: "n".into(),
        ward: "w".into(),
        groups: vec!["g".into(), "p".into()],
        ..Filter::default()
    };
    let (parts, params) = conditions(&filter, 0, 10);
    let plan = format!("EXPLAIN QUERY PLAN {}", union("sequence", &parts, "DESC"));
    let mut plan = store.db.prepare(&plan).unwrap();
    let steps: Vec<String> =
        plan.query_map(params_from_iter(params), |row| row.get(3)).unwrap().map(Result::unwrap).collect();
    assert!(!steps.iter().any(|step| step.starts_with("SCAN event")), "{steps:#?}");
}
