//! Chooses the successes that the supervisor has to hear of after a death. They show that other requests work while a
//! suspect kills. Whatever the load, there are only a few for each stamp.

use std::{collections::HashMap, sync::Arc};

use wardkeep_proto::v1;
use wardkeep_server::wire::MOST_METHODS;

use super::call_file::Stamped;

/// Most successes that wait for the next report. There is one every 50 ms.
const MAX_WAITING: usize = 1_024;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Successes {
    /// By hash: the stamp of the latest success that was reported.
    suspects: HashMap<u64, u64>,
    methods: HashMap<Arc<str>, Reported>,
    waiting: Vec<v1::Success>,
}

/// The latest successes of a method that were reported.
#[derive(Debug, Default)]
struct Reported {
    stamp: u64,
    /// Set while only one request was reported for this stamp. Of two, at least one is not the suspect itself.
    only_hash: Option<u64>,
}

impl Successes {
    /// Begins again, with these suspects.
    pub(super) fn watch(&mut self, suspects: &[u64]) {
        self.suspects = suspects.iter().map(|hash| (*hash, 0)).collect();
        self.methods.clear();
    }

    pub(super) fn suspects(&self) -> impl Iterator<Item = u64> {
        self.suspects.keys().copied()
    }

    pub(super) fn add(&mut self, method: &Arc<str>, request: Stamped) {
        let is_news_of_suspect = self.is_news_of_suspect(request);
        let is_news_of_method = self.is_news_of_method(method, request);
        if (is_news_of_suspect || is_news_of_method) && self.waiting.len() < MAX_WAITING {
            let id = v1::RequestId { method: method.to_string(), hash: request.hash, history: None };
            self.waiting.push(v1::Success { request: Some(id), stamp: request.stamp });
        }
    }

    pub(super) fn take(&mut self) -> Vec<v1::Success> {
        std::mem::take(&mut self.waiting)
    }

    fn is_news_of_suspect(&mut self, request: Stamped) -> bool {
        let Some(reported) = self.suspects.get_mut(&request.hash) else { return false };
        let is_news = request.stamp > *reported;
        *reported = request.stamp.max(*reported);
        is_news
    }

    fn is_news_of_method(&mut self, method: &Arc<str>, request: Stamped) -> bool {
        if self.methods.len() >= MOST_METHODS && !self.methods.contains_key(method) {
            return false;
        }
        let reported = self.methods.entry(method.clone()).or_default();
        if request.stamp > reported.stamp {
            *reported = Reported { stamp: request.stamp, only_hash: Some(request.hash) };
            return true;
        }
        request.stamp == reported.stamp && reported.only_hash.take_if(|hash| *hash != request.hash).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stamp_has_a_report_of_two_different_requests_and_of_each_suspect() {
        let mut successes = Successes::default();
        successes.watch(&[9]);
        for (hash, stamp) in [(1, 5), (1, 5), (2, 4), (2, 5), (3, 5), (9, 5), (9, 5), (3, 6)] {
            successes.add(&"/a.B/C".into(), Stamped { hash, stamp, release: 0 });
        }
        let reported = successes.take().into_iter().map(|it| (it.request.unwrap().hash, it.stamp));
        assert_eq!(reported.collect::<Vec<_>>(), [(1, 5), (2, 5), (9, 5), (3, 6)]);
        assert_eq!(successes.take(), []);
    }
}
