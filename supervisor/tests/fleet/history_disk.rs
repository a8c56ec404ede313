//! The supervisor with a disk that is full, or a history that it cannot use.

use std::fs;

use nix::sys::signal::Signal;
use wardkeep_kit::Process;

use crate::{
    binary::{Tmpfs, serve},
    history_support::{BYSTANDER, Site, VICTIM, within},
};

/// The disk fills up, wards crash, and there is room again.
async fn survives(site: &Site, mut supervisor: Process, fill: impl FnOnce(), make_room: impl FnOnce()) {
    let _node = site.node().await;
    site.runs(VICTIM, 1).await;
    site.runs(BYSTANDER, 1).await;
    let (code, out, _) = site.run(&["status"]).await;
    assert_eq!(code, 0, "{out}");
    let confirmed = site.count("event");
    fill();

    // The supervisor keeps healing, and reports the problem.
    let mut incarnation = 1;
    while site.fleet().await.supervisor.unwrap().history.unwrap().not_written_since.is_none() {
        site.crash(VICTIM);
        incarnation += 1;
        site.runs(VICTIM, incarnation).await;
    }
    site.crash(VICTIM);
    incarnation += 1;
    site.runs(VICTIM, incarnation).await;
    supervisor.err.says("history: cannot be written:").await;
    let (code, out, _) = site.run(&["status"]).await;
    assert_eq!(code, 1, "{out}");
    assert!(out.contains("history: not written since") && out.contains("the disk is full"), "{out}");
    let (_, out, _) = site.run(&["status", "-o", "json"]).await;
    let status: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!(status["supervisor"]["history"]["not_written_why"], "the disk is full");
    let running = |text: &str| format!("running, incarnation {text}");
    let events = site.events().await;
    let last = running(&incarnation.to_string());
    assert!(events.iter().any(|e| e.text == last), "events that are not written yet are read from memory");
    assert!(site.count("event") >= confirmed, "confirmed events are still there");
    assert_eq!(site.count(&format!("event WHERE text = '{last}'")), 0);

    make_room();
    supervisor.err.says("history: writing works again").await;
    site.until(|fleet| {
        let history = fleet.supervisor.as_ref().unwrap().history.as_ref().unwrap();
        history.not_written_since.is_none().then_some(())
    })
    .await;
    site.settled().await;
    assert_eq!(site.count(&format!("event WHERE text = '{last}'")), 1);
    assert_eq!(site.count("event WHERE text LIKE 'the history is written again, nothing is missing'"), 1);
    assert_eq!(site.starts(BYSTANDER).len(), 1);
    assert_eq!(site.run(&["status"]).await.0, 0);
    site.is_whole();
    supervisor.signal(Signal::SIGTERM);
    assert!(supervisor.ended().await.success());
    site.is_whole();
}

#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_delays_no_restart_and_loses_no_confirmed_event() {
    within(async {
        let site = Site::new("intensity = 100");
        let flag = site.path("full");
        let supervisor = site.supervisor(&[("WARDKEEP_DISK_FULL", &flag)]).await;
        let (fill, make_room) = (|| fs::write(&flag, "").unwrap(), || fs::remove_file(&flag).unwrap());
        survives(&site, supervisor, fill, make_room).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_holds_on_a_real_file_system_that_is_full() {
    within(async {
        let site = Site::new("intensity = 100");
        let data = site.dir.path().join("data");
        let Some(_tmpfs) = Tmpfs::mount(&data, "1m") else { return };
        let supervisor = site.supervisor(&[]).await;
        let filler = data.join("filler");
        let fill = || {
            use std::io::Write as _;
            let mut file = fs::File::create(&filler).unwrap();
            while file.write_all(&[0; 4_096]).is_ok() {}
        };
        survives(&site, supervisor, fill, || fs::remove_file(&filler).unwrap()).await;
    })
    .await;
}

#[tokio::test]
async fn a_history_that_cannot_be_used_is_refused_in_one_line_and_left_as_it_is() {
    within(async {
        let site = Site::new("");
        let mut first = site.supervisor(&[]).await;
        site.fleet().await;
        first.signal(Signal::SIGTERM);
        assert!(first.ended().await.success());
        let refused = async |says: &str| {
            let before = fs::read(site.file()).unwrap();
            let mut daemon =
                Process::start(&mut serve(&["supervisor", "--config", &site.path("supervisor.toml")]));
            assert_eq!(daemon.ended().await.code(), Some(1), "{:#?}", daemon.err.seen);
            assert_eq!(daemon.err.seen.len(), 1, "{:#?}", daemon.err.seen);
            assert!(
                daemon.err.seen[0].contains("history.db") && daemon.err.seen[0].contains(says),
                "{:#?}",
                daemon.err.seen
            );
            assert_eq!(fs::read(site.file()).unwrap(), before);
        };
        let sql = |sql: &str| rusqlite::Connection::open(site.file()).unwrap().execute_batch(sql).unwrap();
        sql("PRAGMA user_version = 7; PRAGMA wal_checkpoint(TRUNCATE);");
        refused("newer wardkeep (version 7, this one reads up to 3)").await;
        fs::write(site.file(), "a note that was left here by mistake, and is not a database at all").unwrap();
        refused("it is damaged").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_data_directory_status_says_that_the_history_is_in_memory() {
    within(async {
        let site = Site::new("");
        let mut supervisor = Process::start(&mut serve(&["supervisor", "--listen", &site.address]));
        supervisor.err.says("supervisor up").await;
        let (code, out, _) = site.run(&["status"]).await;
        assert_eq!(code, 0);
        assert!(
            out.contains("the history is in memory only and ends with the supervisor; --data-dir keeps it"),
            "{out}"
        );
        let (_, out, _) = site.run(&["status", "-o", "json"]).await;
        let status: serde_json::Value = serde_json::from_str(&out).unwrap();
        assert_eq!(status["supervisor"]["history"]["durable"], false);
    })
    .await;
}

#[tokio::test]
async fn a_supervisor_starts_on_a_full_disk_heals_and_writes_when_there_is_room() {
    within(async {
        let site = Site::new("");
        let data = site.dir.path().join("data");
        let Some(_tmpfs) = Tmpfs::mount(&data, "8m") else { return };
        fs::write(data.join("filler"), vec![0; 9 << 20]).unwrap_err();

        let mut supervisor = site.supervisor(&[]).await;
        let _node = site.node().await;
        site.runs(VICTIM, 1).await;
        site.crash(VICTIM);
        site.runs(VICTIM, 2).await;
        let (code, out, _) = site.run(&["status"]).await;
        assert!(code == 1 && out.contains("the disk is full"), "{out}");

        fs::remove_file(data.join("filler")).unwrap();
        supervisor.err.says("history: writing works again").await;
        site.settled().await;
        assert_eq!(site.count("event WHERE text = 'running, incarnation 2'"), 1);
    })
    .await;
}
