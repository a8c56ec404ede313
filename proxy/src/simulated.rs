//! A proxy without sockets and threads, for simulations.

use std::sync::Arc;

use futures_util::{FutureExt as _, future::LocalBoxFuture};
use tokio_util::sync::CancellationToken;
use wardkeep_client::{Member, ReplicatedBuilder};
use wardkeep_config::proxy::ProxyFile;
use wardkeep_proto::attempt::{Entrance, LocalNode};
use wardkeep_server::{boxed_service::BoxedService, http2::Strangers};

use super::{Front, Parts, Port, Records, Standalone, assignment, check, http::Settings, report};

/// Returns the port of a proxy with this file, and what has to run meanwhile. `connect` gives a channel its connector. With
/// `own_node`, it is the entrance of `wardkeep up`.
///
/// # Errors
/// Says what is wrong with the file.
pub fn simulated_proxy(
    file: &str,
    connect: &dyn Fn(ReplicatedBuilder) -> ReplicatedBuilder,
    own_node: Option<(Member, Arc<dyn LocalNode>)>,
) -> Result<(BoxedService, LocalBoxFuture<'static, ()>), Box<dyn std::error::Error>> {
    let file: ProxyFile = toml::from_str(file)?;
    let (channel, given) = check(&file, false)?;
    let mut channel = connect(channel).keep_members().check_health();
    if let Some(directory) = &file.directory {
        channel = channel.directory(directory, "");
    }

    let assignment = assignment(&file, own_node.as_ref().map(|(node, _)| node));
    let calls = file.directory.as_ref().map(|_| Arc::default());
    let records = Records::new(&file, ([127, 0, 0, 1], 0).into(), Vec::new(), None)?;
    let standalone = Standalone {
        entrance: own_node.as_ref().map(|_| Entrance { is_joined: false }),
        calls: calls.clone(),
        records: Some(records.clone()),
        ..Standalone::default()
    };
    let Parts { router, mut learner } =
        Parts::new(&file, (channel, given), None, standalone, own_node, CancellationToken::new())?;
    learner.connector = connect(learner.connector);

    let front = Front::new(router.clone(), assignment, Settings::read(&file)?);
    let port = Arc::new(Port {
        router: Some(router),
        front: Some(front),
        gate: None,
        quick_stop: None,
        strangers: Strangers::Welcome,
        tls: None,
    });
    let service = tower::service_fn(move |request| port.call(request).map(Ok::<_, !>));
    let running = async move {
        tokio::join!(learner.run(), report(&learner.channel, calls.as_deref(), &records));
    };
    Ok((Arc::new(service), running.boxed_local()))
}
