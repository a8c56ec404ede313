//! Compares the steward with OTP. Random scenarios (stories) are played on a real Erlang/OTP supervisor and
//! on the steward. Both must start and stop the same wards in the same order, have the same wards running
//! after each step, and give up at the same point.
//!
//! ```text
//! cargo test --workspace --test steward parity
//! WARDKEEP_PARITY_SEED=4711 WARDKEEP_PARITY_STORIES=1      one story, told in full if it differs
//! ```
//!
//! `erl` must be installed, or `WARDKEEP_ERL` must name it. Without it, the test prints that it is skipped,
//! and passes, unless `WARDKEEP_CI=1`.
//!
//! Stories avoid cases in which we differ by design (docs/decisions/0006). There is no delay between restarts
//! and no restart budget of the fleet, because OTP has neither. The clock stands still, so no restart is ever
//! older than the period.

mod peer;
mod story;
mod teller;
mod world;

use std::env;

use teller::Story;

fn number(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |value| value.parse().unwrap())
}

/// The path to `erl`. `None` if the test has to be skipped.
fn erl() -> Option<String> {
    peer::find().inspect_err(|why| wardkeep_kit::skip(&format!("no erl: {why}"))).ok()
}

#[test]
fn the_steward_behaves_like_otp_in_random_stories() {
    let Some(erl) = erl() else { return };
    let (seed, count) = (
        number("WARDKEEP_PARITY_SEED", 1),
        number("WARDKEEP_PARITY_STORIES", wardkeep_kit::scaled(1_000, 10_000)),
    );
    eprintln!("parity with OTP: {count} stories from seed {seed}");
    let mut stories: Vec<_> = (seed..seed + count).map(Story::draw).collect();
    let terms: Vec<_> = stories.iter().map(|story| story.term()).collect();
    let mut answers = peer::play(&erl, &terms);
    // At a node's start, only the members of a `rest_for_one` group wait for each other.
    for words in stories.iter_mut().map(|story| &mut story.words).chain(&mut answers) {
        let (starts, alive) = words[0].split_once('/').unwrap();
        let mut starts: Vec<_> = starts.split('+').collect();
        starts.sort_unstable();
        words[0] = format!("{}/{alive}", starts.join("+"));
    }
    let differing: Vec<_> =
        stories.iter().zip(&answers).filter(|(story, answer)| story.words != **answer).collect();
    if let Some((story, answer)) = differing.first() {
        panic!("{} of {count} stories differ; the first:\n{}", differing.len(), story.against(answer));
    }
}

/// Checks that the stories are varied enough to prove something.
#[test]
fn stories_cover_every_kind_of_event() {
    let stories: Vec<_> = (0..2_000).map(Story::draw).collect();
    let among = |what: &dyn Fn(&Story) -> bool| stories.iter().filter(|story| what(story)).count();
    let turns = [
        ("ends", among(&|story| story.words.last().is_some_and(|word| word.ends_with('!')))),
        ("has a group in a group", among(&|story| story.term().matches("{group,").count() > 1)),
        ("has a significant member", among(&|story| story.term().contains(",true}"))),
        ("fails to start twice", among(&|story| story.words.iter().any(|word| word.contains("+a+a+a")))),
        (
            "restarts several",
            among(&|story| story.words[1..].iter().any(|word| word.matches('-').count() > 2)),
        ),
    ];
    for (what, count) in turns {
        assert!(count >= 25, "only {count} of 2,000 stories: {what}");
    }
    for op in ["{exit,", "{exits,", "{stop,", "{delete,", "{start,", "{join,", "{meanwhile,"] {
        assert!(among(&|story| story.term().contains(op)) >= 50, "{op}");
    }
}
