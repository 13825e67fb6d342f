//! What an empty node asks its peers, and what it concludes. Performs no I/O.
//!
//! An empty node joins as soon as one peer is a member of a cluster. It creates a cluster only if its address sorts first,
//! and every other peer has been seen empty twice: in a query, and when it votes. All peers were therefore empty at one
//! moment. A peer that does not answer may have data, so a majority is not enough.
//!
//! Each disk votes for one disk only. So if a machine is replaced while it still runs, only one of the two can create a
//! cluster.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::envelope::wire::framed;
use crate::{NodeId, PeerAddress};

/// A random value that identifies an empty data directory.
pub(super) type DiskId = [u8; 16];

/// A request of an empty node. Only holders of the bootstrap secret can send one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum RequestV1 {
    /// Asks whether the peer has data, and whether its cluster has a member with this name or address.
    Query { name: String, address: PeerAddress },
    /// Asks the disk `voter` to let `founder` create the cluster.
    Vote { voter: DiskId, founder: DiskId },
    /// Asks for a join token, after the removal of `former`. An ID is never reused, so a late request removes no other node.
    Admit { former: Option<NodeId> },
}

/// The answer to a [`RequestV1`].
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum ReplyV1 {
    Empty {
        disk: DiskId,
        address: PeerAddress,
        peers: Vec<PeerAddress>,
    },
    Member {
        cluster: [u8; 16],
        former: Option<NodeId>,
    },
    Voted,
    Token(String),
    Refused(String),
}

/// What an empty node stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BallotV1 {
    pub disk: DiskId,
    pub founder: Option<DiskId>,
}

framed! {
    120 "bootstrap request" RequestV1,
    121 "bootstrap reply" ReplyV1,
    122 "bootstrap vote" BallotV1,
}

/// What an empty node must do.
pub enum Decision {
    /// Create a cluster.
    Init,
    /// Join with this token.
    Join(String),
}

/// An empty node.
pub(super) struct Applicant {
    pub name: String,
    pub address: PeerAddress,
    /// Sorted, and without duplicates.
    pub peers: Vec<PeerAddress>,
}

impl Applicant {
    /// Answers another empty node. A change of `ballot` must be durable before the reply is sent.
    pub fn answer(&self, ballot: &mut BallotV1, request: &RequestV1) -> ReplyV1 {
        match request {
            RequestV1::Query { .. } => ReplyV1::Empty {
                disk: ballot.disk,
                address: self.address.clone(),
                peers: self.peers.clone(),
            },
            RequestV1::Vote { voter, founder } if *voter == ballot.disk => {
                if ballot.founder.get_or_insert(*founder) == founder {
                    return ReplyV1::Voted;
                }
                ReplyV1::Refused(
                    "it has let an earlier machine with this address create the cluster; start that machine, or, if \
                     it is gone, delete the data directories of the other nodes, which are still empty"
                        .to_owned(),
                )
            }
            RequestV1::Vote { .. } | RequestV1::Admit { .. } => ReplyV1::Refused("it was replaced".to_owned()),
        }
    }

    /// Asks all peers once. Returns what to do, or what this node is waiting for.
    pub async fn decide<F>(&self, disk: DiskId, ask: impl Fn(PeerAddress, RequestV1) -> F) -> Result<Decision, String>
    where
        F: Future<Output = Result<ReplyV1, String>>,
    {
        let others = Vec::from_iter(self.peers.iter().filter(|peer| **peer != self.address));
        let query = RequestV1::Query {
            name: self.name.clone(),
            address: self.address.clone(),
        };
        let replies = join_all(others.iter().map(|peer| ask((*peer).clone(), query.clone()))).await;

        let mut members = Vec::new();
        let mut clusters = BTreeSet::new();
        let mut voters = Vec::new();
        let mut problems = Vec::new();
        for (peer, reply) in others.into_iter().zip(replies) {
            match reply {
                Ok(ReplyV1::Member { cluster, former }) => {
                    clusters.insert(cluster);
                    members.push((peer, former));
                }
                Ok(ReplyV1::Empty { address, .. }) if address != *peer => {
                    problems.push(format!("{peer}: its own peer address is {address}"));
                }
                Ok(ReplyV1::Empty { peers, .. }) if peers != self.peers => {
                    let peers = Vec::from_iter(peers.iter().map(ToString::to_string)).join(",");
                    problems.push(format!("{peer}: it has a different list of peers, {peers}"));
                }
                Ok(ReplyV1::Empty { disk, .. }) => voters.push((peer, disk)),
                other => problems.push(describe(peer, other)),
            }
        }

        if clusters.len() > 1 {
            return Err("the peers belong to different clusters; correct the list of peers".to_owned());
        }

        if !members.is_empty() {
            let mut refusals = Vec::new();
            for (peer, former) in members {
                match ask(peer.clone(), RequestV1::Admit { former }).await {
                    Ok(ReplyV1::Token(token)) => return Ok(Decision::Join(token)),
                    other => refusals.push(describe(peer, other)),
                }
            }
            return Err(format!(
                "a cluster exists, but does not admit this node yet: {}",
                refusals.join("; ")
            ));
        }

        if !problems.is_empty() {
            let problems = problems.join("; ");
            return Err(format!(
                "no member answers, and a new cluster needs all peers: {problems}"
            ));
        }

        if let Some(first) = self.peers.first().filter(|first| **first != self.address) {
            return Err(format!("all peers are empty, and {first} is to create the cluster"));
        }

        for (peer, voter) in voters {
            match ask(peer.clone(), RequestV1::Vote { voter, founder: disk }).await {
                Ok(ReplyV1::Voted) => {}
                other => return Err(format!("cannot create a cluster: {}", describe(peer, other))),
            }
        }

        Ok(Decision::Init)
    }
}

fn describe(peer: &PeerAddress, reply: Result<ReplyV1, String>) -> String {
    match reply {
        Ok(ReplyV1::Refused(reason)) => format!("{peer}: {reason}"),
        Ok(_) => format!("{peer}: unexpected reply"),
        Err(error) => error,
    }
}
