//! `wardkeep top` in tmux.

use std::process::Command;

use wardkeep_kit::{eventually, ms, skip};

use super::{large_fleet, supervisor, works};
use crate::binary::WARDKEEP;

/// A tmux server with this socket.
struct Terminal(String);

impl Terminal {
    fn tmux(&self, args: &[&str]) -> String {
        let mut tmux = Command::new("tmux");
        let ran = tmux.args(["-u", "-f", "/dev/null", "-S", &self.0]).args(args).output().unwrap();
        String::from_utf8_lossy(&ran.stdout).into_owned()
    }

    /// Presses keys, and waits until the screen shows all of this.
    async fn press(&self, keys: &[&str], expected: &[&str]) {
        self.tmux(&[&["send-keys"], keys].concat());
        eventually(ms(100), async || {
            let screen = self.tmux(&["capture-pane", "-p"]);
            if !expected.iter().all(|text| screen.contains(text)) {
                return Err(format!("{expected:?} is not in\n{screen}"));
            }
            eprintln!("{screen}");
            Ok(())
        })
        .await;
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.tmux(&["kill-server"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn top_shows_and_operates_two_thousand_wards_in_small_and_large_terminals() {
    if !works(tokio::process::Command::new("tmux").arg("-V")).await {
        return skip("tmux is not installed");
    }
    let (site, mut supervisor) = supervisor("", &[]).await;
    site.write(
        "node.toml",
        "name = 'shop'\n[[ward]]\nname = 'api'\ncommand = ['sh', '-c', 'echo no disk >&2; exit 1']",
    );
    let _nodes = (large_fleet(&site).await, site.node().await);
    assert!(site.run(&["top"]).await.2.contains("needs a terminal"));
    for (columns, lines, no_colour) in [("80", "24", "1"), ("200", "60", "")] {
        let terminal = Terminal(site.path(columns));
        let top = format!(
            "NO_COLOR={no_colour} {WARDKEEP} top --supervisor {}; echo ended with $?; cat",
            site.uri()
        );
        terminal.tmux(&["new-session", "-d", "-x", columns, "-y", lines, "sh", "-c", &top]);
        terminal
            .press(
                &[],
                &["5 nodes, 2001 wards: 1 thing is wrong", "shop/api gave up", "> shop/api", "q quit"],
            )
            .await;
        let styled = terminal.tmux(&["capture-pane", "-p", "-e"]);
        assert_eq!(styled.contains("38;5;1m") || styled.contains("31m"), no_colour.is_empty(), "{styled:?}");
        terminal.press(&["Enter"], &["STORY OF shop/api", "the steward gave up"]).await;
        terminal.press(&["l"], &["err no disk"]).await;
        terminal.press(&["Escape"], &["(1 of 2006)"]).await;
        terminal.press(&["s", "End"], &["sort: name", "(2006 of 2006)", "node-3/ward-499"]).await;
        terminal.press(&["/", "2/ward-07", "Enter", "Down"], &["(2 of 10)", "> node-2/ward-071"]).await;
        terminal.press(&["r"], &["Restart ward node-2/ward-071?"]).await;
        let incarnation = async || site.view().await.ward("node-2", "ward-071", |_| true).await.incarnation;
        let before = incarnation().await;
        terminal.press(&["Enter"], &["Nothing was changed"]).await;
        terminal.press(&["r", "y"], &["Restart ward node-2/ward-071: done"]).await;
        assert_eq!(incarnation().await, before + 1);
        supervisor.killed().await;
        terminal.press(&[], &["LOST THE SUPERVISOR", "not known"]).await;
        supervisor = site.supervisor(&[]).await;
        terminal.press(&[], &["5 nodes, 2001 wards"]).await;
        terminal.press(&["q"], &["ended with 0"]).await;
    }
}
