//! Slow uploads and downloads, at a server with one worker.

use std::os::unix::fs::MetadataExt as _;

use super::*;

const ONE_WORKER: &str = "serve = { protocol = 'http', workers = 1 }";

/// More than the buffers of two sockets hold.
const LARGE: usize = 40 << 20;

fn content(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251) as u8).collect()
}

impl Folder {
    async fn up_with_one_worker(&self, flags: &str, temporary: &str) -> (Process, Web) {
        self.write(&format!("[[ward]]\nname = 'web'\ncommand = '{} -B web.py'\n{ONE_WORKER}\n", self.python));
        self.site.write("web.py", include_str!("web.py"));
        fs::create_dir(self.site.path("tmp")).unwrap();

        let mut command = self.command(format!("up --listen 127.0.0.1:0 {flags}").trim());
        command.env("TMPDIR", self.site.path(temporary));
        self.start_web(&mut command, 1).await
    }

    /// The files without a name in `tmp` that a process has open.
    fn spools(&self, of: &Process) -> Vec<fs::Metadata> {
        let open = fs::read_dir(format!("/proc/{}/fd", of.pid())).unwrap().map(|it| it.unwrap().path());
        let in_folder =
            open.filter(|it| fs::read_link(it).is_ok_and(|it| it.starts_with(self.site.path("tmp"))));
        in_folder.flat_map(fs::metadata).filter(|it| it.nlink() == 0).collect()
    }

    async fn finish_upload(&self, mut upload: Raw, body: &[u8], sent: usize) {
        upload.0.write_all(&body[sent..]).await.unwrap();
        assert_eq!(upload.reply().await.body, "stored");
        assert!(fs::read(self.site.path("received")).unwrap() == body);
        fs::remove_file(self.site.path("receiving")).unwrap();
    }
}

async fn begin_upload(web: &Web, body: &[u8], sent: usize) -> Raw {
    let head =
        format!("POST /store HTTP/1.1\nHost: a\nConnection: close\nContent-Length: {}\n\n", body.len());
    let mut upload = Raw::open(&web.0, &head).await;
    upload.0.write_all(&body[..sent]).await.unwrap();
    upload
}

#[tokio::test]
async fn a_slow_upload_takes_the_worker_only_when_it_has_arrived() {
    with_folder(async |folder| {
        let (up, web) = folder.up_with_one_worker("", "tmp").await;
        let large = content(3 << 20);
        let small = content(5_000);
        let small_upload = begin_upload(&web, &small, 100).await;
        let large_upload = begin_upload(&web, &large, 100_000).await;
        until(|| folder.spools(&up).iter().any(|it| it.len() == 100_000)).await;
        assert!(folder.spools(&up).iter().all(|it| it.mode() & 0o077 == 0));

        web.ok("GET /pid").await;
        assert!(!fs::exists(folder.site.path("receiving")).unwrap());
        folder.finish_upload(large_upload, &large, 100_000).await;
        folder.finish_upload(small_upload, &small, 100).await;

        let abandoned = begin_upload(&web, &large, 50_000).await;
        until(|| folder.spools(&up).iter().any(|it| it.len() == 50_000)).await;
        drop(abandoned);
        until(|| folder.spools(&up).is_empty()).await;
        assert!(!fs::exists(folder.site.path("receiving")).unwrap());
    })
    .await;
}

#[tokio::test]
async fn a_slow_upload_over_http_2_is_buffered_too() {
    if !wardkeep_kit::installed("curl") {
        return;
    }
    with_folder(async |folder| {
        let (up, web) = folder.up_with_one_worker("", "tmp").await;
        fs::write(folder.site.path("body"), content(300_000)).unwrap();
        let mut curl = tokio::process::Command::new("curl");
        curl.args([
            "-s",
            "--noproxy",
            "*",
            "--http2-prior-knowledge",
            "--limit-rate",
            "100k",
            "--data-binary",
            "@body",
        ]);
        let sent = curl.arg(format!("http://{}/store", web.0)).current_dir(folder.site.dir.path()).output();

        let (sent, ()) = tokio::join!(sent, until(|| !folder.spools(&up).is_empty()));
        assert_eq!(sent.unwrap().stdout, b"stored");
        assert!(fs::read(folder.site.path("received")).unwrap() == content(300_000));
    })
    .await;
}

#[tokio::test]
async fn an_upload_streams_if_buffering_is_off_or_there_is_no_room_for_it() {
    for (flags, temporary) in [("--no-buffering", "tmp"), ("", "web.py")] {
        with_folder(async |folder| {
            let (_up, web) = folder.up_with_one_worker(flags, temporary).await;
            let body = content(1 << 20);
            let upload = begin_upload(&web, &body, 100_000).await;
            until(|| fs::exists(folder.site.path("receiving")).unwrap()).await;
            folder.finish_upload(upload, &body, 100_000).await;
        })
        .await;
    }
}

#[tokio::test]
async fn an_upload_streams_if_it_is_too_long_or_has_no_length() {
    with_folder(async |folder| {
        let (_up, web) = folder.up_with_one_worker("", "tmp").await;
        for framing in ["Content-Length: 200000000\n\nabc", "Transfer-Encoding: chunked\n\n3\nabc\n"] {
            let _upload = Raw::open(&web.0, &format!("POST /store HTTP/1.1\nHost: a\n{framing}")).await;
            until(|| fs::remove_file(folder.site.path("receiving")).is_ok()).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_slow_download_frees_the_worker_and_arrives_whole() {
    with_folder(async |folder| {
        let (up, web) = folder.up_with_one_worker("", "tmp").await;
        let body = content(LARGE);
        fs::write(folder.site.path("large"), &body).unwrap();
        let mut download = Raw::open(&web.0, "GET /file?large HTTP/1.1\nHost: a\n\n").await;
        download.read_to("\r\n\r\n").await;
        until(|| fs::exists(folder.site.path("sent")).unwrap()).await;
        web.ok("GET /pid").await;

        let mut received = vec![0; LARGE];
        download.0.read_exact(&mut received).await.unwrap();
        assert!(received == body);
        until(|| folder.spools(&up).is_empty()).await;
        download.send("GET /pid HTTP/1.1\nHost: a\nConnection: close\n\n").await;
        assert_eq!(download.reply().await.status, 200);
        folder.requests("", 3).await;
        folder.requests("--failed", 0).await;
    })
    .await;
}
