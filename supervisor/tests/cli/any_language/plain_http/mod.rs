//! HTTP services behind `wardkeep up` and the proxy. The program is `web.py`.

mod application;
mod deploys;
mod differential;
mod healing;
mod killed;
mod lifecycle;
mod observe;
mod readiness;
mod requests;
mod reverse_proxy;
mod routes;
mod sessions;
mod shortages;
mod slow_visitors;
mod tokens;
mod truth;
mod upgrades;

use std::fs;

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{
    up::{Folder, with_folder},
    *,
};

/// A connection of a caller, which sends bytes as they are.
struct Raw(TcpStream);

impl Raw {
    async fn open(address: &str, request: &str) -> Self {
        let mut raw = Self(TcpStream::connect(address).await.unwrap());
        raw.send(request).await;
        raw
    }

    async fn send(&mut self, text: &str) {
        self.0.write_all(text.replace('\n', "\r\n").as_bytes()).await.unwrap();
    }

    /// Reads up to this text, or until the connection is closed.
    async fn read_to(&mut self, end: &str) -> String {
        let mut read = Vec::new();
        while !read.ends_with(end.as_bytes())
            && let Ok(byte) = self.0.read_u8().await
        {
            read.push(byte);
        }
        String::from_utf8(read).unwrap()
    }

    async fn reply(mut self) -> Reply {
        let text = self.read_to("\0").await;
        let (head, body) = text.split_once("\r\n\r\n").expect(&text);
        Reply { status: head[9..12].parse().unwrap(), head: head.to_lowercase(), body: body.to_owned() }
    }
}

#[derive(Debug)]
struct Reply {
    status: u16,
    /// In lower case.
    head: String,
    body: String,
}

/// The address of a server.
struct Web(String);

impl Web {
    /// `request` is a verb and a target. Each line of `headers` has its newline.
    async fn ask_with(&self, request: &str, headers: &str) -> Reply {
        let host = if headers.contains("Host:") { "" } else { "Host: shop.test\n" };
        Raw::open(&self.0, &format!("{request} HTTP/1.1\n{host}Connection: close\n{headers}\n"))
            .await
            .reply()
            .await
    }

    async fn ask(&self, request: &str) -> Reply {
        self.ask_with(request, "").await
    }

    async fn ok(&self, request: &str) -> String {
        let reply = self.ask(request).await;
        assert_eq!(reply.status, 200, "{request}: {reply:?}");
        reply.body
    }

    /// Sends a request that waits for its hedge. The first may get none, because the proxy hears of a second copy a
    /// moment after the test does.
    async fn hedged(&self, request: &str) -> String {
        let body = self.ok(request).await;
        if body == "alone" { self.ok(request).await } else { body }
    }
}

/// Starts this command for `proxy`, and waits until it serves.
async fn start_proxy(command: &mut tokio::process::Command) -> (Process, Web) {
    let mut proxy = Process::start(command.stderr(Stdio::piped()));
    let web = Web(proxy.err.word_after("serving HTTP on ").await);
    (proxy, web)
}

impl Folder {
    fn web_ward(&self, name: &str, keys: &str) -> String {
        let command = format!("{} -B web.py", self.python);
        format!("[[ward]]\nname = '{name}'\ncommand = '{command}'\nserve = {{ protocol = 'http' }}\n{keys}\n")
    }

    /// The same for a program whose only copy may run twice.
    fn overlapping_ward(&self, name: &str, keys: &str) -> String {
        self.web_ward(name, keys).replacen("'http'", "'http', stop_first = false", 1)
    }

    /// Starts `up`, and waits until so many copies are ready.
    async fn up_web(&self, args: &str, copies: u64) -> (Process, Web) {
        fs::write(self.site.path("web.py"), include_str!("web.py")).unwrap();
        let mut command = self.command(format!("up --listen 127.0.0.1:0 {args}").trim());
        self.start_web(&mut command, copies).await
    }

    /// Starts this command for `up`, and waits until so many copies are ready.
    async fn start_web(&self, command: &mut tokio::process::Command, copies: u64) -> (Process, Web) {
        let mut up = Process::start(command.stdout(Stdio::piped()).stderr(Stdio::null()));
        let web = Web(up.out.word_after("http://").await);
        self.ready_copies(copies).await;
        (up, web)
    }

    /// Starts `web.py` as a server that is no ward.
    fn web_server(&self, address: &str) -> Process {
        let mut python = tokio::process::Command::new(&self.python);
        python.args(["-B", "web.py"]).env("PORT", address.rsplit(':').next().unwrap());
        Process::start(python.current_dir(self.site.dir.path()))
    }

    async fn web_proxy(&self, flags: &str, members: &[String]) -> (Process, Web) {
        let mut command = self.command(format!("proxy --protocol http --listen 127.0.0.1:0 {flags}").trim());
        command.args(members.iter().flat_map(|address| ["--member", address]));
        start_proxy(&mut command).await
    }

    /// Returns two servers and their proxy, when both get requests.
    async fn two_web_members(&self) -> (Vec<Process>, Process, Web) {
        self.site.write("web.py", include_str!("web.py"));
        let addresses = [Site::empty().address, Site::empty().address];
        let servers = Vec::from_iter(addresses.iter().map(|address| self.web_server(address)));
        let (proxy, web) = self.web_proxy("", &addresses).await;
        for server in &servers {
            while web.ask("POST /pid").await.body != server.pid().to_string() {}
        }
        (servers, proxy, web)
    }

    async fn ready_copies(&self, copies: u64) {
        let ready = |ward: &v1::Ward| u64::from(ward.copies.as_ref().map_or(0, |it| it.ready));
        self.site.until(|fleet| (fleet.wards.iter().map(ready).sum::<u64>() == copies).then_some(())).await;
    }

    async fn incarnation_of(&self, ward: &str) -> u64 {
        let shown: serde_json::Value = self.ok(&format!("ward show {ward} -o json")).await.parse().unwrap();
        shown["ward"]["incarnation"].as_u64().unwrap()
    }
}
