//! Divides an account's bandwidth limit among the nodes of the cluster.
//!
//! Each node measures its demand for every limited [`Flow`]. While a flow is active, the node asks the others for their
//! demands every [`EXCHANGE_INTERVAL`] and takes its max-min fair share of the limit. There is no coordinator.
//!
//! With `n` members, `1/n` of the limit is the *safe share*, which a node may always use. It does so until the others
//! have answered, and it leaves that much for each node that does not answer.

use std::collections::HashMap;
use std::time::Duration;

use argosy_model::identity::AccountId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Interval between a node's requests for the demands of the others.
pub const EXCHANGE_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for such a request.
pub const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of flows in a request. Further flows use the safe share.
const MAX_EXCHANGED_FLOWS: usize = 10_000;
/// Age at which the demands of the other nodes are no longer used.
const MAX_DEMAND_AGE: Duration = Duration::from_secs(3);
/// Time for which a flow stays active after its last bytes, and unsatisfied after a wait. It is longer than the
/// interval at which a waiting call checks its limit.
const HOLD_TIME: Duration = Duration::from_secs(2);
/// The demand of a flow that has had to wait, and would use any rate.
const UNSATISFIED: u64 = u64::MAX;

/// Direction of traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// From the client.
    Upload,
    /// To the client.
    Download,
}

/// The traffic of one account in one direction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Flow {
    /// The account whose limit applies.
    pub account: AccountId,
    /// The direction.
    pub direction: Direction,
}

/// This node's shares of the accounts' bandwidth limits. Rates and demands are in bytes per second.
#[derive(Debug, Default)]
pub struct BandwidthShares(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Number of other members.
    peers: usize,
    flows: HashMap<Flow, FlowState>,
}

#[derive(Debug)]
struct FlowState {
    /// The rate at `used_at`, as an exponential moving average with a time constant of one second.
    rate: f64,
    used_at: Instant,
    waited_at: Option<Instant>,
    /// The demands of the other nodes that answered, in ascending order, and when they arrived.
    peer_demands: Option<(Vec<u64>, Instant)>,
}

impl FlowState {
    fn rate(&self, now: Instant) -> f64 {
        self.rate * (-now.duration_since(self.used_at).as_secs_f64()).exp()
    }

    fn demand(&self, now: Instant) -> u64 {
        match self.waited_at {
            Some(at) if now.duration_since(at) < HOLD_TIME => UNSATISFIED,
            _ => self.rate(now) as u64,
        }
    }
}

impl BandwidthShares {
    /// Returns the part of `limit` that this node may use for `flow`. It is at least 1.
    pub fn share(&self, flow: &Flow, limit: u64, now: Instant) -> u64 {
        let state = self.0.lock();
        let demands = match state.flows.get(flow).and_then(|flow| flow.peer_demands.as_ref()) {
            Some((demands, at)) if now.duration_since(*at) < MAX_DEMAND_AGE => demands.as_slice(),
            _ => &[],
        };
        fair_share(limit, demands, state.peers.saturating_sub(demands.len()))
    }

    /// Records that the limit of `flow` has admitted a number of bytes or, with `None`, has made a call wait.
    pub fn record(&self, flow: &Flow, admitted: Option<u64>, now: Instant) {
        let mut state = self.0.lock();
        let flow = state.flows.entry(flow.clone()).or_insert(FlowState {
            rate: 0.0,
            used_at: now,
            waited_at: None,
            peer_demands: None,
        });
        flow.rate = flow.rate(now) + admitted.unwrap_or(0) as f64;
        flow.used_at = now;
        if admitted.is_none() {
            flow.waited_at = Some(now);
        }
    }

    /// Returns this node's demand for each of `flows`.
    pub fn demands(&self, flows: &[Flow], now: Instant) -> Vec<u64> {
        let state = self.0.lock();
        let demand = |flow| state.flows.get(flow).map_or(0, |flow| flow.demand(now));
        flows.iter().map(demand).collect()
    }

    /// Sets the number of other members, forgets idle flows, and returns the flows to ask the others about.
    pub fn start_exchange(&self, peers: usize, now: Instant) -> Vec<Flow> {
        let mut state = self.0.lock();
        state.peers = peers;
        state
            .flows
            .retain(|_, flow| now.duration_since(flow.used_at) < HOLD_TIME);
        state.flows.keys().take(MAX_EXCHANGED_FLOWS).cloned().collect()
    }

