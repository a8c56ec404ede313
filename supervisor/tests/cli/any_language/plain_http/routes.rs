//! The names of routes, and the errors of each.

use super::*;

#[tokio::test]
async fn each_failed_page_counts_once_in_a_group_of_its_own_and_has_its_traceback() {
    with_folder(async |folder| {
        let (_up, web) =
            folder.up_web(&format!("--protocol http --copies 2 -- {} -B web.py", folder.python), 2).await;
        for page in ["checkout", "stats", "checkout"] {
            let reply = web.ask(&format!("GET /raise/{page}")).await;
            let id = &reply.head.split_once("wardkeep-error-id: ").unwrap().1[..36];
            let (_, shown) = folder.shows(&format!("error show {id}"), "matched by time").await;
            assert!(
                shown.contains("\n  File ") && shown.contains(&format!("LookupError: nothing for {page}")),
                "{shown}"
            );
        }

        let (_, listed) = folder.run("error ls").await;
        let counts = |page| Vec::from_iter(listed.lines().filter(|it| it.contains(page)).map(|it| &it[..2]));
        assert_eq!([counts("/raise/checkout"), counts("/raise/stats")], [["2 "], ["1 "]], "{listed}");
    })
    .await;
}

#[tokio::test]
async fn two_hundred_slugs_are_one_route_and_leave_room_for_others() {
    with_folder(async |folder| {
        let (_up, web) = folder.up_web(&format!("--protocol http -- {} -B web.py", folder.python), 1).await;
        for colour in 'a'..='j' {
            for thing in 'a'..='t' {
                web.ok(&format!("GET /pid/red{colour}-shoe{thing}")).await;
            }
        }
        web.ok("GET /users").await;
        web.ok("GET /users").await;

        let (_, shown) = folder.shows("ward show app", "GET /users").await;
        assert!(shown.contains("GET /pid/{slug}") && !shown.contains("shoe"), "{shown}");
    })
    .await;
}
