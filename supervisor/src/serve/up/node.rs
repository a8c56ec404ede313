//! The node of `wardkeep up`, and its certificate on the first machine.

use std::time::{Duration, SystemTime};

use wardkeep_config::{
    NodeFile, SupervisorFile,
    file::{NODE_ADDRESS, SupervisorConfig},
};
use wardkeep_console::project::NODE_CERTIFICATE;
use wardkeep_daemon::supervisor::SharedStore;
use wardkeep_node::{Node, NodeConfig};
use wardkeep_proto::{
    Error,
    identity::Role,
    tls::{Server, Tls as _},
    v1,
};
use wardkeep_proxy::WayOut;
use wardkeep_tls::{
    Credentials,
    authority::{AuthorityFile, Grant},
    has_certificate,
};

use super::{
    Up,
    addresses::{ANY_PORT, if_free, with_remedy},
    docker, print,
};
use crate::{
    cli::args::StoreArgs,
    serve::{ServeError, all_addresses, node_builder},
};

/// What the node needs of the file.
pub(super) struct Settings {
    pub(super) file: NodeFile,
    wards: NodeConfig,
    limits: v1::CallLimits,
    store: StoreArgs,
}

impl Settings {
    pub(super) fn of(
        (file, wards): (NodeFile, NodeConfig),
        supervisor: &(SupervisorFile, SupervisorConfig),
    ) -> Self {
        let (keys, config) = supervisor;
        let store = StoreArgs {
            store: keys.store.clone(),
            store_password_file: keys.store_password_file.clone(),
            store_secret_file: keys.store_secret_file.clone(),
        };
        Self { file, wards, limits: v1::CallLimits { schedules: Vec::new(), ..config.limits.clone() }, store }
    }
}

impl Up {
    /// `local` is where commands reach the supervisor.
    pub(super) async fn bind_node(
        &self,
        settings: Settings,
        name: &str,
        local: &str,
        is_store_away: bool,
    ) -> Result<Node, ServeError> {
        let Settings { file, wards, limits, store } = settings;
        let encrypted = local.replacen("http://", "https://", 1);
        let tls = match &self.joined {
            Some(joined) => Some(joined.credentials.clone()),
            None if is_store_away => self.earlier_certificate(name),
            None if self.has_tls => self.certificate_of_first(name, &encrypted, &store).await?,
            None => None,
        };
        let supervisor = match &self.joined {
            Some(joined) => joined.supervisor.clone(),
            // A standby passes on only nodes that have shown a certificate.
            None if tls.is_some() && store.store.is_some() => encrypted,
            None => local.to_owned(),
        };

        let read = docker::reader(self.source.clone(), self.machine.clone(), self.compose.clone());
        let mut builder = node_builder(name, &file, Some(supervisor.clone()), tls.clone())
            .configured(self.name_of_source(), wards, read)
            .part_of_up()
            .earlier_file(self.stored_as())
            .limits_of_file(limits)
            .state_dir(self.project.releases_of(&self.args.command));
        if self.joined.is_some() {
            builder = builder.joined();
        }
        if file.output_dir.is_none() {
            builder = builder.output_dir(self.project.path("output"));
        }
        if file.insecure {
            builder = builder.insecure();
        }

        // With TLS, other machines call it.
        let default = match tls.as_ref().and_then(|tls| tls.host()) {
            Some(host) => if_free(&all_addresses(&NODE_ADDRESS.replace("127.0.0.1", &host), None)),
            None => ANY_PORT.to_owned(),
        };
        let bound = builder.bind(file.listen.as_deref().unwrap_or(&default)).await;
        let node = bound.map_err(|error| with_remedy(error.into(), "`listen` at the top"))?;
        let directory_file = tls.is_some().then(|| self.project.path("directory-of-programs"));
        let address = node.local_addr();
        node.give_way_out(WayOut::keeping_directory(
            name.to_owned(),
            address,
            Some(supervisor),
            directory_file,
            tls,
            file.observe,
        ));
        Ok(node)
    }

    /// The certificate that the first machine's node has had, if it is still valid.
    pub(super) fn earlier_certificate(&self, name: &str) -> Option<Credentials> {
        let known = Credentials::open(self.project.path(NODE_CERTIFICATE)).ok()?;
        (known.identity().name() == name && known.check().is_ok()).then_some(known)
    }

    /// It comes from the authority of the supervisor in this process, which listens at `supervisor`. `None` if that has none.
    async fn certificate_of_first(
        &self,
        name: &str,
        supervisor: &str,
        store: &StoreArgs,
    ) -> Result<Option<Credentials>, ServeError> {
        let earlier = self.earlier_certificate(name);
        let authority = match &store.store {
            Some(url) => SharedStore::at(url, store.store_password_file.as_deref())?
                .authority(&self.tls_dir, store.store_secret_file.as_deref())?,
            None => AuthorityFile::of(&self.tls_dir),
        };
        if !authority.exists() {
            return Ok(None);
        }

        let member = format!("{}/{name}", Role::Node);
        let stored = authority.read().map_err(Error::from)?;
        let until = stored.members(SystemTime::now()).find(|(it, _)| **it == member).map(|(_, it)| it.until);
        // Another project may have joined under the same name since.
        if let Some(known) = earlier.filter(|it| until == Some(it.details().until)) {
            if !known.identity().is_up()
                && let Err(error) = add_rights(&known, &authority, supervisor).await
            {
                print::say(&format!("programs cannot call wards without `allow` yet: {error}"));
            }
            return Ok(Some(known));
        }
        if store.store.is_some()
            && until > Some(SystemTime::now())
            && !has_certificate(&self.project.path(NODE_CERTIFICATE))
        {
            return Err(ServeError::Usage(format!(
                "another machine of this store is node {name}; join with a token from `wardkeep tls token --up`, or if that machine is gone, run `wardkeep tls revoke {member}`"
            )));
        }
        Ok(Some(self.join_own_supervisor(&authority, name, supervisor).await?))
    }

    async fn join_own_supervisor(
        &self,
        authority: &AuthorityFile,
        name: &str,
        supervisor: &str,
    ) -> Result<Credentials, Error> {
        let now = SystemTime::now();
        let until = now + Duration::from_secs(60);
        let grant =
            Grant { role: Role::Node.to_string(), name: Some(name.to_owned()), until, reusable: false };
        let mut token = authority.change(now, |authority| {
            authority.token(grant, "wardkeep up").inspect(|token| authority.give_to_up(token))
        })?;
        let host =
            token.supervisor.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']).to_owned());
        token.supervisor = supervisor.trim_start_matches("https://").to_owned();
        let joined = wardkeep_tls::join_as_up(
            &token,
            None,
            name,
            host.as_slice(),
            &self.project.path(NODE_CERTIFICATE),
        )
        .await?;
        joined.map_err(|status| Error::from_status(&status))
    }
}

/// For a certificate of 0.1.2. A new join would revoke its key, and so cut the calls that a predecessor is finishing.
async fn add_rights(known: &Credentials, authority: &AuthorityFile, supervisor: &str) -> Result<(), Error> {
    authority.change(SystemTime::now(), |authority| {
        authority.make_up(&known.details());
        Ok(())
    })?;
    Ok(known.renew(&known.channel(supervisor, Server::Supervisor)?).await?)
}
