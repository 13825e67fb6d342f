//! Asks the nodes what they are doing on a storage, and gives orders to their gates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_cluster::NodeId;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::peers::{PeerRoute, PeerRouter};
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::gate::{FENCING_TIME, Order};
use crate::Vfs;

const ROUTE: PeerRoute<Question, Answer> = PeerRoute::new("storage-move");
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of uploads in an answer.
const MAX_LISTED_UPLOADS: usize = 5;

#[derive(Serialize, Deserialize)]
struct Question {
    storage: Name,
    order: Option<Order>,
}

/// What one node is doing on the storage.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Answer {
    /// The revision that it had applied before it looked.
    pub revision: u64,
    /// The oldest open uploads, each with its age.
    pub uploads: Vec<(String, Duration)>,
    /// Whether no upload is open, or has been a moment ago.
    pub is_drained: bool,
    /// If its gate is sealed and no change is running, the time since the last one.
    pub quiet_for: Option<Duration>,
    /// The members that it can reach.
    reaches: BTreeSet<NodeId>,
}

/// Answers the questions of the node that runs a move.
pub(crate) fn add_route(router: &mut PeerRouter, vfs: &Vfs) {
    router.add(
        ROUTE,
        vfs,
        |vfs, _, question| async move { Ok(answer(&vfs, &question)) },
    );
}

fn answer(vfs: &Vfs, Question { storage, order }: &Question) -> Answer {
    let inner = &vfs.inner;
    let view = (inner.view)();
    let Some(object) = view.storages.get(storage) else {
        return Answer::default();
    };

    let activity = inner.gates.of(object).activity(*order);
    let uploads = activity.uploads.iter().take(MAX_LISTED_UPLOADS);
    let peers = inner.hooks.node.iter().flat_map(|node| node.status().peers);
    Answer {
        revision: view.revision,
        uploads: Vec::from_iter(uploads.map(|upload| (upload.path.to_string(), upload.since.elapsed()))),
        is_drained: activity.is_drained,
        quiet_for: activity.quiet_for,
        reaches: BTreeSet::from_iter(peers.filter(|(_, link)| link.reachable).map(|(id, _)| id)),
    }
}

/// The answers to one question, by the names of the nodes.
#[derive(Default)]
pub(super) struct Answers {
    pub answered: BTreeMap<String, Answer>,
    /// The nodes that did not answer, and may still change files.
    pub silent: Vec<String>,
    /// Those that nobody has reached for so long that they cannot.
    pub fenced: Vec<String>,
}

impl Answers {
    /// Returns whether every node that can change files has applied `revision`, and passes `test`.
    pub fn all(&self, revision: u64, test: impl Fn(&Answer) -> bool) -> bool {
        let passes = |answer: &Answer| answer.revision >= revision && test(answer);
        self.silent.is_empty() && self.answered.values().all(passes)
    }
}

/// The members of the cluster, as one run of a move sees them.
pub(super) struct Members {
    node: NodeHandle,
    storage: Name,
    unreached_since: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Members {
    pub fn new(node: NodeHandle, storage: Name) -> Self {
        Self {
            node,
            storage,
            unreached_since: Mutex::default(),
        }
    }

    /// Asks all members. Each first gives its gate the `order`, if there is one.
    ///
    /// A node counts as fenced only if this has been called regularly since it was last reached.
    pub async fn ask(&self, order: Option<Order>) -> Answers {
        let storage = self.storage.clone();
        let question = &Question { storage, order };
        let status = &self.node.status();

        // A call to a node that is known to be down would only prolong the pause.
        let calls = status.members.iter().map(|(id, member)| async move {
            let answer = if status.peers.get(id).is_none_or(|link| link.reachable) {
                self.node.call(*id, ROUTE, question, PEER_TIMEOUT).await.ok()
            } else {
                None
            };
            (*id, member.name.clone(), answer)
        });
        let responses = join_all(calls).await;

        let answers = responses.iter().flat_map(|(_, _, answer)| answer);
        let reached = BTreeSet::from_iter(answers.flat_map(|answer| answer.reaches.clone()));

        let mut unreached_since = self.unreached_since.lock();
        let mut answers = Answers::default();
        for (id, name, answer) in responses {
            if answer.is_some() || reached.contains(&id) {
                unreached_since.remove(&id);
            } else {
                unreached_since.entry(id).or_insert_with(Instant::now);
            }

            let is_fenced = unreached_since.get(&id).is_some_and(|it| it.elapsed() >= FENCING_TIME);
            match answer {
                Some(answer) => {
                    answers.answered.insert(name, answer);
                }
                None if is_fenced => answers.fenced.push(name),
                None => answers.silent.push(name),
            }
        }
        answers
    }
}
