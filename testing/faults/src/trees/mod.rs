//! Trees of services that call each other, of which one goes wrong.
//!
//! A run passes if the first line of `status` names that service within 15 s and still does then, if one notification says so,
//! and if no other service is restarted.

mod fleet;
pub mod tier;

use std::{fmt, time::Duration};

use clap::ValueEnum as _;
use futures_util::{StreamExt as _, stream};
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep, sleep_until},
};
use tokio_util::task::TaskTracker;

use self::{fleet::Fleet, tier::Fault};
use crate::{Context as _, Outcome};

/// The names say nothing about the place in the tree.
const NAMES: [&str; 10] =
    ["ads", "cart", "email", "front", "login", "money", "price", "rank", "stock", "users"];

/// The calls of users, and their deadline.
const USER_PAUSE: Duration = Duration::from_millis(125);
const USER_TIMEOUT: &str = "3S";

/// Heavy calls come at two and a half times the rate that a service can answer.
const HEAVY_PAUSE: Duration = Duration::from_millis(50);

const CALM_FOR: Duration = Duration::from_secs(6);
const NAMED_WITHIN: Duration = Duration::from_secs(15);

/// A problem is told after 10 s. The rest of this time would show a second notification.
const WATCHED_FOR: Duration = Duration::from_secs(30);

/// So many of 100 runs have to pass.
const NEEDED: u64 = 95;

/// The arguments of `cargo faults trees`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Number of trees
    #[arg(long, default_value_t = 100)]
    runs: u64,
    /// Seed of the first tree. The next has the next number
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Trees at a time
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

/// A tree, and what goes wrong in it.
struct Plan {
    /// Each service, and those that it calls. Users call the first.
    calls: Vec<(String, Vec<String>)>,
    broken: String,
    fault: Fault,
    strikes_late: bool,
}

impl Plan {
    fn of(seed: u64) -> Self {
        let mut dice = fastrand::Rng::with_seed(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let (mut names, size) = (NAMES, dice.usize(3..=NAMES.len()));
        dice.shuffle(&mut names);
        let mut calls = Vec::from_iter(names[..size].iter().map(|name| ((*name).to_owned(), Vec::new())));
        for (index, name) in names[..size].iter().enumerate().skip(1) {
            // Half of them make a chain longer, and the others fan out.
            let caller = if dice.bool() { index - 1 } else { dice.usize(..index) };
            calls[caller].1.push((*name).to_owned());
        }
        let shared = names[size - 1].to_owned();
        let others = (0..size - 1).filter(|index| !calls[*index].1.contains(&shared));
        if let Some(caller) = dice.choice(Vec::from_iter(others)) {
            calls[caller].1.push(shared);
        }
        let faults = Fault::value_variants();
        let fault = faults[(seed % faults.len() as u64) as usize];
        // If only users wait longer, and get their answers, that is no alarm yet.
        let first = usize::from(fault == Fault::Slow);
        Self { calls, broken: names[dice.usize(first..size)].to_owned(), fault, strikes_late: dice.bool() }
    }

    /// Whether a text begins with the broken service, or with one of its wards.
    fn is_named_by(&self, text: &str) -> bool {
        text.split([' ', ':']).next().and_then(|word| word.rsplit('/').next()) == Some(&self.broken)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:>2} services, {:<5} {:<10}",
            self.calls.len(),
            self.broken,
            format!("{:?}", self.fault).to_lowercase()
        )
    }
}

/// What was seen in one run.
struct Seen {
    /// When `status` first named the service.
    named_after: Option<Duration>,
    /// What was promised and did not hold.
    broken: Vec<String>,
}

