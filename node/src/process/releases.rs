//! The releases of one ward that its node remembers: the last good one, and the one before it.

use std::sync::{Arc, OnceLock};

use prost::Message as _;
use wardkeep_proto::v1;

use crate::{
    process::{Program, release::Release},
    state_dir::StateFile,
};

/// The release with which copies start. While it is empty, they start with what is in the files. Copies are of the
/// same generation if they share one of these.
pub(crate) type Kept = Arc<OnceLock<Arc<Release>>>;

pub(crate) fn kept(release: Arc<Release>) -> Kept {
    Arc::new(release.into())
}

/// See the [module](self).
#[derive(Clone, Default)]
pub(crate) struct Releases {
    pub(crate) good: Kept,
    pub(crate) previous: Option<Arc<Release>>,
    pub(crate) state: v1::KeptRelease,
    file: StateFile,
}

/// The content of the file. Its tags must not change.
#[derive(prost::Message)]
struct Stored {
    #[prost(message, optional, tag = "1")]
    good: Option<Release>,
    #[prost(message, optional, tag = "2")]
    previous: Option<Release>,
    #[prost(string, tag = "3")]
    deploy: String,
    #[prost(bool, tag = "4")]
    overwritten: bool,
}

impl Releases {
    /// Reads what an earlier process of the node has stored.
    pub(crate) fn load(file: StateFile) -> Self {
        let stored = file.read().map(|bytes| Stored::decode(&*bytes)).transpose().unwrap_or_else(|error| {
            tracing::warn!("{file} is damaged, so the ward starts with the release in its files: {error}");
            None
        });
        let Stored { good, previous, deploy, overwritten } = stored.unwrap_or_default();
        Self {
            good: good.map(|release| kept(Arc::new(release))).unwrap_or_default(),
            previous: previous.map(Arc::new),
            state: v1::KeptRelease { deploy, overwritten, ..Default::default() },
            file,
        }
    }

    /// Writes the releases to their file. If that fails, they are lost when the node restarts, and `status` warns.
    pub(crate) fn store(&mut self) {
        let stored = Stored {
            good: self.good.get().map(|it| Release::clone(it)),
            previous: self.previous.as_deref().cloned(),
            deploy: self.state.deploy.clone(),
            overwritten: self.state.overwritten,
        };
        self.state.not_stored = self.file.write(&stored.encode_to_vec()).err().unwrap_or_default();
    }

    /// Lets the next start use what is in the files.
    pub(crate) fn forget(&mut self) {
        if self.good.get().is_some() {
            self.file.remove();
            *self = Self { file: self.file.clone(), ..Self::default() };
        }
    }

    /// Finds out whether the files have another release than the good one.
    pub(crate) fn compare(&mut self, program: &Program) {
        let is_in_files =
            |good: &Arc<Release>| program.resolved().is_ok_and(|it| good.has_place_of(&Release::of(&it)));
        self.state.differs = !self.good.get().is_none_or(is_in_files);
    }

    pub(crate) fn message(&self) -> Option<v1::KeptRelease> {
        self.good.get().map(|_| self.state.clone())
    }
}
