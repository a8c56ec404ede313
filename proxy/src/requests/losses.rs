//! Whether the callers of a service keep losing requests. Pure: callers pass the time.
//!
//! A request is lost if it fails, or if its caller gives up. Visitors also leave long polls, and that is no loss. So a caller has
//! given up only if the route is known to be much quicker, if the request was still in a queue, if a timeout has ended it, if it was
//! for a browser's page, or if the service answers nothing at all.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use wardkeep_proto::{duration, stable_hash::hash, v1};

/// Requests are counted in so many slices of this length.
const SLICE: Duration = Duration::from_secs(5);
const SLICES: u32 = 6;
/// Losses in so many slices have gone on for more than 10 s. A crash or a burst is over sooner.
const LASTING_SLICES: usize = 4;
/// They are over after this time without one, or after so many answers that this many losses were to be expected.
const OVER_AFTER: Duration = Duration::from_secs(15);
const MISSING_LOSSES: u64 = 6;

/// Callers choose the names, so all further routes share one record.
const MAX_ROUTES: usize = 64;
/// So many answers in a row show how long a route takes when it is well.
const ANSWERS_IN_A_ROW: u32 = 10;
/// A caller who leaves sooner has changed its mind.
const SHORTEST_WAIT: Duration = Duration::from_millis(150);
/// A shorter timeout may be the caller's mistake, and those of long polls are longer.
const TIMEOUTS: std::ops::Range<Duration> = Duration::from_millis(900)..Duration::from_secs(20);
/// No client ends each of its long polls sooner.
const SHORTEST_POLL: Duration = Duration::from_secs(6);
/// A timeout shows in half of so many departures, within this share of its length. People leave at any time.
const DEPARTURES: usize = 8;
const TIMEOUT_JITTER: f64 = 0.03;

/// How a request has ended for its caller.
pub(super) enum Ending {
    /// Its reply began after this time.
    Answered(Duration),
    Failed(v1::ReplyStatus),
    /// Nodes do not let the proxy call.
    Denied(v1::ReplyStatus),
    /// No server had it for the `queued` part of that time.
    Left {
        waited: Duration,
        queued: Duration,
        /// A browser was going to show the reply, so it is no long poll.
        is_page: bool,
    },
}

/// Why a caller has left.
enum Departure {
    GaveUp,
    /// It has given up, or has left a long poll.
    InDoubt,
    /// The route takes long by its nature, or its callers expect that.
    LongPoll,
    ChangedItsMind,
}

#[derive(Default)]
struct Route {
    /// The answers since a caller has left, and the longest of them.
    row: (u32, Duration),
    /// The longest answer of the last full row.
    usual: Option<Duration>,
    /// The longest answer since that row began.
    longest: Option<Duration>,
    /// How long the latest callers who left had waited.
    departures: VecDeque<Duration>,
}

impl Route {
    fn answered(&mut self, took: Duration) {
        self.longest = self.longest.max(Some(took));
        let (answers, longest) = self.row;
        self.row = (answers + 1, longest.max(took));
        if answers + 1 == ANSWERS_IN_A_ROW {
            self.usual = Some(std::mem::take(&mut self.row).1);
            self.longest = self.usual;
        }
    }

    fn left(&mut self, waited: Duration, is_page: bool) -> Departure {
        let alike = self.departures.iter().filter(|it| it.abs_diff(waited) < waited.mul_f64(TIMEOUT_JITTER));
        let is_timeout = alike.count() >= DEPARTURES / 2;
        self.departures.truncate(DEPARTURES - 1);
        self.departures.push_front(waited);
        self.row = Default::default();

        let may_be_poll = self.longest.is_none() && waited > SHORTEST_POLL;
        if self.usual.is_some_and(|usual| waited > usual * 2) {
            Departure::GaveUp
        } else if waited < TIMEOUTS.start {
            Departure::ChangedItsMind
        } else if self.longest > Some(waited * 3) || waited >= TIMEOUTS.end && !is_page {
            Departure::LongPoll
        } else if is_page || is_timeout && !may_be_poll {
            Departure::GaveUp
        } else {
            Departure::InDoubt
        }
    }
}

