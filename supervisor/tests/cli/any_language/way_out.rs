//! Who gets `WARDKEEP_PROXY`, who may use it, and where it leads.

use wardkeep_kit::{free_address, skip};

use super::*;

impl Lab {
    /// A ward that writes its `WARDKEEP_PROXY` to the file of its name.
    fn caller(&self, name: &str, keys: &str) -> String {
        let script = format!("echo ${{WARDKEEP_PROXY:-none}} > {}; exec sleep 1000", self.site.path(name));
        format!("[[ward]]\nname = {name:?}\ncommand = ['sh', '-c', {script:?}]\n{keys}\n")
    }

    async fn way_out(&self, name: &str) -> String {
        until(|| !self.site.lines(name).is_empty()).await;
        self.site.lines(name).remove(0)
    }
}

#[tokio::test]
async fn it_leads_to_other_nodes_also_while_the_supervisor_is_down_and_never_to_the_control_plane() {
    with_lab(async |lab| {
        lab.node("far", WORKER, "serve = true").await;
        let wards = [("plain", ""), ("off", "proxy = false"), ("set", "env = { WARDKEEP_PROXY = 'mine' }")];
        lab.site.write("near", &String::from_iter(wards.map(|(name, keys)| lab.caller(name, keys))));
        let (config, uri) = (lab.site.path("near"), lab.site.uri());
        let _near = daemon(&["node", "--config", &config, "--listen", "127.0.0.1:0", "--supervisor", &uri]);
        assert_eq!([lab.way_out("off").await, lab.way_out("set").await], ["none", "mine"]);

        let way_out = Client::to(format!("http://{}", lab.way_out("plain").await));
        let pid = way_out.ask("").await.pid;
        let path = "/wardkeep.v1.Operator/GetFleet".parse().unwrap();
        let refused =
            way_out.grpc().await.unary::<(), (), _>(Request::new(()), path, ProstCodec::default()).await;
        assert!(refused.as_ref().unwrap_err().message().contains("leads only to wards"), "{refused:?}");

        lab.processes.remove(0).killed().await;
        assert_eq!(way_out.ask("").await.pid, pid);
    })
    .await;
}

#[tokio::test]
async fn it_leads_to_the_wards_of_its_own_node_without_a_supervisor() {
    with_lab(async |lab| {
        let nobody = format!("http://{}", free_address());
        for (name, supervisor) in [("alone", &[][..]), ("waiting", &["--supervisor", &nobody])] {
            lab.describe("n", WORKER, &format!("serve = true\n{}", lab.caller(name, "after = ['work']")));
            let config = lab.site.path("n");
            let _node =
                daemon(&[&["node", "--config", &config, "--listen", "127.0.0.1:0"], supervisor].concat());
            let way_out = Client::to(format!("http://{}", lab.way_out(name).await));
            assert!(lives(way_out.ask("").await.pid), "{name}");
        }
    })
    .await;
}

#[tokio::test]
async fn other_users_are_refused_and_a_ward_of_another_user_has_to_opt_in() {
    if !nix::unistd::geteuid().is_root() {
        return skip("not root");
    }
    with_lab(async |lab| {
        wardkeep_kit::shell(lab.site.dir.path(), "chmod 777 .");
        let wards = [("own", ""), ("other", "user = 'nobody'"), ("opted", "user = 'nobody'\nproxy = true")];
        let wards = String::from_iter(wards.map(|(name, keys)| lab.caller(name, keys)));
        lab.node("n", WORKER, &format!("serve = true\n{wards}")).await;
        assert_eq!(lab.way_out("other").await, "none");

        for (ward, expected) in [("own", Code::PermissionDenied), ("opted", Code::Ok)] {
            let reply =
                Client::of_nobody(&format!("http://{}", lab.way_out(ward).await)).call("Do", "").await;
            assert_eq!(reply.as_ref().map_or_else(Status::code, |_| Code::Ok), expected, "{ward}: {reply:?}");
        }
    })
    .await;
}
