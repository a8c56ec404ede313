//! What RFC 9110 and 9112 ask of a proxy, and who can reach what.

use super::*;

#[tokio::test]
async fn bodies_stream_both_ways_and_unclear_requests_are_refused() {
    with_folder(async |folder| {
        let (_up, web) = folder.up_web(&format!("--protocol http -- {} -B web.py", folder.python), 1).await;
        let open = async |request: &str, rest: &str| {
            Raw::open(&web.0, &format!("{request} HTTP/1.1\nHost: shop.test\n{rest}")).await
        };

        let mut upload =
            open("POST /count", "Expect: 100-continue\nContent-Length: 3\nConnection: close\n\n").await;
        assert_eq!(upload.read_to("\r\n\r\n").await, "HTTP/1.1 100 Continue\r\n\r\n");
        upload.send("abc").await;
        assert_eq!(upload.reply().await.body, "3");
        let unwanted = open("POST /refuse", "Expect: 100-continue\nContent-Length: 99999999\n\n").await;
        assert_eq!(unwanted.reply().await.status, 413);

        // This caller reads the reply only when it has sent everything.
        let mut early = open("POST /refuse", "Content-Length: 20000000\n\n").await;
        early.0.write_all(&vec![0; 20_000_000]).await.unwrap();
        assert_eq!(early.reply().await.body, "too large");

        let mut events = open("GET /events?go-on", "\n").await;
        assert!(events.read_to("data: first").await.contains("text/event-stream"));
        folder.site.write("go-on", "");
        assert!(events.read_to("data: second").await.ends_with("second"));

        let mut socket = open("GET /echo", "Connection: Upgrade\nUpgrade: websocket\n\nearly\n").await;
        assert!(socket.read_to("EARLY\r\n").await.starts_with("HTTP/1.1 101"));
        socket.send("last\n").await;
        socket.0.shutdown().await.unwrap();
        assert_eq!(socket.read_to("\0").await, "LAST\r\n");

        for (request, rest, status) in [
            ("POST /count", "Content-Length: 5\nTransfer-Encoding: chunked\n\n0\n\n", 400),
            ("POST /count", "Content-Length: 1\nContent-Length: 2\n\nab", 400),
            ("POST /count", "Content-Length: +1\n\na", 400),
            ("POST /count", "Transfer-Encoding: chunked, gzip\n\n0\n\n", 400),
            ("POST /count", "Transfer-Encoding : chunked\n\n0\n\n", 400),
            ("GET /pid", "Connection: close\nHost: other.test\n\n", 400),
            ("GET /pid", &format!("Cookie: {}\n\n", "x".repeat(70_000)), 431),
            ("CONNECT shop.test:443", "Connection: close\n\n", 405),
        ] {
            assert_eq!(open(request, rest).await.reply().await.status, status, "{rest:.80}");
        }

        // The program closes a connection that has been idle for 30 ms, just when the next request arrives.
        for verb in ["GET", "GET", "POST", "POST", "GET"] {
            web.ok(&format!("{verb} /hangup")).await;
            sleep(Duration::from_millis(60)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn the_entrance_leads_to_its_own_wards_and_the_way_out_to_all() {
    with_folder(async |folder| {
        for (keys, proxy, remedy) in [
            (["hosts = ['a.test']"; 2], "", "both have the host a.test"),
            (["", ""], "", "name the public one"),
            (["", ""], "[proxy]\nservices = ['shpo']", "no ward has that name"),
            (["probe = '/healthz'", ""], "", "such as { http = "),
        ] {
            folder.write(&[&folder.web_ward("shop", keys[0]), &folder.web_ward("docs", keys[1]), proxy].concat());
            let (code, text) = folder.run("up --check").await;
            assert!(code == 2 && text.contains(remedy) && text.lines().count() == 1, "{text}");
        }
        let wards = [("shop", "hosts = ['shop.test']"), ("docs", "hosts = ['*.docs.test']"), ("stock", "")];
        let wards = wards.map(|(name, keys)| folder.web_ward(name, keys)).concat();
        folder.write(&format!("{wards}[proxy]\ntrusted_proxies = []"));
        let (_up, web) = folder.up_web("", 3).await;
        let pid = async |host: &str| web.ask_with("GET /pid", &format!("Host: {host}\n")).await;
        assert_ne!(pid("shop.test:80").await.body, pid("a.docs.test").await.body);
        assert_eq!([pid("stock").await.status, pid("shop").await.status], [421; 2]);
        assert_eq!(web.ask("GET http://stock/pid").await.status, 421);

        let forged = "X-Forwarded-For: 192.0.2.1\nX-Forwarded-Proto: https\nWardkeep-Caller: admin\nWardkeep-Shadow: 1\n";
        let seen = web.ask_with("GET /headers", forged).await.body;
        assert!(seen.contains("x-forwarded-for: 127.0.0.1\n") && seen.contains("x-forwarded-proto: http\n"), "{seen}");
        assert!(!seen.contains("wardkeep-"), "{seen}");

        assert!(web.ok("GET /ask?stock").await.contains("host: stock\n"));
        assert_eq!(web.ask("GET /ask?shop.test").await.status, 421);
        folder.shows("graph", "└ stock").await;

        // A proxy of its own, which believes a web server on its machine.
        let mut command = folder.command("proxy --protocol http --listen 127.0.0.1:0");
        command.args(["--service", "stock", "--directory", &folder.site.uri()]);
        let (_proxy, behind) = start_proxy(&mut command).await;
        let seen = behind.ask_with("GET /headers", forged).await.body;
        assert!(seen.contains("for: 192.0.2.1, 127.0.0.1\n") && seen.contains("proto: https\n"), "{seen}");
        assert!(!seen.contains("wardkeep-"), "{seen}");
    })
    .await;
}
