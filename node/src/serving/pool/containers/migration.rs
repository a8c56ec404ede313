//! Stops the only container of a service for the release command of a deploy. It stays stopped until the deploy rolls or ends.

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::sync::oneshot;
use wardkeep_process::containers::{Change, Role};

use super::{Containers, Pool};
use crate::serving::container_plan::Seen;

impl Containers {
    /// Drains the container when a command is due, and says what becomes of it afterwards.
    pub(super) fn follow_migration(&mut self, pool: &mut Pool, seen: &[Seen<'_>]) {
        let image = pool.gap.next_command.as_ref().and_then(|it| it.run.release.get()?.image());
        if let Some(image) = image.map(str::to_owned)
            && !seen.iter().any(|it| it.is_changing)
        {
            match seen
                .iter()
                .map(|it| it.container)
                .find(|it| it.role == Role::Member && it.state.is_wanted())
            {
                Some(container) => self.decide(pool, &container.id, Change::StopFor(image)),
                None => pool.gap.next_command = None,
            }
        }

        if let Some((image, go_on)) = self.go_on.take_if(|_| !pool.gap.awaits_release)
            && pool.image_to_roll() == Some(&image)
        {
            _ = go_on.send(());
        }
    }

    /// Stops the container, which has finished its calls, and runs the command. `None` if the deploy has ended meanwhile.
    pub(super) fn migrate(
        &mut self,
        pool: &mut Pool,
        id: String,
        image: String,
    ) -> Option<BoxFuture<'static, Result<(), String>>> {
        let command = pool.gap.next_command.take()?;
        let (go_on, may_go_on) = oneshot::channel();
        self.go_on = Some((image.clone(), go_on));
        pool.started += 1;
        let number = pool.started;
        let engine = self.engine.clone();

        let migration = async move {
            match engine.change(&id, Change::StopFor(image.clone())).await {
                Ok(()) => command.run(number).await,
                Err(why) => command.state.send_modify(|state| state.outcome = Some(Err(why))),
            }
            let next = if may_go_on.await.is_ok() { Change::StopAndReplace(image) } else { Change::Resume };
            engine.change(&id, next).await
        };
        Some(migration.boxed())
    }
}
