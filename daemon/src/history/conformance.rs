//! The tests that every storage engine must pass. The same suite runs on each engine.

use std::{sync::Arc, time::Duration};

use wardkeep_proto::v1;

use crate::history::{
    pending::{CommandKind, PendingCommand, tests::intent},
    sql::SqlStore,
    store::{Away, Change, Filter, KnownNode, Retention, Write},
};

const FOREVER: Retention = Retention { max_age: Duration::from_secs(1 << 40), max_bytes: u64::MAX };

/// A check gets an empty store.
type Check = fn(&mut SqlStore);

const CHECKS: [(&str, Check); 10] = [
    ("events come back in order, page by page", pages),
    ("filters select the newest events, those after a sequence, and those since a time", locates),
    ("filters select events of a node or a ward", places),
    ("pending commands stay open until they are closed", intents),
    ("wards are held until they are released", holds),
    ("old and surplus events are dropped, but never the newest", trims),
    ("the same write may come twice", repeats),
    ("nodes are known, connected or not, until they are forgotten", nodes),
    ("errors are found by the start of their ID, and the newest are loaded at the start", errors),
    ("old errors are dropped, and errors use at most a quarter of the size", trims_errors),
];

#[test]
fn sqlite_in_memory_conforms() {
    for (name, check) in CHECKS {
        eprintln!("{name}");
        check(&mut SqlStore::in_memory().unwrap());
    }
}

#[test]
fn sqlite_in_a_file_conforms() {
    for (name, check) in CHECKS {
        eprintln!("{name}");
        let dir = tempfile::tempdir().unwrap();
        check(&mut SqlStore::open(&dir.path().join("history.db")).unwrap());
    }
}

#[cfg(feature = "postgres")]
#[test]
fn postgresql_conforms() {
    let Some(server) = wardkeep_kit::Postgres::start() else { return };
    for (name, check) in CHECKS {
        eprintln!("{name}");
        check(&mut SqlStore::new(crate::database::postgres::tests::empty(&server)));
    }
}

#[test]
fn committed_data_is_there_when_sqlite_is_opened_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("history.db");
    let changes = vec![
        Change::Open(PendingCommand { id: 4, ..intent(CommandKind::Restart, "w", 3) }),
        Change::Hold { ward: ("n".into(), "x".into()), quarantined: true },
        attends("n"),
    ];
    let mut first = SqlStore::open(&path).unwrap();
    let (events, errors) = (vec![Arc::new(event(1, "n", "w"))], vec![(1, error("01"))]);
    first.commit(&[Arc::new(Write { events, errors, changes })]).unwrap();
    // The database is not closed, as after a kill.
    std::mem::forget(first);
    let state = SqlStore::open(&path).unwrap().state(0).unwrap();
    assert_eq!((state.last_sequence, state.last_intent), (1, 4));
    assert_eq!(state.intents, [PendingCommand { id: 4, ..intent(CommandKind::Restart, "w", 3) }]);
    assert_eq!(state.holds, [(("n".to_owned(), "x".to_owned()), true)]);
    assert_eq!(state.decisions, [event(1, "n", "w")]);
    assert_eq!((state.nodes, state.errors), (vec![node("n")], vec![v1::Error::clone(&error("01"))]));
}

fn attends(name: &str) -> Change {
    Change::Attends(Box::new(node(name)))
}

fn node(name: &str) -> KnownNode {
    let info = v1::NodeInfo { name: name.into(), ..Default::default() };
    KnownNode { name: name.into(), hello: v1::Hello { node: Some(info), ..Default::default() }, away: None }
}

fn error(id: &str) -> Arc<v1::Error> {
    Arc::new(v1::Error { id: id.into(), what: "x".repeat(100), ..Default::default() })
}

/// The event of second `n`.
fn event(n: u64, node: &str, ward: &str) -> v1::Event {
    v1::Event {
        sequence: n,
        at: Some(prost_types::Timestamp { seconds: i64::try_from(n).unwrap(), nanos: 0 }),
        kind: v1::EventKind::WardRestart.into(),
        node: node.into(),
        ward: ward.into(),
        group: if ward.is_empty() { String::new() } else { "g".into() },
        text: "x".repeat(100),
        decision: Some(v1::Decision { recent: 1, intensity: 5, ..Default::default() }),
        ..Default::default()
    }
}

fn commit(store: &mut SqlStore, events: impl IntoIterator<Item = v1::Event>) {
    let events = events.into_iter().map(Arc::new).collect();
    store.commit(&[Arc::new(Write { events, ..Write::default() })]).unwrap();
}

