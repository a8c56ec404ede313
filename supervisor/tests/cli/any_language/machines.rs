//! Two projects of `wardkeep up` on loopback, as two machines of one fleet. `testing/steps/machines/` has real networks.

use super::{
    up::{Folder, with_folder},
    *,
};

/// Starts the first machine with this file. Returns the arguments with which the node `b` joins it.
async fn start_first(first: &Folder, keys: &str) -> (Process, Client, String) {
    first.write(keys);
    first.ok(&format!("tls init --name {}", first.site.address)).await;
    let (up, entrance) = first.start_up("").await;
    let command = first.ok("tls token --up --name b").await;
    (up, entrance, command.trim().strip_prefix("wardkeep up ").unwrap().to_owned())
}

/// Waits until a stranger's call ends with this code.
async fn until_calls_end(entrance: &Client, code: Code) {
    let call = async || entrance.call("Do", "").await.err().map_or(Code::Ok, |status| status.code());
    poll_until(ms(50), async || call().await == code).await;
}

async fn with_two_folders(test: impl AsyncFnOnce(&Folder, &Folder)) {
    with_folder(async |first| with_folder(async |other| test(first, other).await).await).await;
}

#[tokio::test]
async fn a_machine_that_joins_is_an_entrance_for_the_fleet_and_may_only_look() {
    with_two_folders(async |first, other| {
        let ward = first.ward("unix:{socket}", "serve = true\nnodes = ['main']");
        let (_first, _, join) = start_first(first, &ward).await;
        other.write(&format!("{ward}[[ward]]\nname = 'db'\ncommand = ['sleep', '600']"));
        let (code, text) = other.run(&format!("up {join}")).await;
        assert!(code == 2 && text.contains("its own db") && text.lines().count() == 1, "{text}");

        let (_other, entrance) = other.start_up(&format!("{join} -y")).await;
        until_calls_end(&entrance, Code::Ok).await;
        while other.ok("ward ls -o name").await != "b/db\nmain/work\n" {}
        assert_eq!(other.run("ward stop work -y").await.0, 7);

        // Its own file would serve all services.
        first.write(&format!("{ward}[proxy]\nservices = ['other.Service']"));
        first.ok("config apply -y").await;
        until_calls_end(&entrance, Code::Unauthenticated).await;

        first.ok("node remove b -y").await;
        assert_eq!(first.ok("node ls -o name").await, "main\n");
        assert!(!first.ok("tls ls").await.contains("node/b"));
    })
    .await;
}

#[tokio::test]
async fn a_machine_restarts_without_the_supervisor_and_keeps_its_rules_and_its_stopped_wards() {
    with_two_folders(async |first, other| {
        let cron = "[[ward]]\nname = 'cron'\ncommand = ['sh', '-c', 'echo >> starts; exec sleep 600']\nnodes = ['b']\n";
        let wards = format!("{cron}{}", first.ward("unix:{socket}", "serve = true\nnodes = ['b']"));
        let (first_up, first_entrance, join) = start_first(first, &wards).await;
        while !first.run("status").await.1.contains("is to run on b") {}
        other.write(&wards);
        let (up, _) = other.start_up(&join).await;
        until_calls_end(&first_entrance, Code::Ok).await;
        first.ok("ward stop cron -y").await;
        first_up.killed().await;
        up.killed().await;

        let (up, entrance) = other.start_up("").await;
        until_calls_end(&entrance, Code::Ok).await;
        assert_eq!(other.site.lines("starts").len(), 1);

        // Only the first machine has this rule.
        first.write(&format!("{wards}[[supervisor.service]]\nname = 'work'\nallow = ['client/web']"));
        let (first_up, _) = first.start_up("").await;
        until_calls_end(&entrance, Code::Unauthenticated).await;
        // The node answers this after it has stored the rule.
        while first.run("ward start cron -y").await.0 != 0 {}
        until(|| other.site.lines("starts").len() == 2).await;
        first_up.killed().await;
        up.killed().await;

        let (_up, entrance) = other.start_up(&join).await;
        until(|| other.site.lines("starts").len() == 3).await;
        until_calls_end(&entrance, Code::Unauthenticated).await;
    })
    .await;
}

#[tokio::test]
async fn another_project_neither_joins_a_fleet_nor_takes_its_authority() {
    with_two_folders(async |shop, blog| {
        let (mut up, _, join) = start_first(shop, &shop.ward("unix:{socket}", "serve = true")).await;
        let file = format!(
            "listen = '127.0.0.1:0'\n{}[supervisor]\nlisten = {:?}",
            blog.ward("unix:{socket}", "serve = true"),
            blog.site.address
        );
        blog.site.write("wardkeep.toml", &file);
        let (code, text) = blog.run(&format!("up {join}")).await;
        assert!(code != 0 && text.contains("the token is for the project \"shop\""), "{text}");

        tokio::join!(shop.ok("down"), up.ended());
        let mut beside = blog.command("up --listen 127.0.0.1:0");
        beside.env("WARDKEEP_TLS_DIR", shop.site.path("tls"));
        Process::start(beside.stderr(Stdio::piped())).err.says("so this one runs alone").await;
    })
    .await;
}
