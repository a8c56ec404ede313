//! `deploy`: asks the supervisor for a deploy, shows how it goes on, and reports its verdict.

mod changes;
mod document;
mod expected;
mod follow;
mod http_requests;
mod report;
mod requests;

use std::collections::BTreeSet;

use tokio::sync::watch;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    out::Out,
    resolve,
    session::{Session, actor},
};
use wardkeep_proto::{
    duration,
    v1::{Deploy, DeployOutcome, DeployRequest, DeployStage, Fleet, Ward, deploys_client::DeploysClient},
};
use wardkeep_report::{
    containers, deploys,
    format::{count, one_line, quoted},
    links,
    names::{name_of, replicas, short_name},
    releases::followers,
    repeats::{self, Declaring},
};
use wardkeep_server::deploys::is_undo;

pub(crate) use self::document::document;
use self::{follow::follow, report::report, requests::Supplied};
use crate::cli::{
    args::DeployArgs,
    change::{confirm, has_terminal, missing_nodes, name_stopped_machines},
    method::split,
};

/// Runs `deploy`. Exit codes: 0 passed, 1 stopped, 6 not all nodes are back, 8 not proven.
///
/// # Errors
/// Fails if the deploy is refused, or at Ctrl-C.
pub(crate) async fn run(session: &Session, args: &DeployArgs) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet_to_change().await?;
    let (mut request, scope) = request(&fleet, args)?;
    request.ask = !args.change.yes && !args.change.detach && !session.out.format.is_json() && has_terminal();
    request.accept_no_undo = args.change.yes;
    expected::check(session, &fleet, &request).await?;
    if request.nodes.is_empty() {
        name_stopped_machines(session, &fleet);
    }
    let mut supplied = None;
    // Those of HTTP go with the request.
    if request.requests.is_empty()
        && let Some(file) = &args.requests
    {
        supplied = Some(Supplied::read(session, file, &request.shadowed_methods).await?);
    }
    if !args.undo && replicas(&fleet, &request.ward).any(|it| containers::of(it).is_some()) {
        session.out.progress("A deploy changes only the image. For edits of the compose file or .env, use `docker compose up -d`.");
    }
    // A release that has to prove itself needs only the question about its changes.
    if !request.ask || args.undo || args.allow_unproven {
        let action = if args.undo { "undo the deploy of" } else { "deploy" };
        confirm(&args.change, action, std::slice::from_ref(&scope)).await?;
    }
    let remedy = without_missing_nodes(&fleet, &request);
    let mut deploy = start(session, request).await.map_err(|failure| match remedy {
        Some(remedy) if failure.exit != Exit::Denied => {
            Failure { message: failure.message.trim_end_matches('.').to_owned() + &remedy, ..failure }
        }
        _ => failure,
    })?;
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
    let examples = changes::examples(session, &deploy).await;
    let subject = deploys::subject(&deploy);
    let declaring = replicas(&fleet, subject).next().map_or(Declaring::InFile, Declaring::of);
    let supplied = supplied.as_ref().map(Supplied::summary);
    let mut text = report(&deploy, args, &examples, supplied, declaring, &session.out);
    let mut on_other_releases = Vec::new();
    if deploy.stage() == DeployStage::End {
        let now = session.fleet().await.map_or_default(|(_, now)| now);
        let wards = replicas(&now, subject).take(1).chain(followers(&now, subject));
        let mut notes = Vec::from_iter(wards.map(|ward| about_compose(&deploy, ward, &session.out)));
        notes.dedup();
        text += &notes.concat();
        on_other_releases = links::wards_on_other_releases(subject, &now);
        for note in &on_other_releases {
            text += &session.out.paragraph(&one_line(&format!("Note: {note}")), 0);
        }
    }
    let mut document = document(&deploy);
    document["on_other_releases"] = on_other_releases.into();
    document["schema"] = "wardkeep.deploy/v1".into();
    if args.diff {
        document["examples"] = examples.iter().map(changes::Example::document).collect();
    }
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
    change: &crate::cli::args::Change,
) -> Result<(), Failure> {
    let request = DeployRequest {
        ward: ward.to_owned(),
        nodes,
        reason: change.reason.clone(),
        actor: actor(),
        accept_no_undo: change.yes,
        ..Default::default()
    };
    let deploy = follow(session, &watch::Sender::new(start(session, request).await?)).await?;
    session.out.progress(
        report(&deploy, &DeployArgs::default(), &[], None, Declaring::InFile, &session.out).trim_end(),
    );
    match exit(&deploy) {
        Exit::Ok => Ok(()),
        exit => Err(Failure::new(
            exit,
            format!("ward {ward}: {}; the rest is not applied", one_line(&deploys::state(&deploy))),
        )),
    }
}

