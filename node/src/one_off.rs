//! Finds a ward's live release in what its node has stored, for `wardkeep run`. It asks no node, and needs the right to read those files.

use std::{
    ffi::{OsStr, OsString},
    path::PathBuf,
    process::Command,
    sync::Arc,
};

use prost::Message as _;
use wardkeep_process::{LinkTargets, Program, Release, Releases, state_dir::StateDir};
use wardkeep_proto::v1;

/// The files that a node has stored.
pub struct StoredReleases {
    state: StateDir,
    /// Otherwise its next start has what the links lead to then.
    node_runs: bool,
}

/// Stores where the links of a ward led, for [`StoredReleases`].
pub(crate) fn store_links(state: &StateDir, ward: &str, links: &[v1::FollowedLink]) {
    state
        .file("links", ward)
        .write(&v1::Ward { links: links.to_vec(), ..Default::default() }.encode_to_vec());
}

impl StoredReleases {
    /// `config_file` is the path by which the node knows its stored files.
    pub fn new(dir: PathBuf, node: &str, config_file: &str, node_runs: bool) -> Self {
        Self { state: StateDir::new(Some(dir), node, config_file), node_runs }
    }

    fn kept(&self, ward: &str, program: &Program) -> Option<Arc<Release>> {
        Releases::load(self.state.file("release", ward), "".into(), program).live()
    }

    fn link_targets(&self, ward: &str) -> Option<LinkTargets> {
        if !self.node_runs {
            return None;
        }
        let stored = v1::Ward::decode(&*self.state.file("links", ward).read()?).ok()?;
        Some(stored.links.into_iter().map(|it| (it.path.into(), it.target.into())).collect())
    }

    /// A command with the folder, the variables and the user of a ward. It has the streams and the terminal of this process.
    ///
    /// # Errors
    /// Fails with one line if the ward's variables cannot be read.
    pub fn command(
        &self,
        ward: &str,
        program: &Program,
        released_with: Option<&str>,
        (path, args): (&OsStr, &[OsString]),
    ) -> Result<Command, String> {
        let release = match self.kept(ward, program) {
            Some(release) => release,
            None => {
                let of_service = |service| {
                    self.kept(service, program)
                        .map(|it| it.link_targets())
                        .or_else(|| self.link_targets(service))
                };
                let targets = released_with.and_then(of_service).or_else(|| self.link_targets(ward));
                let program = program.resolved().map_err(|error| error.to_string())?;
                Release::of_program_through(&program, &targets.unwrap_or_default()).into()
            }
        };

        let program = release.program(program);
        let mut command = tokio::process::Command::new(path);
        if let Some(user) = &program.user {
            user.apply(&mut command);
        }
        command.args(args).envs(&program.env);
        if let Some(dir) = &program.dir {
            command.current_dir(dir);
        }
        Ok(command.into_std())
    }
}
