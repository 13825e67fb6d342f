//! The credentials that the servers of partners have refused, and when the cluster may try each again.

use std::time::Duration;

use argosy_state_machine::Change;
use argosy_util::backoff;
use argosy_util::error::Message;
use serde::{Deserialize, Serialize};

use super::alerts::Cause;
use super::{Row, Table};
use crate::clock::UnixMillis;
use crate::health::Unavailability;

/// Pause after the first refusal.
const SECOND_ATTEMPT_DELAY: Duration = Duration::from_secs(60);
/// Pause after the second refusal. Many servers lock the user at the third, so a person needs time to act.
const THIRD_ATTEMPT_DELAY: Duration = Duration::from_secs(6 * 3600);
/// The pause doubles up to this.
const MAX_DELAY: Duration = Duration::from_secs(24 * 3600);
/// The same pauses after a login that the server has broken off. Its fault may well be temporary.
const THIRD_UNCERTAIN_DELAY: Duration = Duration::from_secs(15 * 60);
const MAX_UNCERTAIN_DELAY: Duration = Duration::from_secs(3600);
/// A credential is forgotten if nothing has tried it for this long after its pause.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum number of credentials that are remembered.
const MAX_CREDENTIALS: usize = 20_000;

/// Whether a server has said that a credential is wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Certainty {
    /// It has.
    Certain,
    /// It has received the credential, and then closed the connection or reported a temporary failure.
    Uncertain,
}

/// The refusals of one credential since it was last accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedLogin {
    /// Their number.
    pub count: u32,
    /// Only a test tries the credential before this time.
    pub retry_at: UnixMillis,
    /// The latest refusal.
    pub reason: Message,
}

impl Row for RefusedLogin {
    /// A hash of the server and the credential, keyed with a secret of the cluster.
    type Key = String;
    const PREFIX: &str = "refused-login/";
}

impl RefusedLogin {
    /// Returns the state after the refusal with the number `count`, which starts at 1.
    pub fn new(count: u32, reason: Message, certainty: Certainty, at: UnixMillis) -> Self {
        let delay = match certainty {
            _ if count <= 1 => SECOND_ATTEMPT_DELAY,
            Certainty::Certain => backoff::delay(THIRD_ATTEMPT_DELAY, MAX_DELAY, count - 1),
            Certainty::Uncertain => backoff::delay(THIRD_UNCERTAIN_DELAY, MAX_UNCERTAIN_DELAY, count - 1),
        };
        Self {
            count,
            retry_at: at + delay,
            reason,
        }
    }
}

impl From<RefusedLogin> for Unavailability {
    fn from(refusal: RefusedLogin) -> Self {
        Self {
            cause: Cause::LoginRefused,
            detail: refusal.reason,
            retry_at: Some(refusal.retry_at),
        }
    }
}

/// Records what a server has answered to a credential.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoginOp {
    /// The key of the row.
    pub credential: String,
    /// `None` if the server has accepted it.
    pub refusal: Option<RefusedLogin>,
}

impl Table<RefusedLogin> {
    /// Applies `operation`, and forgets the credentials that are no longer in use.
    pub fn apply(&mut self, operation: &LoginOp, at: UnixMillis, changes: &mut Vec<Change>) {
        let credential = &operation.credential;
        let Some(refusal) = &operation.refusal else {
            changes.push(self.delete(credential));
            return;
        };

        // A report that arrives late must not shorten the pause.
        if self.get(credential).is_none_or(|known| known.count <= refusal.count) {
            changes.push(self.put(credential.clone(), refusal.clone()));
        }

        let mut rows = Vec::from_iter(self.iter().map(|(key, row)| (row.retry_at, key.clone())));
        rows.sort();
        for (retry_at, key) in rows {
            if self.len() <= MAX_CREDENTIALS && at <= retry_at + RETENTION {
                break;
            }
            changes.push(self.delete(&key));
        }
    }
}
