use serde_json::{Value, json};

use super::*;
use crate::container::NUMBER;

const DEPENDS_ON: &str = "com.docker.compose.depends_on";

/// Starts a container. Its ID is the name of its service and a digit.
fn start(project: &mut Project, id: &str, mut labels: Value, network: &str) {
    labels[SERVICE] = id[..id.len() - 1].into();
    labels[NUMBER] = "1".into();
    let now = Utc::now().to_rfc3339();
    let inspected = json!({
        "Id": id, "Image": "sha256:old", "Created": now, "State": { "Status": "running", "StartedAt": now },
        "Config": { "Image": "shop:1", "Labels": labels }, "HostConfig": { "NetworkMode": network },
    });
    project.containers.insert(id.to_owned(), Known::of(inspected));
    project.publish();
}

fn service(project: &Project, name: &str) -> Arc<Service> {
    project.service(name).unwrap().borrow().clone()
}

fn shop() -> Project {
    let mut project = Project::default();
    start(&mut project, "migrate1", json!({ "wardkeep.watch": "true" }), "");
    start(&mut project, "db1", json!({ "wardkeep.watch": "true" }), "");
    let needs = "migrate:service_completed_successfully:false,db:service_healthy:true";
    start(&mut project, "web1", json!({ "wardkeep.http": "80", DEPENDS_ON: needs }), "");
    project
}

#[test]
fn neighbours_are_restarted_or_named_until_they_have_been() {
    let mut project = shop();
    start(&mut project, "exporter1", json!({}), "container:db1");
    assert_eq!(service(&project, "db").problem, None);

    start(&mut project, "db1", json!({ "wardkeep.watch": "true" }), "");
    assert!(service(&project, "db").problem.as_ref().unwrap().contains("`docker compose restart exporter`"));
    assert_eq!(service(&project, "web").containers[0].needs_restart_after, None);

    project.renewed_at.insert("db".to_owned(), Utc::now());
    start(&mut project, "exporter1", json!({}), "container:db1");
    assert_eq!(service(&project, "db").problem, None);
    assert_eq!(service(&project, "web").containers[0].needs_restart_after.as_deref(), Some("db"));

    project.set("db1", None);
    start(&mut project, "db2", json!({ "wardkeep.watch": "true" }), "");
    assert!(
        service(&project, "db").problem.as_ref().unwrap().starts_with("exporter has lost the network of db")
    );
}

#[test]
fn after_a_clean_exit_a_server_is_started_a_task_is_done_and_any_other_is_reported() {
    let mut project = shop();
    for known in project.containers.values_mut() {
        known.note("die", Utc::now(), &[("exitCode".to_owned(), "0".to_owned())].into());
        known.inspected.state.as_mut().unwrap().status = "exited".parse().ok();
    }
    let states = |project: &mut Project| {
        project.publish();
        ["web", "migrate", "db"].map(|name| service(project, name).containers[0].state)
    };
    assert_eq!(states(&mut project), [State::Crashed, State::Stopped, State::Ended]);
    project.is_podman = true;
    assert_eq!(states(&mut project), [State::Stopped; 3]);
}

#[test]
fn a_service_outlasts_a_hook_and_a_wrong_label() {
    let mut project = shop();
    let hook = json!({ "Id": "hook", "Created": Utc::now().to_rfc3339(), "Config": { "Labels": { SERVICE: "web" } } });
    project.containers.insert("hook".to_owned(), Known::of(hook));
    project.publish();
    assert_eq!(service(&project, "web").containers.len(), 1);

    start(&mut project, "web2", json!({ "wardkeep.http": "80", "wardkeep.probe": "healthz" }), "");
    let web = service(&project, "web");
    assert!(web.containers.len() == 2 && web.problem.as_ref().unwrap().contains("the old ones apply"));
    start(&mut project, "web3", json!({ "wardkeep.htpp": "80", "wardkeep.watch": "true" }), "");
    assert!(project.description("web").unwrap().port.is_some());
}

#[test]
fn a_deploy_names_what_it_leaves_out() {
    let mut project = shop();
    start(&mut project, "nginx1", json!({ DEPENDS_ON: "web:service_started:true" }), "");
    let notes = |name, image| project.deploy_notes(&project.containers["web1"], name, image).join(" ");
    for part in ["names shop:2", "Not run by this deploy: migrate.", "old image: db nginx.", "restart nginx`"]
    {
        assert!(notes("shop:2", "sha256:new").contains(part), "{part}");
    }
    assert!(notes("shop:1", "sha256:old").starts_with("Its containers already run shop:1."));
}

#[test]
fn a_late_event_does_not_bring_a_replaced_container_back() {
    let mut project = shop();
    start(&mut project, "web2", json!({ REPLACES: "web1" }), "");
    assert_eq!(project.role(&project.containers["web2"]), Role::Successor("web1".to_owned()));

    project.set("web1", None);
    project.containers.insert("web1".to_owned(), Known::default());
    assert_eq!(project.role(&project.containers["web2"]), Role::Member);
}
