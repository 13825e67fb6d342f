//! An account gives itself a new password: proves the old one, keeps the rules, and has it written into the catalog.
//!
//! How the question is put to the peer is left to the protocols, how the catalog is changed to the node.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_model::catalog::{Account, Object, OwnCredential};
use argosy_model::ids::Name;
use argosy_session::{Credential, Principal};
use futures_util::future::BoxFuture;
use zeroize::Zeroizing;

use super::limits::OWN_CHANGES_MAX;
use super::pool::Answer;
use super::{AuthError, Authenticator, Joined, password, password_policy};

/// What a right password is worth.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordOutcome {
    /// It lets in.
    SignedIn(Principal),
    /// It lets in nowhere until it is changed by [`Authenticator::change_password`].
    MustChange {
        /// Who it is, for a login that needs a second proof. No session may begin from it.
        principal: Principal,
        /// Why, as a clause; may be shown to the peer.
        reason: String,
    },
}

/// Why a password was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotChanged {
    /// The old one does not prove anything; for the journal, not for the peer.
    #[error(transparent)]
    Refused(AuthError),
    /// The new one breaks these rules, each a clause that may be shown to the peer; it can try another.
    #[error("the new password {}", .0.join("; it "))]
    Rules(Vec<String>),
    /// It could not be tried, or it is not known whether it was done; for the journal.
    #[error("{0}")]
    Unavailable(String),
}

/// What a password comes with when it is to be changed.
#[derive(Debug, Clone, Copy)]
pub struct Beside<'a> {
    /// What the connection has proven before.
    pub before: Option<&'a Principal>,
    /// Through which service it came.
    pub service: &'a Name,
    /// From where.
    pub peer: SocketAddr,
    /// In which protocol, for the journal.
    pub protocol: &'static str,
}

/// What is to be written into the catalog in the account's own name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnChange {
    /// Whose.
    pub account: Name,
    /// The account as it is to be; nothing but its credentials differs.
    pub spec: Account,
    /// The revision that it was made from.
    pub revision: u64,
    /// From where it was asked.
    pub peer: SocketAddr,
    /// In which protocol, for the journal.
    pub protocol: &'static str,
    /// What is changed, for the journal: `password-changed`, `key-added`.
    pub what: &'static str,
    /// Which key or token, for the journal.
    pub subject: String,
}

/// Why an account's change of itself was not written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotWritten {
    /// The account was changed since it was read: read it again.
    #[error("the account was changed meanwhile")]
    Stale,
    /// It was refused; why.
    #[error("{0}")]
    Refused(String),
    /// It is not known whether it was.
    #[error("{0}")]
    Unknown(String),
}

/// Writes what an account changes of itself into the catalog. The node implements it, and so do tests.
pub trait ChangeOwnAccount: Send + Sync {
    /// Proposes the change; answers once it is committed and applied on this node.
    fn change(&self, change: OwnChange) -> BoxFuture<'_, Result<(), NotWritten>>;
}

impl Authenticator {
    /// Whether `proof` of a password, with what the connection has proven `before`, is all that its account must prove:
    /// only then may the password be changed. Who knows one of two proofs must not come by the other.
    pub fn may_change(&self, proof: &Principal, also: &Beside<'_>) -> Result<(), AuthError> {
        match self.join(also.before, proof.clone(), also.service, also.peer.ip())? {
            Joined::Enough(_) => Ok(()),
            Joined::Partly(..) => Err(AuthError::PasswordChangeNeedsKey),
        }
    }

