//! The CPU that each proxy spends on a request, and its memory for an idle WebSocket.

use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{sleep, timeout},
};

use crate::{
    proxies::{
        Result, Rig, addresses,
        hop::{self, resident_mib},
        server::Conduct,
        way::{Setup, Way},
    },
    report::{Goal, Report, Row, Spread, Table, number},
};

const WAYS: [Way; 6] = [Way::Proxy, Way::Up, Way::HaProxy, Way::Nginx, Way::Caddy, Way::Traefik];

/// The goal for the CPU at each of [`hop::LOADS`].
const MAX_TIMES_NGINX: [f64; 3] = [1.5, 2.0, 2.0];

const SOCKETS: u64 = 10_000;
const MAX_KIB: f64 = 40.0;

const UPGRADE: &[u8] =
    b"GET /socket HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";

pub(super) fn measure(rig: &Rig, report: &mut Report) -> Result<()> {
    // The proxies and the servers inherit this.
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files, files)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut cpu =
        runtime.block_on(hop::table(rig, &WAYS, Conduct { is_http: true, ..Conduct::default() }))?;
    cpu.name = "HTTP: CPU for a request".into();
    cpu.about = "A client keeps requests in flight to three hyper servers, which send each one back at once: a `GET` with 100 bytes, \
        or a `POST` with 1 MB. The proxies take turns of a second. `wardkeep up` is a proxy, a node and a supervisor."
        .into();
    for (column, name) in cpu.columns[..hop::LOADS.len()].iter().enumerate() {
        let ratio = |peer: Way| cpu.median(Way::Proxy.name(), column) / cpu.median(peer.name(), column);
        let [caddy, traefik, nginx] = [Way::Caddy, Way::Traefik, Way::Nginx].map(ratio);
        let most = MAX_TIMES_NGINX[column];
        let what = format!(
            "{}, the proxy uses less CPU than Caddy ({caddy:.2}) and Traefik ({traefik:.2}), and at most {most} times that of nginx ({nginx:.2})",
            name.trim_start_matches("µs ")
        );
        report.goals.push(Goal { what, met: caddy < 1.0 && traefik < 1.0 && nginx <= most });
    }
    // Each needs two files in a proxy.
    let sockets = runtime.block_on(websockets(rig, SOCKETS.min(files.saturating_sub(400) / 2)))?;
    for way in [Way::Proxy, Way::Up] {
        let kib = sockets.median(way.name(), 0);
        let what = format!("an idle WebSocket takes at most {MAX_KIB} KiB in *{}*: {kib:.1}", way.name());
        report.goals.push(Goal { what, met: kib <= MAX_KIB });
    }
    report.tables.extend([cpu, sockets]);
    Ok(())
}

async fn websockets(rig: &Rig, many: u64) -> Result<Table> {
    let mut rows = Vec::new();
    for way in rig.chosen(&WAYS, |way| way.name()).into_iter().filter(|way| way.version().is_some()) {
        let (dir, conduct) = (tempfile::tempdir()?, Conduct { is_http: true, ..Conduct::default() });
        let servers = (0..3).map(|_| conduct.start(rig)).collect::<Result<Vec<_>>>()?;
        let (members, conducts) = (addresses(&servers), [conduct]);
        let setup = Setup::new(&members, &conducts, dir.path());
        let (_, proxies) = way.open(rig, &setup).await?;
        let (before, mut open) = (resident_mib(&proxies[0])?, Vec::new());
        for number in 0..many {
            let opened = timeout(Duration::from_secs(10), websocket(&proxies[0].address)).await;
            let opened = opened.unwrap_or_else(|late| Err(late.into()));
            open.push(opened.map_err(|why| format!("WebSocket {number} through {}: {why}", way.name()))?);
        }
        sleep(Duration::from_secs(3)).await;
        let kib = (resident_mib(&proxies[0])? - before) * 1024.0 / many as f64;
        for socket in &mut open {
            echo(socket).await.map_err(|why| format!("{} has closed a WebSocket: {why}", way.name()))?;
        }
        eprintln!("  {:20} {kib:.1} KiB for a WebSocket", way.name());
        rows.push(Row {
            name: way.name().to_owned(),
            cells: vec![Spread::of([kib])],
            ratio: None,
            also: Vec::new(),
        });
    }
    Ok(Table {
        name: "HTTP: idle WebSockets".into(),
        about: format!(
            "The growth of resident memory with {} connections, each after one message. That is {}, or as many as the limit on open \
            files allows. The kernel's buffers are not counted.",
            number(many as f64),
            number(SOCKETS as f64)
        ),
        columns: vec!["memory of each in KiB".into()],
        baseline: String::new(),
        also: Vec::new(),
        rows,
    })
}

async fn websocket(address: &str) -> Result<TcpStream> {
    let (mut socket, mut head) = (TcpStream::connect(address).await?, Vec::new());
    socket.write_all(UPGRADE).await?;
    while !head.ends_with(b"\r\n\r\n") && socket.read_buf(&mut head).await? > 0 {}
    if !head.starts_with(b"HTTP/1.1 101") {
        return Err(String::from_utf8_lossy(&head).into());
    }
    echo(&mut socket).await?;
    Ok(socket)
}

async fn echo(socket: &mut TcpStream) -> Result<()> {
    let mut message = *b"\x81\x05hello";
    socket.write_all(&message).await?;
    socket.read_exact(&mut message).await?;
    Ok(())
}
