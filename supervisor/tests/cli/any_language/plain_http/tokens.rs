//! Requests that may act for their visitor.

use super::*;

const TOKEN: &str = "3f2b8c1e-7a4d-4e9b-b6c5-0d1f2e3a4b5c";

#[tokio::test]
async fn an_address_with_a_token_is_sent_once_unless_its_path_is_safe() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", "copies = 2\nsafe = ['/race/*']"));
        let (_up, web) = folder.up_web("", 2).await;
        assert_eq!(web.hedged(&format!("GET /race/{TOKEN}?raced")).await, "won");

        web.ok(&format!("GET /note/{TOKEN}?slow")).await;
        assert_eq!(web.ask(&format!("GET /fail/{TOKEN}?failed")).await.status, 500);
        assert_eq!((folder.site.lines("slow").len(), folder.site.lines("failed").len()), (1, 1));
        folder.shows("requests", "safe = [\"/fail/*\"]").await;
    })
    .await;
}

#[tokio::test]
async fn no_spelling_of_a_path_leads_into_our_data() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", ""));
        let (_up, web) = folder.up_web("", 1).await;
        for path in [".wardkeep/data", "%2ewardkeep/data", "%252Ewardkeep", "a/..%2f.WARDKEEP/"] {
            assert_eq!(web.ask(&format!("GET /pid/{path}")).await.status, 404, "{path}");
        }
        web.ok("GET /pid/.wardkeeper").await;
    })
    .await;
}
