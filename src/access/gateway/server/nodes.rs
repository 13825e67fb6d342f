//! The connected nodes, and the choice of one for each client.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

use argosy_model::ids::Name;
use argosy_net::Tunnel;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::limits::{ANSWER_TIMEOUT, OFFER_TIMEOUT, SEARCH_INTERVAL, SILENCE, STANDBY_DELAY};
use crate::wire::{Config, Destination, FromGateway, Heartbeat, Offer};

/// Identifies a control connection.
pub(super) type LinkId = u64;

/// Maximum number of answers to one offer that wait to be read.
const MAX_ANSWERS: usize = 16;

struct Node {
    name: String,
    sender: mpsc::Sender<FromGateway>,
    config: Option<Arc<Config>>,
    heartbeat: Heartbeat,
    connected_at: Instant,
    heard_at: Instant,
    /// For each service, how far the node is behind its share of clients.
    credit: HashMap<Name, i64>,
}

impl Node {
    /// Returns `None` if the node takes no clients. Only the nodes with the lowest rank get any.
    fn rank(&self) -> Option<u8> {
        let is_standby = self.heartbeat.weight == 0;
        if !self.heartbeat.ready || is_standby && self.connected_at.elapsed() < STANDBY_DELAY {
            return None;
        }
        Some(2 * u8::from(self.heard_at.elapsed() >= SILENCE) + u8::from(is_standby))
    }
}

enum Answer {
    Accepted(Box<Tunnel>),
    Declined(LinkId),
}

/// The nodes, and the clients that wait for one.
#[derive(Default)]
pub(super) struct Nodes(Mutex<Table>);

#[derive(Default)]
struct Table {
    nodes: BTreeMap<LinkId, Node>,
    offers: HashMap<u64, mpsc::Sender<Answer>>,
    last_id: u64,
}

impl Table {
    /// Chooses by smooth weighted round robin.
    fn choose(&mut self, service: &Name, excluded: &BTreeSet<LinkId>) -> Option<LinkId> {
        let nodes = self.nodes.iter_mut().filter(|(link, _)| !excluded.contains(link));
        let mut ranked = Vec::from_iter(nodes.filter_map(|(link, node)| Some((node.rank()?, *link, node))));
        let best = ranked.iter().map(|(rank, ..)| *rank).min()?;
        let mut total = 0;
        let mut credits = Vec::new();
        for (_, link, node) in ranked.iter_mut().filter(|(rank, ..)| *rank == best) {
            let weight = node.heartbeat.weight.max(1);
            let credit = node.credit.entry(service.clone()).or_default();
            *credit += i64::from(weight);
            total += i64::from(weight);
            credits.push((credit, *link));
        }
        let (credit, link) = credits.into_iter().max()?;
        *credit -= total;
        Some(link)
    }
}

/// Withdraws an offer when it is dropped.
struct Withdrawal<'a>(&'a Nodes, u64);

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        self.0.0.lock().offers.remove(&self.1);
    }
}

/// The nodes to which a client may be offered.
pub(super) enum Candidates<'a> {
    /// Any that is ready, for this service.
    Any(&'a Name),
    /// The one that has made this reservation of a passive port.
    Reserved(LinkId, u64),
}

impl Nodes {
    pub(super) fn add(&self, name: String, sender: mpsc::Sender<FromGateway>) -> LinkId {
        let node = Node {
            name,
            sender,
            config: None,
            heartbeat: Heartbeat::default(),
            connected_at: Instant::now(),
            heard_at: Instant::now(),
            credit: HashMap::new(),
        };
        let mut table = self.0.lock();
        table.last_id += 1;
        let link = table.last_id;
        table.nodes.insert(link, node);
        link
    }

    pub(super) fn remove(&self, link: LinkId) {
        self.0.lock().nodes.remove(&link);
    }

    pub(super) fn set_config(&self, link: LinkId, config: Config) {
        if let Some(node) = self.0.lock().nodes.get_mut(&link) {
            node.credit.retain(|service, _| config.services.contains_key(service));
            node.config = Some(Arc::new(config));
        }
    }

    pub(super) fn set_heartbeat(&self, link: LinkId, heartbeat: Heartbeat) {
        if let Some(node) = self.0.lock().nodes.get_mut(&link) {
            node.heartbeat = heartbeat;
            node.heard_at = Instant::now();
        }
    }

    /// Returns the latest configuration that a connected node has.
    pub(super) fn config(&self) -> Option<Arc<Config>> {
        let table = self.0.lock();
        let nodes = table.nodes.values().filter(|node| node.config.is_some());
        let latest = nodes.max_by_key(|node| (node.heartbeat.revision, node.heard_at.elapsed() < SILENCE))?;
        latest.config.clone()
    }

