//! The output of programs in the node's log.

use std::sync::{Arc, Mutex};

use wardkeep_node::{Restart, Ward};
use wardkeep_proto::v1::WardState;

use crate::support::*;

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn what_a_program_prints_is_logged_line_by_line_and_long_lines_stay_whole() {
    let Some(()) = wardkeep_kit::own_process() else { return };
    let lines = Lines::default();
    let writer = lines.clone();
    let _ = tracing_subscriber::fmt().with_writer(move || writer.clone()).with_ansi(false).try_init();
    let script = "echo from stdout; echo from stderr >&2; printf %09000d 7; echo; printf 'no newline'";
    with(node([Ward::process("prints", sh(script)).restart(Restart::Temporary)]), async |node| {
        node.until(|now| {
            find(now, "prints").state() == WardState::Stopped && find(now, "prints").incarnation == 1
        })
        .await;
        let text = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
        let line =
            |what: &str| text.lines().find(|l| l.contains(what)).unwrap_or_else(|| panic!("{what}: {text}"));
        assert!(
            line("from stdout").contains("stream=\"stdout\"") && line("from stdout").contains("ward=prints")
        );
        assert!(line("from stderr").contains("stream=\"stderr\""));
        line(&format!("{:09000}", 7));
        line("no newline");
    })
    .await;
}
