//! `call`: calls any gRPC method with JSON. Descriptors come from the server through reflection. An
//! idempotent method can be sent to several nodes at once.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufWriter, Write as _},
    path::Path,
    time::Duration,
};

use futures_util::{
    StreamExt as _, TryFutureExt as _,
    stream::{FuturesOrdered, FuturesUnordered},
};
use http::uri::PathAndQuery;
use prost_reflect::{DynamicMessage, MethodDescriptor, ServiceDescriptor};
use tokio::{
    io::AsyncReadExt as _,
    signal::unix::{SignalKind, signal},
    time::Instant,
};
use tonic::{Response, Status, client::Grpc, codec::CompressionEncoding};
use wardkeep_client::{HedgingLimits, Member, Replicated, ReplicationPolicy, Winner};
use wardkeep_proto::{
    headers::SERVED_BY,
    v1::{self, WatchDirectoryRequest, directory_client::DirectoryClient},
};

use crate::cli::{
    args::{CallArgs, PolicyArg},
    connect::{MAX_REPLY_BYTES, Session},
    dynamic::DynamicCodec,
    each::{Lines, Progress, lines, unreadable},
    exit::{Exit, Failure},
    human::count,
    json,
    reflect::Reflection,
    resolve,
    types::Types,
};

/// Maximum size of a request on standard input.
const MAX_REQUEST_BYTES: usize = 64 << 20;

/// The service to call, and the nodes that offer it.
pub(crate) struct Target {
    members: Vec<Member>,
    pub(crate) service: ServiceDescriptor,
    /// Address of the server that sent the descriptors.
    pub(crate) described_by: String,
}

/// Runs `call`.
///
/// # Errors
/// Fails if there is no such service or method (4), if the JSON is not valid (2), or if the call fails.
pub(crate) async fn run(session: &Session, args: &CallArgs) -> Result<Exit, Failure> {
    let (service, method) = split(&args.method)?;
    let policy = policy(args)?;
    let target = match &args.address {
        Some(given) => at_address(session, &session.address(given)?, service).await?,
        None => in_directory(session, service).await?,
    };
    let method = find(&target.service, method)?;
    if method.is_client_streaming() {
        let name = method.full_name();
        return Err(Failure::usage(format!("{name} takes a stream of requests, which `call` cannot send")));
    }
    let repeatable = args.idempotent || is_idempotent(&method);
    if policy != ReplicationPolicy::Single && !repeatable {
        return Err(Failure::usage(format!(
            "{} is not declared idempotent, so it is not sent to several nodes; \
             if it is safe to run it more than once, pass --idempotent",
            method.full_name()
        )));
    }
    let mut types = Types::of(&method, session, target.described_by);
    let path = format!("/{}/{}", target.service.full_name(), method.name());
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
        return each(session, channel, &path, &method, types, (file, args)).await;
    }
    let message = types.request(&method, &request(&args.json).await?).await?;
    send(session, channel, &path, &method, message, types).await
}

/// The JSON of the request. `-` reads it from standard input.
pub(crate) async fn request(given: &str) -> Result<String, Failure> {
    if given != "-" {
        return Ok(given.to_owned());
    }
    let mut text = String::new();
    let most = u64::try_from(MAX_REQUEST_BYTES).unwrap_or(u64::MAX);
    let read = tokio::io::stdin().take(most.saturating_add(1)).read_to_string(&mut text).await;
    read.map_err(|e| Failure::usage(format!("cannot read the request from standard input: {e}")))?;
    if text.len() > MAX_REQUEST_BYTES {
        return Err(Failure::usage(format!(
            "the request on standard input has more than {MAX_REQUEST_BYTES} bytes"
        )));
    }
    Ok(text)
}

pub(crate) fn split(name: &str) -> Result<(&str, &str), Failure> {
    let name = name.trim_start_matches('/');
    match name.rsplit_once('/') {
        Some((service, method)) if !service.is_empty() && !method.is_empty() => Ok((service, method)),
        _ => Err(Failure::usage(format!("{name:?} is not a method: use SERVICE/METHOD"))),
    }
}

