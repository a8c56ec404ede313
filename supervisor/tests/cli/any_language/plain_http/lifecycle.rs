//! Changes to wardkeep itself while it serves.

use super::{healing::under_load, *};

impl Folder {
    /// Those of the ward `app`, the oldest first.
    pub(super) async fn pids(&self) -> Vec<u32> {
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

/// Starts wardkeep with this socket, as systemd would.
fn activated(folder: &Folder, socket: &std::net::TcpListener, line: &str) -> Process {
    let wardkeep = folder.command(line);
    let wardkeep = wardkeep.as_std();
    let mut shell = tokio::process::Command::new("sh");
    shell
        .args(["-c", r#"LISTEN_PID=$$ LISTEN_FDS=1 exec "$0" "$@" 3<&2 2>&1"#])
        .arg(wardkeep.get_program())
        .args(wardkeep.get_args());
    shell
        .envs(wardkeep.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .current_dir(folder.site.dir.path());
    Process::start(
        shell.stderr(std::os::fd::OwnedFd::from(socket.try_clone().unwrap())).stdout(Stdio::piped()),
    )
}

#[tokio::test]
async fn callers_wait_in_the_socket_of_systemd_through_a_crash_and_a_slow_start() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", ""));
        folder.site.write("web.py", include_str!("web.py"));
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let web = Web(socket.local_addr().unwrap().to_string());
        let up = activated(folder, &socket, "up --http-listen off");
        let copy = web.ok("POST /pid").await;
        folder.ok("upgrade").await;
        assert_eq!(web.ok("POST /pid").await, copy);
        up.killed().await;
        until(|| !lives(copy.parse().unwrap())).await;

        let waiting = Raw::open(&web.0, "POST /pid HTTP/1.1\nHost: a\nConnection: close\n\n").await;
        folder.site.write("web.py", &format!("import time; time.sleep(6)\n{}", include_str!("web.py")));
        let _up = activated(folder, &socket, "up --http-listen off");
        assert_eq!(waiting.reply().await.status, 200);

        let front = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let _proxy = activated(folder, &front, &format!("proxy --protocol http --member {}", web.0));
        Web(front.local_addr().unwrap().to_string()).ok("POST /pid").await;
        let public = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
        activated(folder, &public, &format!("proxy --member {}", web.0))
            .out
            .says("other machines could reach")
            .await;
    })
    .await;
}

#[tokio::test]
async fn with_the_socket_of_systemd_a_stop_waits_for_a_write_but_not_for_a_stream() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", ""));
        folder.site.write("web.py", include_str!("web.py"));
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let web = Web(socket.local_addr().unwrap().to_string());
        let mut up = activated(folder, &socket, "up --http-listen off");
        let mut stream = Raw::open(&web.0, "GET /events?go HTTP/1.1\nHost: a\n\n").await;
        stream.read_to("first").await;
        let write = Raw::open(&web.0, "POST /save?8 HTTP/1.1\nHost: a\nConnection: close\n\n").await;
        until(|| fs::exists(folder.site.path("saving")).unwrap()).await;

        up.signal(nix::sys::signal::Signal::SIGTERM);
        assert_eq!(write.reply().await.status, 200);
        // The whole grace would be 30 s.
        wardkeep_kit::within_time(Duration::from_secs(20), stream.read_to("\0")).await;
        assert!(up.ended().await.success());
    })
    .await;
}

#[tokio::test]
async fn a_command_in_the_folder_of_a_stopped_project_reaches_no_other() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", ""));
        folder.up_web("", 1).await.0.killed().await;
        folder.shows("ward ls", "is not up; start it with `wardkeep up`").await;
        let (code, text) = folder.run("ward stop app -y").await;
        assert!(code != 0 && text.contains("is not up"), "{text}");
    })
    .await;
}
