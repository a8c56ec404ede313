//! The records of requests, their totals and the access log.

use serde_json::{Value, json};

use super::*;

fn attempts(record: &Value) -> &[Value] {
    record["attempts"].as_array().unwrap()
}

/// Sends requests that meet these faults, and checks the records against what the caller and the servers have seen. Returns the
/// totals that those have counted.
async fn meet_faults(folder: &Folder, web: &Web, faults: &[&str], flags: &str) -> Value {
    let mut replies = Vec::new();
    for (number, fault) in faults.iter().enumerate() {
        replies.push(web.ask(&format!("GET /fault?{number}-{fault}")).await);
    }
    let records = folder.requests(flags, faults.len()).await;

    let runs = folder.site.lines("runs");
    for (number, ((fault, reply), record)) in faults.iter().zip(&replies).zip(&records).enumerate() {
        let noted = runs.iter().filter(|it| **it == format!("{number}-{fault}")).count();
        assert_eq!(
            attempts(record).iter().filter(|it| it["ending"] != "not_begun").count(),
            noted,
            "{record}"
        );
        assert!(
            record["status"]["http"] == reply.status && record["reply_bytes"] == reply.body.len(),
            "{record}"
        );
        assert_eq!(record["path"], "GET /fault");
    }
    json!({
        "requests": faults.len(),
        "failed": replies.iter().filter(|it| it.status != 200).count(),
        "extra": runs.len() - faults.len(),
        "won": replies.iter().filter(|it| it.body == "second").count(),
    })
}

#[tokio::test]
async fn under_faults_records_totals_and_the_log_agree_with_the_caller_and_the_servers() {
    with_folder(async |folder| {
        folder.write("[proxy]\ndelay = '1s'\naccess_log = 'access.log'");
        let (_up, web) =
            folder.up_web(&format!("--protocol http --copies 3 -- {} -B web.py", folder.python), 3).await;
        let faults = ["none", "hangs", "hangs", "fails", "none", "dies", "none", "fails", "always"];
        let counted = meet_faults(folder, &web, &faults, "app").await;

        let (_, shown) = folder.shows("ward show app", "9: 1 failed, 0 refused").await;
        assert!(shown.contains(": copy "), "{shown}");
        folder.shows("ward show app", "replaced    1 copy").await;
        let shown: Value = folder.ok("ward show app -o json").await.parse().unwrap();
        let total = |name: &str| shown["totals"][name].as_u64().unwrap();
        assert_eq!(counted["extra"], total("hedges") + total("retries"));
        assert_eq!(counted["won"], total("hedges_won") + total("saved_by_retry"));

        let records = folder.requests("", faults.len()).await;
        for (index, first, second) in
            [(2, "cancelled", "hedge"), (3, "failed", "retry"), (5, "lost", "retry")]
        {
            let [one, other] = attempts(&records[index]) else { panic!("{}", records[index]) };
            assert_eq!([&one["ending"], &other["reason"]], [first, second]);
            assert!(
                one["copy"].is_u64() && one["copy"] != other["copy"] && other["delivered"] == true,
                "{one} {other}"
            );
        }
        assert_eq!(folder.requests("--failed --since 1h", 1).await[0]["id"], records[8]["id"]);
        let drawn = folder.ok(&format!("requests {}", &records[2]["id"].as_str().unwrap()[28..])).await;
        assert!(drawn.contains("2. hedge to main, copy ") && drawn.contains("####"), "{drawn}");

        until(|| folder.site.lines("access.log").len() == faults.len()).await;
        for (line, record) in folder.site.lines("access.log").iter().zip(&records) {
            let line: Value = line.parse().unwrap();
            assert_eq!(
                [&line["wardkeep.id"], &line["http.response.status_code"]],
                [&record["id"], &record["status"]["http"]]
            );
            assert_eq!(line["wardkeep.attempts"].as_array().unwrap().len(), attempts(record).len());
        }
    })
    .await;
}

