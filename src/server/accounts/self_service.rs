//! Writes what accounts change of themselves into the catalog, in their own names: passwords, keys, tokens.
//!
//! Proofs and rules were judged by `auth`; what an account may change of itself, apply judges again.

use argosy_auth::{ChangeOwnAccount, NotWritten, OwnChange};
use argosy_cluster::{Cluster, RequestId};
use argosy_events::{Event, Journal};
use argosy_model::catalog::{
    Actor, Catalog, Command, Expected, Kind, ObjectKey, Outcome, Rejection, Spec, Transaction,
};
use argosy_model::clock::Clock;
use futures_util::future::BoxFuture;

use crate::server::limits;

/// The way from an account's wish into the catalog.
#[derive(Clone)]
pub struct OwnChanges {
    /// Where changes are proposed.
    pub cluster: Cluster<Catalog>,
    /// Dates them.
    pub clock: Clock,
    /// Where it is told what was changed.
    pub journal: Journal,
}

impl OwnChanges {
    async fn write(&self, change: OwnChange) -> Result<u64, NotWritten> {
        let account = ObjectKey {
            kind: Kind::Account,
            name: change.account.clone(),
        };
        let command = Command {
            actor: Actor::Account {
                name: change.account.clone(),
            },
            from: Some(change.peer.ip()),
            at: self.clock.now(),
            transaction: Transaction {
                expected: vec![(account, Expected::Revision(change.revision))],
                puts: vec![(change.account, Spec::Account(change.spec))],
                ..Transaction::default()
            },
        };
        let request =
            RequestId(argosy_admin::crypto::random::<16>().map_err(|error| NotWritten::Refused(error.to_string()))?);
        let unknown = |error: argosy_cluster::ProposeError| NotWritten::Unknown(error.to_string());
        let proposed = self
            .cluster
            .propose(request, command.encode(), limits::OWN_CHANGE_MAX)
            .await;
        let committed = proposed.map_err(unknown)?;
        // Who tries again must see what was in the way.
        let applied = self.cluster.applied(committed.revision, limits::OWN_CHANGE_MAX).await;
        applied.map_err(|error| NotWritten::Unknown(error.to_string()))?;
        match committed.outcome {
            Outcome::Applied => Ok(committed.revision),
            Outcome::Rejected(Rejection::Stale { .. }) => Err(NotWritten::Stale),
            Outcome::Rejected(refusal) => Err(NotWritten::Refused(refusal.to_string())),
        }
    }

    async fn write_and_tell(&self, change: OwnChange) -> Result<(), NotWritten> {
        let (account, peer, protocol) = (change.account.clone(), change.peer, change.protocol);
        let (what, subject) = (change.what, change.subject.clone());
        match self.write(change).await {
            Ok(revision) => self.journal.record(Event::CredentialChanged {
                account,
                peer,
                protocol,
                change: what,
                subject,
                revision,
            }),
            Err(NotWritten::Stale) => return Err(NotWritten::Stale),
            Err(failed) => {
                let (actor, from) = (format!("account {account}"), peer.to_string());
                let reason = failed.to_string();
                self.journal.record(match failed {
                    NotWritten::Unknown(_) => Event::ChangeOutcomeUnknown {
                        actor,
                        from,
                        protocol,
                        reason,
                    },
                    NotWritten::Stale | NotWritten::Refused(_) => Event::ChangeRejected {
                        actor,
                        from,
                        protocol,
                        reason,
                    },
                });
                return Err(failed);
            }
        }
        Ok(())
    }
}

impl ChangeOwnAccount for OwnChanges {
    fn change(&self, change: OwnChange) -> BoxFuture<'_, Result<(), NotWritten>> {
        let own = self.clone();
        Box::pin(async move {
            // A client that hangs up meanwhile does not take the change back, so it is told all the same.
            let written = tokio::spawn(async move { own.write_and_tell(change).await });
            let lost = |_| {
                Err(NotWritten::Unknown(
                    "it is not known whether the change was made".to_owned(),
                ))
            };
            written.await.unwrap_or_else(lost)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use argosy_admin::peers::{EnforcementReport, Peers};
    use argosy_cluster::{InitOptions, StartOptions};
    use argosy_model::catalog::Account;
    use argosy_model::ids::Name;
    use futures_util::FutureExt;

    use super::*;
    use crate::server::accounts::bans::{BanCoordinator, NodePeers};

    #[tokio::test(flavor = "multi_thread")]
    async fn what_became_of_a_change_is_told_though_its_client_has_hung_up() {
        let (data, events) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let journal = Journal::open(events.path(), "n", Clock::system()).unwrap();
        let folder = data.path().join("cluster");
        let options = InitOptions {
            folder: folder.clone(),
            name: "node-1".to_owned(),
            peer_address: ([127, 0, 0, 1], 7400).into(),
            passphrase: None,
        };
        Cluster::<Catalog>::init(&options).unwrap();
        let admin = Peers::new(Arc::default(), Arc::new(EnforcementReport::default));
        let peers = NodePeers::new(
            admin,
            BanCoordinator::new(Clock::system(), "n".to_owned()),
            journal.clone(),
            Clock::system(),
        );
        let options = StartOptions::new(folder, ([127, 0, 0, 1], 0).into());
        let cluster = Cluster::<Catalog>::start(options, peers).await.unwrap();
        let own = OwnChanges {
            cluster: cluster.clone(),
            clock: Clock::system(),
            journal,
        };
        // There is no such account: it is refused.
        let change = OwnChange {
            account: Name::parse("alice").unwrap(),
            spec: Account::default(),
            revision: 1,
            peer: ([192, 0, 2, 1], 50_000).into(),
            protocol: "https",
            what: "password-changed",
            subject: String::new(),
        };
        assert_eq!(own.change(change).now_or_never(), None);
        let file = std::fs::read_dir(events.path())
            .unwrap()
            .next()
            .unwrap()
            .unwrap()
            .path();
        let told = async {
            while !std::fs::read_to_string(&file).unwrap().contains("account alice") {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), told).await.unwrap();
        cluster.stop().await;
    }
}