#[derive(Default)]
struct Slice {
    began: Duration,
    answered: u64,
    failed: u64,
    denied: u64,
    abandoned: u64,
    /// They count as abandoned until the service answers something, or turns out to have long polls.
    in_doubt: u64,
}

impl Slice {
    fn lost(&self) -> u64 {
        self.failed + self.denied + self.abandoned + self.in_doubt
    }
}

/// The latest requests to one service.
#[derive(Default)]
pub(super) struct Losses {
    routes: BTreeMap<u64, Route>,
    /// The oldest first.
    slices: VecDeque<Slice>,
    last_loss_at: Duration,
    answers_since_loss: u64,
    abandoned_after: Duration,
    abandoned_path: String,
    status: Option<v1::ReplyStatus>,
}

impl Losses {
    pub(super) fn count(&mut self, now: Duration, path: &str, ending: Ending) {
        if self.slices.back().is_none_or(|slice| now >= slice.began + SLICE) {
            self.slices.retain(|slice| is_recent(slice, now));
            self.slices.push_back(Slice { began: now, ..Slice::default() });
        }
        let Some(slice) = self.slices.back_mut() else { return };
        let key = hash(path.as_bytes());
        let has_room = self.routes.len() < MAX_ROUTES || self.routes.contains_key(&key);
        let route = self.routes.entry(if has_room { key } else { 0 }).or_default();

        match ending {
            Ending::Answered(took) => {
                route.answered(took);
                slice.answered += 1;
                self.answers_since_loss += 1;
                return self.drop_doubts();
            }
            Ending::Failed(status) => {
                slice.failed += 1;
                self.status = Some(status);
            }
            Ending::Denied(status) => {
                slice.denied += 1;
                self.status = Some(status);
            }
            Ending::Left { waited, .. } if waited < SHORTEST_WAIT => return,
            Ending::Left { waited, queued, is_page } => {
                let departure = route.left(waited, is_page);
                match if queued > waited / 2 { Departure::GaveUp } else { departure } {
                    Departure::GaveUp => slice.abandoned += 1,
                    Departure::InDoubt => slice.in_doubt += 1,
                    Departure::LongPoll => return self.drop_doubts(),
                    Departure::ChangedItsMind => return,
                }
                self.abandoned_after = waited;
                path.clone_into(&mut self.abandoned_path);
            }
        }
        self.last_loss_at = now;
        self.answers_since_loss = 0;
    }

    fn drop_doubts(&mut self) {
        self.slices.iter_mut().for_each(|slice| slice.in_doubt = 0);
    }

    /// `None` unless losses have lasted, and go on. The ward is left empty.
    pub(super) fn report(&self, now: Duration) -> Option<v1::LostRequests> {
        let slices = self.slices.iter().filter(|slice| is_recent(slice, now)).skip_while(|it| it.lost() == 0);
        let sum = |count: fn(&Slice) -> u64| slices.clone().map(count).sum::<u64>();
        let lost = sum(Slice::lost);
        let requests = lost + sum(|it| it.answered);

        let have_lasted = slices.clone().filter(|it| it.lost() > 0).count() >= LASTING_SLICES;
        let are_over = now > self.last_loss_at + OVER_AFTER
            || self.answers_since_loss * lost
                >= MISSING_LOSSES * requests.saturating_sub(self.answers_since_loss);
        (have_lasted && !are_over).then(|| v1::LostRequests {
            ward: String::new(),
            requests,
            failed: sum(|it| it.failed),
            denied: sum(|it| it.denied),
            abandoned: sum(|it| it.abandoned + it.in_doubt),
            abandoned_path: self.abandoned_path.clone(),
            abandoned_after: Some(duration(self.abandoned_after)),
            status: self.status.clone(),
        })
    }
}

