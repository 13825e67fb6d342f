//! Fallback network for hosts without namespaces. Every node listens on a loopback address, and other nodes reach it
//! through a proxy, whose address is the one in the cluster membership.
//!
//! All nodes connect from the same address, so the proxy identifies the connecting node by looking up the socket's
//! owner in `/proc`. A proxy differs from a real network in three ways: a connection to a partitioned node is accepted
//! and then stays silent; a lost packet is a delay or occasionally a broken connection; and packets are never
//! reordered.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};
use parking_lot::{Mutex, MutexGuard};

use super::net::LinkFault;
use crate::limits::{
    CONNECT_TIMEOUT, MAX_PROXY_CHUNKS, PEER_PORT, PROXY_CHUNK_BYTES, PROXY_POLL_INTERVAL, RETRANSMIT_DELAY,
};

/// Percentage of lost packets that break the connection.
const DISCONNECT_PERCENT: u64 = 3;

/// Loopback addresses and proxies of a run.
#[derive(Default)]
pub struct Loopback {
    links: Arc<Links>,
    proxied_nodes: Mutex<BTreeSet<usize>>,
}

#[derive(Default)]
struct Links {
    /// One-way latency of every connection, with or without a fault.
    latency: Duration,
    faults: Mutex<BTreeMap<(usize, usize), LinkFault>>,
    /// Number of times that traffic hit a link fault.
    hits: AtomicU64,
    processes: Mutex<BTreeMap<usize, u32>>,
    stopped: AtomicBool,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Returns a loopback address for a node. The third octet derives from the process ID, to keep concurrent harnesses
/// apart.
fn loopback_address(second_octet: u8, index: usize) -> Ipv4Addr {
    let third_octet = u8::try_from(std::process::id() % 250).unwrap_or(1);
    Ipv4Addr::new(127, second_octet, third_octet, u8::try_from(index + 1).unwrap_or(1))
}

impl Loopback {
    /// Creates a network that delays all traffic between nodes by `latency` in each direction.
    pub fn with_latency(latency: Duration) -> Self {
        let links = Links {
            latency,
            ..Links::default()
        };
        Self {
            links: Arc::new(links),
            proxied_nodes: Mutex::default(),
        }
    }

    /// Returns the address of node `index` itself.
    pub fn address(&self, index: usize) -> Ipv4Addr {
        loopback_address(87, index)
    }

    /// Returns the address on which node `index` listens for peers.
    pub fn listen_address(&self, index: usize) -> SocketAddr {
        (self.address(index), PEER_PORT).into()
    }

    /// Returns the address of the node's proxy, which its peers connect to.
    pub fn proxy_address(&self, index: usize) -> SocketAddr {
        (loopback_address(88, index), PEER_PORT).into()
    }

    /// Registers `pid` as the process of node `index` and starts the node's proxy unless it is already running.
    ///
    /// # Errors
    /// Fails if the proxy's address cannot be bound.
    pub fn register_process(&self, index: usize, pid: u32) -> Result<(), HarnessError> {
        locked(&self.links.processes).insert(index, pid);
        if !locked(&self.proxied_nodes).insert(index) {
            return Ok(());
        }
        let proxy_addr = self.proxy_address(index);
        let node_addr = self.listen_address(index);
        let bind_error = |error: std::io::Error| harness_error!("failed to bind the proxy to {proxy_addr}: {error}");
        let listener = TcpListener::bind(proxy_addr).map_err(bind_error)?;
        let links = self.links.clone();
        std::thread::spawn(move || {
            for (number, stream) in (0_u64..).zip(listener.incoming()) {
                if links.stopped.load(Ordering::Relaxed) {
                    return;
                }
                if let Ok(stream) = stream {
                    let links = links.clone();
                    std::thread::spawn(move || links.proxy_connection(stream, (index, node_addr), number));
                }
            }
        });
        Ok(())
    }

    /// Applies a fault to the traffic from node `from` to node `to`.
    pub fn set_link_fault(&self, from: usize, to: usize, fault: LinkFault) {
        locked(&self.links.faults).insert((from, to), fault);
    }

    /// Restores all links and returns the number of times that traffic hit a fault since the last call.
    pub fn heal(&self) -> u64 {
        locked(&self.links.faults).clear();
        self.links.hits.swap(0, Ordering::Relaxed)
    }
}

impl Drop for Loopback {
    fn drop(&mut self) {
        self.links.stopped.store(true, Ordering::Relaxed);
        self.heal();
        for index in locked(&self.proxied_nodes).iter() {
            // Wake the accept loop so that it sees the stop flag.
            drop(TcpStream::connect_timeout(&self.proxy_address(*index), CONNECT_TIMEOUT));
        }
    }
}

impl Links {
    fn fault(&self, link: (usize, usize)) -> Option<LinkFault> {
        locked(&self.faults).get(&link).copied()
    }

