//! A bridge with one network namespace and address per node. Link faults are nftables rules in the receiver's
//! namespace. Clients connect from the bridge.

use std::net::Ipv4Addr;

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use serde_json::Value;

use super::net::{LinkFault, run_command};

/// Burst size of a throttled link, in bytes.
const SLOW_BURST_BYTES: u64 = 32 * 1024;

/// Network namespaces of a run, deleted when dropped.
pub struct Namespaces {
    bridge: String,
    prefix: String,
    nodes: Vec<usize>,
    third_octet: u8,
}

impl Namespaces {
    /// Creates the bridge and assigns the host an address on it.
    ///
    /// # Errors
    /// Fails without root or without support for network namespaces.
    pub fn new() -> Result<Self, HarnessError> {
        remove_leftovers();
        let number = std::process::id() % 10_000;
        let net = Self {
            bridge: format!("argb{number}"),
            prefix: format!("arg{number}n"),
            nodes: Vec::new(),
            third_octet: u8::try_from(number % 250).unwrap_or(1),
        };
        run_command(&["ip", "link", "add", "name", &net.bridge, "type", "bridge"])?;
        // By default, a bridge takes the lowest MAC address of its ports. A node that has learned it before the next node is
        // added then cannot reach the host until its ARP entry expires.
        run_command(&["ip", "link", "set", &net.bridge, "address", "02:00:00:00:00:fe"])?;
        let address = format!("{}/24", net.host_address());
        run_command(&["ip", "address", "add", &address, "dev", &net.bridge])?;
        run_command(&["ip", "link", "set", &net.bridge, "up"])?;
        Ok(net)
    }

    /// Returns the address of node `index` (zero-based).
    pub fn address(&self, index: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, 87, self.third_octet, u8::try_from(index + 1).unwrap_or(1))
    }

    /// Returns the address of the host on the bridge.
    pub fn host_address(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 87, self.third_octet, 254)
    }

    /// Returns the name of the bridge.
    pub fn bridge(&self) -> &str {
        &self.bridge
    }

    /// Returns the name of the namespace of node `index`.
    pub fn namespace(&self, index: usize) -> String {
        format!("{}{index}", self.prefix)
    }

    /// Creates the namespace for another node.
    ///
    /// # Errors
    /// Fails if `ip` or `nft` fails.
    pub fn add_node(&mut self, index: usize) -> Result<(), HarnessError> {
        let namespace = self.namespace(index);
        let host_veth = format!("{}{index}v", self.prefix);
        run_command(&["ip", "netns", "add", &namespace])?;
        self.nodes.push(index);
        run_command(&[
            "ip", "link", "add", &host_veth, "type", "veth", "peer", "name", "eth0", "netns", &namespace,
        ])?;
        run_command(&["ip", "link", "set", &host_veth, "master", &self.bridge, "up"])?;
        let address = format!("{}/24", self.address(index));
        for args in [
            &["address", "add", &address, "dev", "eth0"][..],
            &["link", "set", "eth0", "up"],
            &["link", "set", "lo", "up"],
        ] {
            run_command(&[&["ip", "-n", &namespace], args].concat())?;
        }
        self.run_nft(index, "add table inet chaos")?;
        self.run_nft(index, "add chain inet chaos in { type filter hook input priority 0; }")
    }

    fn run_nft(&self, index: usize, rule: &str) -> Result<(), HarnessError> {
        run_command(&["ip", "netns", "exec", &self.namespace(index), "nft", rule]).map(drop)
    }

    /// Applies a fault to the traffic from node `from` to node `to`, and counts the packets that hit it.
    ///
    /// # Errors
    /// Fails if `nft` fails, or for a delay, which the packet filter does not support.
    pub fn set_link_fault(&self, from: usize, to: usize, fault: LinkFault) -> Result<(), HarnessError> {
        let action = match fault {
            LinkFault::Cut => "counter drop".to_owned(),
            LinkFault::Loss(percent) => format!("numgen random mod 100 < {percent} counter drop"),
            // Count every packet, because it depends on the load whether the rate limit is ever exceeded.
            LinkFault::Throttle(bytes) => {
                format!("counter limit rate over {bytes} bytes/second burst {SLOW_BURST_BYTES} bytes drop")
            }
            LinkFault::Delay(_) => {
                return Err(harness_error!("the packet filter cannot delay packets: use --loopback"));
            }
        };
        let from = self.address(from);
        self.run_nft(to, &format!("add rule inet chaos in ip saddr {from} {action}"))
    }

    /// Restores the links to every node, continuing after errors. Returns the number of packets that hit a fault since
    /// the last call.
    ///
    /// # Errors
    /// Returns the first error from `nft`.
    pub fn heal(&self) -> Result<u64, HarnessError> {
        let healed: Vec<_> = self.nodes.iter().map(|index| self.heal_node(*index)).collect();
        healed.into_iter().sum()
    }

    fn heal_node(&self, index: usize) -> Result<u64, HarnessError> {
        let namespace = self.namespace(index);
        let list = "list chain inet chaos in";
        let listing = run_command(&["ip", "netns", "exec", &namespace, "nft", "-j", list]);
        self.run_nft(index, "flush chain inet chaos in")?;
        count_packets(&listing?)
    }
}

