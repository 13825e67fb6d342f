//! Removes expired temporary credentials from the catalog. They are rejected from their expiry on, whether or not this
//! has happened.

use argosy_model::catalog::{Kind, ObjectKey, Precondition, Spec, Transaction, View};
use argosy_model::clock::UnixMillis;
use argosy_node::NodeHandle;

use crate::limits;

/// Cleans up every [`limits::CREDENTIAL_CLEANUP_INTERVAL`] while this node is the leader.
pub async fn run(node: NodeHandle) {
    loop {
        tokio::time::sleep(limits::CREDENTIAL_CLEANUP_INTERVAL).await;
        if !node.is_confirmed_leader() {
            continue;
        }
        let transaction = removal(&node.view(), node.clock.now());
        if !transaction.puts.is_empty()
            && let Err(error) = node.propose(transaction).commit(limits::SELF_SERVICE_TIMEOUT).await
        {
            tracing::debug!(%error, "failed to remove expired temporary credentials; will retry");
        }
    }
}

/// Returns the changes to at most [`limits::MAX_CLEANUP_ACCOUNTS`] accounts.
fn removal(view: &View, now: UnixMillis) -> Transaction {
    let mut transaction = Transaction::default();

    let accounts = view.accounts.with_temporary_credentials();
    let accounts = accounts.filter(|account| {
        account
            .spec
            .temporary_credentials
            .iter()
            .any(|credential| credential.expires_at <= now)
    });

    for account in accounts.take(limits::MAX_CLEANUP_ACCOUNTS) {
        let mut spec = account.spec.clone();
        spec.temporary_credentials
            .retain(|credential| credential.expires_at > now);
        let key = ObjectKey {
            kind: Kind::Account,
            name: account.name.clone(),
        };
        transaction
            .expected
            .push((key, Precondition::Revision(account.revision)));
        transaction.puts.push((account.name.clone(), Spec::Account(spec)));
    }

    transaction
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use argosy_model::catalog::{Account, Object};
    use argosy_model::ids::Name;
    use serde_json::json;

    use super::*;

    #[test]
    fn removes_only_expired_credentials() {
        let credential = |year: u32| {
            let time = format!("{year}-01-01T00:00:00Z");
            let scope = json!({ "access": "all", "folder": "/" });
            json!({ "name": format!("c{year}"), "key": "k", "scope": scope, "created_at": time, "expires_at": time })
        };
        let account = |years: &[u32]| -> Account {
            let credentials: Vec<_> = years.iter().copied().map(credential).collect();
            serde_json::from_value(json!({ "temporary_credentials": credentials })).unwrap()
        };
        let mut view = View::default();
        for (name, years) in [("a", &[2001, 2003][..]), ("b", &[2003]), ("c", &[])] {
            let name = Name::parse(name).unwrap();
            let object = Object {
                name: name.clone(),
                spec: account(years),
                revision: 7,
                id: Default::default(),
                changed_by: "test".into(),
                changed_at: UnixMillis(0),
            };
            view.accounts.insert(name, Arc::new(object));
        }
        let transaction = removal(&view, UnixMillis::from_rfc3339("2002-01-01T00:00:00Z").unwrap());
        assert_eq!(
            transaction.puts,
            [(Name::parse("a").unwrap(), Spec::Account(account(&[2003])))]
        );
        assert_eq!(transaction.expected[0].1, Precondition::Revision(7));
    }
}
