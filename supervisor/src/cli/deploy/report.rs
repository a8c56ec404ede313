//! The report of a deploy, and the command that it suggests.

use humantime::format_duration;
use wardkeep_console::operator::{deploy_table, options::Format, out::Out};
use wardkeep_proto::{
    date,
    v1::{Deploy, DeployOutcome, DeployStage},
};
use wardkeep_report::{
    deploys,
    format::{list, one_line, quoted, some},
    proof,
    repeats::Declaring,
};
use wardkeep_server::deploys::{Subject, is_undo};

use super::{
    changes::{self, Example},
    expected,
};
use crate::cli::args::DeployArgs;

/// If more is broken, it is hardly intended, and no command is suggested.
const MAX_SUGGESTED: usize = 8;

/// `supplied` says what has become of the calls of a file.
pub(super) fn report(
    deploy: &Deploy,
    args: &DeployArgs,
    examples: &[Example],
    supplied: Option<String>,
    declaring: Declaring,
    out: &Out,
) -> String {
    if deploy.stage() != DeployStage::End {
        return out
            .paragraph(&format!("{}: {}", deploys::subject(deploy), one_line(&deploys::state(deploy))), 0);
    }
    let rows = if out.format == Format::Wide { usize::MAX } else { deploy_table::FEW_ROWS };
    let mut text: String =
        deploy_table::tables(deploy, rows).iter().map(|table| format!("\n{}", table.render(out))).collect();
    if !text.is_empty() {
        text.push('\n');
    }
    text += &changes::text(deploy, examples, out);

    let mut lines = Vec::from_iter(supplied);
    lines.extend(proof::schema_changes(deploy));
    lines.extend(proof::without_types(deploy));
    if deploy.outcome() == DeployOutcome::Passed && !is_undo(deploy) {
        lines.extend(proof::proof(deploy));
        lines.extend(deploys::warnings(deploy));
        lines.extend(idle_nodes(deploy));
    }
    lines.extend(deploys::release_command(deploy));
    lines.extend(deploys::followers(deploy));
    for line in lines {
        text += &out.paragraph(one_line(&line).trim_start(), if line.starts_with(' ') { 2 } else { 0 });
    }

    if deploy.outcome() == DeployOutcome::Passed && !is_undo(deploy) {
        for (what, line) in proof::not_allowed(deploy, declaring) {
            text += &format!("{}  {}\n", out.paragraph(&one_line(&what), 0), one_line(&line));
        }
    }
    if let Some(until) = date(deploy.watch_until).filter(|_| args.watch.is_none()) {
        let until = until.format("%T");
        text += &out.paragraph(
            &format!(
                "It is watched until {until} UTC, and goes back if it fails where the old release works."
            ),
            0,
        );
    }
    text += &out.paragraph(&one_line(&deploys::verdict(deploy)), 0);
    text + &advice(deploy, args, out)
}

fn idle_nodes(deploy: &Deploy) -> Option<String> {
    if deploy.stops_first || matches!(Subject::of(deploy), Subject::Node(_)) {
        return None;
    }
    let idle = deploy.targets.iter().filter(|it| it.shadow_calls + it.canary_calls == 0);
    some(&list(idle.map(|it| &it.node), 5)).map(|nodes| format!("No calls on: {nodes}"))
}

/// Commands are not wrapped, so that they can be copied.
fn advice(deploy: &Deploy, args: &DeployArgs, out: &Out) -> String {
    if deploy.outcome() == DeployOutcome::NotProven {
        return out.paragraph("Supply calls with --requests FILE, wait longer with --within or --warm-up, or pass --allow-unproven.", 0);
    }
    let breaking = &deploy.breaking_changes;
    if deploy.unexpected_changes.is_empty() {
        return String::new();
    }
    if breaking.len() > MAX_SUGGESTED {
        return out.paragraph("If all that is intended, pass --expect-change for each. With -o json, `breaking_changes` lists them.", 0);
    }

    let again = same_command(deploy, args);
    let mut text = format!("If the change is intended: {again}");
    for change in breaking {
        text += &flag("expect-change", &expected::written(change, deploys::subject(deploy)));
    }
    if deploy.unexpected_changes.len() > breaking.len() {
        text += " --accept-changes";
    }
    text.push('\n');
    if breaking.iter().any(|it| it.ends_with(":@latency")) {
        text += &format!("If it needs longer to warm up: {again} --warm-up 1m\n");
    } else if !args.diff && !wardkeep_report::changes::of(deploy).is_empty() {
        text += "To see an example of each, add --diff.\n";
    }
    text
}

fn flag(name: &str, value: &str) -> String {
    format!(" --{name} {}", quoted(&one_line(value)))
}

/// The command that begins the same deploy again.
fn same_command(deploy: &Deploy, args: &DeployArgs) -> String {
    let request = deploy.request.clone().unwrap_or_default();
    let mut command = deploys::command(deploy);
    let switches = [
        (" -y", args.change.yes),
        (" --accept-changes", request.accept_changes),
        (" --allow-unproven", args.allow_unproven),
        (" --share-volumes", args.share_volumes),
        (" --ignore-memory", args.ignore_memory),
    ];
    command.extend(switches.into_iter().filter_map(|(switch, is_set)| is_set.then_some(switch)));

    command.extend(args.requests.as_ref().map(|file| flag("requests", &file.to_string_lossy())));
    command.extend(args.image.as_ref().map(|name| flag("image", name)));
    command.extend(args.calls.map(|calls| flag("calls", &calls.to_string())));
    command.extend(args.release.as_ref().map(|name| flag("release", name)));
    command.extend(some(&args.change.reason).map(|reason| flag("reason", reason)));
    for (name, time) in [("within", args.within), ("warm-up", args.warm_up), ("watch", args.watch)] {
        command.extend(time.map(|time| flag(name, &format_duration(time).to_string())));
    }
    for (name, values) in
        [("node", &request.nodes), ("shadow", &args.shadow), ("expect-change", &args.expect_change)]
    {
        command.extend(values.iter().map(|value| flag(name, value)));
    }
    command
}