    /// Returns the number of nodes that respond and take clients.
    pub(super) fn count_ready(&self) -> u32 {
        let is_ready = |node: &Node| node.heartbeat.ready && node.heard_at.elapsed() < SILENCE;
        self.0.lock().nodes.values().map(|node| u32::from(is_ready(node))).sum()
    }

    /// Gives a tunnel to the client that waits for it.
    pub(super) fn accept(&self, id: u64, tunnel: Tunnel) {
        // Another node may have been faster. This one must not take the close for a client that has sent nothing.
        let _ = tunnel.tcp().set_zero_linger();
        self.answer(id, Answer::Accepted(Box::new(tunnel)));
    }

    pub(super) fn decline(&self, id: u64, link: LinkId) {
        self.answer(id, Answer::Declined(link));
    }

    fn answer(&self, id: u64, answer: Answer) {
        let waiting = self.0.lock().offers.get(&id).cloned();
        let _ = waiting.map(|waiting| waiting.try_send(answer));
    }

    /// Offers a client to one node after the other. Returns the tunnel of the first that takes it.
    pub(super) async fn offer(
        &self,
        candidates: Candidates<'_>,
        client: SocketAddr,
        local: SocketAddr,
    ) -> Option<Box<Tunnel>> {
        let (sender, mut answers) = mpsc::channel(MAX_ANSWERS);
        let id = {
            let mut table = self.0.lock();
            table.last_id += 1;
            let id = table.last_id;
            table.offers.insert(id, sender);
            id
        };
        let _withdrawal = Withdrawal(self, id);

        let to = match candidates {
            Candidates::Any(service) => Destination::Service(service.clone()),
            Candidates::Reserved(_, reservation) => Destination::Passive(reservation),
        };
        let offer = Offer { id, to, client, local };

        let search = async {
            let mut asked = BTreeSet::new();
            let mut declined = BTreeSet::new();
            loop {
                let wait = match self.send_offer(&candidates, &offer, &asked) {
                    Some(link) => {
                        asked.insert(link);
                        ANSWER_TIMEOUT
                    }
                    None => {
                        // A node declines while it opens its ports or is overloaded, so it gets the offer again.
                        asked = &asked - &std::mem::take(&mut declined);
                        SEARCH_INTERVAL
                    }
                };

                match timeout(wait, answers.recv()).await {
                    Ok(Some(Answer::Accepted(tunnel))) => return Some(tunnel),
                    Ok(Some(Answer::Declined(_))) if matches!(candidates, Candidates::Reserved(..)) => return None,
                    Ok(Some(Answer::Declined(link))) => drop(declined.insert(link)),
                    Ok(None) => return None,
                    Err(_) => {}
                }
            }
        };

        timeout(OFFER_TIMEOUT, search).await.ok()?
    }

    /// Sends an offer to the next node that has not been asked, and returns that node.
    fn send_offer(&self, candidates: &Candidates<'_>, offer: &Offer, asked: &BTreeSet<LinkId>) -> Option<LinkId> {
        let mut table = self.0.lock();
        let link = match candidates {
            Candidates::Any(service) => table.choose(service, asked)?,
            Candidates::Reserved(link, _) => Some(*link).filter(|link| !asked.contains(link))?,
        };
        let node = table.nodes.get(&link)?;
        node.sender.try_send(FromGateway::Offer(offer.clone())).ok()?;
        tracing::debug!(node = node.name, client = %offer.client, "offered a client");
        Some(link)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn clients_follow_weights_readiness_and_silence() {
        let nodes = Nodes::default();
        let service = Name::parse("sftp").unwrap();
        let links = ["a", "b", "standby"].map(|name| nodes.add(name.to_owned(), mpsc::channel(1).0));
        let beat = |node: usize, ready, weight| {
            nodes.set_heartbeat(
                links[node],
                Heartbeat {
                    revision: 1,
                    ready,
                    weight,
                },
            )
        };
        let shares = || {
            let chosen = Vec::from_iter((0..8).map(|_| nodes.0.lock().choose(&service, &BTreeSet::new())));
            links.map(|link| chosen.iter().filter(|chosen| **chosen == Some(link)).count())
        };
        beat(2, true, 0);
        assert_eq!(shares(), [0, 0, 0], "the others may still connect");
        tokio::time::advance(STANDBY_DELAY).await;
        for (ready, expected) in [
            ([true, true], [6, 2, 0]),
            ([false, true], [0, 8, 0]),
            ([false, false], [0, 0, 8]),
            ([true, false], [8, 0, 0]),
        ] {
            beat(0, ready[0], 3);
            beat(1, ready[1], 1);
            beat(2, true, 0);
            assert_eq!(shares(), expected);
        }
        tokio::time::advance(SILENCE).await;
        assert_eq!((shares(), nodes.count_ready()), ([8, 0, 0], 0));
        beat(2, true, 0);
        assert_eq!((shares(), nodes.count_ready()), ([0, 0, 8], 1));
    }
}
