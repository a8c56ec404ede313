//! When a copy is ready, what operators are told while it is not, and ordinary events that are no faults.

use tokio::time::timeout;

use super::{healing::under_load, *};

#[tokio::test]
async fn an_open_port_is_not_ready_and_a_program_that_cannot_run_twice_is_stopped_first() {
    with_folder(async |folder| {
        folder.site.write("flaw", "locks");
        folder.write(&folder.overlapping_ward("web", ""));
        let (_up, web) = folder.up_web("", 1).await;
        let old = web.ok("GET /pid").await;

        under_load(&web, async {
            folder.site.write("flaw", "import");
            let (code, text) = folder.run("ward restart web -y").await;
            assert!(code == 1 && text.contains("No module named"), "{text}");
            assert!(text.contains("remove `stop_first = false`"), "{text}");
            assert_eq!(web.ok("GET /pid").await, old);

            folder.site.write("flaw", "locks");
            folder.write(&folder.web_ward("web", ""));
            folder.ok("config apply -y").await;
            let new = web.ok("GET /pid").await;
            assert_ne!(new, old);
            folder.ok("ward restart web -y").await;
            assert_ne!(web.ok("GET /pid").await, new);
        })
        .await;
    })
    .await;
}

#[tokio::test]
async fn a_probe_that_is_refused_or_redirected_is_told_with_a_remedy_that_works() {
    with_folder(async |folder| {
        let probe =
            |url: &str| folder.write(&folder.web_ward("web", &format!("probe = {{ http = '{url}' }}")));
        probe("/health");
        let (_up, web) = folder.up_web("", 0).await;
        let (_, told) = folder.shows("status -o json", "400 Bad Request; if it needs").await;
        assert!(told.contains("http://YOUR-HOST/PATH"), "{told}");

        probe("http://shop.test/health");
        folder.ok("config apply -y").await;
        web.ok("GET /pid").await;
        folder.shows("status -o json", "proves nothing; write the probe as https://YOUR-HOST/PATH").await;

        probe("https://shop.test/health");
        folder.ok("config apply -y").await;
        assert!(!folder.ok("status -o json").await.contains("proves nothing"));
    })
    .await;
}

#[tokio::test]
async fn a_program_that_takes_its_port_at_another_address_is_served() {
    with_folder(async |folder| {
        folder.site.write("flaw", "elsewhere");
        folder.write(&folder.web_ward("web", ""));
        let (_up, web) = folder.up_web("", 1).await;
        web.ok("GET /pid").await;
    })
    .await;
}

#[tokio::test]
async fn a_worker_that_exits_after_good_work_is_started_again_as_often_as_it_likes() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", ""));
        let (_up, web) = folder.up_web("", 1).await;
        for _ in 0..2 * wardkeep_steward::INTENSITY {
            web.ok("POST /pid").await;
            let last = web.ok("POST /last").await.parse().unwrap();
            until(|| !lives(last)).await;
        }
        web.ok("POST /pid").await;
        folder.ok("status").await;
        folder.site.until(|fleet| (fleet.wards[0].restarts == 0).then_some(())).await;
    })
    .await;
}

#[tokio::test]
async fn a_maintenance_page_does_not_wait_for_a_ready_copy() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", "probe = { http = '/pid' }"));
        let (_up, web) = folder.up_web("", 1).await;
        folder.site.write("maintenance", "");
        folder.ready_copies(0).await;
        for _ in 0..20 {
            // A request that waits for a ready copy does so for 5 s.
            let page = timeout(Duration::from_secs(4), web.ask("GET /pid")).await.unwrap();
            assert_eq!((page.status, page.body.as_str()), (503, "back soon"));
        }
    })
    .await;
}