fn is_recent(slice: &Slice, now: Duration) -> bool {
    now <= slice.began + SLICE * (SLICES + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "page";
    const POLL: &str = "updates";

    /// Its path, and how it has ended.
    type Request = (&'static str, Ending);

    /// Ten requests a second.
    #[derive(Default)]
    struct Site {
        losses: Losses,
        now: Duration,
    }

    impl Site {
        /// `request` gets a random number from 0 to 1. Returns the share of requests that is reported as lost.
        fn play(&mut self, seconds: u32, request: impl Fn(f64) -> Request) -> f64 {
            let mut dice = fastrand::Rng::with_seed(0);
            for _ in 0..seconds * 10 {
                self.now += Duration::from_millis(100);
                let (route, ending) = request(dice.f64());
                self.losses.count(self.now, route, ending);
            }
            let share =
                |it: v1::LostRequests| (it.failed + it.denied + it.abandoned) as f64 / it.requests as f64;
            self.losses.report(self.now).map_or(0.0, share)
        }
    }

    fn answered(seconds: f64) -> Ending {
        Ending::Answered(Duration::from_secs_f64(seconds))
    }

    fn left(seconds: f64) -> Ending {
        Ending::Left { waited: Duration::from_secs_f64(seconds), queued: Duration::ZERO, is_page: false }
    }

    #[test]
    fn failures_count_once_they_have_lasted_and_end_with_a_few_answers() {
        let mut site = Site::default();
        let fails = |_| (PAGE, Ending::Failed(v1::ReplyStatus::default()));
        assert_eq!(site.play(10, fails), 0.0);
        assert_eq!(site.play(10, fails), 1.0);
        assert_eq!(site.losses.report(site.now + OVER_AFTER * 2), None);
        assert_eq!(site.play(1, |_| (PAGE, answered(0.1))), 0.0);
    }

    #[test]
    fn people_who_leave_a_page_that_was_quick_have_given_up() {
        let mut site = Site::default();
        site.play(5, |_| (PAGE, answered(0.1)));
        assert_eq!(site.play(20, |dice| (PAGE, left(1.0 + dice * 30.0))), 1.0);
    }

    #[test]
    fn timeouts_count_on_a_site_that_has_never_been_well() {
        assert_eq!(Site::default().play(25, |_| (PAGE, left(3.0))), 1.0);
        let half = Site::default()
            .play(25, |dice| (PAGE, if dice < 0.5 { left(3.0) } else { answered(dice * 3.0) }));
        assert!((0.4..0.6).contains(&half), "{half}");
    }

    #[test]
    fn short_timeouts_count_on_a_page_that_has_never_answered_beside_others_that_do() {
        const REPORT: &str = "report";
        let half = Site::default()
            .play(25, |dice| if dice < 0.5 { (REPORT, left(2.0)) } else { (PAGE, answered(0.1)) });
        assert!((0.4..0.6).contains(&half), "{half}");
    }

    #[test]
    fn everybody_who_leaves_a_service_that_answers_nothing_has_given_up() {
        let mut site = Site::default();
        site.play(1, |_| (PAGE, answered(0.1)));
        assert!(site.play(20, |dice| ("other page", left(1.0 + dice * 10.0))) > 0.9);
        assert_eq!(site.play(1, |_| (PAGE, answered(0.1))), 0.0);
    }

    #[test]
    fn people_who_leave_a_browsers_page_have_given_up_also_if_it_has_never_answered() {
        let leave = |waited| Ending::Left { waited, queued: Duration::ZERO, is_page: true };
        let half = Site::default().play(25, |dice| {
            if dice < 0.5 { ("shop", leave(SLICE.mul_f64(1.0 + dice * 10.0))) } else { (PAGE, answered(0.1)) }
        });
        assert!((0.4..0.6).contains(&half), "{half}");
    }

    #[test]
    fn people_who_leave_a_queue_have_given_up() {
        let in_queue = |waited| Ending::Left { waited, queued: waited, is_page: false };
        assert_eq!(Site::default().play(20, |dice| (PAGE, in_queue(SLICE.mul_f64(1.0 + dice)))), 1.0);
    }

    #[test]
    fn visitors_who_leave_long_polls_lose_nothing() {
        let sites: [fn(f64) -> Request; 5] = [
            |dice| (POLL, left(1.0 + dice * 20.0)),
            |_| (POLL, left(30.0)),
            |dice| if dice < 0.1 { (PAGE, answered(0.01)) } else { (POLL, left(10.0)) },
            |dice| (POLL, if dice < 0.1 { answered(25.0) } else { left(3.0) }),
            |dice| (POLL, if dice < 0.7 { answered(dice * 30.0) } else { left((1.0 - dice) * 70.0) }),
        ];
        for (index, requests) in sites.into_iter().enumerate() {
            assert_eq!(Site::default().play(120, requests), 0.0, "{index}");
        }
    }
}
