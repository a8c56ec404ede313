//! `call`: calls any gRPC method with JSON. Descriptors come from the server through reflection. An
//! idempotent method can be sent to several nodes at once.

use std::time::Duration;

use futures_util::TryFutureExt as _;
use http::uri::PathAndQuery;
use prost_reflect::DynamicMessage;
use tokio::time::Instant;
use tonic::{Response, Status, client::Grpc, codec::CompressionEncoding};
use wardkeep_client::{HedgingLimits, Replicated, ReplicationPolicy, Winner};
use wardkeep_config::protobuf::{codec::RawCodec, dynamic, is_idempotent, json};
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::{MAX_REPLY_BYTES, Session},
};
use wardkeep_proto::headers::SERVED_BY;
use wardkeep_report::format::count;

use crate::cli::{
    args::{CallArgs, PolicyArg},
    call_each::call_each,
    each::request,
    method::{at_address, find, in_directory, path, split},
    protobuf::types::Types,
};

/// Runs `call`.
///
/// # Errors
/// Fails if there is no such service or method (4), if the JSON is not valid (2), or if the call fails.
pub(crate) async fn run(session: &Session, args: &CallArgs) -> Result<Exit, Failure> {
    let (service, method) = split(&args.method)?;
    let policy = policy(args)?;
    let target = match &args.address {
        Some(given) => at_address(session, &session.address(given)?, service).await?,
        None => in_directory(session, service, method).await?,
    };
    let method = find(&target.service, method)?;
    if method.is_client_streaming() {
        let name = method.full_name();
        return Err(Failure::usage(format!("{name} takes a stream of requests, which `call` cannot send")));
    }
    let repeatable = args.idempotent || target.is_declared || is_idempotent(&method);
    if policy != ReplicationPolicy::Single && !repeatable {
        return Err(Failure::usage(format!(
            "{} is not declared idempotent, so it is not sent to several nodes; \
             if it is safe to run it more than once, pass --idempotent",
            method.full_name()
        )));
    }
    let mut types = Types::of(&method, session, target.described_by);
    let path = path(&method);
    let credentials =
        target.members.iter().find_map(|it| session.credentials(&it.uri).transpose()).transpose()?;
    let mut builder = Replicated::builder()
        .members(target.members)
        .descriptors(&method.parent_pool().encode_to_vec())
        .policy(policy)
        // The operator asked for these attempts, so send them even if the nodes are busy.
        .hedging_limits(HedgingLimits::default().step_down(false))
        .default_deadline(session.timeout)
        .max_reply_bytes(MAX_REPLY_BYTES);
    if let Some(credentials) = credentials {
        builder = builder.tls(credentials);
    }
    if repeatable {
        builder = builder.idempotent(&path).policy_for(&path, policy);
    }
    let channel = builder.build().map_err(|e| Failure::from_status("the service", &e.into()))?;
    if let Some(file) = &args.each {
        return call_each(session, channel, &path, types, (file, args), repeatable).await;
    }
    let message = types.request(&request(session, &args.json).await?).await?;
    send(session, channel, &path, message, types).await
}

fn policy(args: &CallArgs) -> Result<ReplicationPolicy, Failure> {
    let several = args.copies.is_some_and(|n| n > 1);
    let wanted = args.policy.unwrap_or(if several { PolicyArg::All } else { PolicyArg::Single });
    let delay = args.delay.or((wanted == PolicyArg::Hedged).then_some(Duration::from_millis(50)));
    wanted
        .with(args.copies, delay, args.equal, ["--policy", "-n", "--delay", "--equal"])
        .map_err(Failure::usage)
}

async fn send(
    session: &Session,
    channel: Replicated,
    path: &str,
    message: DynamicMessage,
    mut types: Types<'_>,
) -> Result<Exit, Failure> {
    let method = &types.method.clone();
    let started = Instant::now();
    let path: PathAndQuery = path.parse().map_err(|_| Failure::usage(format!("{path:?} is not a method")))?;
    let mut grpc = Grpc::new(channel)
        .max_decoding_message_size(MAX_REPLY_BYTES)
        .accept_compressed(CompressionEncoding::Gzip);
    let request = session.request(dynamic::encoded(&message));
    let exchange = async {
        grpc.ready().await.map_err(|e| Status::from_error(e.into()))?;
        if method.is_server_streaming() {
            let response = grpc.server_streaming(request, path, RawCodec).await?;
            let summary = winner(&response, started);
            let mut stream = response.into_inner();
            while let Some(reply) = stream.message().await? {
                let line = json::text(&types.reply(&dynamic::reply_of(method, &reply)?).await, false);
                if let Err(failure) = session.out.line(&line) {
                    return Ok(Response::new(Err(failure)));
                }
            }
            Ok(Response::new(Ok(summary)))
        } else {
            let response = grpc.unary(request, path, RawCodec).await?;
            let reply = dynamic::reply_of(method, response.get_ref())?;
            let text = json::text(&types.reply(&reply).await, session.out.terminal);
            Ok(Response::new(session.out.line(&text).map(|()| winner(&response, started))))
        }
    };
    let mut refusal = None;
    let exchange = exchange.inspect_err(|status: &Status| refusal = Some(status.clone()));
    let summary = match session.answer(method.full_name(), exchange).await {
        Ok(summary) => summary?,
        Err(mut failure) => {
            if let Some(status) = refusal {
                failure.details = types.details(&status, failure.id.is_some()).await.into();
            }
            return Err(failure);
        }
    };
    session.out.progress(&summary);
    Ok(Exit::Ok)
}

/// Names the node that answered: "answered by scan in 4.1 ms (3 attempts)".
fn winner<T>(response: &Response<T>, started: Instant) -> String {
    let served_by = response.metadata().get(SERVED_BY.as_str()).and_then(|name| name.to_str().ok());
    let node = served_by.and_then(|name| name.split('/').next());
    let Some(winner) = response.extensions().get::<Winner>() else {
        let from = node.map_or_default(|node| format!(" by {node}"));
        return format!("answered{from} in {}", millis(started.elapsed()));
    };
    let node = node.unwrap_or(&winner.node);
    format!("answered by {node} in {} ({})", millis(winner.elapsed), count(winner.attempts, "attempt"))
}

fn millis(time: Duration) -> String {
    format!("{:.1} ms", time.as_secs_f64() * 1e3)
}