#[tokio::test]
async fn a_proxy_without_a_supervisor_has_records_and_metrics_too() {
    with_folder(async |folder| {
        folder.site.write("web.py", include_str!("web.py"));
        let [one, other, metrics] = [(); 3].map(|()| Site::empty().address);
        let members = [one, other];
        let _servers = members.each_ref().map(|address| folder.web_server(address));
        for address in &members {
            until(|| std::net::TcpStream::connect(address).is_ok()).await;
        }
        let (_proxy, web) = folder.web_proxy(&format!("--http-listen {metrics}"), &members).await;
        let counted =
            meet_faults(folder, &web, &["none", "fails", "always"], &format!("--proxy {metrics}")).await;

        let metrics = Web(metrics);
        let text = metrics.ask_with("GET /metrics", "Host: localhost\n").await.body;
        for (name, metric) in
            [("requests", "wardkeep_requests_total"), ("failed", "wardkeep_requests_failed_total")]
        {
            let line = text.lines().find(|line| line.starts_with(metric)).unwrap();
            assert!(line.ends_with(&format!(" {}.0", counted[name])), "{line}");
        }
        assert_eq!(
            metrics
                .ask_with("POST /.wardkeep/requests", "Host: localhost\nOrigin: http://shop.test\n")
                .await
                .status,
            403
        );
    })
    .await;
}

#[tokio::test]
async fn a_record_says_who_has_waited_for_wardkeep_who_was_refused_and_who_has_left() {
    with_folder(async |folder| {
        let ward =
            folder.web_ward("app", "").replace("'http' }", "'http', workers = 1, max_wait = '300ms' }");
        folder.write(&ward);
        let (_up, web) = folder.up_web("", 1).await;
        let mut following = Process::start(folder.command("requests -f --failed").stdout(Stdio::piped()));

        let busy = Raw::open(&web.0, "POST /race?busy HTTP/1.1\nHost: shop.test\n\n").await;
        until(|| fs::exists(folder.site.path("busy")).unwrap()).await;
        assert_eq!(web.ask("GET /pid").await.status, 503);
        following.out.says("GET /pid (refused").await;
        drop(busy);
        following.out.says("POST /race (the caller left, no hedge: not_safe)").await;

        let [refused, left] = &folder.requests("--slow", 2).await[..] else { unreachable!() };
        assert_eq!(refused["queued_ms"], refused["took_ms"]);
        assert!(left["took_ms"].as_f64().unwrap() - left["queued_ms"].as_f64().unwrap() > 299.0, "{left}");
        assert_eq!(folder.run("requests nobody").await.0, 4);
    })
    .await;
}

#[tokio::test]
async fn only_operators_see_paths_and_a_programs_own_calls_have_records_of_their_nodes() {
    with_folder(async |folder| {
        folder.write(&(folder.web_ward("front", "hosts = ['shop.test']") + &folder.web_ward("back", "")));
        let viewer = Web(Site::empty().address);
        let (_up, web) =
            folder.up_web(&format!("--trusted-proxy 127.0.0.1 --http-listen {}", viewer.0), 2).await;
        assert_eq!(web.ask_with("GET /ask/ann@shop.test?back", "X-Request-Id: <b>7\n").await.status, 200);

        let outer = folder.requests("<b>7", 1).await.remove(0);
        assert_eq!([&outer["path"], &outer["route"]], ["GET /ask/ann@shop.test", "GET /ask/{id}"]);
        let inner = folder.requests("back", 1).await.remove(0);
        assert!(
            inner["proxy"].is_null() && inner["status"]["http"] == 200 && attempts(&inner)[0]["copy"] == 1,
            "{inner}"
        );

        for page in ["requests?ward=front", "request?name=%3Cb%3E7"] {
            let shown = viewer.ask_with(&format!("GET /{page}"), "Host: localhost\n").await.body;
            assert!(
                shown.contains("GET /ask/{id}") && !shown.contains("ann@") && !shown.contains("<b>7"),
                "{shown}"
            );
        }
    })
    .await;
}
