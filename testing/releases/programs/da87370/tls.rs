//! From docs/security.md and the docs of `wardkeep-tls`.

use std::time::{Duration, SystemTime};

use wardkeep::supervisor::Supervisor;
use wardkeep_client::{Job, Jobs, Replicated};
use wardkeep_node::Node;
use wardkeep_tls::{
    Credentials,
    authority::{Authority, AuthorityFile, Grant},
    has_certificate, join,
};

use super::{
    Running,
    shop::{
        self,
        pb::{self, Text, shop_client::ShopClient},
        text,
    },
    soon, start,
};

#[tokio::test]
async fn machines_join_and_a_ward_knows_its_callers() {
    let dir = tempfile::tempdir().unwrap();
    let (now, day) = (SystemTime::now(), Duration::from_secs(86_400));
    let authority = AuthorityFile::of(&dir.path().join("supervisor"));
    authority.create(&Authority::new("127.0.0.1", day, now).unwrap(), now).unwrap();
    let supervisor = Supervisor::builder().data_dir(dir.path().join("data")).tls(authority.dir()).unwrap();
    let supervisor = supervisor.bind("127.0.0.1:0").await.unwrap();
    let address = supervisor.local_addr();
    let mut running = Running::new();
    running.spawn(supervisor.run_until(std::future::pending()));

    let joined = async |role: &str, name: &str| {
        let grant = Grant { role: role.into(), name: Some(name.into()), until: now + day, reusable: false };
        let mut token = authority.change(SystemTime::now(), |it| it.token(grant, "test")).unwrap();
        token.supervisor = address.to_string();
        let dir = dir.path().join(name);
        join(&token, name, &[], &dir).await.unwrap().unwrap();
        assert!(has_certificate(&dir));
        Credentials::open(dir).unwrap()
    };
    let address = format!("https://{address}");
    let ward = shop::ward().allow(["client/web-*", "operator/*"]).allow_method("Order", ["client/billing"]);
    let node = Node::builder("shop-1").supervisor(&address).tls(joined("node", "shop-1").await).ward(ward);
    start(&mut running, node).await;

    let web = joined("client", "web-1").await;
    assert_eq!(web.identity().name(), "web-1");
    let channel = Replicated::builder()
        .directory(&address, "acme.Shop")
        .descriptors(pb::DESCRIPTORS)
        .tls(web)
        .build()
        .unwrap();
    soon(channel.members().wait_for(|all| all.iter().any(|member| member.ready))).await.unwrap();
    let mut client = ShopClient::new(channel);
    assert_eq!(client.find(text("caller")).await.unwrap().into_inner().text, "client/web-1");
    assert_eq!(client.order(text("tea")).await.unwrap_err().code(), tonic::Code::PermissionDenied);

    let jobs = Jobs::with_tls(&address, joined("client", "billing").await).unwrap();
    let id = jobs.add(Job::call("acme.Shop/Order", &text("tea"))).await.unwrap();
    assert_eq!(soon(jobs.result::<Text>(id)).await.unwrap().text, "ordered tea");
}
