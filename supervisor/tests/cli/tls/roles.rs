//! Who may do what.

use std::{fs, process::Stdio, time::Duration};

use prost::Message as _;
use tonic::Code;
use wardkeep_client::{Job, Jobs, Member, Replicated};
use wardkeep_kit::{LocalNode, Process, ms, poll_until};
use wardkeep_node::{Audience, Node, Rate, TenantLimits, Tenants};
use wardkeep_proto::{
    Error,
    identity::Role,
    tls::Server,
    v1::{self, stewardship_client::StewardshipClient},
};
use wardkeep_server::access::{Allowed, HTTP_PORT, TABLE, WARDS};

use super::support::{FLEET, Fleet, WHO, call, channel, uri, who};
use crate::binary::{wardkeep, within};

const REFERENCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/permissions.md");

#[test]
fn the_table_has_every_method_and_no_other() {
    let sets = [
        wardkeep_proto::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    // The descriptors of tonic-health are older than `List`.
    let mut methods = [WARDS, HTTP_PORT, "/grpc.health.v1.Health/List"].map(str::to_owned).to_vec();
    for file in sets.into_iter().flat_map(|set| prost_types::FileDescriptorSet::decode(set).unwrap().file) {
        for service in &file.service {
            methods.extend(
                service
                    .method
                    .iter()
                    .map(|method| format!("/{}.{}/{}", file.package(), service.name(), method.name())),
            );
        }
    }
    let mut listed: Vec<_> = TABLE.iter().map(|(method, _)| *method).collect();
    methods.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, methods);
    assert_eq!(Allowed::of("/wardkeep.v1.Operator/New"), Allowed::Roles(&[]));
}

