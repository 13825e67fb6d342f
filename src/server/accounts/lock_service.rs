//! Takes and gives back what accounts hold in the whole cluster for a while: locks, and the ends of web sessions; has
//! what is over forgotten.
//!
//! Whether a lock is in the way is judged in apply; what it forbids, by the protocol.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use argosy_cluster::{Cluster, ProposeError, RequestId};
use argosy_model::catalog::limits::HOLDINGS_MAX;
use argosy_model::catalog::{
    Actor, Catalog, Command, EphemeralOp, Lock, Outcome, Rejection, SignedOut, StoragePath, Transaction, ViewSource,
};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_service::locks::{EndedWebSessions, Locks, NotLocked};
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::bans;
use crate::server::limits;

/// The way from a client's wish into what the cluster holds.
pub struct LockService {
    /// Where changes are proposed.
    pub cluster: Cluster<Catalog>,
    /// What is held, as far as this node knows.
    pub views: ViewSource,
    /// Dates changes.
    pub clock: Clock,
    /// Ends that this node knows and the others may not.
    pub untold: PendingSignOuts,
    /// What accounts change at this moment.
    pub under_way: InFlight,
}

/// The changes that are under way, by account: one that takes and gives back locks without end slows down nobody else.
#[derive(Default)]
pub struct InFlight(Mutex<HashMap<Name, Arc<Semaphore>>>);

impl InFlight {
    /// Leave to make one more change for `account`, for as long as it is held; waits while there are
    /// [`limits::HOLDINGS_UNDER_WAY_MAX`].
    async fn turn(&self, account: &Name) -> Result<OwnedSemaphorePermit, NotLocked> {
        let turns = {
            let mut all = self.0.lock();
            // Whoever waits for one or has one holds it too.
            all.retain(|_, turns| Arc::strong_count(turns) > 1);
            let new = || Arc::new(Semaphore::new(limits::HOLDINGS_UNDER_WAY_MAX));
            all.entry(account.clone()).or_insert_with(new).clone()
        };
        match tokio::time::timeout(limits::HOLDING_MAX, turns.acquire_owned()).await {
            Ok(Ok(turn)) => Ok(turn),
            Ok(Err(_)) | Err(_) => Err(NotLocked::Unavailable(
                "the account changes too many locks at one time; try again later".to_owned(),
            )),
        }
    }
}

/// Web sessions that were ended here, until the cluster has taken that: without a quorum they are over on this node at
/// once, and on the others as soon as they can be told. A node that ends before forgets them. What the cluster refuses, as
/// that of an account that is disabled for now, stays over on this node.
#[derive(Default)]
pub struct PendingSignOuts(RwLock<BTreeMap<u128, Ended>>);

struct Ended {
    ended: SignedOut,
    /// The cluster was asked and did not take it: it is not asked again.
    refused: bool,
}

impl PendingSignOuts {
    fn has(&self, session: u128) -> bool {
        let all = self.0.read();
        all.contains_key(&session)
    }

    fn keep(&self, session: u128, ended: SignedOut) {
        let mut all = self.0.write();
        let own = all.values().filter(|other| other.ended.account == ended.account);
        if own.count() < limits::UNTOLD_PER_ACCOUNT_MAX && all.len() < limits::UNTOLD_MAX {
            let untold = Ended { ended, refused: false };
            all.insert(session, untold);
        }
    }

    /// The cluster has answered.
    fn answered(&self, session: u128, taken: bool) {
        let mut all = self.0.write();
        if taken {
            all.remove(&session);
        } else if let Some(ended) = all.get_mut(&session) {
            ended.refused = true;
        }
    }

    /// Those that the cluster is to be told of; what expired by `now` is forgotten.
    fn to_tell(&self, now: UnixMillis) -> Vec<(u128, SignedOut)> {
        let mut all = self.0.write();
        all.retain(|_, one| one.ended.until > now);
        let untold = all.iter().filter(|(_, one)| !one.refused);
        untold.map(|(session, one)| (*session, one.ended.clone())).collect()
    }
}

