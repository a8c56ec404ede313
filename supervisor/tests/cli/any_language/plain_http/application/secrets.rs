//! Variables that change between deploys.

use super::*;

#[tokio::test]
async fn an_undo_takes_back_the_variables_of_its_deploy_and_keeps_those_that_were_applied_since() {
    with_folder(async |folder| {
        let wards = |mode: &str| {
            [
                folder.site_ward(&format!("env = {{ MODE = '{mode}' }}")),
                folder.worker("mail", "release_with = 'web'"),
            ]
        };
        let (up, web) = folder.first_up(&wards("old"), 2).await;
        folder.release("2", &[]);
        folder.write(&wards("new").concat());
        folder.passes(&web).await;

        folder.password("second-secret");
        let (up, web) = folder.restart_up(up, 2).await;
        let (_, mut shown) = folder.shows("status", "other values than its files have for PASSWORD").await;
        // Nobody has asked for this release.
        folder.release("3", &[]);
        shown += &folder.ok("config apply -y").await;
        assert_eq!(web.ok("POST /PASSWORD").await, "second-secret");
        assert_eq!(web.ok("POST /release").await, "2");
        folder.runs("mail", &["2"]).await;
        folder.link("2");
        folder.shows("status", "all well").await;

        shown += &folder.ok("deploy web --undo -y").await;
        for (name, value) in [("release", "1"), ("MODE", "old"), ("PASSWORD", "second-secret")] {
            assert_eq!(web.ok(&format!("POST /{name}")).await, value);
        }
        assert_eq!(folder.runs("mail", &["1"]).await[0].password, "second-secret");

        // The files still have the release that was undone, with its variable.
        folder.password("third-secret");
        shown += &folder.ok("config apply -y").await;
        let (_up, web) = folder.restart_up(up, 2).await;
        for (name, value) in [("release", "1"), ("MODE", "old"), ("PASSWORD", "third-secret")] {
            assert_eq!(web.ok(&format!("POST /{name}")).await, value);
        }
        assert_eq!(folder.runs("mail", &["1"]).await[0].password, "third-secret");
        assert!(folder.ok("config apply -y").await.contains("main: nothing has changed"));

        shown += &folder.ok("events -o json").await;
        shown += &folder.ok("status -o json").await;
        assert!(!shown.contains("-secret"), "{shown}");
    })
    .await;
}

#[tokio::test]
async fn a_variable_that_was_rejected_stays_rejected_when_a_password_changes() {
    with_folder(async |folder| {
        let (_up, web) = folder.first_up(&[folder.site_ward("")], 1).await;
        folder.write(&folder.site_ward("env = { PYTHONHOME = '/nowhere' }"));
        folder.is_stopped(&web).await;

        folder.password("second-secret");
        folder.ok("ward restart web -y").await;
        assert_eq!(web.ok("POST /PASSWORD").await, "second-secret");
        folder.password("third-secret");
        folder.ok("config apply -y").await;
        assert_eq!(web.ok("POST /PASSWORD").await, "third-secret");
        assert_eq!(web.ok("POST /PYTHONHOME").await, "unset");
    })
    .await;
}