    /// Stores the `answers` of the nodes that responded. Each is that node's [`demands`](Self::demands) for `flows`.
    pub fn finish_exchange(&self, flows: &[Flow], answers: &[Vec<u64>], now: Instant) {
        let mut state = self.0.lock();
        for (index, flow) in flows.iter().enumerate() {
            if let Some(flow) = state.flows.get_mut(flow) {
                let mut demands: Vec<u64> = answers.iter().filter_map(|answer| answer.get(index).copied()).collect();
                demands.sort_unstable();
                flow.peer_demands = Some((demands, now));
            }
        }
    }
}

/// Returns the max-min fair share of `limit` for a node that would use any rate. `demands` are those of the other nodes,
/// in ascending order, and `unknown` is the number of further nodes, each of which keeps the safe share.
fn fair_share(limit: u64, demands: &[u64], unknown: usize) -> u64 {
    let mut nodes = demands.len() as u64 + 1;
    let unknown = unknown as u64;
    let mut remaining = limit - limit / (nodes + unknown) * unknown;
    for &demand in demands {
        if demand >= remaining / nodes {
            break;
        }
        remaining -= demand;
        nodes -= 1;
    }
    (remaining / nodes).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_max_min_fair() {
        let cases: [(u64, &[u64], usize, u64); 11] = [
            (900, &[], 0, 900),
            (900, &[0, 0], 0, 900),
            (900, &[0, UNSATISFIED], 0, 450),
            (900, &[UNSATISFIED, UNSATISFIED], 0, 300),
            (900, &[100, UNSATISFIED], 0, 400),
            (900, &[100, 350], 0, 450),
            (900, &[], 2, 300),
            (900, &[0], 1, 600),
            (900, &[UNSATISFIED], 1, 300),
            (1, &[UNSATISFIED], 0, 1),
            (u64::MAX, &[0], 1, u64::MAX / 3 * 2),
        ];
        for (limit, demands, unknown, expected) in cases {
            assert_eq!(fair_share(limit, demands, unknown), expected, "{demands:?} {unknown}");
        }
    }

    #[test]
    fn shares_follow_demand_and_partitions() {
        const LIMIT: u64 = 90_000;
        let flow = Flow {
            account: "alice".parse().unwrap(),
            direction: Direction::Upload,
        };
        let nodes = [(); 3].map(|()| BandwidthShares::default());
        let mut now = Instant::now();
        // Runs the nodes at the given rates, or waiting with `None`, and returns their shares in thousands.
        let mut run = |rounds: u32, rates: [Option<u64>; 3], partitions: [u8; 3]| {
            for _ in 0..rounds {
                now += EXCHANGE_INTERVAL;
                for (node, rate) in nodes.iter().zip(rates).filter(|(_, rate)| *rate != Some(0)) {
                    node.record(&flow, rate.map(|rate| rate / 4), now);
                }
                for (index, node) in nodes.iter().enumerate() {
                    let flows = node.start_exchange(2, now);
                    let peers = (0..3).filter(|peer| *peer != index && partitions[*peer] == partitions[index]);
                    let answers: Vec<_> = peers.map(|peer| nodes[peer].demands(&flows, now)).collect();
                    node.finish_exchange(&flows, &answers, now);
                }
            }
            nodes.each_ref().map(|node| node.share(&flow, LIMIT, now) / 1000)
        };
        // An idle node would start with the safe share.
        assert_eq!(run(1, [None, Some(0), Some(0)], [0; 3]), [90, 30, 30]);
        assert_eq!(run(1, [None, None, Some(0)], [0; 3]), [45, 45, 30]);
        assert_eq!(run(20, [None, None, Some(8_000)], [0; 3])[..2], [40, 40]);
        assert_eq!(run(8, [None, Some(0), None], [0, 0, 1]), [60, 30, 30]);
        assert_eq!(run(9, [None, Some(0), Some(0)], [0; 3]), [90, 30, 30]);
        assert_eq!(nodes[0].share(&flow, LIMIT, now + MAX_DEMAND_AGE), LIMIT / 3);
        assert!(nodes[0].start_exchange(2, now + HOLD_TIME).is_empty());
    }
}
