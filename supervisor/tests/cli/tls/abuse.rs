//! Peers that abuse a port with TLS. It treats them as a plaintext port does, with a certificate or without.

use std::{cell::Cell, fs, time::Duration};

use futures_util::future::join_all;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{interval, timeout},
};
use wardkeep_kit::frames::{CONTINUATION, END_HEADERS, HEADERS, PING, PREFACE, RST_STREAM, SETTINGS, frame};
use wardkeep_proto::tls::{Io, Server, Tls as _};
use wardkeep_tls::Credentials;

use super::support::{FLEET, Fleet, WHO, call, channel, who};
use crate::binary::within;

/// Servers wait for a silent peer for 20 s at most.
const CUT_OFF: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Attack {
    Silence,
    /// Begins a TLS record, and does not finish it.
    HalfHello,
    DrippingHeaders,
    /// CVE-2023-44487.
    RapidReset,
    /// CVE-2024-27316.
    EndlessHeaders,
    PingFlood,
    SettingsFlood,
    Garbage,
    GarbageFrames,
}

use Attack::*;

/// Opens a stream for a health check, and cancels it.
fn reset_request(stream: u32) -> Vec<u8> {
    // In HPACK: `POST`, `http`, the path and the content type.
    let block = b"\x83\x86\x04\x1c/grpc.health.v1.Health/Check\x0f\x10\x10application/grpc";
    [frame(HEADERS, END_HEADERS, stream, block), frame(RST_STREAM, 0, stream, &8_u32.to_be_bytes())].concat()
}

impl Attack {
    /// What it sends at once.
    fn bytes(self) -> Vec<u8> {
        let mut random = fastrand::Rng::with_seed(1);
        let noise = std::iter::repeat_with(move || random.u8(..)).take(64 << 10);
        let frames = match self {
            Silence => return Vec::new(),
            HalfHello => return vec![0x16, 3, 1, 2, 0, 1],
            Garbage => return noise.collect(),
            GarbageFrames => noise.collect(),
            DrippingHeaders => frame(HEADERS, 0, 1, &[0; 16_000])[..9].to_vec(),
            RapidReset => (0..20_000).flat_map(|n| reset_request(2 * n + 1)).collect(),
            EndlessHeaders => {
                let block = [&b"\x00\x01a\x78"[..], &[b'x'; 120]].concat().repeat(100);
                [frame(HEADERS, 0, 1, &block), frame(CONTINUATION, 0, 1, &block).repeat(100)].concat()
            }
            PingFlood => frame(PING, 0, 0, &[0; 8]).repeat(2_000),
            SettingsFlood => frame(SETTINGS, 0, 0, &[]).repeat(2_000),
        };
        [PREFACE, &frame(SETTINGS, 0, 0, &[]), &frames].concat()
    }

    /// Attacks until the server closes the connection. `tls`: it does a handshake first.
    async fn run(self, address: &str, tls: Option<&Credentials>) {
        let mut io: Box<dyn Io> = Box::new(TcpStream::connect(address).await.unwrap());
        if let Some(tls) = tls {
            io = tls.connect(io, Server::Host("127.0.0.1".into())).await.unwrap();
        }
        let (mut read, mut write) = tokio::io::split(io);
        let sending = async {
            write.write_all(&self.bytes()).await?;
            let mut drips = interval(Duration::from_millis(500));
            while write.flush().await.is_ok() && self == DrippingHeaders {
                drips.tick().await;
                write.write_all(&[0]).await?;
            }
            std::io::Result::Ok(())
        };
        let closed = async { while matches!(read.read(&mut [0; 4_096]).await, Ok(1..)) {} };
        tokio::select! {
            Err(_) = sending => {}
            () = closed => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_attack_is_cut_off_and_a_healthy_client_notices_nothing() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        let node = fleet.node("n", who()).await;
        let (eve, member) = (fleet.join("operator", "eve").await, fleet.join("client", "web").await);
        // A certificate of another authority counts as none.
        fleet.ok("other", "tls init --name 127.0.0.1").await;
        fs::copy(fleet.site.path("sup/ca.crt"), fleet.site.path("other/ca.crt")).unwrap();
        let stranger = fleet.credentials("other");
        let peers = [("plaintext", None), ("member", Some(&member)), ("stranger", Some(&stranger))];
        let ports =
            [("node", node.handle.local_addr().to_string()), ("supervisor", fleet.site.address.clone())];

        let mut attacks = Vec::new();
        for ((port, address), (peer, tls)) in ports.iter().flat_map(|port| peers.map(|peer| (port, peer))) {
            let loud = [RapidReset, EndlessHeaders, PingFlood, SettingsFlood, Garbage, GarbageFrames];
            let quiet = [[Silence; 30].as_slice(), &[HalfHello; 5], &[DrippingHeaders; 5]].concat();
            attacks.extend(quiet.into_iter().chain(loud).map(|attack| async move {
                let ended = timeout(CUT_OFF, attack.run(address, tls)).await;
                assert!(ended.is_ok(), "the {port} does not cut off {attack:?} of a {peer} peer");
            }));
        }
        let (open, answered) = ((channel(&eve, &node), fleet.channel("eve")), Cell::new(0));
        let healthy = async {
            let mut pace = interval(Duration::from_millis(200));
            loop {
                pace.tick().await;
                // Over connections that are open, and over new ones.
                for (to_node, to_supervisor) in [open.clone(), (channel(&eve, &node), fleet.channel("eve"))] {
                    assert_eq!(call::<String>(to_node, WHO, &[]).await.unwrap(), "operator/eve");
                    call::<()>(to_supervisor, FLEET, &[]).await.unwrap();
                }
                answered.set(answered.get() + 1);
            }
        };
        tokio::select! {
            _ = join_all(attacks) => {}
            () = healthy => {}
        }
        assert!(answered.get() >= 10, "the healthy client got only {} turns", answered.get());
    })
    .await;
}