fn policy(args: &CallArgs) -> Result<ReplicationPolicy, Failure> {
    let several = args.copies.is_some_and(|n| n > 1);
    let wanted = args.policy.unwrap_or(if several { PolicyArg::All } else { PolicyArg::Single });
    let delay = args.delay.or((wanted == PolicyArg::Hedged).then_some(Duration::from_millis(50)));
    wanted
        .with(args.copies, delay, args.equal, ["--policy", "-n", "--delay", "--equal"])
        .map_err(Failure::usage)
}

pub(crate) fn is_idempotent(method: &MethodDescriptor) -> bool {
    use prost_types::method_options::IdempotencyLevel;
    let options = method.method_descriptor_proto().options.as_ref();
    options.is_some_and(|o| o.idempotency_level() != IdempotencyLevel::IdempotencyUnknown)
}

pub(crate) fn find(service: &ServiceDescriptor, wanted: &str) -> Result<MethodDescriptor, Failure> {
    let methods = || service.methods();
    methods().find(|m| m.name() == wanted).ok_or_else(|| {
        let names = methods().map(|m| m.name().to_owned());
        resolve::not_found(&format!("method of {}", service.full_name()), wanted, names)
    })
}

async fn at_address(session: &Session, address: &str, wanted: &str) -> Result<Target, Failure> {
    let mut server = Reflection::open(session, address).await?;
    let service = server.service(wanted).await?;
    Ok(Target { members: vec![Member::new(address, address)], service, described_by: address.to_owned() })
}

pub(crate) async fn in_directory(session: &Session, wanted: &str) -> Result<Target, Failure> {
    let view = directory(session).await?;
    let offering: Vec<&v1::Member> =
        view.members.iter().filter(|m| m.offers.iter().any(|o| o.service == wanted)).collect();
    if offering.is_empty() {
        let offers = view.members.iter().flat_map(|m| &m.offers);
        return Err(resolve::not_found("service", wanted, offers.map(|o| &o.service)));
    }
    let is_ready = |m: &&&v1::Member| m.ready && m.offers.iter().any(|o| o.service == wanted && o.ready);
    let info = |m: &&v1::Member| m.node.clone().unwrap_or_default();
    let ready: Vec<v1::NodeInfo> = offering.iter().filter(is_ready).map(info).collect();
    if ready.is_empty() {
        let names = offering.iter().map(|m| info(m).name);
        let message = format!("none of the nodes that offer {wanted} is ready: {}", resolve::list(names));
        return Err(Failure::new(Exit::Unreachable, message));
    }
    session
        .node_names
        .get_or_init(|| ready.iter().map(|node| (node.uri.clone(), node.name.clone())).collect());
    // All nodes describe the service in the same way, so the first one that answers is enough.
    let mut last = Failure::new(Exit::Unreachable, format!("no node could describe {wanted}"));
    for node in &ready {
        match at_address(session, &node.uri, wanted).await {
            Ok(target) => {
                return Ok(Target { members: ready.iter().cloned().map(Member::from).collect(), ..target });
            }
            Err(failure) => last = failure,
        }
    }
    if last.exit == Exit::Unreachable {
        last.message.push_str(
            "; this is the address that the node advertises: run the command where it can be reached",
        );
    }
    Err(last)
}

async fn directory(session: &Session) -> Result<v1::DirectoryView, Failure> {
    let address = &session.supervisor;
    let mut client = DirectoryClient::new(session.channel(address).await?);
    let request = session.request(WatchDirectoryRequest { service: String::new() });
    let first = async {
        let view = client.watch(request).await?.into_inner().message().await?;
        view.map(Response::new)
            .ok_or_else(|| Status::unavailable("the directory closed the stream without an answer"))
    };
    session.answer(address, first).await
}