fn change(store: &mut SqlStore, changes: Vec<Change>) {
    store.commit(&[Arc::new(Write { changes, ..Write::default() })]).unwrap();
}

fn sequences(store: &mut SqlStore, filter: &Filter) -> Vec<u64> {
    let after = store.locate(filter).unwrap();
    store.page(filter, after, 1_000).unwrap().iter().map(|event| event.sequence).collect()
}

fn pages(store: &mut SqlStore) {
    assert!(sequences(store, &Filter::default()).is_empty());
    commit(store, (1..=10).map(|n| event(n, "n", "w")));
    let filter = Filter::default();
    let first = store.page(&filter, 0, 4).unwrap();
    assert_eq!(first.first(), Some(&event(1, "n", "w")));
    let after = first.last().unwrap().sequence;
    let next: Vec<_> = store.page(&filter, after, 4).unwrap().iter().map(|e| e.sequence).collect();
    assert_eq!(next, [5, 6, 7, 8]);
    assert!(store.page(&filter, 10, 4).unwrap().is_empty());
    assert_eq!(store.state(0).unwrap().last_sequence, 10);
    assert!(store.used().unwrap() > 0);
}

fn locates(store: &mut SqlStore) {
    commit(store, (1..=10).map(|n| event(n, "n", "w")));
    let found = |store: &mut SqlStore, filter| sequences(store, &filter);
    assert_eq!(found(store, Filter { newest: 2, ..Filter::default() }), [9, 10]);
    assert_eq!(found(store, Filter { newest: 99, after: 7, ..Filter::default() }), [8, 9, 10]);
    assert_eq!(found(store, Filter { since: Some(8_500), ..Filter::default() }), [9, 10]);
    assert_eq!(found(store, Filter { since: Some(8_500), newest: 1, ..Filter::default() }), [10]);
    assert!(found(store, Filter { since: Some(99_000), ..Filter::default() }).is_empty());
    assert!(found(store, Filter { after: u64::MAX >> 1, newest: 3, ..Filter::default() }).is_empty());
    assert_eq!(store.state(9_000).unwrap().decisions.len(), 2);
}

fn places(store: &mut SqlStore) {
    let gave_up = v1::Event { kind: v1::EventKind::GroupGaveUp.into(), ..event(6, "m", "w") };
    let other =
        v1::Event { kind: v1::EventKind::GroupGaveUp.into(), group: "h".into(), ..event(7, "m", "w") };
    let outer =
        v1::Event { kind: v1::EventKind::GroupRestart.into(), group: "p".into(), ..event(8, "m", "w") };
    let all =
        [event(1, "", ""), event(2, "n", ""), event(3, "n", "w"), event(4, "n", "x"), event(5, "m", "w")];
    commit(store, all.into_iter().chain([gave_up, other, outer]));
    let of = |node: &str, ward: &str, newest| Filter {
        node: node.into(),
        ward: ward.into(),
        groups: vec!["g".into(), "p".into()],
        newest,
        ..Filter::default()
    };
    assert_eq!(sequences(store, &of("n", "w", 0)), [1, 2, 3, 6, 8]);
    assert_eq!(sequences(store, &of("n", "w", 2)), [6, 8]);
    assert_eq!(sequences(store, &of("n", "", 0)), [1, 2, 3, 4]);
    assert_eq!(sequences(store, &of("n", "", 2)), [3, 4]);
    assert_eq!(sequences(store, &of("nobody", "w", 0)), [1, 6, 8]);
}

fn intents(store: &mut SqlStore) {
    let (one, two) = (
        PendingCommand { id: 1, ..intent(CommandKind::Restart, "w", 3) },
        PendingCommand { id: 2, ..intent(CommandKind::Drain, "", 0) },
    );
    change(store, vec![Change::Open(one.clone()), Change::Open(two.clone())]);
    let later = PendingCommand { due_at: 9_000, ..one };
    change(store, vec![Change::Open(later.clone())]);
    assert_eq!(store.state(0).unwrap().intents, [later, two.clone()]);
    change(store, vec![Change::Close { id: 1, at: 5, outcome: "incarnation 4 runs".into() }]);
    let state = store.state(0).unwrap();
    assert_eq!((state.intents, state.last_intent), (vec![two], 2));
}

fn holds(store: &mut SqlStore) {
    let ward = ("n".to_owned(), "w".to_owned());
    for quarantined in [true, false] {
        change(store, vec![Change::Hold { ward: ward.clone(), quarantined }]);
        assert_eq!(store.state(0).unwrap().holds, [(ward.clone(), quarantined)]);
    }
    change(store, vec![Change::Release { ward: ward.clone() }, Change::Release { ward }]);
    assert!(store.state(0).unwrap().holds.is_empty());
}

