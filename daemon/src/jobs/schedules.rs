//! Wakes up when a schedule is due. [`book::schedules`](super::book::schedules) has the rules.
//!
//! The file has requests as JSON, and only nodes know their types. So they are asked ahead of time: a wrong request is
//! reported when the file is applied, and not in the night.

use std::{sync::Arc, time::Duration};

use chrono::Utc;
use futures_util::future::{join_all, select_ok};
use prost::Message as _;
use prost_reflect::DescriptorPool;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Status, client::Grpc};
use wardkeep_config::{
    file::SupervisorConfig,
    protobuf::{self, dynamic, grown, is_idempotent},
    schedules::Timetable,
};
use wardkeep_proto::{
    patterns::{is_declared_in, offered_in},
    reflection::Reflection,
    v1,
};
use wardkeep_report::format::list;
use wardkeep_tls::Credentials;

use crate::jobs::{
    Jobs,
    book::{
        schedules::{Call, Plan},
        ward_runs::hosts,
    },
    deliver::channel_to,
    store::{check_request, service_of},
};

/// Longest sleep. The clock may be set meanwhile.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// Shortest time between two looks because nodes have changed, and the pause after a failed write.
const PAUSE: Duration = Duration::from_millis(200);

/// Nodes are asked again after this time, because a deploy may have changed a type.
const ASK_INTERVAL: Duration = Duration::from_mins(1);

const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// How many nodes are asked at once. The first answer counts.
const ASKED_NODES: usize = 3;

/// Adds the jobs of the schedules in `file`, and has their wards started, until this is dropped.
pub(crate) async fn run(
    jobs: Jobs,
    mut file: watch::Receiver<SupervisorConfig>,
    mut view: watch::Receiver<Arc<v1::DirectoryView>>,
    mut fleet: watch::Receiver<Arc<v1::Fleet>>,
    start_ward: impl Fn(v1::Schedule, v1::ScheduledRun),
    tls: Option<Credentials>,
) {
    // An empty snapshot would say that the nodes of the last runs are gone.
    if fleet.wait_for(|fleet| fleet.supervisor.is_some()).await.is_err() {
        return;
    }
    let leads_since = Instant::now();
    let (mut plans, mut asked_at) =
        (planned(&file.borrow_and_update().limits.schedules, &[]), Instant::now());
    loop {
        let (nodes, asks_all) = (view.borrow_and_update().clone(), asked_at.elapsed() >= ASK_INTERVAL);
        if asks_all {
            asked_at = Instant::now();
        }
        let unknown = plans.iter_mut().filter(|plan| !starts_ward(plan) && (asks_all || plan.call.is_none()));
        join_all(unknown.map(|plan| prepare(plan, &nodes, tls.as_ref()))).await;
        for plan in plans.iter_mut().filter(|plan| starts_ward(plan)) {
            plan.hosts = hosts(&fleet.borrow(), &plan.schedule.ward, leads_since.elapsed());
        }

        let current = plans.clone();
        let followed = jobs
            .store(move |book| Ok((book.follow_schedules(&current, Utc::now())?, book.waiting_ward_runs()?)));
        let followed = followed.await.map(|(next, waiting)| {
            waiting.into_iter().for_each(|(schedule, run)| start_ward(schedule, run));
            next
        });
        let pause = match followed {
            Ok(_) if plans.is_empty() => Duration::MAX,
            Ok(next) => next.map_or(LOOK_INTERVAL, |at| {
                (at - Utc::now()).to_std().unwrap_or_default().min(LOOK_INTERVAL)
            }),
            Err(error) => {
                tracing::warn!("schedules wait: {error}");
                PAUSE * 5
            }
        };
        let nodes_changed = async {
            sleep(PAUSE).await;
            view.changed().await
        };
        tokio::select! {
            () = sleep(pause) => {}
            Ok(()) = nodes_changed, if plans.iter().any(|plan| !starts_ward(plan) && plan.call.is_none()) => {}
            Some(()) = wards_changed(&mut fleet, &plans, leads_since), if plans.iter().any(starts_ward) => {}
            Ok(()) = file.changed() => plans = planned(&file.borrow_and_update().limits.schedules, &plans),
        }
    }
}

fn starts_ward(plan: &Plan) -> bool {
    !plan.schedule.ward.is_empty()
}

