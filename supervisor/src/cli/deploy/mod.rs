//! `deploy`: asks the supervisor for a deploy, shows how it goes on, and reports its verdict.

mod document;
mod expected;
mod requests;

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use wardkeep_proto::{
    duration,
    v1::{
        Deploy, DeployOutcome, DeployRequest, DeployStage, Fleet, GetFleetRequest,
        deploys_client::DeploysClient,
    },
};
use wardkeep_server::deploys::{Subject, is_undo};

pub(crate) use self::document::document;
use self::requests::Supplied;
use crate::{
    cli::{args::DeployArgs, change::confirm, method::split},
    operator::{
        deploy_table,
        exit::{Exit, Failure},
        out::Out,
        resolve,
        session::{Session, actor},
    },
    report::{
        containers, deploys,
        format::{count, list, now, one_line, quoted},
        names::{name_of, short_name},
        proof, repeats,
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How often a long stage says how far it is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Runs `deploy`. Exit codes: 0 passed, 1 stopped, 6 not all nodes are back, 8 not proven.
///
/// # Errors
/// Fails if the deploy is refused, or at Ctrl-C.
pub(crate) async fn run(session: &Session, args: &DeployArgs) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet().await?;
    let (request, scope) = request(&fleet, args)?;
    expected::check(session, &fleet, &request).await?;
    let mut supplied = match &args.requests {
        Some(file) => Some(Supplied::read(session, file, &request.shadowed_methods).await?),
        None => None,
    };
    confirm(
        &args.change,
        if args.undo { "undo the deploy of" } else { "deploy" },
        std::slice::from_ref(&scope),
    )
    .await?;
    let mut deploy = start(session, request).await?;
    session.out.progress(&scope);
    if !args.change.detach {
        let (seen, stages) = watch::channel(deploy.clone());
        let supply = async {
            match &mut supplied {
                Some(supplied) => supplied.send(session, &fleet, stages).await,
                None => std::future::pending().await,
            }
        };
        deploy = tokio::select! {
            ended = follow(session, &seen) => ended?,
            never = supply => match never {},
        };
    }
    let mut text = report(&deploy, supplied.as_ref().map(Supplied::summary), &session.out);
    if deploy.stage() == DeployStage::End && fleet.wards.iter().any(|ward| containers::of(ward).is_some()) {
        text += &about_compose(
            &deploy,
            &session.fleet().await.map(|(_, now)| now).unwrap_or_default(),
            &session.out,
        );
    }
    let mut document = document(&deploy);
    document["schema"] = "wardkeep.deploy/v1".into();
    session.out.result(&document, [&deploy.id], &text)?;
    let has_stopped_it = args.undo && !is_undo(&deploy) && deploy.not_back.is_empty();
    Ok(if args.change.detach || has_stopped_it { Exit::Ok } else { exit(&deploy) })
}

/// Deploys a ward on these nodes with the defaults, as a part of another command.
///
/// # Errors
/// Fails unless it passes.
pub(crate) async fn ward(
    session: &Session,
    ward: &str,
    nodes: Vec<String>,
    reason: &str,
) -> Result<(), Failure> {
    let request = DeployRequest {
        ward: ward.to_owned(),
        nodes,
        reason: reason.to_owned(),
        actor: actor(),
        ..Default::default()
    };
    let deploy = follow(session, &watch::Sender::new(start(session, request).await?)).await?;
    session.out.progress(report(&deploy, None, &session.out).trim_end());
    match exit(&deploy) {
        Exit::Ok => Ok(()),
        exit => Err(Failure::new(
            exit,
            format!("ward {ward}: {}; the rest is not applied", one_line(&deploys::state(&deploy))),
        )),
    }
}

/// What the next `docker compose up -d` will do with the containers of a deploy.
fn about_compose(deploy: &Deploy, fleet: &Fleet, out: &Out) -> String {
    let Some(ward) = fleet.wards.iter().find(|it| short_name(it) == deploys::subject(deploy)) else {
        return String::new();
    };
    match (containers::other_image(ward), containers::of(ward)) {
        (Some((what, command)), _) if deploy.to_release > 0 || is_undo(deploy) => {
            format!("{}  {}\n", out.paragraph(&one_line(&format!("Note: {what}:")), 0), one_line(&command))
        }
        (None, Some(it))
            if it.of_compose_v1 && deploy.outcome() == DeployOutcome::Passed && !is_undo(deploy) =>
        {
            out.paragraph(
                "Note: Compose 1 recreates these containers once at its next `up`, with the same image.",
                0,
            )
        }
        _ => String::new(),
    }
}

fn exit(deploy: &Deploy) -> Exit {
    match deploy.outcome() {
        _ if !deploy.not_back.is_empty() => Exit::Partial,
        DeployOutcome::Passed => Exit::Ok,
        DeployOutcome::NotProven => Exit::NotProven,
        _ => Exit::Failed,
    }
}

/// The request, and what it is about in a few words.
fn request(fleet: &Fleet, args: &DeployArgs) -> Result<(DeployRequest, String), Failure> {
    let paths = |names: &[String]| {
        let path = |name: &String| split(name).map(|(service, rest)| format!("/{service}/{rest}"));
        names.iter().map(path).collect::<Result<Vec<_>, _>>()
    };
    let expected = |http_ward: Option<&str>| {
        args.expect_change.iter().map(|it| expected::parse(it, http_ward)).collect::<Result<Vec<_>, _>>()
    };
    let mut request = DeployRequest {
        undo: args.undo,
        further: args.further,
        shadowed_methods: paths(&args.shadow)?,
        calls: args.calls.unwrap_or_default(),
        within: args.within.map(duration),
        warm_up: args.warm_up.map(duration),
        allow_unproven: args.allow_unproven,
        share_volumes: args.share_volumes,
        watch: args.watch.map(duration),
        release_name: args.release.clone().unwrap_or_default(),
        reason: args.change.reason.clone(),
        actor: actor(),
        ..Default::default()
    };
    let Some(wanted) = &args.ward else {
        let ([node], []) = (&args.of.node[..], &args.of.label[..]) else {
            return Err(Failure::usage("name a ward, or one node that is on trial"));
        };
        name_of(resolve::node(fleet, node)?).clone_into(&mut request.candidate);
        request.expected_changes = expected(None)?;
        return Ok((request.clone(), format!("node {}", request.candidate)));
    };
    let chosen = args.of.names(fleet)?;
    let wards = if wanted.contains('/') {
        vec![resolve::ward(fleet, wanted)?]
    } else {
        let among =
            fleet.wards.iter().filter(|it| chosen.as_ref().is_none_or(|nodes| nodes.contains(&*it.node)));
        resolve::namesakes(&Vec::from_iter(among), wanted)?
    };
    request.ward = wards.first().map(|ward| short_name(ward).to_owned()).unwrap_or_default();
    let is_http = wards.iter().filter_map(|ward| ward.spec.as_ref()).any(repeats::is_http);
    request.expected_changes = expected(is_http.then_some(&request.ward))?;
    if chosen.is_some() || wanted.contains('/') {
        request.nodes = wards.iter().map(|ward| ward.node.clone()).collect();
    }
    let copies = match wards.iter().filter_map(|ward| ward.copies.as_ref()).map(|it| it.wanted).sum() {
        1 => "1 copy".to_owned(),
        copies @ (0 | 2..=u32::MAX) => format!("{copies} copies"),
    };
    let scope = format!("{}: {}, {copies}", request.ward, count(wards.len(), "node"));
    Ok((request, scope))
}

async fn start(session: &Session, request: DeployRequest) -> Result<Deploy, Failure> {
    let mut client = DeploysClient::new(session.channel(&session.supervisor).await?);
    let started = async {
        client.start_deploy(session.request(request)).await.map_err(|status| match status.code() {
            tonic::Code::Unimplemented => {
                tonic::Status::failed_precondition("this supervisor has no deploys; upgrade it first")
            }
            _ => status,
        })
    };
    session.answer(&session.supervisor, started).await
}

/// Follows a deploy to its end, also over a change of supervisor, and keeps `seen` up to date.
async fn follow(session: &Session, seen: &watch::Sender<Deploy>) -> Result<Deploy, Failure> {
    let (id, command) = (seen.borrow().id.clone(), deploys::command(&seen.borrow()));
    let follow = async {
        let (mut operator, mut said, mut said_at) = (None, String::new(), Instant::now());
        loop {
            let polled = async {
                let operator = match &mut operator {
                    Some(operator) => operator,
                    None => operator.insert(session.operator().await?),
                };
                session
                    .answer(&session.supervisor, operator.poll_fleet(session.request(GetFleetRequest {})))
                    .await
            };
            let fleet = match polled.await {
                Ok(fleet) => fleet,
                Err(lost) => {
                    let (again, fleet) = session.reconnect(&lost).await;
                    operator = Some(again);
                    fleet
                }
            };
            let at = now(&fleet);
            let Some(deploy) = fleet.deploys.into_iter().find(|deploy| deploy.id == id) else {
                let why = "the supervisor has restarted without a history, so the nodes go back; give it a --data-dir";
                return Err(Failure::new(Exit::Failed, why));
            };
            if deploy.stage() == DeployStage::End {
                return Ok(deploy);
            }
            let state = one_line(&deploys::state(&deploy));
            if deploy.to_release > 0 && seen.borrow().to_release == 0 {
                deploys::warnings(&deploy).iter().for_each(|it| session.out.progress(&one_line(it)));
            }
            if state != said {
                session.out.progress(&format!("{state} ..."));
                (said, said_at) = (state, Instant::now());
            } else if said_at.elapsed() >= PROGRESS_INTERVAL {
                session.out.progress(&format!("  {}", one_line(&deploys::progress(&deploy, at))));
                said_at = Instant::now();
            }
            seen.send_replace(deploy);
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        ended = follow => ended,
        _ = tokio::signal::ctrl_c() => {
            let what = format!("interrupted; the deploy goes on, as `wardkeep status` shows. To stop it: {command} --undo");
            Err(Failure::new(Exit::Interrupted, what))
        }
    }
}

fn report(deploy: &Deploy, supplied: Option<String>, out: &Out) -> String {
    if deploy.stage() != DeployStage::End {
        return out
            .paragraph(&format!("{}: {}", deploys::subject(deploy), one_line(&deploys::state(deploy))), 0);
    }
    let mut text: String =
        deploy_table::tables(deploy).iter().map(|table| format!("\n{}", table.render(out))).collect();
    if !text.is_empty() {
        text.push('\n');
    }
    let mut lines = Vec::from_iter(supplied);
    lines.extend(proof::schema_changes(deploy));
    lines.extend(proof::without_types(deploy));
    if deploy.outcome() == DeployOutcome::Passed && !is_undo(deploy) {
        lines.extend(proof::proof(deploy));
        lines.extend(deploys::warnings(deploy));
        let idle = deploy.targets.iter().filter(|it| {
            it.shadow_calls + it.canary_calls == 0 && matches!(Subject::of(deploy), Subject::Ward(_))
        });
        lines.extend(
            Some(list(idle.map(|it| &it.node), 5))
                .filter(|it| !it.is_empty())
                .map(|it| format!("No calls on: {it}")),
        );
    }
    lines.push(deploys::verdict(deploy));
    let paragraph =
        |line: &String| out.paragraph(one_line(line).trim_start(), if line.starts_with(' ') { 2 } else { 0 });
    text.extend(lines.iter().map(paragraph));
    // Commands are not wrapped, so that they can be copied.
    if !deploy.unexpected_changes.is_empty() {
        let known = deploy.request.iter().flat_map(|it| &it.expected_changes);
        let flag = |change: &String| {
            format!(
                " --expect-change {}",
                quoted(&one_line(&expected::written(change, Subject::of(deploy).name())))
            )
        };
        let flags: String = known.chain(&deploy.unexpected_changes).map(flag).collect();
        text += &format!("If the change is intended: {}{flags}\n", deploys::command(deploy));
        if deploy.unexpected_changes.iter().any(|it| it.ends_with(":@latency")) {
            text += &format!("If it needs longer to warm up: {} --warm-up 1m\n", deploys::command(deploy));
        }
    } else if deploy.outcome() == DeployOutcome::NotProven {
        text += &out.paragraph(
            "Supply calls with --requests FILE, wait longer with --within or --warm-up, or pass --allow-unproven.",
            0,
        );
    }
    text
}
