//! The proxy in front of plain gRPC servers, without nodes.

use std::collections::BTreeSet;

use tokio::{net::TcpListener, task::JoinSet};
use tonic::{
    body::Body,
    service::{Routes, interceptor::InterceptedService},
    transport::{Server, server::TcpIncoming},
};
use tonic_health::{
    ServingStatus::{NotServing, Serving},
    pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient},
    server::health_reporter,
};
use tower::ServiceExt as _;
use wardkeep_proto::reflection::Reflection;

use super::{proxy::http, *};

impl Lab {
    /// Starts a plain server, and returns its address.
    async fn server(&mut self, options: &[&str]) -> String {
        let address = wardkeep_kit::free_address();
        let mut command = tokio::process::Command::new(&self.python);
        command
            .args(["-B", "worker.py", &address])
            .args(options)
            .current_dir(SCRIPTS)
            .env("TLS", self.site.path(""));
        self.processes.push(Process::start(command.stderr(Stdio::null())));
        until(|| std::net::TcpStream::connect(&address).is_ok()).await;
        address
    }
}

#[tokio::test]
async fn plain_servers_get_hedging_and_failover_and_have_metrics() {
    with_lab(async |lab| {
        let (a, b) = (lab.server(&[]).await, lab.server(&[]).await);
        let by_name = b.replace("127.0.0.1", "dns:///localhost");
        let (mut process, proxy) =
            proxy(&["--member", &a, "--member", &by_name, "--workers", "4", "--http-listen", "127.0.0.1:0"])
                .await;
        let metrics = process.err.word_after("serving metrics on ").await;
        loop {
            let line = process.err.next().await;
            assert!(!line.contains("wardkeep::error"), "{line}");
            if line.contains("test.Work: idempotent methods: Do") {
                break;
            }
        }
        assert_eq!(proxy.ask(&format!("race {}", lab.site.path("race"))).await.result, "won");
        until(|| lab.site.lines("race") == ["cancelled"]).await;
        let missing = proxy.call("Once", "missing").await.unwrap_err();
        assert_eq!((missing.code(), missing.message()), (Code::NotFound, "no such photo"));
        lab.ok(&format!("health --address {} --service test.Work", proxy.uri)).await;
        lab.ok(&format!("call test.Work/Do {{}} --address {}", proxy.uri)).await;

        lab.processes.pop().unwrap().killed().await;
        for method in ["Do", "Once", "Do", "Once"] {
            proxy.call(method, "pid").await.unwrap();
        }
        let gone = format!("wardkeep_proxy_member_state{{member=\"{b}\",state=\"not_ready\"}} 1");
        let page = loop {
            let page = http(&metrics, "GET /metrics", "", "").await;
            if page.contains(&gone) {
                break page;
            }
            sleep(Duration::from_millis(100)).await;
        };
        assert!(page.contains(&format!("wardkeep_proxy_member_replies_total{{member=\"{a}\"}}")), "{page}");
        assert!(!page.contains("wardkeep_proxy_hedges_total{method=\"test.Work/Do\"} 0"), "{page}");
        assert!(page.contains("wardkeep_proxy_hedges_total{method=\"test.Work/Once\"} 0"), "{page}");
    })
    .await;
}

#[tokio::test]
async fn a_key_stays_with_its_member_in_every_proxy_and_a_frozen_member_loses_its_keys_and_streams() {
    with_lab(async |lab| {
        let members = [lab.server(&[]).await, lab.server(&[]).await].join(",");
        // On a busy machine, a late health check would move keys.
        lab.site.write(
            "proxy.toml",
            &format!("members = [{members:?}]\naffinity = 'X-User'\nhealth_checks = false"),
        );
        let config = ["--config", &lab.site.path("proxy.toml")];
        let ((_one, one), (_other, other)) = (proxy(&config).await, proxy(&config).await);
        let pid = async |proxy: &Client, user: u32| {
            proxy.send("Once", with_header("pid", "x-user", &user.to_string())).await.unwrap().get_ref().pid
        };
        let mut pids = BTreeSet::new();
        for user in 0..30 {
            let first = pid(&one, user).await;
            assert_eq!([pid(&one, user).await, pid(&other, user).await], [first; 2]);
            pids.insert(first);
        }
        assert_eq!(pids.len(), 2);

        let (mut process, one) = proxy(&["--member", &members, "--affinity", "x-user"]).await;
        let (request, path) = (with_header("sleep 1000", "x-user", "0"), "/test.Work/Watch".parse().unwrap());
        let stream =
            one.grpc().await.server_streaming(request, path, ProstCodec::<_, String>::default()).await;
        let mut stream = stream.unwrap().into_inner();
        let frozen = stream.message().await.unwrap().unwrap().split(' ').next().unwrap().parse().unwrap();
        signal(frozen, Signal::SIGSTOP);
        process.err.says("does not answer its health check").await;
        let ended = stream.message().await.unwrap_err();
        assert_eq!(ended.code(), Code::Unavailable, "{ended}");
        assert_ne!(pid(&one, 0).await, frozen);
    })
    .await;
}