async fn wards_changed(
    fleet: &mut watch::Receiver<Arc<v1::Fleet>>,
    plans: &[Plan],
    leads_since: Instant,
) -> Option<()> {
    let has_news = |fleet: &Arc<v1::Fleet>| {
        plans.iter().any(|plan| {
            starts_ward(plan) && plan.hosts != hosts(fleet, &plan.schedule.ward, leads_since.elapsed())
        })
    };
    sleep(PAUSE).await;
    fleet.wait_for(has_news).await.ok().map(drop)
}

/// A schedule that has not changed keeps its call.
fn planned(file: &[v1::Schedule], known: &[Plan]) -> Vec<Plan> {
    let plan = |schedule: &v1::Schedule| {
        // Reading the file has checked it.
        let timetable = Timetable::of(schedule).ok()?;
        let new = || Plan {
            schedule: schedule.clone(),
            timetable,
            call: None,
            problem: String::new(),
            hosts: Vec::new(),
        };
        Some(known.iter().find(|plan| plan.schedule == *schedule).cloned().unwrap_or_else(new))
    };
    file.iter().filter_map(plan).collect()
}

/// Finds out the call of a schedule, or what is wrong with it. Changes nothing if no node answers.
async fn prepare(plan: &mut Plan, view: &v1::DirectoryView, tls: Option<&Credentials>) {
    let service = service_of(&plan.schedule.method);
    let name = plan.schedule.method.rsplit('/').next().unwrap_or_default();
    let offered = offered_in(view, service);
    let has_it = |offer: &v1::Offer| {
        offer.ready && offer.service == offered && !offer.missing_methods.iter().any(|it| it == name)
    };
    let ready = view.members.iter().filter(|it| it.ready && !it.unresponsive && it.offers.iter().any(has_it));
    let ask = |node| {
        Box::pin(async move {
            let mut server = Reflection::new(Grpc::new(channel_to(node, tls.cloned())));
            protobuf::decoded(&server.defining(&[service.to_owned()]).await?)
        })
    };
    let questions =
        Vec::from_iter(ready.filter_map(|member| member.node.as_ref()).take(ASKED_NODES).map(ask));
    if questions.is_empty() {
        return;
    }
    let has_no_types = |status: &Status| matches!(status.code(), Code::Unimplemented | Code::NotFound);
    let call =
        match timeout(ASK_TIMEOUT, select_ok(questions)).await.map(|answer| answer.map(|(files, _)| files)) {
            Ok(Ok(files)) => {
                grown(&DescriptorPool::new(), files).and_then(|types| call(&plan.schedule, name, &types))
            }
            // An empty request has no bytes, whatever its type.
            Ok(Err(status)) if has_no_types(&status) && plan.schedule.request == "{}" => {
                Ok(Call { request: Vec::new(), repeatable: false })
            }
            Ok(Err(status)) if has_no_types(&status) => {
                Err(format!("no node describes {service}; give it reflection or descriptors"))
            }
            Ok(Err(_)) | Err(_) => return,
        };
    let is_declared = is_declared_in(view, &plan.schedule.method);
    let call = call.map(|call| Call { repeatable: call.repeatable || is_declared, ..call });
    (plan.problem, plan.call) = (call.as_ref().err().cloned().unwrap_or_default(), call.ok());
}

fn call(schedule: &v1::Schedule, name: &str, types: &DescriptorPool) -> Result<Call, String> {
    let service = service_of(&schedule.method);
    let methods =
        Vec::from_iter(types.get_service_by_name(service).iter().flat_map(|service| service.methods()));
    let Some(method) = methods.iter().find(|method| method.name() == name) else {
        return Err(format!(
            "{service} has no method {name}; it has {}",
            list(methods.iter().map(|it| it.name()), 8)
        ));
    };
    if method.is_client_streaming() || method.is_server_streaming() {
        return Err(format!(
            "{} streams, and only methods with one request and one reply can be jobs",
            schedule.method
        ));
    }
    let json = serde_json::from_str(&schedule.request).unwrap_or_default();
    let request = dynamic::parse(method.input(), &schedule.request, json)?.encode_to_vec();
    check_request(&request).map(|()| Call { request, repeatable: is_idempotent(method) })
}
