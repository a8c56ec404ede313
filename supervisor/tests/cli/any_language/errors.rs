//! What callers of the proxy and of a Rust client are told about failures, and where the IDs lead.

use futures_util::future::join_all;
use wardkeep_client::Replicated;
use wardkeep_proto::{
    error::ERROR_ID_KEY,
    v1::{GetErrorRequest, operator_client::OperatorClient},
};

use super::{proxy::http, *};

/// The ID that a caller got. A message that asks for an ID has to contain this one.
fn id_of(status: &Status) -> String {
    let id = status.metadata().get(ERROR_ID_KEY).unwrap().to_str().unwrap();
    assert!(!status.message().contains("this ID") || status.message().contains(id), "{status:?}");
    id.to_owned()
}

/// Calls `Do` as a browser does.
async fn browse(web: &str, command: &str) -> Status {
    let [outer, inner] = [2, 0].map(|more| char::from(command.len() as u8 + more));
    let body = format!("\0\0\0\0{outer}\n{inner}{command}");
    let answer = http(web, "POST /test.Work/Do", "content-type: application/grpc-web\r\n", &body).await;
    let fields = answer.lines().filter_map(|line| line.split_once(": "));
    let headers = fields.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
    Status::from_header_map(&headers).unwrap()
}

impl Lab {
    /// Waits until `error show` finds the ID of this status, and checks that it prints `part`.
    async fn finds(&self, status: &Status, part: &str) {
        self.shows(&format!("error show {}", id_of(status)), part).await;
    }

    /// Starts a server that is no ward, and returns its address.
    async fn plain_worker(&mut self) -> String {
        let address = wardkeep_kit::free_address();
        let mut command = tokio::process::Command::new(&self.python);
        command.args(["-B", "worker.py", &address]).current_dir(SCRIPTS).stderr(Stdio::null());
        self.processes.push(Process::start(&mut command));
        until(|| std::net::TcpStream::connect(&address).is_ok()).await;
        address
    }
}

#[tokio::test]
async fn every_id_that_a_caller_of_the_proxy_gets_is_found() {
    with_lab(async |lab| {
        let quorum = "[[method]]\nname = 'test.Work/Do'\npolicy = 'quorum'\nattempts = 2\nequal = 2";
        lab.site.write("proxy.toml", &format!("services = ['test.Work']\n{quorum}"));
        let (mut process, proxy) =
            lab.proxy(&["--config", &lab.site.path("proxy.toml"), "--web-listen", "127.0.0.1:0"]).await;
        let web = process.err.word_after("serving gRPC-Web on ").await;
        lab.finds(&proxy.call("Do", "pid").await.unwrap_err(), "NO_MEMBERS").await;
        let (path, codec) = ("/test.Other/Do".parse().unwrap(), ProstCodec::<(), ()>::default());
        let refused = proxy.grpc().await.unary(Request::new(()), path, codec).await.unwrap_err();
        lab.finds(&refused, "does not serve test.Other").await;

        for node in ["a", "b"] {
            lab.node(node, WORKER, "serve = true").await;
        }
        process.err.says("idempotent methods: Do").await;
        // The replies have different PIDs.
        let disagreed = loop {
            match proxy.call("Do", "pid").await {
                Err(status) if reason(&status) == "NO_QUORUM" => break status,
                _ => sleep(Duration::from_millis(20)).await,
            }
        };
        lab.finds(&disagreed, "NO_QUORUM").await;
        for method in ["Once", "Do"] {
            let bug = proxy.call(method, "bug").await.unwrap_err();
            assert!(bug.message().contains("Please report this ID: "), "{bug}");
            lab.finds(&bug, "DATABASE_URL").await;
        }
        let bug = browse(&web, "bug").await;
        let details = String::from_utf8_lossy(bug.details());
        assert!(!details.contains("wardkeep.v1.Error") && !details.contains("DATABASE_URL"), "{details}");
        assert!(bug.message().contains("Please report this ID: "), "{bug}");
        lab.finds(&bug, "DATABASE_URL").await;

        lab.site.write("hurried.toml", "default_deadline = '200ms'");
        let (_process, hurried) = lab.proxy(&["--config", &lab.site.path("hurried.toml")]).await;
        lab.finds(&hurried.call("Do", "sleep 5").await.unwrap_err(), "DEADLINE_EXCEEDED").await;
    })
    .await;
}

