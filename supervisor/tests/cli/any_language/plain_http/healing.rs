//! Hedging, failover, results, restarts and deploys.

use super::*;

/// Asks again and again until `work` has ended. No request may fail.
pub(super) async fn under_load<T>(web: &Web, work: impl Future<Output = T>) -> T {
    let mut number = 0_u64;
    let ask = async || {
        web.ok(&format!("GET /users/{number}?key=secret-key")).await;
        web.ok("POST /pid").await;
        number += 1;
    };
    during(repeat(ms(5), ask), work).await
}

#[tokio::test]
async fn safe_requests_are_hedged_and_repeated_and_others_are_sent_once() {
    with_folder(async |folder| {
        let flags = "--protocol http --copies 2 --workers 8 --once /login/* --affinity cookie:session";
        let (_up, web) = folder.up_web(&format!("{flags} -- {} -B web.py", folder.python), 2).await;
        assert_eq!(web.hedged("GET /race?race").await, "won");
        until(|| folder.site.lines("race") == ["cancelled"]).await;
        web.ok("GET /login/abc?login").await;
        web.ok("POST /note?post").await;
        assert_eq!([folder.site.lines("login").len(), folder.site.lines("post").len()], [1, 1]);

        let of_user =
            async |user| web.ask_with("POST /pid", &format!("Cookie: a=b; session={user}\n")).await.body;
        let mut copies = std::collections::BTreeSet::new();
        for user in 0..30 {
            assert_eq!(of_user(user).await, of_user(user).await);
            copies.insert(of_user(user).await);
        }
        assert_eq!(copies.len(), 2);

        // Nobody knows whether it was carried out.
        let lost = web.ask_with("POST /die?died", "Accept: application/json\n").await;
        assert!(lost.status == 502 && lost.head.contains("application/problem+json"), "{lost:?}");
        assert_eq!(folder.site.lines("died").len(), 1);
        let dead = folder.site.lines("died").remove(0);
        while {
            let pids = [web.ok("POST /pid").await, web.ok("POST /pid").await];
            pids.iter().all(|pid| copies.contains(pid) && *pid != dead)
        } {}
        while !folder.run("requests --route /pid -n 1 -o json").await.1.contains("not_late") {
            web.ok("GET /pid").await;
        }

        let broken = web.ok("POST /break").await;
        for _ in 0..6 {
            assert_ne!(web.ok("GET /pid").await, broken);
        }
        web.ask("POST /break").await;
        web.ask("POST /break").await;
        let failed = loop {
            let reply = web.ask("POST /break?key=secret-key").await;
            if reply.status != 200 {
                break reply;
            }
        };
        assert_eq!((failed.status, failed.body.as_str()), (500, "<h1>our own page</h1>"));
        let id = failed.head.lines().find_map(|line| line.strip_prefix("wardkeep-error-id: ")).unwrap();
        let (_, shown) = folder.shows(&format!("error show {id}"), "POST /break was answered with 500").await;
        assert!(!shown.contains("secret"), "{shown}");
    })
    .await;
}

