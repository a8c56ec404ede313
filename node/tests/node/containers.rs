//! Wards whose copies are containers, with an engine that only notes what it is asked for.

use std::{
    future::pending,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use chrono::Utc;
use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::{
    io::{DuplexStream, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::{Notify, watch},
    task::JoinSet,
    time::Instant,
};
use wardkeep_kit::{LocalNode, until, within};
use wardkeep_node::{
    Node, NodeHandle, Program, Protocol, Serve, Ward,
    containers::{CallCounter, Change, Container, Engine, Health, Service, State, Usage},
};
use wardkeep_proto::v1::Copies;

use crate::support::{Clients as _, Insides, hosting, make, trouble, with};

#[derive(Debug, Default)]
struct Fake {
    service: watch::Sender<Arc<Service>>,
    changes: Mutex<Vec<String>>,
}

impl Fake {
    fn edit(&self, change: impl FnOnce(&mut Service)) {
        self.service.send_modify(|service| change(Arc::make_mut(service)));
    }

    fn changes(&self) -> String {
        self.changes.lock().unwrap().join(", ")
    }
}

fn running(id: &str) -> Container {
    Container { id: id.to_owned(), name: id.to_owned(), started_at: Utc::now(), ..Container::default() }
}

impl Engine for Fake {
    fn service(&self) -> watch::Receiver<Arc<Service>> {
        self.service.subscribe()
    }

    fn change(&self, id: &str, change: Change) -> BoxFuture<'static, Result<(), String>> {
        self.changes.lock().unwrap().push(format!("{change:?} {id}"));
        self.edit(|service| *service.containers.iter_mut().find(|it| it.id == id).unwrap() = running(id));
        async { Ok(()) }.boxed()
    }

    fn start_candidate(&self, _: &str, _: &[String]) -> BoxFuture<'static, Result<String, String>> {
        unreachable!("nothing is deployed")
    }

    fn output(&self, _: &Container, _: [DuplexStream; 2]) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }

    fn usage(&self, _: &str) -> BoxFuture<'static, Option<Usage>> {
        async { None }.boxed()
    }

    fn count_calls_in(&self, _: &str, _: CallCounter) {}
}

async fn until_copies(node: &NodeHandle, are: impl Fn(&Copies) -> bool) {
    node.snapshots()
        .wait_for(|now| now.wards.iter().filter_map(|ward| ward.copies.as_ref()).any(&are))
        .await
        .unwrap();
}

#[tokio::test]
async fn containers_are_healed_unless_they_were_stopped_or_the_fault_is_elsewhere() {
    let engine = Arc::new(Fake::default());
    engine.edit(|service| service.containers = ["a", "b", "c"].map(running).into());
    let mut program = Program::new("db").serves(Serve::default());
    program.protocol = Protocol::None;
    program.engine = Some(engine.clone());
    let node = Node::builder("main").ward(Ward::process("db", program)).bind("127.0.0.1:0").await.unwrap();
    let handle = node.handle();
    let test = async {
        until_copies(&handle, |it| it.ready == 3).await;
        engine.edit(|service| service.containers[0].state = State::Stopped);
        until_copies(&handle, |it| (it.ready, it.wanted, &*it.problem) == (2, 2, "")).await;

        engine.edit(|service| {
            let crash = Some((Utc::now(), "exit status 1".to_owned()));
            service.containers[1] =
                Container { state: State::Crashed, crash, ..service.containers[1].clone() };
        });
        until(|| engine.changes() == "Start b").await;
        until_copies(&handle, |it| it.ready == 2).await;
        engine.edit(|service| service.containers[2].health = Health::Failing("no pong".to_owned()));
        until(|| engine.changes() == "Start b, Restart c").await;
        until_copies(&handle, |it| it.ready == 2).await;

        engine.edit(|service| {
            service.containers[0] =
                Container { health: Health::Failing("importing".to_owned()), ..running("a") }
        });
        until_copies(&handle, |it| it.problem.contains("has not been healthy since it started")).await;
        engine.edit(|service| service.containers[0].state = State::Stopped);

        engine.edit(|service| {
            service.waits_for = Some("disk, which is unhealthy".to_owned());
            service.containers[1].health = Health::Failing("no disk".to_owned());
        });
        until_copies(&handle, |it| {
            it.problem.ends_with("not restarted, because it depends on disk, which is unhealthy")
        })
        .await;
        engine.edit(|service| service.waits_for = None);
        until_copies(&handle, |it| it.problem.ends_with("has just been unhealthy")).await;
    };
    within(node.run_until(test)).await.unwrap();
    // The end of the node stops none of them.
    assert_eq!(engine.changes(), "Start b, Restart c");
}

/// Runs a test with a ward of one container, which has answered one call.
async fn with_container_at(address: SocketAddr, test: impl AsyncFnOnce(&LocalNode, &Fake)) {
    let engine = Arc::new(Fake::default());
    engine.edit(|service| service.containers = vec![Container { address: Some(address), ..running("old") }]);
    let serve = Serve { services: vec!["wardkeep.v1.Operator".to_owned()], ..Serve::default() };
    let mut program = Program::new("web").serves(serve);
    program.engine = Some(engine.clone());
    with(hosting(Ward::process("web", program)), async |node| {
        until_copies(&node.handle, |it| it.ready == 1).await;
        call(node).await;
        test(node, &engine).await;
    })
    .await;
}

async fn call(node: &LocalNode) {
    node.client().await.start_ward(make("moment")).await.unwrap();
}

async fn send_stop_signal(node: &LocalNode, engine: &Fake) {
    let killed_at = Instant::now() + Duration::from_secs(60);
    engine.edit(|service| service.containers[0].state = State::Stopping(killed_at));
    until_copies(&node.handle, |it| it.ready == 0).await;
}

#[tokio::test]
async fn a_container_that_ignores_its_stop_signal_gets_calls() {
    let insides = Insides::default();
    let server = hosting(trouble(&insides)).await;
    with_container_at(server.handle.local_addr(), async |node, engine| {
        send_stop_signal(node, engine).await;
        call(node).await;
    })
    .await;
    assert_eq!(insides.started.get(), 2);
    server.stop().await;
}

#[tokio::test]
async fn calls_wait_for_the_successor_of_a_container_that_keeps_its_port_while_it_exits() {
    let in_old = Insides::default();
    let old = hosting(trouble(&in_old)).await;
    let new = hosting(trouble(&Insides::default())).await;

    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = port.local_addr().unwrap();
    let accepts = AtomicBool::new(true);
    let has_unanswered = Notify::new();
    let relay = async {
        let mut connections = JoinSet::new();
        loop {
            let (mut caller, _) = port.accept().await.unwrap();
            if !accepts.load(SeqCst) {
                has_unanswered.notify_one();
                pending::<()>().await;
            }
            let mut server = TcpStream::connect(old.handle.local_addr()).await.unwrap();
            connections.spawn(async move { copy_bidirectional(&mut caller, &mut server).await });
        }
    };

    let test = with_container_at(address, async |node, engine| {
        accepts.store(false, SeqCst);
        send_stop_signal(node, engine).await;
        let replace = async {
            has_unanswered.notified().await;
            let successor = Container { address: Some(new.handle.local_addr()), ..running("new") };
            engine.edit(|service| service.containers = vec![successor]);
        };
        tokio::join!(call(node), replace);
    });
    tokio::select! {
        () = relay => {}
        () = test => {}
    }
    assert_eq!(in_old.started.get(), 1);
    tokio::join!(old.stop(), new.stop());
}