#[tokio::test]
async fn the_ids_of_many_calls_that_fail_at_once_are_all_found() {
    with_lab(async |lab| {
        let node = lab.node("n", WORKER, "serve = { concurrency = 200 }").await;
        let channel = Replicated::builder().directory(&lab.site.uri(), "test.Other").build().unwrap();
        let without_member = (0..200).map(async |_| {
            let (path, codec) = ("/test.Other/Do".parse().unwrap(), ProstCodec::<(), ()>::default());
            Grpc::new(channel.clone()).unary(Request::new(()), path, codec).await.unwrap_err()
        });
        let mut failed = join_all(without_member).await;
        failed
            .extend(join_all((0..200).map(async |_| node.call("Once", "missing").await.unwrap_err())).await);
        let mut operator = OperatorClient::new(Client::to(lab.site.uri()).channel);
        for status in &failed {
            let is_recorded =
                async || operator.get_error(GetErrorRequest { id: id_of(status) }).await.is_ok();
            poll_until(ms(20), is_recorded).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_plain_servers_status_passes_the_proxy_as_it_is_and_browsers_get_no_internals() {
    with_lab(async |lab| {
        let (a, b) = (lab.plain_worker().await, lab.plain_worker().await);
        let direct = Client::to(format!("http://{a}"));
        lab.site.write("proxy.toml", &format!("members = [{a:?}, {b:?}]\npolicy = 'all'"));
        let (mut process, proxy) =
            lab.proxy(&["--config", &lab.site.path("proxy.toml"), "--web-listen", "127.0.0.1:0"]).await;
        let web = process.err.word_after("serving gRPC-Web on ").await;
        process.err.says("idempotent methods: Do").await;
        let watch = async |client: &Client, command: &str| {
            let (request, path) = (Request::new(command.to_owned()), "/test.Work/Watch".parse().unwrap());
            let stream =
                client.grpc().await.server_streaming(request, path, ProstCodec::<_, String>::default()).await;
            let mut stream = stream.unwrap().into_inner();
            stream.message().await.unwrap();
            stream.message().await.unwrap_err()
        };
        let said = |status: &Status| {
            let shelf = status.metadata().get("x-shelf").cloned();
            (status.code(), status.message().to_owned(), status.details().to_vec(), shelf)
        };
        let checks = async {
            let commands = [
                "abort INTERNAL 1 ledger 7 is locked",
                "abort INVALID_ARGUMENT 200 a wrong field;",
                "abort NOT_FOUND 0",
                "bug",
                "invalid",
                "details 5000",
            ];
            for command in commands {
                let expected = said(&direct.call("Once", command).await.unwrap_err());
                for method in ["Once", "Do"] {
                    assert_eq!(said(&proxy.call(method, command).await.unwrap_err()), expected, "{method}");
                }
                assert_eq!(said(&watch(&proxy, command).await), said(&watch(&direct, command).await));
            }
            let differing = proxy.call("Do", "abort INTERNAL 1 locked by PID").await.unwrap_err();
            assert!(differing.message().starts_with("locked by ") && said(&differing).3.is_some());
            lab.finds(&differing, "locked by").await;

            for (command, secret) in
                [(commands[0], "ledger"), ("bug", "DATABASE_URL"), ("details 9", "see the")]
            {
                let told = browse(&web, command).await;
                let all = format!("{told:?} {}", String::from_utf8_lossy(told.details()));
                assert!(!all.contains(secret) && !all.contains("x-shelf"), "{all}");
                lab.finds(&told, secret).await;
            }
        };
        tokio::select! {
            () = checks => {}
            // Its log would fill the pipe.
            _ = process.ended() => panic!("the proxy has ended"),
        }
    })
    .await;
}
