//! Shares a result among all who ask for it at about the same time.

use std::{collections::HashMap, hash::Hash, sync::Arc, time::Duration};

use tokio::{sync::OnceCell, time::Instant};
use wardkeep_proto::sync::Mutex;

use crate::operator::exit::Failure;

/// Results for further keys are not shared.
const MAX_KEYS: usize = 256;

/// How long a failure is shared.
const FAILURE_TIME: Duration = Duration::from_millis(300);

pub(super) type Shared<V> = Result<Arc<V>, Failure>;

/// A result, and when it expires.
type Entry<V> = Arc<OnceCell<(Shared<V>, Instant)>>;

/// Keeps each value for `MS` milliseconds.
pub(super) struct Memo<K, V, const MS: u64>(Mutex<HashMap<K, Entry<V>>>);

impl<K, V, const MS: u64> Default for Memo<K, V, MS> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, V, const MS: u64> Memo<K, V, MS> {
    pub(super) async fn get(&self, key: K, make: impl Future<Output = Result<V, Failure>>) -> Shared<V> {
        self.until(key, Box::pin(make)).await.0
    }

    /// Also returns when there will be a new result.
    pub(super) async fn until(
        &self,
        key: K,
        make: impl Future<Output = Result<V, Failure>>,
    ) -> (Shared<V>, Instant) {
        let make = || async {
            let made = make.await.map(Arc::new);
            let lasts = if made.is_ok() { Duration::from_millis(MS) } else { FAILURE_TIME };
            (made, Instant::now() + lasts)
        };
        self.entry(key).get_or_init(make).await.clone()
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    fn entry(&self, key: K) -> Entry<V> {
        let (mut entries, now) = (self.0.lock(), Instant::now());
        entries
            .retain(|_, entry| entry.get().map_or(Arc::strong_count(entry) > 1, |(_, until)| now < *until));
        if entries.len() < MAX_KEYS || entries.contains_key(&key) {
            entries.entry(key).or_default().clone()
        } else {
            Arc::default()
        }
    }
}