    /// Proxies one connection to node `to` until it closes.
    fn proxy_connection(self: &Arc<Self>, client: TcpStream, (to, node_addr): (usize, SocketAddr), number: u64) {
        let from = self.source_node(&client).unwrap_or(to);
        if !self.apply_fault((from, to), 0, &mut SimRng::new(number)) {
            return;
        }
        // The TCP handshake takes a round trip.
        std::thread::sleep(self.delay((from, to)) + self.delay((to, from)));
        // If the node is down and refuses the connection, the proxy closes the client's connection.
        let Ok(node) = TcpStream::connect_timeout(&node_addr, CONNECT_TIMEOUT) else {
            return;
        };
        let (Ok(client_reader), Ok(node_reader)) = (client.try_clone(), node.try_clone()) else {
            return;
        };
        drop((client.set_nodelay(true), node.set_nodelay(true)));
        let links = self.clone();
        let upstream = std::thread::spawn(move || links.pump(client_reader, node, (from, to), SimRng::new(number * 2)));
        self.pump(node_reader, client, (to, from), SimRng::new(number * 2 + 1));
        drop(upstream.join());
    }

    fn delay(&self, link: (usize, usize)) -> Duration {
        match self.fault(link) {
            Some(LinkFault::Delay(millis)) => self.latency + Duration::from_millis(millis),
            _ => self.latency,
        }
    }

    /// Forwards bytes in one direction until the connection closes.
    fn pump(&self, from: TcpStream, mut to: TcpStream, link: (usize, usize), mut rng: SimRng) {
        let (sender, chunks) = std::sync::mpsc::sync_channel(MAX_PROXY_CHUNKS);
        let mut reader = &from;
        std::thread::scope(|scope| {
            // Read on another thread, so that the delays of consecutive chunks overlap.
            scope.spawn(move || {
                let mut buffer = vec![0; PROXY_CHUNK_BYTES];
                loop {
                    let read = reader.read(&mut buffer).unwrap_or(0);
                    let chunk = (Instant::now() + self.delay(link), buffer[..read].to_vec());
                    if sender.send(chunk).is_err() || read == 0 {
                        return;
                    }
                }
            });

            for (due, bytes) in chunks {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                // EOF is subject to the link fault too.
                if !self.apply_fault(link, bytes.len(), &mut rng) {
                    drop((from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both)));
                    return;
                }
                if bytes.is_empty() || to.write_all(&bytes).is_err() {
                    drop((from.shutdown(Shutdown::Read), to.shutdown(Shutdown::Write)));
                    return;
                }
            }
        });
    }

    /// Blocks for as long as a cut, loss or throttle holds up a chunk of `bytes` bytes. Returns `false` if the fault breaks the
    /// connection.
    fn apply_fault(&self, link: (usize, usize), bytes: usize, rng: &mut SimRng) -> bool {
        if link.0 == link.1 {
            return true;
        }

        if self.fault(link).is_some() {
            self.hits.fetch_add(1, Ordering::Relaxed);
        }

        while self.fault(link) == Some(LinkFault::Cut) {
            std::thread::sleep(PROXY_POLL_INTERVAL);
        }

        match self.fault(link) {
            Some(LinkFault::Loss(percent)) => {
                // A retransmitted packet can be lost again, and the timeout doubles each time.
                let mut wait = RETRANSMIT_DELAY;
                while bytes > 0 && rng.below(100) < percent {
                    if rng.below(100) < DISCONNECT_PERCENT {
                        return false;
                    }
                    std::thread::sleep(wait);
                    wait *= 2;
                }
            }
            Some(LinkFault::Throttle(rate)) => {
                let seconds = bytes as f64 / rate.max(1) as f64;
                std::thread::sleep(Duration::from_secs_f64(seconds));
            }
            Some(LinkFault::Cut | LinkFault::Delay(_)) | None => {}
        }

        true
    }

    /// Returns the node whose process owns the other end of the connection, or `None` if that process is not a node.
    fn source_node(&self, stream: &TcpStream) -> Option<usize> {
        let (SocketAddr::V4(theirs), SocketAddr::V4(ours)) = (stream.peer_addr().ok()?, stream.local_addr().ok()?)
        else {
            return None;
        };
        let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
        let socket = format!("socket:[{}]", inode(&table, theirs, ours)?);
        let processes = locked(&self.processes).clone();
        let owns_socket = |pid: u32| {
            let handles = std::fs::read_dir(format!("/proc/{pid}/fd"))
                .into_iter()
                .flatten()
                .flatten();
            let mut targets = handles.filter_map(|handle| std::fs::read_link(handle.path()).ok());
            targets.any(|name| name.to_str() == Some(&socket))
        };
        processes
            .into_iter()
            .find(|(_, pid)| owns_socket(*pid))
            .map(|(index, _)| index)
    }
}

