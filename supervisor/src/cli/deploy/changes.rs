//! Shows the groups of differences, and with `--diff` an example of each.

use prost_reflect::DynamicMessage;
use serde_json::{Value as Json, json};
use similar::{
    algorithms::{Capture, Compact, Replace, myers},
    group_diff_ops,
};
use wardkeep_console::operator::{
    exit::Failure,
    out::Out,
    session::{Session, actor},
    table::painted,
};
use wardkeep_proto::{
    protocol::{self, http::is_http},
    text::clean,
    v1::{Deploy, DifferenceExample, Review, ReviewRequest, deploy_reviews_client::DeployReviewsClient},
};
use wardkeep_report::{
    changes::{self, Verdict},
    format::{count, one_line},
    words::{Tone, word},
};
use wardkeep_server::deploys::differences::{Group, STATUS};

use crate::cli::method::types_of;

/// Most lines of one diff.
const MAX_LINES: usize = 24;

/// A longer line is taken apart. Many pages and scripts are one line.
const LONG_LINE_BYTES: usize = 200;

pub(super) struct Example {
    group: Group,
    /// That of an HTTP request, or the name of a gRPC method.
    path: String,
    /// Each line begins with `-`, `+` or a space.
    diff: Vec<String>,
}

impl Example {
    pub(super) fn document(&self) -> Json {
        json!({ "kind": word(self.group.kind), "field": self.group.name, "path": self.path, "diff": self.diff })
    }
}

pub(super) async fn review(
    session: &Session,
    deploy: &Deploy,
    accept: Option<bool>,
) -> Result<Review, Failure> {
    let mut client = DeployReviewsClient::new(session.channel(&session.supervisor).await?);
    let request = ReviewRequest { deploy: deploy.id.clone(), accept, actor: actor() };
    session.ask(client.review_deploy(session.request(request))).await
}

/// None unless the deploy was started with `--diff`.
pub(super) async fn examples(session: &Session, deploy: &Deploy) -> Vec<Example> {
    if !deploy.request.as_ref().is_some_and(|it| it.diff) {
        return Vec::new();
    }
    let review = review(session, deploy, None).await.unwrap_or_else(|failure| {
        session.out.note(&format!("there are no examples: {}", failure.message));
        Review::default()
    });

    let mut examples = Vec::new();
    for example in review.examples {
        let Some(group) = example.field.as_ref().map(Group::of) else { continue };
        let [old, new] = texts(session, &example, &group).await;
        let path =
            if is_http(&example.method) { example.path } else { protocol::name(&example.method).into() };
        examples.push(Example { group, path, diff: diff(&old, &new) });
    }
    examples
}

async fn texts(session: &Session, example: &DifferenceExample, group: &Group) -> [String; 2] {
    let sides = [&example.old, &example.new];
    if !is_http(&example.method) && !group.name.starts_with('@') {
        let escaped = || sides.map(|it| it.escape_ascii().to_string());
        return decoded(session, example).await.unwrap_or_else(escaped);
    }
    let texts = sides.map(|it| String::from_utf8_lossy(it).into_owned());
    if group.name == STATUS {
        [0, 1].map(|side| format!("{} {}", group.statuses[side], texts[side]))
    } else {
        texts
    }
}

/// The messages of a gRPC method as JSON.
async fn decoded(session: &Session, example: &DifferenceExample) -> Option<[String; 2]> {
    let output = types_of(session, &example.method).await.ok()?.method.output();
    let json = |bytes: &[u8]| {
        let mut json = serde_json::to_value(DynamicMessage::decode(output.clone(), bytes).ok()?).ok()?;
        // A map has no order.
        json.sort_all_objects();
        Some(format!("{json:#}"))
    };
    Some([json(&example.old)?, json(&example.new)?])
}

fn short_lines(text: &str) -> Vec<&str> {
    text.lines()
        .flat_map(|line| line.split_inclusive(move |c| line.len() > LONG_LINE_BYTES && ">;,.".contains(c)))
        .collect()
}

fn diff(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [old, new].map(short_lines);
    // Not `TextDiff`, which would add each of its algorithms to the command: a megabyte.
    let mut found = Compact::new(Replace::new(Capture::new()), &old, &new);
    let Ok(()) = myers::diff(&mut found, &old, 0..old.len(), &new, 0..new.len());

    let mut lines = Vec::new();
    for hunk in group_diff_ops(found.into_inner().into_inner().into_ops(), 1) {
        if !lines.is_empty() {
            lines.push("  ...".to_owned());
        }
        for change in hunk.iter().flat_map(|op| op.iter_changes(&old, &new)) {
            lines.push(format!("{} {:.LONG_LINE_BYTES$}", change.tag(), clean(change.value().trim_end())));
        }
    }
    if lines.len() > MAX_LINES {
        let more = count(lines.split_off(MAX_LINES).len(), "more line");
        lines.push(format!("  ... and {more}"));
    }
    lines
}

fn coloured(line: &str, out: &Out) -> String {
    match line.chars().next() {
        Some('-') if out.colour => painted(line, Tone::Bad),
        Some('+') if out.colour => painted(line, Tone::Good),
        _ => line.to_owned(),
    }
}

/// Empty if nothing differs.
pub(super) fn text(deploy: &Deploy, examples: &[Example], out: &Out) -> String {
    let mut text = String::new();
    for changes in changes::of(deploy).chunk_by(|one, other| one.verdict == other.verdict) {
        text += match changes[0].verdict {
            Verdict::Broken => "Broken:\n",
            Verdict::Changed => "Changed:\n",
            Verdict::Accepted => "Changed, and accepted:\n",
        };
        for change in changes {
            text += &out.paragraph(&one_line(&change.text(deploy)), 2);
            if let Some(example) = examples.iter().find(|it| it.group == change.group) {
                text += &format!("    {}\n", one_line(&example.path));
                text.extend(example.diff.iter().map(|line| format!("    {}\n", coloured(line, out))));
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_one_line_shows_only_what_differs_and_cannot_drive_the_terminal() {
        let page = |name: &str| format!("{}<b>{name}</b><br><br>", "<p>".repeat(100));
        assert_eq!(
            diff(&page("Ltd"), &page("\u{1b}[2JGroup")),
            ["  <b>", "- Ltd</b>", "+ Group</b>", "  <br>"]
        );
    }
}