impl LockService {
    async fn change(&self, holding: EphemeralOp) -> Result<(), NotLocked> {
        let _turn = self.under_way.turn(holding.account()).await?;
        let command = Command {
            actor: Actor::Account {
                name: holding.account().clone(),
            },
            from: None,
            // What has ended by this is forgotten with the change, others' too.
            at: self.clock.surely(),
            transaction: Transaction {
                held: vec![holding],
                ..Transaction::default()
            },
        };
        let random = argosy_admin::crypto::random::<16>().map_err(|error| NotLocked::Unavailable(error.to_string()))?;
        let proposed = self
            .cluster
            .propose(RequestId(random), command.encode(), limits::HOLDING_MAX);
        let committed = proposed
            .await
            .map_err(|error: ProposeError| NotLocked::Unavailable(error.to_string()))?;
        // What follows on this node sees it.
        let applied = self.cluster.applied(committed.revision, limits::HOLDING_MAX).await;
        applied.map_err(|error| NotLocked::Unavailable(error.to_string()))?;
        match committed.outcome {
            Outcome::Applied => Ok(()),
            Outcome::Rejected(Rejection::Locked { token }) => {
                // It may have been released since it was in the way.
                let other = (self.views)().held.lock(token).cloned();
                Err(other.map_or(NotLocked::Gone, |lock| NotLocked::Held(Box::new(Lock::clone(&lock)))))
            }
            Outcome::Rejected(refusal) => Err(NotLocked::Refused(refusal.to_string())),
        }
    }

    /// Ends a web session on all nodes; one that the cluster cannot be told of now stays untold.
    async fn sign_out(&self, session: u128, ended: SignedOut) -> Result<(), NotLocked> {
        let done = self.change(EphemeralOp::SignOut { session, ended }).await;
        if !matches!(done, Err(NotLocked::Unavailable(_))) {
            self.untold.answered(session, done.is_ok());
        }
        done
    }

    async fn tell(&self) {
        for (session, ended) in self.untold.to_tell(self.clock.now()) {
            if let Err(NotLocked::Unavailable(_)) = self.sign_out(session, ended).await {
                return;
            }
        }
    }
}

impl Locks for LockService {
    fn held(&self, place: &StoragePath, below: bool) -> Vec<Arc<Lock>> {
        (self.views)().held.locks_on(place, below, self.clock.now())
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            // A node that is cut off goes on with what it has, and does not wait at each request.
            let cut_off = self.cluster.confirmed_age() > limits::CUT_OFF_AFTER;
            !cut_off && self.cluster.linearize(limits::CATCH_UP_MAX).await.is_ok()
        })
    }

    fn take(&self, lock: Lock) -> BoxFuture<'_, Result<(), NotLocked>> {
        Box::pin(self.change(EphemeralOp::Take(lock)))
    }

    fn renew(&self, token: u128, account: Name, until: UnixMillis) -> BoxFuture<'_, Result<(), NotLocked>> {
        Box::pin(self.change(EphemeralOp::Renew { token, account, until }))
    }

    fn release(&self, token: u128, account: Name) -> BoxFuture<'_, Result<(), NotLocked>> {
        Box::pin(self.change(EphemeralOp::Release { token, account }))
    }
}

impl EndedWebSessions for LockService {
    fn has(&self, session: u128) -> bool {
        self.untold.has(session) || (self.views)().held.is_signed_out(session)
    }

    fn end(&self, session: u128, account: Name, until: UnixMillis) -> BoxFuture<'_, Result<(), NotLocked>> {
        let ended = SignedOut { account, until };
        Box::pin(async move {
            let may = (self.views)().held.may_sign_out(&ended.account);
            may.map_err(|refusal| NotLocked::Refused(refusal.to_string()))?;
            self.untold.keep(session, ended.clone());
            self.sign_out(session, ended).await
        })
    }
}