#[test]
fn the_reference_has_the_table() {
    let mut table = format!(
        "| method | {} | no certificate |\n|---{}|\n",
        Role::ALL.map(Role::name).join(" | "),
        "|:-:".repeat(Role::ALL.len() + 1)
    );
    for (method, allowed) in TABLE {
        let roles = Role::ALL.map(Some).into_iter().chain([None]);
        let cells: String = roles.map(|role| if allowed.includes(role) { " yes |" } else { " |" }).collect();
        table += &format!("| {} |{cells}\n", method.trim_start_matches('/'));
    }
    let page = fs::read_to_string(REFERENCE).unwrap();
    let (text, _) = page.split_once("| method |").unwrap();
    if std::env::var_os("WARDKEEP_WRITE_DOCS").is_some() {
        return fs::write(REFERENCE, format!("{text}{table}")).unwrap();
    }
    assert!(
        page == format!("{text}{table}"),
        "docs/reference/permissions.md is out of date; run this test with WARDKEEP_WRITE_DOCS=1"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_role_may_call_what_the_table_says_and_nothing_else() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        let node = fleet.node("n", who()).await;
        // A certificate of another authority counts as none.
        fleet.ok("other", "tls init --name 127.0.0.1").await;
        fs::copy(fleet.site.path("sup/ca.crt"), fleet.site.path("other/ca.crt")).unwrap();
        let mut callers = vec![(Some(Role::Supervisor), "sup"), (None, "other")];
        for role in &Role::ALL[1..] {
            fleet.join(role.name(), role.name()).await;
            callers.push((Some(*role), role.name()));
        }
        for (role, machine) in callers {
            let (supervisor, node) = (fleet.channel(machine), channel(&fleet.credentials(machine), &node));
            for &(row, allowed) in TABLE {
                let (path, servers) = match row {
                    // `strangers` tries it with curl.
                    HTTP_PORT => continue,
                    WARDS => (WHO, vec![&node]),
                    _ if row.starts_with("/grpc.") => (row, vec![&node, &supervisor]),
                    _ if row.starts_with("/wardkeep.v1.Replica/") => (row, vec![&node]),
                    _ if row.starts_with("/wardkeep.v1.Offers/") => (row, vec![&node]),
                    _ => (row, vec![&supervisor]),
                };
                for server in servers {
                    // `Join` refuses an empty token, but only after the table has let it in.
                    let failure = call::<()>(server.clone(), path, &[])
                        .await
                        .err()
                        .filter(|it| !it.message().contains("its token"));
                    let code = failure.as_ref().map_or(Code::Ok, tonic::Status::code);
                    let is_right = match (allowed.includes(role), role) {
                        (true, _) => ![
                            Code::PermissionDenied,
                            Code::Unauthenticated,
                            Code::Unimplemented,
                            Code::Unavailable,
                        ]
                        .contains(&code),
                        (false, Some(_)) => code == Code::PermissionDenied,
                        (false, None) => code == Code::Unauthenticated,
                    };
                    assert!(is_right, "{machine} calls {path}: {failure:?}");
                }
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ward_says_who_may_call_it_and_the_supervisors_file_replaces_that() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        let node =
            fleet.node("n", who().allow(["client/web-*"]).allow_method("Refund", ["client/billing"])).await;
        let (web, billing) = (fleet.join("client", "web-1").await, fleet.join("client", "billing").await);
        let ask = async |from, path| {
            let forged = [("wardkeep-on-behalf-of", "spiffe://127.0.0.1/role/client/billing")];
            call::<String>(channel(from, &node), path, &forged).await.map_err(|status| status.code())
        };
        assert_eq!(ask(&web, WHO).await.unwrap(), "client/web-1");
        assert_eq!(ask(&billing, "/test.Who/Refund").await.unwrap(), "client/billing");
        assert_eq!(ask(&web, "/test.Who/Refund").await, Err(Code::PermissionDenied));
        assert_eq!(ask(&billing, WHO).await, Err(Code::PermissionDenied));
        fleet.shows("events --kind denied", "client/web-1 may not call test.Who/Refund").await;

        fleet.site.write_supervisor("[[service]]\nname = 'who'\nallow = ['clients/*']");
        assert!(fleet.run("sup", "config apply -y").await.1.contains("is not a role"));
        fleet.site.write_supervisor(
            "[[service]]\nname = 'who'\nallow = ['client/billing']\nallow_method = { Refund = [] }",
        );
        fleet.ok("sup", "config apply -y").await;
        while ask(&billing, WHO).await.is_err() {}
        assert_eq!(ask(&web, WHO).await, Err(Code::PermissionDenied));
        assert_eq!(ask(&billing, "/test.Who/Refund").await, Err(Code::PermissionDenied));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_has_the_rights_of_its_owner_and_other_clients_cannot_touch_it() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        let web = Jobs::with_tls(&fleet.uri(), fleet.join("client", "web").await).unwrap();
        let other = Jobs::with_tls(&fleet.uri(), fleet.join("client", "other").await).unwrap();
        let job = || Job::call(WHO, &()).key("same").repeatable();
        // Also at a node on the supervisor's machine, which has no certificate.
        for has_tls in [true, false] {
            let (allowed, denied) = (web.add(job()).await.unwrap(), other.add(job()).await.unwrap());
            fleet.fails("other", &format!("job cancel {allowed}"), 4, "no job has").await;
            let ward = who().allow(["client/web"]);
            let node = match has_tls {
                true => fleet.node("n", ward).await,
                false => {
                    LocalNode::start(Node::builder("local").supervisor(fleet.site.uri()).ward(ward)).await
                }
            };
            assert_eq!(web.result::<String>(allowed).await.unwrap(), "client/web");
            assert_eq!(other.result::<String>(denied).await.unwrap_err().reason(), "NOT_ALLOWED");
            assert_eq!(other.result::<String>(allowed).await.unwrap_err().reason(), "NO_SUCH_JOB");
            let failed =
                web.result::<()>(web.add(Job::call("test.Who/Fail", &())).await.unwrap()).await.unwrap_err();
            assert!(!format!("{:?}", failed.as_proto()).contains("password"));
            node.stop().await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_can_speak_as_somebody_else() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        let node = fleet.node("n", who()).await;
        let eve = fleet.join("operator", "eve").await;
        for (name, uri) in [("m", "https://127.0.0.1:1"), ("n", "http://127.0.0.1:7400")] {
            let boot_id = wardkeep_proto::new_id().to_string();
            let node =
                Some(v1::NodeInfo { name: name.into(), uri: uri.into(), boot_id, ..Default::default() });
            let mut client = StewardshipClient::new(fleet.channel("n"));
            let claimed = client.claim_name(v1::ClaimNameRequest { node: node.clone(), died: None }).await;
            let kind =
                Some(v1::node_message::Kind::Hello(v1::Hello { protocol: 1, node, ..Default::default() }));
            let attended = client.attend(futures_util::stream::iter([v1::NodeMessage { kind }])).await;
            assert_eq!(
                [claimed.unwrap_err().code(), attended.unwrap_err().code()],
                [Code::PermissionDenied; 2]
            );
        }
        fleet
            .fails("n", "serve node --listen 127.0.0.1:0 --name m", 2, "its certificate is for node/n")
            .await;
        fleet.fails("n", "serve node --listen 127.0.0.1:0 --name m+1", 2, "use m-1").await;
        fleet
            .fails("eve", &format!("status --supervisor {}", uri(&node)), 5, "it is node/n, not a supervisor")
            .await;
        for (address, why) in
            [(uri(&node), "it is node/n, not node/m"), ("http://192.0.2.1:1".into(), "is not encrypted")]
        {
            let channel =
                Replicated::builder().members([Member::new("m", address)]).tls(eve.clone()).build().unwrap();
            let error = Error::from_status(&call::<String>(channel, WHO, &[]).await.unwrap_err());
            assert!(error.to_string().contains(why), "{error}");
        }
        fleet.ok("eve", "ward restart n/who -y").await;
        let events = fleet.site.events().await;
        assert_eq!(
            events.iter().find(|event| event.kind() == v1::EventKind::Operator).unwrap().actor,
            "operator/eve"
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn audience_and_tenant_follow_from_the_identity() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        fleet.join("node", "n").await;
        let once = TenantLimits::new().rate(Rate::calls(1, Duration::from_secs(3_600)));
        let tenants = Tenants::by_identity().tenant("client/web", once);
        let node = fleet
            .start_node("n", |node| {
                node.ward(who().allow(["*"])).audience(Audience::Untrusted).tenants(tenants)
            })
            .await;
        for (role, name, sees_all) in [("client", "web", false), ("operator", "eve", true)] {
            let channel = channel(&fleet.join(role, name).await, &node);
            let failed = call::<()>(channel.clone(), "/test.Who/Fail", &[]).await.unwrap_err();
            assert_eq!(String::from_utf8_lossy(failed.details()).contains("password"), sees_all);
            let forged = [("wardkeep-caller", if sees_all { "client/web" } else { "operator/eve" })];
            assert_eq!(call::<()>(channel, WHO, &forged).await.is_ok(), sees_all);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_denied_calls_is_counted_and_makes_one_event() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        fleet.join("client", "web").await;
        let channel = fleet.channel("web");
        for _ in 0..200 {
            call::<()>(channel.clone(), FLEET, &[]).await.unwrap_err();
        }
        fleet.shows("error ls -o json", "\"count\":200").await;
        assert_eq!(
            fleet.site.events().await.iter().filter(|event| event.kind() == v1::EventKind::Denied).count(),
            1
        );
        assert!(fleet.site.lines("log").len() < 30);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_calls_on_behalf_of_clients_and_a_sidecar_as_itself() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        let node = fleet.node("n", who().allow(["client/web", "operator/*"])).await;
        let (edge, eve) = (fleet.join("proxy", "edge").await, fleet.join("operator", "eve").await);
        let (web, other) = (fleet.join("client", "web").await, fleet.join("client", "other").await);
        let start = async |machine| {
            let args = ["proxy", "--listen", "127.0.0.1:0", "--tls-dir", &fleet.site.path(machine)];
            let mut proxy = Process::start(wardkeep().args(args).stderr(Stdio::piped()));
            let address = proxy.err.word_after("serving gRPC on ").await;
            proxy.err.says("test.Who").await;
            (proxy, address)
        };
        let ask = async |channel, forged: &str| {
            let forged = format!("spiffe://127.0.0.1/role/{forged}");
            call::<String>(channel, WHO, &[("wardkeep-on-behalf-of", &forged)])
                .await
                .map_err(|status| status.code())
        };
        let (_shared, address) = start("edge").await;
        let denied = || Err(Code::PermissionDenied);
        for (from, answer) in [(web, Ok("client/web".to_owned())), (other, denied()), (eve, denied())] {
            let channel =
                from.channel(&format!("https://{address}"), Server::Host("127.0.0.1".into())).unwrap();
            assert_eq!(ask(channel, "client/web").await, answer);
        }
        assert_eq!(ask(channel(&edge, &node), "operator/eve").await, Err(Code::Unauthenticated));
        let (_sidecar, address) = start("web").await;
        let plaintext = wardkeep_client::endpoint(&format!("http://{address}")).unwrap().connect_lazy();
        assert_eq!(ask(plaintext.clone(), "operator/eve").await.unwrap(), "client/web");

        // The supervisor takes its errors, under the name in its certificate.
        let failed = call::<String>(plaintext, "/wardkeep.v1.Replica/Withdraw", &[]).await.unwrap_err();
        let id = wardkeep_proto::Error::from_status(&failed).id().to_owned();
        let line = format!("error show {id}");
        poll_until(ms(100), async || fleet.run("sup", &line).await.1.contains("client/web")).await;
    })
    .await;
}