    /// Gives the account a new password in exchange for the old one, which is proven again, and for whatever else the
    /// account must prove. The principal has the new one for its credential; a session begins from it as from any
    /// other, registered and then judged.
    pub async fn change_password(
        &self,
        claimed: &str,
        old: Zeroizing<String>,
        new: Zeroizing<String>,
        also: Beside<'_>,
    ) -> Result<Principal, NotChanged> {
        let from = also.peer.ip();
        let proven = self.prove_password(claimed, old, also.service, from).await;
        let (PasswordOutcome::SignedIn(principal) | PasswordOutcome::MustChange { principal, .. }) =
            proven.map_err(NotChanged::Refused)?;
        self.may_change(&principal, &also).map_err(NotChanged::Refused)?;
        let unavailable = |reason: &str| NotChanged::Unavailable(reason.to_owned());
        let port = self.inner.changes.get();
        let port = port.ok_or_else(|| unavailable("passwords cannot be changed here"))?;
        let view = (self.inner.views)();
        let account = view
            .account(principal.account.as_str())
            .ok_or_else(|| unavailable("the account was deleted meanwhile"))?;
        if Some(&principal.credential) != present_credential(&account).as_ref() {
            return Err(unavailable("the password was changed meanwhile"));
        }
        let kept = &view.settings().passwords;
        let is_over = account
            .spec
            .password_state
            .is_over(kept.max_age, self.inner.clock.now());
        if account.spec.locked_credentials.contains(&OwnCredential::Password) && !is_over {
            let complaint = "is not taken: only an administrator changes the password of this account";
            return Err(NotChanged::Rules(vec![complaint.to_owned()]));
        }
        self.check_new(&account, kept, &new, from).await?;
        // It takes a place in the history, as a change of keys and tokens does.
        self.count_own(&account.name).map_err(|_| {
            let complaint = format!("is not taken: the account has made {OWN_CHANGES_MAX} changes within an hour");
            NotChanged::Rules(vec![complaint])
        })?;
        // Comparing and hashing take a while: what was proven before may have been taken away meanwhile.
        self.may_change(&principal, &also).map_err(NotChanged::Refused)?;
        let bytes = Zeroizing::new(new.as_bytes().to_vec());
        let hashed = self.inner.pool.hash(from, bytes).await;
        let hash = hashed
            .ok_or_else(|| unavailable("too many passwords wait to be hashed"))?
            .map_err(|reason| NotChanged::Rules(vec![reason.to_string()]))?;
        let before = account.spec.password.as_ref();
        let credential = Credential::Password {
            hash_digest: password::digest(&hash.0),
        };
        let now = self.inner.clock.now();
        let spec = Account {
            password_state: account.spec.password_state.renewed(before, now, kept.history_count),
            password: Some(hash),
            ..account.spec.clone()
        };
        let change = OwnChange {
            account: account.name.clone(),
            spec,
            revision: account.revision,
            peer: also.peer,
            protocol: also.protocol,
            what: "password-changed",
            subject: String::new(),
        };
        let written = port.change(change).await;
        written.map_err(|error| NotChanged::Unavailable(error.to_string()))?;
        Ok(Principal {
            credential,
            ..principal
        })
    }

    async fn check_new(
        &self,
        account: &Arc<Object<Account>>,
        kept: &argosy_model::catalog::PasswordRules,
        new: &Zeroizing<String>,
        from: IpAddr,
    ) -> Result<(), NotChanged> {
        let mut complaints = password_policy::complaints(kept, new, account.name.as_str());
        if new.len() > super::limits::PASSWORD_BYTES_MAX {
            complaints.push(format!("has over {} bytes", super::limits::PASSWORD_BYTES_MAX));
        }
        if new.contains(['\0', '\n', '\r']) {
            complaints.push("holds a line break or a NUL".to_owned());
        }
        if complaints.is_empty() {
            for hash in password_policy::earlier(kept, &account.spec) {
                let bytes = Zeroizing::new(new.as_bytes().to_vec());
                match self.inner.pool.verify(from, bytes, hash.0.clone()).await {
                    Answer::Differs => {}
                    Answer::Matches => {
                        complaints.push(password_policy::used_before(kept));
                        break;
                    }
                    Answer::Busy => {
                        let reason = "too many passwords wait to be compared".to_owned();
                        return Err(NotChanged::Unavailable(reason));
                    }
                }
            }
        }
        if complaints.is_empty() {
            Ok(())
        } else {
            Err(NotChanged::Rules(complaints))
        }
    }
}

fn present_credential(account: &Object<Account>) -> Option<Credential> {
    account.spec.password.as_ref().map(|hash| Credential::Password {
        hash_digest: password::digest(&hash.0),
    })
}

#[cfg(test)]
mod tests;