/// If some nodes of a deploy are missing: the end of a sentence, with the command that goes on without them.
fn without_missing_nodes(fleet: &Fleet, request: &DeployRequest) -> Option<String> {
    let missing = missing_nodes(fleet);
    let wards = replicas(fleet, &request.ward);
    let nodes = BTreeSet::from_iter(wards.chain(followers(fleet, &request.ward)).map(|it| it.node.as_str()));
    let meant = nodes
        .into_iter()
        .filter(|node| request.nodes.is_empty() || request.nodes.iter().any(|it| it == node));
    let (left_out, others): (Vec<_>, Vec<_>) = meant.partition(|node| missing.contains(node));
    if request.undo || left_out.is_empty() || others.is_empty() {
        return None;
    }
    let flags = String::from_iter(others.iter().map(|node| format!(" --node {}", quoted(node))));
    let command = format!("wardkeep deploy {}{flags}", quoted(&request.ward));
    Some(format!("; to go on without {}: {command}", left_out.join(", ")))
}

/// What the next `docker compose up -d` will do with the containers of a deploy.
fn about_compose(deploy: &Deploy, ward: &Ward, out: &Out) -> String {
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
        accept_changes: args.accept_changes,
        diff: args.diff,
        shadowed_methods: paths(&args.shadow)?,
        calls: args.calls.unwrap_or_default(),
        within: args.within.map(duration),
        warm_up: args.warm_up.map(duration),
        allow_unproven: args.allow_unproven,
        share_volumes: args.share_volumes,
        ignore_memory: args.ignore_memory,
        image: args.image.clone().unwrap_or_default(),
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
        resolve::replicas(&args.of.wards(fleet)?, wanted)?
    };
    request.ward = wards.first().map_or_default(|ward| short_name(ward).to_owned());
    let is_http = wards.iter().filter_map(|ward| ward.spec.as_ref()).any(repeats::is_http);
    request.expected_changes = expected(is_http.then_some(&request.ward))?;
    if is_http && let Some(file) = &args.requests {
        let once =
            Vec::from_iter(wards.iter().filter_map(|it| it.spec.as_ref()).flat_map(|it| it.once.clone()));
        request.requests = http_requests::read(file, &once).map_err(|why| Failure::usage(one_line(&why)))?;
    }
    if chosen.is_some() || wanted.contains('/') {
        request.nodes = wards.iter().map(|ward| ward.node.clone()).collect();
        for node in BTreeSet::from_iter(followers(fleet, &request.ward).map(|it| &it.node)) {
            if chosen.as_ref().is_some_and(|nodes| nodes.contains(&**node)) && !request.nodes.contains(node) {
                request.nodes.push(node.clone());
            }
        }
    }
    let copies: u32 = wards.iter().filter_map(|ward| ward.copies.as_ref()).map(|it| it.wanted).sum();
    let scope = format!("{}: {}, {}", request.ward, count(wards.len(), "node"), count(copies, "copy"));
    Ok((request, scope))
}

async fn start(session: &Session, request: DeployRequest) -> Result<Deploy, Failure> {
    let start = || async {
        let mut client = DeploysClient::new(session.channel(&session.supervisor).await?);
        session.ask(client.start_deploy(session.request(request.clone()))).await
    };
    session.after_upgrade(start).await
}
