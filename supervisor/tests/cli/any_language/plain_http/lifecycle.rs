//! Changes to wardkeep itself while it serves.

use super::{healing::under_load, *};

impl Folder {
    /// Those of the ward `app`, the oldest first.
    async fn pids(&self) -> Vec<u32> {
        let copies = self.site.fleet().await.wards.remove(0).copies.unwrap();
        copies.processes.iter().map(|it| it.pid).collect()
    }

    async fn scale(&self, copies: usize) -> (i32, String) {
        self.write(&self.web_ward("app", &format!("copies = {copies}")));
        self.run("config apply -y").await
    }
}

#[tokio::test]
async fn another_number_of_copies_starts_or_drains_only_the_difference() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", "copies = 3"));
        let (_up, web) = folder.up_web("", 3).await;
        let before = folder.pids().await;
        under_load(&web, async {
            let (code, text) = folder.scale(4).await;
            let more = folder.pids().await;
            assert!(code == 0 && more.len() == 4 && more[..3] == before, "{text}: {before:?} {more:?}");

            assert_eq!(folder.scale(2).await.0, 0);
            assert_eq!(folder.pids().await, before[..2]);
            until(|| !lives(more[2]) && !lives(more[3])).await;

            folder.site.write("flaw", "import");
            let (code, text) = folder.scale(3).await;
            assert!(code == 1 && text.contains("No module named"), "{text}");
            assert_eq!(folder.scale(2).await.0, 0);
            folder.shows("status", "all well").await;
            assert_eq!(folder.pids().await, before[..2]);
        })
        .await;
    })
    .await;
}

#[tokio::test]
async fn node_restart_is_refused_and_disturbs_nothing() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", ""));
        let (_up, web) = folder.up_web("", 1).await;
        let before = web.ok("GET /pid").await;
        let (code, text) = under_load(&web, folder.run("node restart --all -y")).await;
        assert!(code != 0 && text.contains("it is part of `wardkeep up`"), "{text}");
        assert_eq!(web.ok("GET /pid").await, before);
    })
    .await;
}
