//! Allocates a loopback address to each node and client, so that tests share neither ports nor per-address counters.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering};

static NEXT_CLUSTER: AtomicUsize = AtomicUsize::new(0);
static NEXT_CLIENT: AtomicUsize = AtomicUsize::new(0);

/// Each cluster takes four consecutive values of the last octet.
const CLUSTERS_PER_BLOCK: usize = 60;
const CLIENTS_PER_BLOCK: usize = 250;
/// The starts of ranges of 32 values of the second octet. A process has four /24 blocks in each, selected by its PID.
const CLUSTER_RANGES: [u8; 2] = [16, 192];
const CLIENT_RANGES: [u8; 5] = [64, 96, 128, 160, 224];

fn address(ranges: &[u8], block: usize, host: usize) -> Ipv4Addr {
    let base = ranges.get(block / 4).expect("too many addresses in one test process");
    let offset = std::process::id() as usize % 2048 * 4 + block % 4;
    Ipv4Addr::new(127, base + (offset / 256) as u8, offset as u8, host as u8 + 1)
}

/// Allocates four consecutive addresses for the nodes of a new cluster.
pub fn allocate_cluster() -> [Ipv4Addr; 4] {
    let number = NEXT_CLUSTER.fetch_add(1, Ordering::Relaxed);
    let block = number / CLUSTERS_PER_BLOCK;
    let first = number % CLUSTERS_PER_BLOCK * 4;
    [0, 1, 2, 3].map(|node| address(&CLUSTER_RANGES, block, first + node))
}

/// Allocates an address that no other client uses, so that per-address limits apply to this client only.
pub fn allocate_client() -> Ipv4Addr {
    let number = NEXT_CLIENT.fetch_add(1, Ordering::Relaxed);
    address(&CLIENT_RANGES, number / CLIENTS_PER_BLOCK, number % CLIENTS_PER_BLOCK)
}
