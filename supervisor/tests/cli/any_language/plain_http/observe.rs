//! `--observe`: what wardkeep leaves undone, and what it still does.

use serde_json::json;

use super::*;

#[tokio::test]
async fn each_request_runs_once_and_a_copy_that_has_exited_is_started() {
    with_folder(async |folder| {
        folder.write("[proxy]\ndelay = '2s'");
        let (_up, web) = folder
            .up_web(&format!("--observe --protocol http --copies 3 -- {} -B web.py", folder.python), 3)
            .await;
        folder.shows("status", "node main only observes").await;
        for (fault, status) in [("none", 200), ("hangs", 200), ("fails", 500), ("dies", 502)] {
            assert_eq!(web.ask(&format!("GET /fault?a-{fault}")).await.status, status, "{fault}");
        }

        let records = folder.requests("--would-have", 3).await;
        let noted = Vec::from_iter(records.iter().map(|it| &it["would_have"]));
        assert_eq!(json!(noted), json!([["hedged"], ["retried"], ["retried"]]));
        folder
            .shows("ward show app", "hedged up to 1, retried 2 and limited 0 requests; replaced 0 copies")
            .await;
        folder.shows("ward show app", "copy 4").await;
        assert_eq!(folder.site.lines("runs").len(), 4);
    })
    .await;
}

#[tokio::test]
async fn a_broken_and_a_frozen_copy_are_avoided_and_reported_but_kept() {
    with_folder(async |folder| {
        folder.write(&format!("observe = true\n{}", folder.web_ward("app", "copies = 4")));
        let (_up, web) = folder.up_web("", 4).await;
        let frozen = web.ok("POST /pid").await.parse().unwrap();
        signal(frozen, Signal::SIGSTOP);
        let ask = |request| tokio::time::timeout(Duration::from_secs(3), web.ask(request));
        let broken = loop {
            if let Ok(reply) = ask("POST /break").await {
                break reply.body.parse().unwrap();
            }
        };
        // On a busy machine, quick requests look slow at all copies. After such a shared trouble, no copy becomes an
        // outlier for a while.
        let load = repeat(ms(5), async || _ = ask("POST /save?0.05").await);
        during(load, folder.shows("ward show app", "; replaced 2 copies")).await;

        folder.shows("events", "would have been replaced without --observe: it neither answers").await;
        folder.shows("ward show app", "replaced    0 copies").await;
        assert!(lives(frozen) && lives(broken));
    })
    .await;
}

#[tokio::test]
async fn the_users_own_limits_and_the_checks_of_framing_still_apply() {
    with_folder(async |folder| {
        folder.write(
            &folder.web_ward("app", "").replace("'http' }", "'http', workers = 1, max_wait = '100ms' }"),
        );
        let (_up, web) = folder.up_web("--observe", 1).await;
        let _busy = Raw::open(&web.0, "POST /race?busy HTTP/1.1\nHost: shop.test\n\n").await;
        until(|| fs::exists(folder.site.path("busy")).unwrap()).await;
        assert_eq!(web.ask("GET /pid").await.status, 503);
        assert_eq!(
            web.ask_with("POST /pid", "Content-Length: 1\nTransfer-Encoding: chunked\n").await.status,
            400
        );

        let (code, text) = folder.run("proxy --observe --policy quorum --check").await;
        assert!(code == 2 && text.contains("a quorum needs several replies"), "{text}");
    })
    .await;
}
