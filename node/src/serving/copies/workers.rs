//! Finds out whether a copy has a free worker, where its calls do not show that.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tokio::{runtime::Handle, sync::Notify};
use tokio_util::task::AbortOnDropHandle;
use wardkeep_balance::load::Occupancy;
use wardkeep_transport::check;

use super::{Copies, Endpoint};
use crate::serving::offer;

/// One copy among those of its ward.
#[derive(Clone)]
pub(in crate::serving) struct CopyOfWard {
    pub(in crate::serving) endpoint: Arc<Endpoint>,
    pub(super) copies: Arc<Copies>,
}

impl check::Server for CopyOfWard {
    fn now(&self) -> Duration {
        self.copies.now()
    }

    fn with_occupancy<T>(&self, work: impl FnOnce(&mut Occupancy) -> T) -> T {
        work(&mut self.endpoint.state().routing.occupancy)
    }

    fn ask(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            if let Some(http) = &self.endpoint.upstream.http {
                return http.ping().await.is_ok();
            }
            match offer::channel(&self.endpoint.upstream).await {
                Ok(channel) => check::ask_grpc(channel).await,
                Err(_) => false,
            }
        })
    }

    fn spawn(&self, check: BoxFuture<'static, ()>) {
        let Ok(runtime) = Handle::try_current() else { return };
        let task = AbortOnDropHandle::new(runtime.spawn(check));
        let checks = &mut self.endpoint.state().checks;
        checks.retain(|it| !it.is_finished());
        checks.push(task);
    }

    fn worker_freed(&self) -> &Notify {
        &self.copies.worker_freed
    }
}
