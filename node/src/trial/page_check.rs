//! Checks a release that has had no shadow: each harmless page that worked before it has to work with it, too.

use std::{sync::Arc, time::Duration};

use http::{HeaderValue, StatusCode, Uri, header};
use tokio::time::{Instant, sleep, timeout};
use wardkeep_proto::{
    protocol::http::{is_excepted, message::HttpRequest, routes},
    v1::SuppliedRequest,
};

use super::own_requests::{home, public_pages, read_supplied};
use crate::{serving::Copies, ward::Rules};

/// No further page is asked for after this time. Visitors have a broken release meanwhile.
const ROUND_TIME: Duration = Duration::from_secs(10);

/// The copy may be warming up, or busy with the calls that have waited for it.
const PATIENCE: Duration = Duration::from_secs(5);

/// A page has to fail so often in a row, with this pause between.
const TRIES: u32 = 3;
const PAUSE: Duration = Duration::from_millis(300);

/// Those of the operator's file, or else the public ones.
pub(crate) fn pages(
    pool: &Copies,
    rules: &Rules,
    probe: Option<&Uri>,
    supplied: Vec<SuppliedRequest>,
) -> Vec<HttpRequest> {
    let home = home(pool, rules, probe);
    let mut pages = if supplied.is_empty() {
        public_pages(pool, home, probe)
    } else {
        supplied.into_iter().filter_map(|request| read_supplied(request, &home)).collect()
    };
    pages.retain(|page| !is_excepted(&rules.once, page.path()));
    for page in &mut pages {
        page.headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static("wardkeep-deploy"));
    }
    pages
}

async fn ask(copies: &Arc<Copies>, page: &HttpRequest) -> Option<StatusCode> {
    timeout(PATIENCE, copies.clone().status_of(page.clone())).await.ok()?
}

/// The pages that these copies answer without an error.
pub(crate) async fn working(copies: Arc<Copies>, pages: Vec<HttpRequest>) -> Vec<HttpRequest> {
    let end = Instant::now() + ROUND_TIME;
    let mut working = Vec::new();
    for page in pages {
        if Instant::now() < end && ask(&copies, &page).await.is_some_and(|it| it.as_u16() < 400) {
            working.push(page);
        }
    }
    working
}

/// How a page has failed. A release may remove or slow down any page but `/`.
async fn failure(copies: &Arc<Copies>, page: &HttpRequest) -> Option<String> {
    let is_home = page.path() == "/";
    match ask(copies, page).await {
        Some(status) if status.is_server_error() || is_home && status == StatusCode::NOT_FOUND => {
            Some(status.to_string())
        }
        None if is_home => Some("no reply".to_owned()),
        _ => None,
    }
}

/// Says which of the pages these copies keep failing.
pub(crate) async fn first_failure(copies: Arc<Copies>, pages: Vec<HttpRequest>) -> Option<String> {
    let end = Instant::now() + ROUND_TIME;
    for page in pages.iter().take_while(|_| Instant::now() < end) {
        for attempt in 1..=TRIES {
            let Some(how) = failure(&copies, page).await else { break };
            if attempt == TRIES {
                let route = page.route();
                return Some(format!("{} has worked before, and now gets {how}", routes::display(&route)));
            }
            sleep(PAUSE).await;
        }
    }
    None
}