#[tokio::test]
async fn members_are_the_fallback_for_a_directory_that_is_away_or_lacks_their_service() {
    with_lab(async |lab| {
        let address = lab.server(&[]).await;
        let plain = lab.processes.last().unwrap().pid();
        let away = format!("http://{}", wardkeep_kit::free_address());
        let (_process, alone) = proxy(&["--directory", &away, "--member", &address]).await;
        assert_eq!(alone.ask("pid").await.pid, plain);
        let (_process, named) = proxy(&["--member", &format!("test.Other={address}")]).await;
        assert_eq!(reason(&named.call("Do", "pid").await.unwrap_err()), "NO_MEMBERS");

        let (_process, proxy) = lab.proxy(&["--member", &format!("test.Work={address}")]).await;
        assert_eq!(proxy.ask("pid").await.pid, plain);
        let ward = lab.node("n", WORKER, "serve = true").await.ask("pid").await.pid;
        poll_until(ms(20), async || proxy.ask("pid").await.pid == ward).await;
    })
    .await;
}

#[tokio::test]
async fn members_may_be_unix_sockets() {
    with_lab(async |lab| {
        let (path, name) = (lab.site.path("work.sock"), format!("wardkeep-test-{}", std::process::id()));
        for address in [format!("unix://{path}"), format!("unix-abstract:{name}")] {
            let mut command = tokio::process::Command::new(&lab.python);
            let server = Process::start(command.args(["-B", "worker.py", &address]).current_dir(SCRIPTS));
            let (mut process, proxy) = proxy(&["--member", &address]).await;
            process.err.says("test.Work: idempotent methods: Do").await;
            assert_eq!(proxy.ask("pid").await.pid, server.pid());
        }
    })
    .await;
}

#[tokio::test]
async fn members_have_tls_with_certificates_of_their_own() {
    with_lab(async |lab| {
        if !wardkeep_kit::installed("openssl") {
            return;
        }
        let script = "for name in server client; do openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
            -subj /CN=$name -addext subjectAltName=DNS:localhost -keyout $name.key -out $name.pem; done";
        wardkeep_kit::shell(lab.site.path("").as_ref(), script);
        let address = lab.server(&["tls"]).await;
        let [server, cert, key] = ["server.pem", "client.pem", "client.key"].map(|file| lab.site.path(file));
        let call = async |member: &str, ca: &str, more: &[&str]| {
            let args = ["--member", member, "--member-ca", ca, "--member-cert", &cert, "--member-key", &key];
            let (_process, proxy) = proxy(&[&args, more].concat()).await;
            proxy.call("Once", "pid").await.map_err(|status| Error::from_status(&status).what().to_owned())
        };
        call(&address.replace("127.0.0.1", "dns:///localhost"), &server, &[]).await.unwrap();
        call(&address, &server, &["--member-server-name", "localhost"]).await.unwrap();
        let other_name = call(&address, &server, &[]).await.unwrap_err();
        assert!(other_name.contains("not valid for name"), "{other_name}");
        let other_authority = call(&address, &cert, &["--member-server-name", "localhost"]).await.unwrap_err();
        assert!(other_authority.contains("invalid peer certificate"), "{other_authority}");
        let (code, text) = lab.run(&format!("proxy --check --member {address} --member-ca {key}")).await;
        assert!(code == 2 && text.contains("client.key: it has no certificate in PEM"), "{text}");
    })
    .await;
}

const OPERATOR: &str = "wardkeep.v1.Operator";
const DIRECTORY: &str = "wardkeep.v1.Directory";

/// Returns the address.
async fn serve(servers: &mut JoinSet<()>, routes: Routes) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = Server::builder().add_routes(routes).serve_with_incoming(TcpIncoming::from(listener));
    servers.spawn(async { server.await.unwrap() });
    address
}

fn about(service: &str) -> HealthCheckRequest {
    HealthCheckRequest { service: service.to_owned() }
}