async fn send(
    session: &Session,
    channel: Replicated,
    path: &str,
    method: &MethodDescriptor,
    message: DynamicMessage,
    mut types: Types<'_>,
) -> Result<Exit, Failure> {
    let started = Instant::now();
    let path: PathAndQuery = path.parse().map_err(|_| Failure::usage(format!("{path:?} is not a method")))?;
    let codec = DynamicCodec(method.output());
    let mut grpc = Grpc::new(channel)
        .max_decoding_message_size(MAX_REPLY_BYTES)
        .accept_compressed(CompressionEncoding::Gzip);
    let request = session.request(message);
    let exchange = async {
        grpc.ready().await.map_err(|e| Status::from_error(e.into()))?;
        if method.is_server_streaming() {
            let response = grpc.server_streaming(request, path, codec).await?;
            let summary = winner(&response, started);
            let mut stream = response.into_inner();
            while let Some(reply) = stream.message().await? {
                let line = json::text(&types.reply(&reply).await, false);
                if let Err(failure) = session.out.line(&line) {
                    return Ok(Response::new(Err(failure)));
                }
            }
            Ok(Response::new(Ok(summary)))
        } else {
            let response = grpc.unary(request, path, codec).await?;
            let text = json::text(&types.reply(response.get_ref()).await, session.out.terminal);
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

/// Sends one request for each line of a file, several at a time, and prints the replies. Requests that
/// fail are reported on stderr. Ctrl-C sends no more of them, and waits for the answers to those in progress.
async fn each(
    session: &Session,
    channel: Replicated,
    path: &str,
    method: &MethodDescriptor,
    mut types: Types<'_>,
    (file, args): (&Path, &CallArgs),
) -> Result<Exit, Failure> {
    if method.is_server_streaming() {
        let name = method.full_name();
        return Err(Failure::usage(format!("{name} replies with a stream, which --each cannot print")));
    }
    let path: PathAndQuery = path.parse().map_err(|_| Failure::usage(format!("{path:?} is not a method")))?;
    let call = |number: usize, message: DynamicMessage| {
        let mut grpc = Grpc::new(channel.clone()).max_decoding_message_size(MAX_REPLY_BYTES);
        let (path, request) = (path.clone(), session.request(message));
        async move {
            let exchange = async {
                grpc.ready().await.map_err(|e| Status::from_error(e.into()))?;
                grpc.unary(request, path, DynamicCodec(method.output())).await
            };
            (number, session.answer(method.full_name(), exchange).await)
        }
    };
    let mut lines = lines(file)?;
    let mut unanswered = Unanswered::create(args.unanswered.as_deref(), file)?;
    let mut interrupts = signal(SignalKind::interrupt()).map_err(|e| unreadable(file, &e))?;
    let mut ends = signal(SignalKind::terminate()).map_err(|e| unreadable(file, &e))?;
    let (mut ordered, mut unordered, mut sent) =
        (FuturesOrdered::new(), FuturesUnordered::new(), BTreeMap::new());
    let (mut progress, mut answered, mut failed) = (Progress::of(file), 0, 0);
    let (mut reads, mut stops) = (true, false);
    while reads || !sent.is_empty() {
        let (number, answer) = tokio::select! {
            biased;
            line = lines.recv(), if reads && sent.len() < usize::from(args.jobs) => {
                let Some((number, line)) = line else {
                    reads = false;
                    continue;
                };
                let line = line.map_err(|e| unreadable(file, &e))?;
                if line.trim().is_empty() {
                    continue;
                }
                let message = types.request(method, &line).await;
                sent.insert(number, line);
                match message {
                    Ok(message) if args.unordered => {
                        unordered.push(call(number, message));
                        continue;
                    }
                    Ok(message) => {
                        ordered.push_back(call(number, message));
                        continue;
                    }
                    Err(failure) => (number, Err(failure)),
                }
            }
            _ = ends.recv() => {
                stops = true;
                break;
            }
            _ = interrupts.recv() => {
                if std::mem::replace(&mut stops, true) || sent.is_empty() {
                    break;
                }
                reads = false;
                let waiting = count(sent.len(), "answer");
                session.out.progress(&format!("waiting for {waiting}; press Ctrl-C again to stop at once"));
                continue;
            }
            Some(next) = ordered.next() => next,
            Some(next) = unordered.next() => next,
        };
        let line = sent.remove(&number).unwrap_or_default();
        progress.pass(&line);
        match answer {
            Ok(reply) => {
                answered += 1;
                session.out.line(&json::text(&types.reply(&reply).await, false))?;
            }
            Err(failure) => {
                failed += 1;
                unanswered.add(&line)?;
                let what = failure.line();
                session.out.progress(&format!("line {number}: {}", what.trim_start_matches("wardkeep: ")));
            }
        }
        if let Some(pace) = progress.pace(answered, Instant::now()) {
            session.out.progress(&format!("({answered} answered, {failed} failed, {pace})"));
        }
    }
    let took = progress.elapsed().as_secs_f64();
    session.out.progress(&format!("{answered} answered, {failed} failed in {took:.1} s"));
    if stops {
        sent.into_values().try_for_each(|line| unanswered.add(&line))?;
        tokio::select! {
            kept = unanswered.add_rest(session, file, lines) => kept?,
            _ = interrupts.recv() => {}
            _ = ends.recv() => {}
        }
    }
    unanswered.end(session)?;
    Ok(match (answered, failed) {
        _ if stops => Exit::Interrupted,
        (_, 0) => Exit::Ok,
        (0, _) => Exit::Failed,
        _ => Exit::Partial,
    })
}

/// A file with the requests that have no answer, if the user wants one.
struct Unanswered<'a>(Option<(&'a Path, BufWriter<File>, usize)>);

impl<'a> Unanswered<'a> {
    fn create(path: Option<&'a Path>, requests: &Path) -> Result<Self, Failure> {
        let Some(path) = path else { return Ok(Self(None)) };
        let is_same =
            path.canonicalize().is_ok_and(|path| requests.canonicalize().is_ok_and(|it| it == path));
        if is_same {
            let why = "--unanswered would overwrite the requests of --each: choose another file";
            return Err(Failure::usage(why.to_owned()));
        }
        let file = File::create(path).map_err(|e| Self::unwritable(path, &e))?;
        Ok(Self(Some((path, BufWriter::new(file), 0))))
    }

    fn unwritable(path: &Path, error: &io::Error) -> Failure {
        Failure::usage(format!("cannot write {}: {error}", path.display()))
    }

    fn add(&mut self, line: &str) -> Result<(), Failure> {
        let Some((path, file, lines)) = &mut self.0 else { return Ok(()) };
        *lines += 1;
        writeln!(file, "{line}").map_err(|e| Self::unwritable(path, &e))
    }

    /// Adds the lines that were not sent, and says where they begin.
    async fn add_rest(&mut self, session: &Session, file: &Path, mut lines: Lines) -> Result<(), Failure> {
        if self.0.is_some() && !file.is_file() {
            session.out.progress("reading the rest of the input; press Ctrl-C again to stop at once");
        }
        // Without a file to keep them in, nobody waits for a pipe.
        let mut next = if self.0.is_some() { lines.recv().await } else { lines.try_recv().ok() };
        if let Some((number, _)) = &next {
            session.out.progress(&format!("stopped before line {number}"));
        }
        while let Some((_, line)) = next.filter(|_| self.0.is_some()) {
            self.add(&line.map_err(|e| unreadable(file, &e))?)?;
            next = lines.recv().await;
        }
        Ok(())
    }

    fn end(self, session: &Session) -> Result<(), Failure> {
        let Some((path, mut file, lines)) = self.0 else { return Ok(()) };
        file.flush().map_err(|e| Self::unwritable(path, &e))?;
        if lines > 0 {
            let (lines, path) = (count(lines, "request"), path.display());
            session
                .out
                .progress(&format!("{lines} without an answer in {path}; to send them again: --each {path}"));
        }
        Ok(())
    }
}

/// Names the node that answered: "answered by scan in 4.1 ms (3 attempts)".
fn winner<T>(response: &Response<T>, started: Instant) -> String {
    let served_by = response.metadata().get(SERVED_BY.as_str()).and_then(|name| name.to_str().ok());
    let node = served_by.and_then(|name| name.split('/').next());
    let Some(winner) = response.extensions().get::<Winner>() else {
        let from = node.map(|node| format!(" by {node}")).unwrap_or_default();
        return format!("answered{from} in {}", millis(started.elapsed()));
    };
    let node = node.unwrap_or(&winner.node);
    let attempts = usize::try_from(winner.attempts).unwrap_or(usize::MAX);
    format!("answered by {node} in {} ({})", millis(winner.elapsed), count(attempts, "attempt"))
}

fn millis(time: Duration) -> String {
    format!("{:.1} ms", time.as_secs_f64() * 1e3)
}