/// Looks up the inode of the socket with the given endpoints in the contents of `/proc/net/tcp`.
fn inode(table: &str, local: SocketAddrV4, remote: SocketAddrV4) -> Option<u64> {
    let format_addr =
        |addr: SocketAddrV4| format!("{:08X}:{:04X}", u32::from_le_bytes(addr.ip().octets()), addr.port());
    let local = format_addr(local);
    let remote = format_addr(remote);
    let mut lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let line =
        lines.find(|fields| fields.get(1) == Some(&local.as_str()) && fields.get(2) == Some(&remote.as_str()))?;
    line.get(9)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts an echo server as node `index` and connects to it through its proxy. This process acts as node 1.
    fn echo(index: usize) -> (Loopback, TcpStream) {
        let loopback = Loopback::default();
        let listener = TcpListener::bind(loopback.listen_address(index)).unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut from = stream.try_clone().unwrap();
                let mut to = stream;
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        });
        locked(&loopback.links.processes).insert(1, std::process::id());
        loopback.register_process(index, 0).unwrap();
        let stream = TcpStream::connect(loopback.proxy_address(index)).unwrap();
        (loopback, stream)
    }

    fn read_echo(stream: &mut TcpStream, timeout: Duration) -> Option<Vec<u8>> {
        stream.set_read_timeout(Some(timeout)).unwrap();
        let mut bytes = vec![0; 5];
        stream.read_exact(&mut bytes).ok().map(|()| bytes)
    }

    const SHORT: Duration = Duration::from_millis(300);
    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn cut_blocks_one_direction_until_healed() {
        for (index, link) in [(20, (1, 20)), (21, (21, 1))] {
            let (loopback, mut stream) = echo(index);
            stream.write_all(b"first").unwrap();
            assert_eq!(read_echo(&mut stream, LONG).unwrap(), b"first");
            loopback.set_link_fault(link.0, link.1, LinkFault::Cut);
            stream.write_all(b"other").unwrap();
            let sent = Instant::now();
            while loopback.links.hits.load(Ordering::Relaxed) == 0 {
                assert!(sent.elapsed() < LONG, "{link:?}: the data never reached the cut link");
                std::thread::sleep(PROXY_POLL_INTERVAL);
            }
            assert_eq!(read_echo(&mut stream, SHORT), None, "{link:?}");
            assert_ne!(loopback.heal(), 0, "{link:?}");
            assert_eq!(read_echo(&mut stream, LONG).unwrap(), b"other", "{link:?}");
        }
    }

    #[test]
    fn fault_on_other_link_has_no_effect() {
        let (loopback, mut stream) = echo(22);
        loopback.set_link_fault(2, 22, LinkFault::Cut);
        loopback.set_link_fault(22, 2, LinkFault::Cut);
        stream.write_all(b"first").unwrap();
        assert_eq!(read_echo(&mut stream, LONG).unwrap(), b"first");
        assert_eq!(loopback.heal(), 0);
    }

    #[test]
    fn throttled_link_limits_bandwidth() {
        let (loopback, mut stream) = echo(23);
        loopback.set_link_fault(1, 23, LinkFault::Throttle(10));
        let start = Instant::now();
        stream.write_all(b"first").unwrap();
        assert_eq!(read_echo(&mut stream, LONG).unwrap(), b"first");
        assert!(start.elapsed() >= Duration::from_millis(500), "{:?}", start.elapsed());
    }

    #[test]
    fn lost_packet_arrives_after_retransmit_delay() {
        let (loopback, mut stream) = echo(25);
        loopback.set_link_fault(1, 25, LinkFault::Loss(40));
        let start = Instant::now();
        // With the first connection's RNG seed, the third chunk is lost.
        for _ in 0..3 {
            stream.write_all(b"first").unwrap();
            assert_eq!(read_echo(&mut stream, LONG).unwrap(), b"first");
        }
        assert!(start.elapsed() >= RETRANSMIT_DELAY, "{:?}", start.elapsed());
    }

    #[test]
    fn delay_applies_in_both_directions() {
        let (loopback, mut stream) = echo(24);
        loopback.set_link_fault(1, 24, LinkFault::Delay(150));
        loopback.set_link_fault(24, 1, LinkFault::Delay(150));
        let start = Instant::now();
        stream.write_all(b"first").unwrap();
        assert_eq!(read_echo(&mut stream, LONG).unwrap(), b"first");
        assert!(start.elapsed() >= Duration::from_millis(300), "{:?}", start.elapsed());
    }

    #[test]
    fn finds_socket_inode_in_proc_net_tcp() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
                     0: 0100007F:9C40 0201587F:1CE9 01 00000000:00000000 00:00000000 00000000     0        0 4711 1 0 20 4 \
                     30 10 -1\n";
        let local = "127.0.0.1:40000".parse().unwrap();
        let remote = "127.88.1.2:7401".parse().unwrap();
        assert_eq!(inode(table, local, remote), Some(4711));
        assert_eq!(inode(table, remote, local), None);
    }
}
