//! Writes an account's changes to its own passwords, keys and tokens to the catalog, with the account as the actor.
//!
//! `auth` has already verified the credentials and the policy. The state machine checks again which fields an account
//! may change.

use argosy_auth::{AccountWriteError, AccountWriter, CredentialChange};
use argosy_cluster::{Cluster, RequestId};
use argosy_events::{Event, Journal, ReasonCode, Requester};
use argosy_model::catalog::{
    Actor, Catalog, Command, Kind, ObjectKey, Outcome, Precondition, Rejection, Spec, Transaction, inherit,
};
use argosy_model::clock::Clock;
use futures_util::future::BoxFuture;

use crate::limits;

/// Proposes self-service credential changes to Raft and journals their outcome.
#[derive(Clone)]
pub struct SelfServiceWriter {
    /// The cluster to which changes are proposed.
    pub cluster: Cluster<Catalog>,
    /// Clock for timestamping changes.
    pub clock: Clock,
    /// Journal that records the outcome of each change.
    pub journal: Journal,
}

impl SelfServiceWriter {
    async fn propose_change(&self, change: CredentialChange) -> Result<u64, AccountWriteError> {
        let account = ObjectKey {
            kind: Kind::Account,
            name: change.account.clone(),
        };
        let command = Command {
            actor: Actor::Account {
                name: change.account.clone().into(),
            },
            from: Some(change.peer.ip()),
            at: self.clock.now(),
            transaction: Transaction {
                expected: vec![(account, Precondition::Revision(change.revision))],
                puts: vec![(change.account, Spec::Account(change.spec))],
                ..Transaction::default()
            },
        };
        let request =
            RequestId(argosy_crypto::random::<16>().map_err(|error| AccountWriteError::Rejected(error.to_string()))?);
        let outcome_unknown = |error: argosy_cluster::ProposeError| AccountWriteError::Unknown(error.to_string());
        let proposed = self
            .cluster
            .propose(request, command.encode(), limits::SELF_SERVICE_TIMEOUT)
            .await;
        let committed = proposed.map_err(outcome_unknown)?;
        // Wait until the entry is applied locally, so that a retry sees the conflicting change.
        let applied = self
            .cluster
            .applied(committed.revision, limits::SELF_SERVICE_TIMEOUT)
            .await;
        applied.map_err(|error| AccountWriteError::Unknown(error.to_string()))?;
        match committed.outcome {
            Outcome::Applied => Ok(committed.revision),
            Outcome::Rejected(Rejection::PreconditionFailed { .. }) => Err(AccountWriteError::Stale),
            Outcome::Rejected(rejection) => Err(AccountWriteError::Rejected(rejection.to_string())),
        }
    }

    async fn propose_and_record(&self, change: CredentialChange) -> Result<(), AccountWriteError> {
        let (account, peer, protocol) = (change.account.clone(), change.peer, change.protocol);
        let (action, subject) = (change.action, change.subject.clone());
        match self.propose_change(change).await {
            Ok(revision) => self.journal.record(Event::CredentialChanged {
                groups: inherit::group_names(&self.cluster.view(), self.cluster.view().accounts.get(&account)),
                account,
                peer,
                protocol,
                change: action,
                subject,
                revision,
            }),
            Err(AccountWriteError::Stale) => return Err(AccountWriteError::Stale),
            Err(error) => {
                let requester = Requester {
                    actor: format!("account {account}"),
                    account: Some(account),
                    peer: Some(peer),
                    protocol,
                    ..Requester::default()
                };
                let reason = error.to_string();
                self.journal.record(match error {
                    AccountWriteError::Unknown(_) => Event::ChangeOutcomeUnknown { requester, reason },
                    AccountWriteError::Stale | AccountWriteError::Rejected(_) => Event::ChangeRejected {
                        code: ReasonCode::Invalid,
                        requester,
                        reason,
                    },
                });
                return Err(error);
            }
        }
        Ok(())
    }
}

impl AccountWriter for SelfServiceWriter {
    fn write(&self, change: CredentialChange) -> BoxFuture<'_, Result<(), AccountWriteError>> {
        let writer = self.clone();
        Box::pin(async move {
            // A client disconnect does not undo the change, so run in a separate task to record the event regardless.
            let task = tokio::spawn(async move { writer.propose_and_record(change).await });
            let on_join_error = |_| {
                Err(AccountWriteError::Unknown(
                    "the outcome of the change is unknown".to_owned(),
                ))
            };
            task.await.unwrap_or_else(on_join_error)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use argosy_admin::peers::{EnforcementReport, PeerHandler};
    use argosy_cluster::{InitOptions, StartOptions};
    use argosy_model::catalog::Account;
    use argosy_model::ids::Name;
    use futures_util::FutureExt;

    use super::*;
    use crate::accounts::bans::{BanCoordinator, PeerDispatcher};

    #[tokio::test(flavor = "multi_thread")]
    async fn records_outcome_after_client_disconnects() {
        let (data, events) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let journal = Journal::open(events.path(), "n", Clock::system()).unwrap();
        let cluster_dir = data.path().join("cluster");
        let options = InitOptions {
            dir: cluster_dir.clone(),
            name: "node-1".to_owned(),
            peer_address: std::net::SocketAddr::from(([127, 0, 0, 1], 7400)).into(),
            passphrase: None,
        };
        Cluster::<Catalog>::init(&options).unwrap();
        let admin = PeerHandler::new(Arc::default(), Arc::new(EnforcementReport::default));
        let peers = PeerDispatcher::new(
            admin,
            BanCoordinator::new(Clock::system(), "n".to_owned()),
            journal.clone(),
            Clock::system(),
            Default::default(),
        );
        let options = StartOptions::new(cluster_dir, ([127, 0, 0, 1], 0).into());
        let cluster = Cluster::<Catalog>::start(options, peers).await.unwrap();
        let writer = SelfServiceWriter {
            cluster: cluster.clone(),
            clock: Clock::system(),
            journal,
        };
        // The account does not exist, so the change is rejected.
        let change = CredentialChange {
            account: Name::parse("alice").unwrap(),
            spec: Account::default(),
            revision: 1,
            peer: ([192, 0, 2, 1], 50_000).into(),
            protocol: "https",
            action: "password-changed",
            subject: String::new(),
        };
        assert_eq!(writer.write(change).now_or_never(), None);
        let is_recorded = || {
            let mut files = std::fs::read_dir(events.path()).unwrap();
            files.any(|file| {
                std::fs::read_to_string(file.unwrap().path())
                    .unwrap()
                    .contains("account alice")
            })
        };
        let recorded = async {
            while !is_recorded() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), recorded).await.unwrap();
        cluster.stop().await;
    }
}
