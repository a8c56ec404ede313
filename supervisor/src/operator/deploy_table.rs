//! The calls of a deploy as a table: the old and the new release side by side.

use wardkeep_proto::v1::Deploy;
use wardkeep_server::deploys::counts::sides;

use crate::{
    operator::table::{Cell, Table},
    report::{
        proof::{differences, p99},
        services::short_method,
    },
};

/// `None` until there are calls.
pub(crate) fn table(deploy: &Deploy) -> Option<Table> {
    let heading = ["STAGE", "METHOD", "CALLS (OLD)", "FAILED (OLD)", "P99 (OLD)", "REPLIES THAT DIFFER"];
    let mut table = Table::new(heading).optional(&["P99 (OLD)", "STAGE"]);
    for (stage, methods) in [("shadow", &deploy.shadow), ("canary", &deploy.canary)] {
        for method in methods {
            let [old, new] = sides(method);
            let both = |new: String, old: String| {
                Cell::from(if new.is_empty() { new } else { format!("{new} ({old})") })
            };
            let differences =
                Some(differences(deploy, method)).filter(|it| !it.is_empty() || stage == "canary");
            table.row([
                stage.into(),
                short_method(&method.name).into(),
                both(new.calls.to_string(), old.calls.to_string()),
                both(new.failures.to_string(), old.failures.to_string()),
                both(p99(&new), p99(&old)),
                differences.unwrap_or_else(|| "none".to_owned()).into(),
            ]);
        }
    }
    (!table.rows.is_empty()).then_some(table)
}
