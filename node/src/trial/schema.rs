//! Compares the descriptors of a candidate with those of the old release.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tokio::time::timeout;
use tonic::{Status, client::Grpc};
use tower::service_fn;
use wardkeep_proto::reflection::Reflection;
use wardkeep_server::deploys::schema::Schema;

use super::Tap;

/// A shadow lasts longer than this, so the answer comes before the verdict.
const REFLECTION_TIMEOUT: Duration = Duration::from_secs(3);

impl Tap {
    /// `offered` are the candidate's services. One that it offers without describing it cannot be compared.
    pub(crate) fn compare_schemas(&self, new: &Schema, offered: &[String]) {
        let old = &self.sides.schema;
        let can_compare = |service: &&String| {
            old.describes(service) && (new.describes(service) || !offered.contains(service))
        };
        let services = Vec::from_iter(self.sides.services.iter().filter(can_compare));
        if !services.is_empty() {
            self.state.lock().schema_changes = Some(old.changes_to(new, services));
        }
    }
}

/// Asks a node on trial for its descriptors. If it gives none, the report says that they were not compared.
pub(crate) async fn compare_with_node(tap: Arc<Tap>) {
    let new = tap.sides.new.clone();
    let mut reflection =
        Reflection::new(Grpc::new(service_fn(move |request| new.serve(request).map(Ok::<_, Infallible>))));
    let ask = async {
        let mut offered = reflection.services().await?;
        offered.retain(|service| tap.sides.services.contains(service));
        Ok::<_, Status>((reflection.defining(&offered).await?.into_descriptor_set(), offered))
    };
    if let Ok(Ok((described, offered))) = timeout(REFLECTION_TIMEOUT, ask).await
        && let Ok(schema) = Schema::read([described])
    {
        tap.compare_schemas(&schema, &offered);
    }
}
