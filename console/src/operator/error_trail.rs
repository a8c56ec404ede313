//! From an error to its cause in another service.

use uuid::Uuid;
use wardkeep_proto::{prefix, v1::Error};
use wardkeep_report::{format::one_line, names::node_or_path};

use crate::operator::out::Out;

/// More tiers than a call passes.
const MAX_STEPS: usize = 16;

/// Most IDs that are looked up for one step. A message may have IDs of other things.
const MAX_LEADS: usize = 4;

/// How much of the text of an error on the way is shown, in bytes. It mostly quotes the next one.
const EXCERPT: usize = 160;

const ID_BYTES: usize = 36;

/// An error that has led to the one before it.
pub struct Step {
    pub error: Error,
    /// Nothing but the time links them.
    pub is_likely: bool,
}

/// The IDs that may be the cause of an error, the best first, and whether that is only likely.
fn leads(error: &Error) -> Vec<(&str, bool)> {
    let call = error.failed_call.as_deref().filter(|call| !call.error_id.is_empty());
    let (sure, likely): (Vec<_>, Vec<_>) =
        call.map(|call| (call.error_id.as_str(), call.likely)).into_iter().partition(|(_, likely)| !likely);
    let texts = [&error.what].into_iter().chain(error.causes.iter().map(|cause| &cause.what));
    let quoted = texts.flat_map(|text| text.split(|c: char| !c.is_ascii_hexdigit() && c != '-'));
    let quoted = quoted.filter(|word| {
        word.len() == ID_BYTES && Uuid::try_parse(word).is_ok_and(|id| id.get_version_num() == 7)
    });
    let related = error.related_ids.iter().map(String::as_str);
    sure.into_iter()
        .chain(quoted.chain(related).map(|id| (id, false)).take(MAX_LEADS))
        .chain(likely)
        .collect()
}

/// The errors behind one, the next tier first. `find` looks up an ID.
pub async fn follow<F: Future<Output = Option<Error>>>(
    first: &Error,
    find: impl Fn(String) -> F,
) -> Vec<Step> {
    let mut steps = Vec::<Step>::new();
    'steps: while steps.len() < MAX_STEPS {
        let last = steps.last().map_or(first, |step| &step.error).clone();
        for (id, is_likely) in leads(&last) {
            let is_known = id == first.id || steps.iter().any(|step| step.error.id == id);
            if !is_known && let Some(error) = find(id.to_owned()).await {
                steps.push(Step { error, is_likely });
                continue 'steps;
            }
        }
        break;
    }
    steps
}

impl Step {
    /// "stock-1/stock (likely)".
    pub(crate) fn place(&self) -> String {
        let Error { machine, node, ward, .. } = &self.error;
        let place = if node.is_empty() { machine.clone() } else { node_or_path(node, ward) };
        one_line(&if self.is_likely { format!("{place} (likely)") } else { place })
    }

    /// The whole text if it is the last step.
    pub(crate) fn what(&self, is_last: bool) -> String {
        let what = one_line(&self.error.what);
        if is_last || what.len() <= EXCERPT { what } else { format!("{}…", prefix(&what, EXCERPT)) }
    }
}

/// Empty without steps.
pub fn text(steps: &[Step], out: &Out) -> String {
    let mut text = String::from(if steps.is_empty() { "" } else { "\nCAUSED BY, next tier first\n" });
    for (index, step) in steps.iter().enumerate() {
        text += &out.paragraph(&format!("{}: error {}", step.place(), one_line(&step.error.id)), 0);
        text += &out.paragraph(&step.what(index + 1 == steps.len()), 2);
    }
    text
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::{new_id, v1::FailedCall};

    use super::*;

    #[tokio::test]
    async fn the_trail_follows_links_and_quoted_ids_and_ends_in_a_circle() {
        let [front, cart, stock, order] = [(); 4].map(|()| new_id().to_string());
        let error = |id: &String, what: String| Error { id: id.clone(), what, ..Default::default() };
        let link = Some(Box::new(FailedCall { error_id: stock.clone(), likely: true, ..Default::default() }));
        let stored = [
            error(&front, format!("order {order} failed: \"Please report this ID: {cart}.\"")),
            Error { failed_call: link, ..error(&cart, "no".to_owned()) },
            error(&stock, format!("see {front}")),
        ];
        let find = |id: String| std::future::ready(stored.iter().find(|it| it.id == id).cloned());
        let steps = follow(&stored[0], find).await;
        assert_eq!(
            Vec::from_iter(steps.iter().map(|it| (&it.error.id, it.is_likely))),
            [(&cart, false), (&stock, true)]
        );
    }
}