async fn check(proxy: &Client, service: &str) -> Result<ServingStatus, Code> {
    let reply = HealthClient::new(proxy.channel.clone()).check(about(service)).await;
    reply.map(|reply| reply.get_ref().status()).map_err(|status| status.code())
}

#[tokio::test]
async fn the_health_of_any_name_is_that_of_the_members() {
    within(async {
        let ((reporter, health), mut servers) = (health_reporter(), JoinSet::new());
        reporter.set_service_status("my.Work", Serving).await;
        reporter.set_service_status("readiness", NotServing).await;
        let (mut process, proxy) =
            proxy(&["--member", &serve(&mut servers, Routes::new(health)).await]).await;
        process.err.says("lists no services by reflection").await;
        let mut client = HealthClient::new(proxy.channel.clone());
        let mut watch = client.watch(about("my.Work")).await.unwrap().into_inner();
        let mut next = async || watch.message().await.unwrap().map(|reply| reply.status());
        assert_eq!(next().await, Some(ServingStatus::Serving));
        assert_eq!(check(&proxy, "readiness").await, Ok(ServingStatus::NotServing));
        assert_eq!(check(&proxy, "no.Such").await, Err(Code::NotFound));
        for status in [NotServing, Serving] {
            reporter.set_service_status("my.Work", status).await;
            assert_eq!(next().await, Some(status.into()));
        }
        process.signal(Signal::SIGTERM);
        assert_eq!([next().await, next().await], [Some(ServingStatus::NotServing), None]);
    })
    .await;
}

#[tokio::test]
async fn a_server_without_a_health_service_is_serving_and_one_that_never_answered_is_not() {
    within(async {
        let mut servers = JoinSet::new();
        let (mut process, plain) = proxy(&["--member", &serve(&mut servers, Routes::default()).await]).await;
        process.err.says("lists no services by reflection").await;
        assert_eq!(check(&plain, "my.Work").await, Ok(ServingStatus::Serving));
        let mute = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (_process, proxy) = proxy(&["--member", &mute.local_addr().unwrap().to_string()]).await;
        for service in ["", "my.Work"] {
            assert_eq!(check(&proxy, service).await, Ok(ServingStatus::NotServing));
        }
    })
    .await;
}

/// A server with the older version of reflection, for callers with this token.
fn reflecting(token: Option<&'static str>) -> Routes {
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(wardkeep_proto::FILE_DESCRIPTOR_SET);
    let guard = move |request: Request<()>| {
        let shown = request.metadata().get("authorization").map(|it| it.to_str().unwrap());
        if token.is_none() || shown == token { Ok(request) } else { Err(Status::unauthenticated("no token")) }
    };
    Routes::new(InterceptedService::new(reflection.build_v1alpha().unwrap(), guard))
}

/// The services of wardkeep that a caller finds, and whether it gets the descriptor of the operator's.
async fn reflect(proxy: &Client, token: &'static str) -> (Result<Vec<String>, Code>, Result<(), Code>) {
    let channel = proxy.channel.clone().map_request(|mut request: http::Request<Body>| {
        request.headers_mut().insert("authorization", token.parse().unwrap());
        request
    });
    let mut reflection = Reflection::new(Grpc::new(channel));
    let mut services = reflection.services().await.map_err(|status| status.code());
    services.iter_mut().for_each(|names| names.retain(|name| name.starts_with("wardkeep.")));
    (services, reflection.defining(&[OPERATOR.to_owned()]).await.map(drop).map_err(|status| status.code()))
}

#[tokio::test]
async fn reflection_tells_each_caller_what_its_own_token_allows() {
    within(async {
        let mut servers = JoinSet::new();
        let guarded = serve(&mut servers, reflecting(Some("right"))).await;
        let (_process, one) = proxy(&["--member", &guarded, "--service", OPERATOR]).await;
        assert_eq!(reflect(&one, "right").await, (Ok(vec![OPERATOR.to_owned()]), Ok(())));
        assert_eq!(reflect(&one, "wrong").await, (Err(Code::Unauthenticated), Err(Code::Unauthenticated)));

        let open = format!("{DIRECTORY}={}", serve(&mut servers, reflecting(None)).await);
        let (_process, both) =
            proxy(&["--member", &format!("{OPERATOR}={guarded}"), "--member", &open]).await;
        assert_eq!(
            reflect(&both, "right").await,
            (Ok(vec![DIRECTORY.to_owned(), OPERATOR.to_owned()]), Ok(()))
        );
        assert_eq!(reflect(&both, "wrong").await, (Ok(vec![DIRECTORY.to_owned()]), Err(Code::NotFound)));
    })
    .await;
}
