//! With `--observe`: tells operators which copies would have been replaced.

use wardkeep_proto::v1;

use super::Pool;

impl Pool {
    /// Makes one event for each such copy.
    pub(super) fn report_kept_copies(&mut self) {
        let mut news = Vec::new();
        for member in self.members.iter_mut().filter(|it| !it.is_reported_as_kept) {
            let Some(why) = member.worker.state().would_be_replaced.clone() else { continue };
            member.is_reported_as_kept = true;
            let text = format!("{} would have been replaced without --observe: it {why}", member.worker);
            news.push(v1::CopyExit { copy: member.worker.number, text, ..Default::default() });
        }

        for event in news {
            self.reported.would_have_replaced += 1;
            self.report_event(event);
        }
    }
}
