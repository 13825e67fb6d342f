//! Writes an account's changes to its own passwords, keys and tokens to the catalog, with the account as the actor.
//!
//! The caller has verified the credentials and the policy. The state machine checks again which fields an account
//! may change.

use argosy_events::{Event, ReasonCode, Requester};
use argosy_model::catalog::{Actor, Kind, ObjectKey, Rejection, Transaction, inherit};
use argosy_node::{CommitError, NodeHandle};
use futures_util::future::BoxFuture;

use crate::{AccountWriteError, AccountWriter, CredentialChange, limits};

async fn propose_change(node: &NodeHandle, change: CredentialChange) -> Result<u64, AccountWriteError> {
    let name = change.account.clone().into();
    let key = ObjectKey::new(Kind::Account, &change.account);
    let mut transaction = Transaction::update(change.account, change.revision, change.spec.into());
    if change.keeps_links {
        transaction.keep_credentials.insert(key);
    }

    let proposal = node
        .propose(transaction)
        .by(Actor::Account { name }, Some(change.peer.ip()));
    let committed = proposal.commit(limits::SELF_SERVICE_TIMEOUT).await;
    committed.map_err(|error| match error {
        CommitError::Rejected(Rejection::PreconditionFailed { .. }) => AccountWriteError::Stale,
        CommitError::Rejected(rejection) => AccountWriteError::Rejected(rejection.to_string()),
        error => AccountWriteError::Unknown(error.to_string()),
    })
}

async fn propose_and_record(node: &NodeHandle, change: CredentialChange) -> Result<(), AccountWriteError> {
    let account = change.account.clone();
    let id = node.view().accounts.get(&account).map(|account| account.id);
    let peer = change.peer;
    let protocol = change.protocol;
    let action = change.action;
    let subject = change.subject.clone();

    match propose_change(node, change).await {
        Ok(revision) => node.journal.record_for(
            id,
            Event::CredentialChanged {
                groups: inherit::group_names(&node.view(), node.view().accounts.get(&account)),
                account,
                peer,
                protocol,
                change: action,
                subject,
                provider: None,
                revision: Some(revision),
            },
        ),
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
            node.journal.record(match error {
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

impl AccountWriter for NodeHandle {
    fn write(&self, change: CredentialChange) -> BoxFuture<'_, Result<(), AccountWriteError>> {
        let node = self.clone();
        Box::pin(async move {
            // A client disconnect does not undo the change, so run in a separate task to record the event regardless.
            let task = tokio::spawn(async move { propose_and_record(&node, change).await });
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
    use std::time::Duration;

    use argosy_catalog::Catalog;
    use argosy_events::Journal;
    use argosy_model::catalog::Account;
    use argosy_model::clock::Clock;
    use argosy_model::ids::Name;
    use argosy_node::testing::FakeCluster;
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn records_outcome_after_client_disconnects() {
        let events = tempfile::tempdir().unwrap();
        let mut writer = FakeCluster::new(Catalog::default()).handle(Clock::system());
        writer.journal = Journal::open(events.path(), "n", Clock::system()).unwrap();
        // The account does not exist, so the change is rejected.
        let change = CredentialChange {
            keeps_links: false,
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
    }
}
