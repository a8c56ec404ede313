//! Wards and fleets with given results, for tests.

use std::time::Duration;

use chrono::Utc;
use wardkeep_proto::{duration, error::Code, timestamp, v1};
use wardkeep_server::latency::Latencies;

use self::Calls::{Fail, Late, Long, Refused, Slow, Well};

/// How the latest 100 calls have ended.
#[derive(Clone, Copy)]
pub enum Calls {
    Well,
    /// So many have failed.
    Fail(u64),
    Slow,
    Late,
    Refused,
    /// They have always taken 2 s.
    Long,
}

pub(crate) fn results(name: &str, calls: Calls) -> v1::CallResults {
    let millis = |millis| Some(duration(Duration::from_millis(millis)));
    let mut times = Latencies::default();
    (0..100).for_each(|_| {
        times.add(Duration::from_millis(if matches!(calls, Slow | Late | Long) { 2_000 } else { 20 }))
    });
    let well = v1::CallResults {
        name: format!("/shop.{name}/Get"),
        calls: 100,
        per_second: 10.0,
        usual_p50: millis(20),
        ..times.message()
    };
    let failing = |failures: u64, code: Option<Code>| v1::CallResults {
        failures,
        failures_total: failures,
        failed_in_a_row: if failures == 100 { 100 } else { 0 },
        failing_since: Some(timestamp(Utc::now())),
        failure: code.map(|code| v1::Error {
            id: "id".into(),
            what: format!("{name} says no"),
            code: code as i32,
            ..Default::default()
        }),
        ..well.clone()
    };
    match calls {
        Well => well,
        Fail(failures) => failing(failures, Some(Code::Unknown)),
        Late => v1::CallResults { usual_p50: None, ..failing(100, None) },
        Refused => failing(100, Some(Code::ResourceExhausted)),
        Slow => v1::CallResults { slow_p50: millis(2_000), slow_for: millis(5_000), ..well },
        Long => v1::CallResults { usual_p50: millis(2_000), ..well },
    }
}

pub(crate) fn dependencies(calls: &[(&str, Calls)]) -> Option<v1::Dependencies> {
    let method = |(name, calls): &(&str, Calls)| v1::Dependency {
        results: Some(results(name, *calls)),
        ..Default::default()
    };
    Some(v1::Dependencies { methods: calls.iter().map(method).collect(), ..Default::default() })
}

/// A ward with its own results, and those of the calls that it makes.
pub fn service(name: &str, own: Calls, calls: &[(&str, Calls)]) -> v1::Ward {
    let own = results(name, own);
    let mut ward = program(name);
    ward.spec.get_or_insert_default().services = vec![format!("shop.{name}")];
    ward.results = Some(v1::Results { all: Some(own.clone()), methods: vec![own], ..Default::default() });
    ward.dependencies = dependencies(calls);
    ward
}

pub(crate) fn program(name: &str) -> v1::Ward {
    let spec = Some(v1::WardSpec { name: name.into(), ..Default::default() });
    v1::Ward { node: "n".into(), spec, state: v1::WardState::Running.into(), ..Default::default() }
}

pub fn fleet(wards: impl IntoIterator<Item = v1::Ward>) -> v1::Fleet {
    v1::Fleet { at: Some(timestamp(Utc::now())), wards: wards.into_iter().collect(), ..Default::default() }
}