/// Sums the packet counters in the `nft -j` listing of a chain.
fn count_packets(listing: &str) -> Result<u64, HarnessError> {
    let listing: Value = serde_json::from_str(listing).map_err(|error| harness_error!("`nft -j`: {error}"))?;
    let objects = listing["nftables"].as_array().into_iter().flatten();
    let statements = objects.filter_map(|item| item["rule"]["expr"].as_array()).flatten();
    Ok(statements.filter_map(|item| item["counter"]["packets"].as_u64()).sum())
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for index in &self.nodes {
            let namespace = self.namespace(*index);
            // Delete the link explicitly: the kernel destroys a namespace asynchronously, and the next run reuses the
            // link's name.
            drop(run_command(&["ip", "link", "delete", &format!("{namespace}v")]));
            drop(run_command(&["ip", "netns", "delete", &namespace]));
        }
        drop(run_command(&["ip", "link", "delete", &self.bridge]));
    }
}

/// Parses the harness number N from a namespace name `argNnM` or a bridge name `argbN`.
fn harness_number(name: &str) -> Option<u32> {
    let rest = name.strip_prefix("argb").or_else(|| name.strip_prefix("arg"))?;
    let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
    let suffix = rest.get(digits.len()..)?;
    (suffix.is_empty() || suffix.starts_with('n'))
        .then(|| digits.parse().ok())
        .flatten()
}

/// Returns the process IDs of all other running harnesses.
pub fn other_harnesses() -> Vec<u32> {
    let mut others = Vec::new();
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let name = std::fs::read_to_string(entry.path().join("comm")).unwrap_or_default();
        let pid: Option<u32> = entry.file_name().to_str().and_then(|text| text.parse().ok());
        let pid = pid.filter(|pid| *pid != std::process::id());
        if name.starts_with("argosy-chaos") || name.starts_with("argosy_chaos") {
            others.extend(pid);
        }
    }
    others
}

/// Deletes the namespaces and bridges that killed harnesses left behind.
fn remove_leftovers() {
    let mut running = other_harnesses();
    running.push(std::process::id());
    let is_leftover =
        |name: &&str| harness_number(name).is_some_and(|number| !running.iter().any(|pid| pid % 10_000 == number));
    let namespaces = run_command(&["ip", "netns", "list"]).unwrap_or_default();
    for namespace in namespaces
        .lines()
        .filter_map(|line| line.split_whitespace().next())
        .filter(is_leftover)
    {
        drop(run_command(&["ip", "netns", "delete", namespace]));
    }
    let links = run_command(&["ip", "-o", "link", "show", "type", "bridge"]).unwrap_or_default();
    let names = links.lines().filter_map(|line| line.split_whitespace().nth(1));
    for bridge in names.map(|name| name.trim_end_matches(':')).filter(is_leftover) {
        drop(run_command(&["ip", "link", "delete", bridge]));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn recognizes_only_harness_names() {
        for (name, expected) in [
            ("arg123n0", Some(123)),
            ("argb77", Some(77)),
            ("arg9n12", Some(9)),
            ("argosy", None),
            ("argb", None),
            ("arg12x", None),
            ("br0", None),
        ] {
            assert_eq!(harness_number(name), expected, "{name}");
        }
    }

    #[test]
    fn sums_packet_counters_of_chain() {
        let rule = |from: &str, count: u64| {
            let saddr = json!({"payload": {"protocol": "ip", "field": "saddr"}});
            let expr = json!([
                {"match": {"op": "==", "left": saddr, "right": from}},
                {"counter": {"packets": count, "bytes": count * 60}},
                {"drop": null},
            ]);
            json!({"rule": {"family": "inet", "table": "chaos", "chain": "in", "handle": 2, "expr": expr}})
        };
        let count_in = |rules: &[Value]| {
            let mut objects = vec![
                json!({"metainfo": {"json_schema_version": 1}}),
                json!({"chain": {"family": "inet", "table": "chaos", "name": "in", "handle": 1}}),
            ];
            objects.extend_from_slice(rules);
            count_packets(&json!({"nftables": objects}).to_string())
        };
        assert_eq!(count_in(&[]), Ok(0));
        assert_eq!(count_in(&[rule("10.87.1.1", 0)]), Ok(0));
        assert_eq!(count_in(&[rule("10.87.1.1", 3), rule("10.87.1.2", 4)]), Ok(7));
        assert!(count_packets("").is_err());
    }
}
