//! A call passes through three processes. Wherever it fails, its caller gets one ID that leads to the whole
//! path.

use std::time::Duration;

use nix::sys::signal::Signal;
use tonic::{Code, Status};
use wardkeep::supervisor::Supervisor;
use wardkeep_client::{Member, Replicated, ReplicationPolicy};
use wardkeep_examples::pb::{TroubleRequest, trouble_client::TroubleClient, trouble_request::Kind};
use wardkeep_proto::{Error, error::ERROR_ID_KEY, v1};

use crate::support::{FleetView, Running, Trouble, supervise, within_time};

/// A supervisor with three nodes: `a` forwards calls to `b`, and `b` to `c`.
struct Chain {
    supervisor: Running,
    view: FleetView,
    a: Trouble,
    b: Trouble,
    _c: Trouble,
}

impl Chain {
    async fn start() -> Self {
        let (supervisor, uri) = supervise(Supervisor::builder()).await;
        let attending = ["--supervisor", &uri];
        let start = async |name, next: &[&str]| {
            Trouble::start(&[&["--name", name], &attending[..], next].concat(), "info").await
        };
        let c = start("c", &[]).await;
        let b = start("b", &["--next", &c.uri()]).await;
        let a = start("a", &["--next", &b.uri()]).await;
        let view = FleetView::of(&uri).await;
        for (node, ward) in [("a", "relay"), ("b", "relay"), ("c", "trouble")] {
            view.runs(node, ward, 1).await;
        }
        Self { supervisor, view, a, b, _c: c }
    }

    /// Calls `a`. The caller is not a node itself.
    async fn call(&self, kind: Kind, millis: u32) -> Status {
        let members = [Member::new("a", self.a.uri())];
        let channel =
            Replicated::builder().members(members).policy(ReplicationPolicy::Single).build().unwrap();
        let request = TroubleRequest { kind: kind.into(), millis, depth: 2, ..Default::default() };
        TroubleClient::new(channel).make(request).await.unwrap_err()
    }

    /// Asks the supervisor for the record of an error, by the ID that the caller got.
    async fn look_up(&self, told: &Status) -> v1::Error {
        let id = told.metadata().get(ERROR_ID_KEY).unwrap().to_str().unwrap().to_owned();
        assert_eq!(Error::from_status(told).id(), id);
        assert_eq!(Error::from_status(told).user_message(), told.message());
        self.view.error(&id).await
    }
}

/// Returns the nodes on the path of a call. Checks that each hop has a machine and a time.
fn way(record: &v1::Error) -> Vec<&str> {
    assert!(record.hops.iter().all(|hop| !hop.machine.is_empty()), "{record:#?}");
    let entered = record.hops.iter().map(|hop| hop.entered_at.expect("a time at each hop"));
    let mut times: Vec<_> = entered.map(|at| (at.seconds, at.nanos)).collect();
    let origin = record.occurred_at.unwrap();
    times.push((origin.seconds, origin.nanos));
    assert!(times.is_sorted(), "{record:#?}");
    record.hops.iter().map(|hop| hop.node.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_three_processes_away_is_found_by_the_id_that_the_caller_gets() {
    within_time(Duration::from_secs(60), async {
        let chain = Chain::start().await;
        for (kind, code, malformed) in [
            (Kind::WellFormed, Code::Unavailable, false),
            (Kind::BareStatus, Code::FailedPrecondition, false),
            (Kind::InternalStatus, Code::Internal, true),
            (Kind::Panic, Code::Internal, true),
        ] {
            let told = chain.call(kind, 0).await;
            assert_eq!(told.code(), code, "{kind:?}");
            let record = chain.look_up(&told).await;
            assert_eq!(way(&record), ["", "a", "b", "c"], "{kind:?}: {record:#?}");
            assert_eq!((record.node.as_str(), record.ward.as_str()), ("c", "trouble"), "{kind:?}");
            assert_eq!((record.code, record.malformed), (code as i32, malformed), "{kind:?}");
            assert_eq!(record.group_hash, Error::from_status(&told).group_hash(), "{kind:?}");
            assert!(
                record.hops.last().unwrap().sites.iter().any(|site| !site.file.is_empty()),
                "{record:#?}"
            );
        }
        chain.supervisor.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_error_names_the_process_that_was_killed_during_the_call() {
    within_time(Duration::from_secs(60), async {
        let chain = Chain::start().await;
        let kill = async {
            // Wait until the call has reached `c`.
            chain.view.ward("c", "trouble", |ward| ward.work_in_progress == 1).await;
            chain.b.process.signal(Signal::SIGKILL);
        };
        let (told, ()) = tokio::join!(chain.call(Kind::Slow, 60_000), kill);
        assert_eq!(told.code(), Code::Unavailable, "{told:?}");
        let error = Error::from_status(&told);
        // The call may have been carried out, so the error must not suggest to try again.
        assert_eq!((error.reason(), error.retry_after()), ("OUTCOME_UNKNOWN", None), "{error:?}");
        assert!(!error.is_malformed(), "{error:?}");
        assert!(error.what().contains(&chain.b.address), "{error:?}");

        let record = chain.look_up(&told).await;
        assert_eq!(record.what, error.what());
        assert_eq!(way(&record), ["", "a"], "{record:#?}");
        assert_eq!((record.node.as_str(), record.ward.as_str()), ("a", "relay"));
        // The failed attempt itself can be looked up as well.
        let attempt = chain.view.error(&record.related_ids[0]).await;
        assert_eq!((attempt.kind.as_str(), attempt.node.as_str()), ("CONNECTION_LOST", "a"));
        chain.supervisor.stop().await;
    })
    .await;
}
