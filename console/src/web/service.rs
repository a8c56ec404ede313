//! Services: the wards of one name on all their nodes.

use maud::html;
use wardkeep_report::{names::path, services::find_service};

use super::{
    latency, overview,
    page::{Page, link, listed, state},
};
use crate::{
    operator::{exit::Failure, result_tables},
    source::Source,
    summary::{Summary, service_path},
};

pub(super) async fn page(source: &Source, name: &str) -> Result<Page, Failure> {
    let summary = Summary::of(source, Some(&service_path(name))).await?;
    let service = find_service(&summary.fleet, name);
    let service = service.ok_or_else(|| Failure::usage(format!("No ward named {name} has had calls.")))?;
    let blocks = [
        html! { h1 { "Service " (name) " " span aria-live="polite" { (state(summary.service_state(&service))) } } },
        overview::findings(&summary),
        latency::section(source, &summary, &service.wards).await,
        html! { h2 { "Latest calls" } @for it in result_tables::of_service(&service) { (listed(&it)) } },
        html! { h2 { "Wards" } p.buttons { @for ward in &service.wards { a href=(link("show", &path(ward))) { (path(ward)) } } } },
    ];
    Ok(Page::new(name, blocks).live())
}