#[tokio::test]
async fn an_only_copy_gets_a_hedge_also_after_it_has_sent_its_headers() {
    with_folder(async |folder| {
        let (_up, web) =
            folder.up_web(&format!("--protocol http --workers 8 -- {} -B web.py", folder.python), 1).await;
        // A hedge has a second for that, which a busy machine may miss.
        loop {
            folder.site.write("stall", "");
            for _ in 0..20 {
                web.ok("GET /stall?stall").await;
            }
            fs::remove_file(folder.site.path("stall")).unwrap();
            if web.ok("GET /stall?stall").await.contains("second") {
                break;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn with_policy_all_safe_requests_start_at_two_copies_and_others_at_one() {
    with_folder(async |folder| {
        let flags = "--protocol http --copies 2 --workers 8 --policy all";
        let (_up, web) = folder.up_web(&format!("{flags} -- {} -B web.py", folder.python), 2).await;
        while !folder.run("requests --route /pid -n 1 -o json").await.1.contains("parallel") {
            web.ok("GET /pid").await;
        }
        web.ok("POST /note?post").await;
        assert_eq!(folder.site.lines("post").len(), 1);
    })
    .await;
}

#[tokio::test]
async fn restarts_and_deploys_lose_no_request_and_reports_have_no_contents() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", "copies = 2\ngrace = '2s'\nsafe = ['/users/*']"));
        let (_up, web) = folder.up_web("", 2).await;
        under_load(&web, async {
            let upgrade = "GET /echo HTTP/1.1\nHost: a\nConnection: Upgrade\nUpgrade: websocket\n\n";
            let mut socket = Raw::open(&web.0, upgrade).await;
            socket.read_to("\r\n\r\n").await;
            let begun = tokio::time::Instant::now();
            let lasts = async {
                socket.read_to("\0").await;
                begun.elapsed()
            };
            let (_, lasted) = tokio::join!(folder.ok("ward restart web -y"), lasts);
            assert!(lasted >= Duration::from_secs(2), "{lasted:?}");

            let (_, shown) = folder.shows("ward show web", "GET /users/{id}").await;
            assert!(!shown.contains("secret"), "{shown}");

            folder.site.write("flaw", "name");
            let (code, report) = folder.run("deploy web -y").await;
            assert!(code == 1 && report.contains("`name` differs on 1 route: GET /users/{id}"), "{report}");
            assert!(!report.contains("secret") && !report.contains("`token` differs"), "{report}");
        })
        .await;
    })
    .await;
}

#[tokio::test]
async fn the_proxy_serves_servers_that_are_no_wards() {
    with_folder(async |folder| {
        let (mut servers, _proxy, web) = folder.two_web_members().await;
        servers.remove(0).killed().await;
        for _ in 0..10 {
            assert_eq!(web.ok("POST /pid").await, servers[0].pid().to_string());
        }
        servers.remove(0).killed().await;
        let refused = web.ask("GET /pid").await;
        assert!(refused.status == 503 && refused.body.lines().count() == 1, "{refused:?}");
    })
    .await;
}

#[tokio::test]
async fn a_frozen_copy_is_replaced_and_its_callers_are_not_blamed() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", ""));
        let (_up, web) = folder.up_web("", 1).await;
        let frozen = web.ok("GET /pid").await;
        signal(frozen.parse().unwrap(), Signal::SIGSTOP);
        assert_eq!(web.ask("POST /pid").await.status, 502);
        while web.ask("GET /pid").await.status != 200 {}
        assert!(!lives(frozen.parse().unwrap()));
    })
    .await;
}

#[tokio::test]
async fn a_long_request_leaves_a_copy_that_freezes_also_if_no_other_request_comes() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", "copies = 2"));
        let (_up, web) = folder.up_web("", 2).await;
        assert_eq!(web.ok("GET /freeze?frozen").await, "second");
    })
    .await;
}

#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn a_long_request_leaves_a_member_that_freezes_also_if_only_one_other_is_free() {
    with_folder(async |folder| {
        let (_servers, _proxy, web) = folder.two_web_members().await;
        assert_eq!(web.ok("GET /freeze?frozen").await, "second");
    })
    .await;
}

#[tokio::test]
async fn requests_wait_for_a_declared_worker_also_through_a_restart() {
    with_folder(async |folder| {
        let (_up, web) =
            folder.up_web(&format!("--protocol http --workers 1 -- {} -B web.py", folder.python), 1).await;
        let old = web.ok("POST /pid").await;
        let upgrade = "GET /echo HTTP/1.1\nHost: a\nConnection: Upgrade\nUpgrade: websocket\n\n";
        let mut socket = Raw::open(&web.0, upgrade).await;
        socket.read_to("\r\n\r\n").await;

        let restart = async {
            folder.shows("ward show app", "1 waiting").await;
            folder.ok("ward restart app -y").await;
            drop(socket);
        };
        let (new, ()) = tokio::join!(web.ok("POST /pid"), restart);
        assert_ne!(new, old);
    })
    .await;
}

#[tokio::test]
async fn a_request_that_ends_its_process_ends_two_copies_with_any_policy() {
    for keys in ["", "attempts = 2", "policy = 'single'"] {
        with_folder(async |folder| {
            folder.write(&folder.web_ward("app", &format!("copies = 4\n[proxy]\n{keys}")));
            let (_up, web) = folder.up_web("", 4).await;
            web.ok("POST /pid").await;
            assert!(web.ask("GET /die?deaths").await.status >= 500);
            assert_eq!(folder.site.lines("deaths").len(), 2, "{keys}");
        })
        .await;
    }
}