fn trims(store: &mut SqlStore) {
    commit(store, (1..=2_000).map(|n| event(n, "n", "w")));
    assert!(!store.trim(&FOREVER, 10_000_000).unwrap());
    let before = store.used().unwrap();
    let age = Retention { max_age: Duration::from_secs(1_000), ..FOREVER };
    let mut steps = 0;
    while store.trim(&age, 2_000_000).unwrap() {
        steps += 1;
        assert!(steps < 100, "it ends");
    }
    assert!(steps > 0, "it removes a batch at a time");
    assert_eq!(sequences(store, &Filter::default()).first(), Some(&1_000));
    let after = store.used().unwrap();
    assert!(after < before, "{before} {after}");
    while store.trim(&Retention { max_bytes: after / 2, ..FOREVER }, 2_000_000).unwrap() {}
    assert!(store.used().unwrap() <= after / 2);
    assert_eq!(sequences(store, &Filter::default()).last(), Some(&2_000));
    while store.trim(&Retention { max_age: Duration::ZERO, max_bytes: 0 }, 9_000_000).unwrap() {}
    assert_eq!(sequences(store, &Filter::default()), [2_000]);
    assert_eq!(store.state(0).unwrap().last_sequence, 2_000, "no sequence is used twice");
}

fn repeats(store: &mut SqlStore) {
    for _ in 0..2 {
        commit(store, (1..=3).map(|n| event(n, "n", "w")));
        change(store, vec![Change::Open(PendingCommand { id: 1, ..intent(CommandKind::Stop, "w", 3) })]);
    }
    assert_eq!(sequences(store, &Filter::default()), [1, 2, 3]);
    assert_eq!(store.state(0).unwrap().intents.len(), 1);
}

fn nodes(store: &mut SqlStore) {
    change(store, vec![attends("b"), attends("a"), attends("c")]);
    let away = |at, for_good| Away { at, for_good };
    let left = |node: &str, away| Change::Away { node: node.into(), away };
    change(store, vec![left("a", away(7, true)), left("b", away(8, false)), left("nobody", away(9, true))]);
    change(store, vec![Change::Forget { node: "c".into() }, Change::Forget { node: "nobody".into() }]);
    let a = KnownNode { away: Some(away(7, true)), ..node("a") };
    let b = KnownNode { away: Some(away(8, false)), ..node("b") };
    assert_eq!(store.state(0).unwrap().nodes, [a.clone(), b]);
    change(store, vec![attends("b")]);
    assert_eq!(store.state(0).unwrap().nodes, [a, node("b")]);
}

fn keep_errors(store: &mut SqlStore, ids: impl IntoIterator<Item = u64>) {
    let at = |n| i64::try_from(n).unwrap() * 1_000;
    let errors = ids.into_iter().map(|n| (at(n), error(&format!("{n:05}")))).collect();
    store.commit(&[Arc::new(Write { errors, ..Write::default() })]).unwrap();
}

fn ids(errors: &[v1::Error]) -> Vec<&str> {
    errors.iter().map(|error| error.id.as_str()).collect()
}

fn errors(store: &mut SqlStore) {
    keep_errors(store, [3, 1, 12]);
    keep_errors(store, [1]);
    assert_eq!(ids(&store.errors("0000", 9).unwrap()), ["00001", "00003"]);
    assert_eq!(ids(&store.errors("", 2).unwrap()), ["00001", "00003"]);
    assert_eq!(store.errors("00012", 9).unwrap(), [v1::Error::clone(&error("00012"))]);
    assert!(store.errors("2", 9).unwrap().is_empty());
    assert_eq!(ids(&store.state(0).unwrap().errors), ["00003", "00001", "00012"]);
}

fn trims_errors(store: &mut SqlStore) {
    commit(store, (1..=10).map(|n| event(n, "n", "w")));
    keep_errors(store, 1..=3_000);
    let age = Retention { max_age: Duration::from_secs(1_000), ..FOREVER };
    while store.trim(&age, 3_000_000).unwrap() {}
    assert_eq!(ids(&store.errors("", 1).unwrap()), ["02000"]);
    commit(store, (11..=20).map(|n| event(n, "n", "w")));
    let max_bytes = 40_000;
    while store.trim(&Retention { max_bytes, ..FOREVER }, 3_000_000).unwrap() {}
    let left = store.errors("", usize::MAX).unwrap();
    let bytes: usize = left.iter().map(prost::Message::encoded_len).sum();
    assert!(bytes as u64 <= max_bytes / 4, "{bytes}");
    assert_eq!(store.errors("03000", 1).unwrap().len(), usize::from(!left.is_empty()), "the newest stay");
}
