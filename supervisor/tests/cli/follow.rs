//! `events -f` and `ward logs -f` continue after a restart of the supervisor.

use std::process::Stdio;

use wardkeep_kit::{Process, within};

use crate::binary::{Site, wardkeep};

/// A command with `-f`.
struct Follower(Process);

impl Follower {
    fn start(args: &[&str], uri: &str) -> Self {
        let mut command = wardkeep();
        command.args(args).args(["-f", "-o", "name", "--supervisor", uri]);
        Self(Process::start(command.stdout(Stdio::piped()).stderr(Stdio::piped())))
    }

    /// Reads consecutive numbers until it reaches `last`.
    async fn counts_to(&mut self, last: u64, seen: &mut Option<u64>) {
        while seen.is_none_or(|seen| seen < last) {
            let number = self.0.out.next().await.parse().unwrap();
            assert_eq!(number, seen.map_or(number, |seen| seen + 1), "a number is missing or repeated");
            *seen = Some(number);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_survive_a_killed_supervisor_without_loss_or_repetition() {
    within(Box::pin(async {
        let site = Site::empty();
        let uri = site.uri();
        site.write_supervisor("");
        let first = site.supervisor(&[]).await;
        let count = r#"i=0; while sleep 0.05; do i=$((i+1)); echo $i; done"#;
        let ward = format!("[[ward]]\nname = \"counter\"\ncommand = [\"sh\", \"-c\", '{count}']\n");
        site.write("node.toml", &format!("name = \"n\"\n{ward}"));
        let node = site.node().await;
        site.view().await.runs("n", "counter", 1).await;

        let mut events = Follower::start(&["events"], &uri);
        let mut output = Follower::start(&["ward", "logs", "counter"], &uri);
        let (mut event, mut line) = (None, None);
        events.counts_to(1, &mut event).await;
        output.counts_to(5, &mut line).await;
        first.killed().await;
        events.0.err.says("connecting again").await;
        let second = site.supervisor(&[]).await;
        output.0.err.says("connected again").await;
        events.0.err.says("connected again").await;
        let last = site.until(|fleet| {
            let last = fleet.supervisor.as_ref()?.last_event_sequence;
            fleet.nodes.iter().any(|node| node.attending).then_some(last)
        });
        events.counts_to(last.await, &mut event).await;
        let before = line.unwrap();
        output.counts_to(before + 20, &mut line).await;
        node.killed().await;
        second.killed().await;
    }))
    .await;
}
