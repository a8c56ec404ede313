//! What real applications add to a day: sessions in memory, slow starts, workers that exit to be started again, and long writes.

use std::time::Duration;

use wardkeep_client::testing::Dice;
use wardkeep_measure::days::{Capacity, Day, Habits, Order, Protocol, Request, Route};

/// Gives the habits other dice than the traffic of the same seed.
const SALT: u64 = 0x6861_6269_7473;

fn seconds(dice: &mut Dice, low: f64, high: f64) -> Duration {
    Duration::from_millis(((low + (high - low) * dice.unit()) * 1e3) as u64)
}

/// Each habit is on about one day in seven.
pub(crate) fn add(day: &mut Day, seed: u64) {
    let dice = &mut Dice::new(seed ^ SALT);
    let lasts = day.lasts().as_secs_f64();
    let mut habits = Habits::default();

    if day.servers.protocol == Protocol::Http && dice.chance(0.3) {
        habits.has_sessions = true;
        day.traits.push("sessions".to_owned());
    }
    if day.servers.copies > 1 && dice.chance(0.15) {
        habits.loads_for = seconds(dice, 5.0, (5.0 + lasts / 4.0).min(45.0));
        day.traits.push(format!("slow starts of {:.0?}", habits.loads_for));
    }
    if dice.chance(0.15) {
        let interval = seconds(dice, lasts / 12.0, lasts / 3.0).max(Duration::from_secs(4));
        habits.recycles_after = Some(interval);
        day.traits.push(format!("recycling after {interval:.0?}"));
    }
    // If the only copy exits during a long write, its port is closed until that ends. Such a day is not calm.
    let would_be_outage = day.servers.copies == 1 && habits.recycles_after.is_some();
    if dice.chance(0.15) && !would_be_outage {
        habits.has_one_thread = day.servers.capacity == Capacity::Workers(1) && !day.servers.has_free_checks;
        let order = Order::new(Route::Write, seconds(dice, 12.0, 28.0));
        day.requests.push(Request { at: seconds(dice, 0.0, lasts), order, deadline: None });
        day.requests.sort_by_key(|request| request.at);
        day.traits.push(format!("a long write of {:.0?}", order.cost));
    }
    day.habits = habits;
}
