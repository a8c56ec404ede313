//! `allow` through the `WARDKEEP_PROXY` of a program.

use std::process::Stdio;

use tonic::Code;
use wardkeep_kit::{Process, connect_lazy, ms, poll_until, python, until, within};

use super::support::*;
use crate::binary::{serve, wardkeep};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_calls_as_its_node_and_has_no_more_rights_on_that_node() {
    let Some(python) = python().await else { return };
    within(async {
        let fleet = Fleet::init("30d", "").await;
        let far = fleet.node("far", who().allow(["node/n"]).allow_method("Refund", ["client/billing"])).await;
        fleet.join("node", "n").await;
        let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/interop/python");
        let wards = format!(
            "[[ward]]\nname = 'work'\ndir = {scripts:?}\ncommand = [{python:?}, '-B', 'worker.py', 'unix:{{socket}}']\n\
             serve = true\nallow = ['client/web']\nallow_method = {{ Once = ['node/n'] }}\n\
             [[ward]]\nname = 'caller'\ncommand = ['sh', '-c', 'echo $WARDKEEP_PROXY > {}; exec sleep 1000']",
            fleet.site.path("way-out")
        );
        fleet.site.write("node.toml", &wards);
        let (config, dir) = (fleet.site.path("node.toml"), fleet.site.path("n"));
        let mut command = serve(&["node", "--config", &config, "--tls-dir", &dir, "--listen", "127.0.0.1:0"]);
        let _node = Process::start(command.stderr(Stdio::null()));
        until(|| !fleet.site.lines("way-out").is_empty()).await;
        let uri = format!("http://{}", fleet.site.lines("way-out")[0]);
        let way_out = connect_lazy(&uri);
        // Until the directory says who offers the service, its calls go to any node.
        let health = ["health", "--address", &uri, "--service", "test.Work"];
        poll_until(ms(50), async || wardkeep().args(health).output().await.unwrap().status.success()).await;
        call::<String>(way_out.clone(), "/test.Work/Once", &[]).await.unwrap();

        let disguise = [("wardkeep-on-behalf-of", "client/web")];
        assert_eq!(call::<String>(way_out.clone(), WHO, &disguise).await.unwrap(), "node/n");
        let missing = [
            ("/test.Work/Do", r#"allow = [..., "node/n"]"#),
            ("/test.Who/Refund", r#"allow_method = { Refund = [..., "node/n"] }"#),
        ];
        for (path, line) in missing {
            let denied = call::<String>(way_out.clone(), path, &disguise).await.unwrap_err();
            assert_eq!(denied.code(), Code::PermissionDenied, "{denied}");
            assert!(denied.message().contains(line), "{denied}");
        }
        far.stop().await;
    })
    .await;
}
