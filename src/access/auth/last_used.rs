//! Periodically records in the catalog which accounts were used on this node, so that every node can report the last
//! login and detect inactive accounts. An account is recorded at most once a day.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_model::catalog::limits::MAX_USAGE_REPORT_ACCOUNTS;
use argosy_model::catalog::{Transaction, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::supervisor::{StopSignal, next_round};
use argosy_session::Registry;

use crate::limits;

const MILLIS_PER_DAY: i64 = 24 * 3600 * 1000;

/// Reports every [`limits::USAGE_REPORT_INTERVAL`], and a final time when `stop` is set, because no other node knows
/// about the usage since the last report.
///
/// Accounts from a failed report are included in the next one.
pub async fn run(node: NodeHandle, registry: Arc<Registry>, mut stop: StopSignal) {
    loop {
        let is_last = !next_round(&mut stop, limits::USAGE_REPORT_INTERVAL).await;
        if is_last && !node.status().quorum {
            return;
        }

        let timeout = if is_last {
            limits::FINAL_USAGE_REPORT_TIMEOUT
        } else {
            limits::USAGE_REPORT_TIMEOUT
        };

        let now = node.clock.now();
        let (day, unreported) = unreported_accounts(&node.view(), registry.take_used(), now);
        for batch in unreported.chunks(MAX_USAGE_REPORT_ACCOUNTS) {
            let transaction = Transaction {
                last_used: batch.iter().map(|account| (account.clone(), day)).collect(),
                ..Transaction::default()
            };
            if let Err(reason) = node.propose(transaction).commit(timeout).await {
                tracing::debug!(%reason, accounts = batch.len(), "failed to report account usage; will retry");
                registry.mark_used(batch.iter().cloned());
            }
        }

        if is_last {
            return;
        }
    }
}

/// Returns the day of `now`, counted from the Unix epoch, and the accounts in `used` whose use on that day is not yet
/// in `view`.
fn unreported_accounts(view: &View, used: BTreeSet<Name>, now: UnixMillis) -> (u32, Vec<Name>) {
    let day = u32::try_from(now.0.div_euclid(MILLIS_PER_DAY)).unwrap_or(0);
    let is_unreported = |account: &Name| view.last_used.get(account).is_none_or(|last_used| last_used.0 < day);
    (day, used.into_iter().filter(is_unreported).collect())
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::tables::LastUse;

    use super::*;

    #[test]
    fn reports_only_accounts_not_yet_recorded_today() {
        let name = |text: &str| Name::parse(text).unwrap();
        let mut view = View::default();
        view.last_used.put(name("alice"), LastUse(20_000));
        view.last_used.put(name("bob"), LastUse(19_999));
        let used = ["alice", "bob", "carol"].map(name).into();
        let now = UnixMillis(20_000 * MILLIS_PER_DAY + 5);
        assert_eq!(
            unreported_accounts(&view, used, now),
            (20_000, vec![name("bob"), name("carol")])
        );
    }
}