/// Runs the trees, and says a line about each. Returns whether enough have passed.
///
/// # Errors
/// Fails if a fleet cannot be started.
pub async fn run(args: &Args, say: fn(&str)) -> Outcome<bool> {
    let seeds = stream::iter(args.seed..args.seed.saturating_add(args.runs));
    let mut runs =
        seeds.map(async |seed| (seed, break_one(&Plan::of(seed)).await)).buffer_unordered(args.jobs.max(1));
    let (mut passed, mut times) = (0, Vec::new());
    while let Some((seed, seen)) = runs.next().await {
        let Seen { named_after, broken } = seen?;
        let named = named_after.map_or("not named".to_owned(), |time| format!("named after {time:.1?}"));
        say(&format!(
            "seed {seed:<5} {} {}  {named}",
            Plan::of(seed),
            if broken.is_empty() { "ok    " } else { "BROKEN" }
        ));
        broken.iter().flat_map(|text| text.lines()).for_each(|line| say(&format!("    {line}")));
        passed += u64::from(broken.is_empty());
        times.extend(named_after);
    }
    times.sort();
    let (median, longest) =
        (times.get(times.len() / 2).copied().unwrap_or_default(), times.last().copied().unwrap_or_default());
    say(&format!(
        "\n{passed} of {} runs have passed. Named after {median:.1?} (median), {longest:.1?} at most.",
        args.runs
    ));
    Ok(passed * 100 >= NEEDED * args.runs)
}

async fn break_one(plan: &Plan) -> Outcome<Seen> {
    let fleet = Fleet::start(plan).await?;
    let (connections, mut load) = (TaskTracker::new(), JoinSet::new());
    let proxy = tier::connect(&fleet.proxy, &connections).await?;
    load.spawn(call_steadily(proxy.clone(), plan.calls[0].0.clone(), tier::READ, USER_PAUSE));
    sleep(CALM_FOR).await;
    let mut broken = Vec::new();
    let before = first_line(&fleet).await?;
    if !before.starts_with("all well") && !before.starts_with("nothing is wrong") {
        broken.push(format!("before the fault: {before}"));
    }
    std::fs::write(fleet.dir().join(&plan.broken), "").context("the fault")?;
    if plan.fault == Fault::Overloaded {
        load.spawn(call_steadily(proxy, plan.broken.clone(), tier::HEAVY, HEAVY_PAUSE));
    }
    let (begun, mut named_after) = (Instant::now(), None);
    while named_after.is_none() && begun.elapsed() < NAMED_WITHIN {
        sleep(Duration::from_secs(1)).await;
        if plan.is_named_by(&first_line(&fleet).await?) {
            named_after = Some(begun.elapsed());
        }
    }
    sleep_until(begun + NAMED_WITHIN).await;
    if named_after.is_none_or(|after| after > NAMED_WITHIN) || !plan.is_named_by(&first_line(&fleet).await?) {
        let status = fleet.output(&["status"]).await?;
        let problems = status.split("\nsupervisor ").next().unwrap_or_default();
        broken.push(format!("after {NAMED_WITHIN:?}: {problems}\n{}", fleet.output(&["graph"]).await?));
    }
    sleep_until(begun + WATCHED_FOR).await;
    let told = fleet.notifications();
    if !matches!(&told[..], [only] if !only.contains('\n') && only.strip_prefix("wrong: ").is_some_and(|it| plan.is_named_by(it)))
    {
        broken.push(format!("notifications: {told:#?}"));
    }
    for (name, _) in plan.calls.iter().filter(|(name, _)| *name != plan.broken && fleet.restarts(name) > 0) {
        broken.push(format!("{name} was restarted"));
    }
    Ok(Seen { named_after, broken })
}

/// What `status` says after the size of the fleet.
async fn first_line(fleet: &Fleet) -> Outcome<String> {
    let status = fleet.output(&["status"]).await?;
    Ok(status.lines().next().and_then(|line| line.split_once(": ")).unwrap_or_default().1.to_owned())
}

async fn call_steadily(
    proxy: h2::client::SendRequest<bytes::Bytes>,
    service: String,
    method: &'static str,
    pause: Duration,
) {
    let (mut ticks, mut calls) = (interval(pause), JoinSet::new());
    loop {
        ticks.tick().await;
        let (proxy, service) = (proxy.clone(), service.clone());
        calls.spawn(async move { tier::call(proxy, &service, method, Some(USER_TIMEOUT)).await });
        while calls.try_join_next().is_some() {}
    }
}