/// Tells the cluster of web sessions that were ended while it took no change, until `stop` turns true.
pub async fn tell_ended(holdings: Arc<LockService>, mut stop: watch::Receiver<bool>) {
    loop {
        let telling = async {
            tokio::time::sleep(limits::TELL_EVERY).await;
            holdings.tell().await;
        };
        tokio::select! {
            () = telling => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
    }
}

/// Has what ended forgotten where there is much of it, while this node leads, until `stop` turns true. A change of what
/// is held does that too, but none is taken any more once what has ended takes all the room.
pub async fn forget_ended(cluster: Cluster<Catalog>, clock: Clock, node: String, mut stop: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(limits::ENDED_LOOK_EVERY) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        let now = clock.surely();
        let held = cluster.view().held.ended(now, HOLDINGS_MAX);
        if held.len() < HOLDINGS_MAX || cluster.status().role != "leader" {
            continue;
        }
        let transaction = Transaction {
            held,
            ..Transaction::default()
        };
        match bans::propose(&cluster, &node, now, transaction, limits::HOLDING_MAX).await {
            Ok((_, outcome)) => tracing::debug!(?outcome, "locks and web sessions that have ended were forgotten"),
            Err(reason) => tracing::warn!(%reason, "locks and web sessions that have ended are not forgotten yet"),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn ended(account: usize) -> SignedOut {
        SignedOut {
            account: Name::parse(&format!("a{account}")).unwrap(),
            until: UnixMillis(2),
        }
    }

    #[test]
    fn so_many_ends_are_kept_for_the_others_and_no_account_takes_all_the_room() {
        let untold = PendingSignOuts::default();
        let kept = || untold.to_tell(UnixMillis(1)).len();
        for session in 0..=limits::UNTOLD_PER_ACCOUNT_MAX {
            untold.keep(session as u128, ended(0));
        }
        assert_eq!(kept(), limits::UNTOLD_PER_ACCOUNT_MAX);
        for session in limits::UNTOLD_PER_ACCOUNT_MAX..limits::UNTOLD_MAX - 1 {
            let (ended, refused) = (ended(1), false);
            untold.0.write().insert(session as u128, Ended { ended, refused });
        }
        for session in [limits::UNTOLD_MAX, limits::UNTOLD_MAX + 1] {
            untold.keep(session as u128, ended(session));
        }
        assert_eq!(kept(), limits::UNTOLD_MAX);
    }

    #[tokio::test]
    async fn an_account_has_so_many_changes_under_way_and_others_do_not_wait_for_them() {
        let under_way = InFlight::default();
        let (alice, bob) = (Name::parse("alice").unwrap(), Name::parse("bob").unwrap());
        let mut turns = Vec::new();
        for _ in 0..limits::HOLDINGS_UNDER_WAY_MAX {
            turns.push(under_way.turn(&alice).await.unwrap());
        }
        assert!(under_way.turn(&alice).now_or_never().is_none());
        assert!(under_way.turn(&bob).now_or_never().is_some());
        turns.pop();
        assert!(under_way.turn(&alice).now_or_never().is_some());
        drop(turns);
        drop(under_way.turn(&bob).await);
        assert_eq!(under_way.0.lock().len(), 1, "who changes nothing is forgotten");
    }

    #[test]
    fn an_end_that_the_cluster_refuses_stays_one_on_this_node_until_the_cookie_expires() {
        let untold = PendingSignOuts::default();
        for (session, taken) in [(0, true), (1, false)] {
            untold.keep(session, ended(0));
            untold.answered(session, taken);
            assert_eq!(untold.has(session), !taken);
        }
        assert!(untold.to_tell(UnixMillis(1)).is_empty() && untold.has(1));
        assert!(untold.to_tell(UnixMillis(2)).is_empty() && !untold.has(1));
    }
}
