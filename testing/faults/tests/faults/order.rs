//! The parts of a cluster find each other, in whatever order they start.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use wardkeep::supervisor::Supervisor;
use wardkeep_client::Replicated;
use wardkeep_faults::{answer::expected, load::SERVICE, pb, pb::answer_client::AnswerClient};
use wardkeep_kit::{LocalNode, Running, free_address};
use wardkeep_node::{Node, Ward};

/// A test that takes longer hangs.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Part {
    Supervisor,
    Node,
    Client,
}

async fn supervisor(at: &str) -> Running {
    let supervisor = Supervisor::builder().bind(at).await.unwrap();
    Running::new(|stop| supervisor.run_until(stop.cancelled_owned()))
}

async fn node(supervisor: &str) -> Running {
    let ward = Ward::service("answer", |_| wardkeep_faults::node::answering());
    LocalNode::start(Node::builder("n").supervisor(supervisor).ward(ward)).await.run
}

fn client(supervisor: &str) -> AnswerClient<Replicated> {
    let descriptors = pb::FILE_DESCRIPTOR_SET;
    let channel = Replicated::builder()
        .start_in_order()
        .directory(supervisor, SERVICE)
        .descriptors(descriptors)
        .build()
        .unwrap();
    AnswerClient::new(channel)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_order_in_which_they_start_does_not_matter() {
    use Part::{Client, Node, Supervisor};
    for order in [
        [Supervisor, Node, Client],
        [Supervisor, Client, Node],
        [Node, Supervisor, Client],
        [Node, Client, Supervisor],
        [Client, Supervisor, Node],
        [Client, Node, Supervisor],
    ] {
        // Nothing listens here until the supervisor starts.
        let at = free_address();
        let uri = format!("http://{at}");
        let (mut parts, mut asks) = (Vec::new(), None);
        for part in order {
            match part {
                Supervisor => parts.push(supervisor(&at).await),
                Node => parts.push(node(&uri).await),
                Client => {
                    let mut client = client(&uri);
                    asks = Some(tokio::task::spawn(async move {
                        let question = pb::Question { number: 10, ..Default::default() };
                        loop {
                            // Calls fail until all parts have started.
                            if let Ok(reply) = client.ask(question).await {
                                return reply.into_inner().sum;
                            }
                            tokio::time::sleep(Duration::from_millis(20)).await;
                        }
                    }));
                }
            }
        }
        let answered = timeout(PATIENCE, asks.unwrap()).await;
        assert_eq!(
            answered.unwrap_or_else(|_| panic!("{order:?} hangs")).unwrap(),
            expected(10),
            "{order:?}"
        );
        timeout(PATIENCE, join_all(parts.into_iter().map(Running::stop))).await.unwrap();
    }
}
