//! The second factor: verification of one-time codes (RFC 6238) and recovery codes, and enrollment.
//!
//! The mechanism is the same for accounts, external users and administrators. Raft decides between concurrent uses of a
//! code. Without a quorum, each node accepts a one-time code once, and no recovery code.

mod codes;
mod login;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::NodeError;
use argosy_events::Event;
use argosy_events::metrics::CounterVec;
use argosy_model::catalog::tables::totp_usage::TotpOp;
use argosy_model::catalog::{
    Actor, Kind, Object, ObjectKey, OperationalOp, Precondition, Rejection, Secret, Totp, TotpAlgorithm, TotpId,
    TotpOwner, Transaction, View, Violation,
};
use argosy_model::ids::Name;
use argosy_node::{CommitError, NodeHandle};
use argosy_util::crypto::RandomError;
use argosy_util::task::spawn;
pub use codes::{InvalidSecret, RecoveryCodes, TotpSecret, split_suffix};
pub use login::second_factor_provider;
pub(crate) use login::{has_provider_rule, lockout_name};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::Authenticator;
use crate::bounded_map::BoundedMap;
use crate::limits::{MAX_REMEMBERED_CODES, TOTP_CHANGE_TIMEOUT, TOTP_USE_TIMEOUT};
use crate::links::AccountMailer;
use crate::owner_mail::{self, OwnerNotice};

/// A user who can have a second factor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotpUser {
    /// The owner of the enrollment.
    pub owner: TotpOwner,
    /// The identity provider's permanent ID of an external user.
    pub subject: Option<String>,
}

impl TotpUser {
    /// Returns the user's enrollment. One that belongs to an earlier external user of the same name does not count.
    pub fn enrollment<'a>(&self, view: &'a View) -> Option<&'a Arc<Object<Totp>>> {
        self.owner.enrollment(view, self.subject.as_deref())
    }

    /// Returns the name of the user's enrollment, or a free one. The user who had this name earlier may only have been
    /// renamed, and so stays enrolled.
    fn object_name(&self, view: &View) -> Option<Name> {
        if let Some(own) = self.enrollment(view) {
            return Some(own.name.clone());
        }
        let name = self.owner.object_name()?;
        let numbered = (2..).map_while(|number| Name::parse(&format!("{name}~{number}")).ok());
        std::iter::once(name.clone())
            .chain(numbered)
            .find(|name| !view.totps.contains_key(name))
    }

    /// Returns the number of the user's unused recovery codes.
    pub fn recovery_codes_left(&self, view: &View) -> usize {
        let usage = self
            .enrollment(view)
            .and_then(|totp| view.operational.totp.get(&totp.name));
        usage.map_or(0, |usage| usage.recovery_codes.len())
    }
}

/// The reason why a code was not accepted, or an enrollment was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TotpError {
    #[error("a one-time code is required")]
    CodeRequired,
    #[error("identity provider {0} must confirm the login")]
    ProviderRequired(Name),
    #[error("a second factor is required, but the user has not enrolled")]
    NotEnrolled,
    #[error("a second factor is required, and a temporary credential cannot enroll one")]
    TemporaryCredential,
    #[error(
        "a user whose name differs only in case has a second factor; set its `subject`, or have an HTTP service \
         return `username`"
    )]
    OtherSpelling,
    #[error("the user has already enrolled")]
    AlreadyEnrolled,
    #[error("the second factor was replaced or removed")]
    Replaced,
    #[error("the token was not created with the user's current second factor")]
    TokenWithoutFactor,
    /// The only error that counts as a guess.
    #[error("the one-time code or recovery code is wrong")]
    WrongCode,
    #[error("the code has already been used")]
    CodeUsed,
    #[error("the user cannot enroll, because the name is too long or the provider's name contains a colon")]
    UnsupportedName,
    #[error("recovery codes and changes to a second factor need a quorum")]
    NoQuorum,
    #[error("the second factor is unavailable: {0}")]
    Unavailable(String),
}

impl From<RandomError> for TotpError {
    fn from(error: RandomError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<NodeError> for TotpError {
    fn from(error: NodeError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<Rejection> for TotpError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Invalid(Violation::TotpCodeUsed) => Self::CodeUsed,
            _ => Self::Replaced,
        }
    }
}

/// Verifies codes and changes enrollments. It authorizes nothing and does not limit guesses; callers do both.
pub struct SecondFactors {
    node: NodeHandle,
    mailer: Arc<AccountMailer>,
    checks: CounterVec<1>,
    /// The last time step that this node has accepted for each enrollment, which decides while there is no quorum.
    used: Mutex<BoundedMap<Name, (TotpId, u64)>>,
}

impl Authenticator {
    /// Returns the node's second factors.
    pub fn second_factors(&self) -> &SecondFactors {
        &self.inner.second_factors
    }
}

impl SecondFactors {
    pub(super) fn new(node: &NodeHandle, mailer: Arc<AccountMailer>) -> Self {
        Self {
            node: node.clone(),
            mailer,
            checks: node.metrics.counter_vec(
                "argosy_totp_checks_total",
                "Checks of one-time codes and recovery codes, by result: accepted, accepted-without-quorum, \
                 recovered, wrong, used or failed.",
                ["result"],
            ),
            used: Mutex::new(BoundedMap::new(MAX_REMEMBERED_CODES)),
        }
    }

    /// Verifies and uses up a one-time code or a recovery code. Returns the ID of the enrollment; a session should
    /// end when the user's [enrollment](TotpUser::enrollment) no longer has it.
    pub async fn verify(&self, user: &TotpUser, code: &str, peer: SocketAddr) -> Result<TotpId, TotpError> {
        let totp = user.enrollment(&self.node.view()).cloned();
        let totp = totp.ok_or(TotpError::NotEnrolled)?;
        let result = self.use_code(user, &totp, code.trim(), peer).await;
        let label = match &result {
            Ok(label) => *label,
            Err(TotpError::WrongCode) => "wrong",
            Err(TotpError::CodeUsed) => "used",
            Err(_) => "failed",
        };
        self.checks.with([label]).add(1);
        result.map(|_| totp.spec.id)
    }

    /// Returns the result for the metric.
    async fn use_code(
        &self,
        user: &TotpUser,
        totp: &Object<Totp>,
        code: &str,
        peer: SocketAddr,
    ) -> Result<&'static str, TotpError> {
        let name = &totp.name;
        let id = totp.spec.id;
        let usage = self.node.view().operational.totp.get(name).cloned().unwrap_or_default();

        if let Some(hash) = codes::recovery_hash(code) {
            if !usage.recovery_codes.contains(&hash) {
                return Err(TotpError::WrongCode);
            }

            let transaction = usage_change(name, id, [TotpOp::UseRecoveryCode(hash)]);
            commit(&self.node, name, peer, transaction, TOTP_CHANGE_TIMEOUT).await?;
            self.node.journal.record(Event::RecoveryCodeUsed {
                owner: name.clone(),
                account: account_of(user),
                peer,
                remaining: user.recovery_codes_left(&self.node.view()),
            });
            return Ok("recovered");
        }

        let context = Secret::context(Kind::Totp, name);
        let plaintext = self.node.unseal(&context, &totp.spec.secret.sealed).await?;
        let secret = TotpSecret::parse(&String::from_utf8_lossy(&plaintext));
        let secret = secret.map_err(|error| TotpError::Unavailable(format!("the stored secret {error}")))?;

        let step = secret.step_of(totp.spec.algorithm, code, self.node.clock.now());
        let step = step.ok_or(TotpError::WrongCode)?;
        if step <= usage.last_step || !self.use_step_locally(name, id, step) {
            return Err(TotpError::CodeUsed);
        }

        let transaction = usage_change(name, id, [TotpOp::UseStep(step)]);
        match commit(&self.node, name, peer, transaction, TOTP_USE_TIMEOUT).await {
            Ok(()) => Ok("accepted"),
            Err(TotpError::NoQuorum) => Ok("accepted-without-quorum"),
            Err(error) => Err(error),
        }
    }

    /// Returns `false` if this node has already accepted this or a later code.
    fn use_step_locally(&self, name: &Name, id: TotpId, step: u64) -> bool {
        let mut used = self.used.lock();
        let is_new = used.get(name).is_none_or(|last| last.0 != id || last.1 < step);
        if is_new {
            used.insert(name.clone(), (id, step));
        }
        is_new
    }

    /// Enrolls a user who has no second factor. `code` shows that the user's app has `secret`, and is used up.
    pub async fn enroll(
        &self,
        user: &TotpUser,
        secret: &TotpSecret,
        code: &str,
        peer: SocketAddr,
    ) -> Result<RecoveryCodes, TotpError> {
        self.replace(user, None, secret, code, peer).await
    }

    /// Like [`enroll`](Self::enroll), for a user whose present enrollment is `current`.
    pub async fn replace(
        &self,
        user: &TotpUser,
        current: Option<TotpId>,
        secret: &TotpSecret,
        code: &str,
        peer: SocketAddr,
    ) -> Result<RecoveryCodes, TotpError> {
        let view = self.node.view();
        let name = user.object_name(&view).ok_or(TotpError::UnsupportedName)?;
        if user.enrollment(&view).map(|totp| totp.spec.id) != current {
            return Err(TotpError::AlreadyEnrolled);
        }

        let step = secret.step_of(TotpAlgorithm::Sha1, code.trim(), self.node.clock.now());
        let step = step.ok_or(TotpError::WrongCode)?;

        let context = Secret::context(Kind::Totp, &name);
        let spec = Totp {
            secret: Secret::new(self.node.seal(&context, secret.to_base32().as_bytes())?),
            algorithm: TotpAlgorithm::Sha1,
            subject: user.subject.clone(),
            id: secret.id(),
            self_enrolled: true,
        };

        let codes = RecoveryCodes::generate()?;
        let operations = [TotpOp::UseStep(step), TotpOp::SetRecoveryCodes(codes.hashes())];
        let mut transaction = usage_change(&name, spec.id, operations);
        let revision = view.revision_of(&key(&name));
        transaction.expected = vec![(
            key(&name),
            revision.map_or(Precondition::Absent, Precondition::Revision),
        )];
        transaction.puts = vec![(name.clone(), spec.into())];

        self.change(user, name, peer, transaction, "enrolled").await?;
        Ok(codes)
    }

    /// Replaces the recovery codes of the enrollment `id`.
    pub async fn replace_recovery_codes(
        &self,
        user: &TotpUser,
        id: TotpId,
        peer: SocketAddr,
    ) -> Result<RecoveryCodes, TotpError> {
        let name = user.object_name(&self.node.view()).ok_or(TotpError::NotEnrolled)?;
        let codes = RecoveryCodes::generate()?;
        let transaction = usage_change(&name, id, [TotpOp::SetRecoveryCodes(codes.hashes())]);
        self.change(user, name, peer, transaction, "recovery-codes-replaced")
            .await?;
        Ok(codes)
    }

    /// Removes the enrollment `id`.
    pub async fn remove(&self, user: &TotpUser, id: TotpId, peer: SocketAddr) -> Result<(), TotpError> {
        let totp = user.enrollment(&self.node.view()).cloned();
        let totp = totp.filter(|totp| totp.spec.id == id).ok_or(TotpError::Replaced)?;
        let transaction = Transaction {
            expected: vec![(key(&totp.name), Precondition::Revision(totp.revision))],
            deletes: vec![key(&totp.name)],
            ..Transaction::default()
        };
        self.change(user, totp.name.clone(), peer, transaction, "removed").await
    }

    async fn change(
        &self,
        user: &TotpUser,
        name: Name,
        peer: SocketAddr,
        transaction: Transaction,
        change: &'static str,
    ) -> Result<(), TotpError> {
        let event = Event::SecondFactorChanged {
            owner: name.clone(),
            account: account_of(user),
            peer,
            change,
        };
        let node = self.node.clone();

        let is_local_account = !user.owner.is_administrator && user.owner.provider.is_none();
        let enrolls_account = is_local_account && !transaction.puts.is_empty();
        let account = if enrolls_account {
            node.view().accounts.get(&user.owner.name)
        } else {
            None
        };
        let mail = account.and_then(|account| {
            OwnerNotice::SecondFactorEnrolled.to_mail(&account.name, &account.spec, Some(peer.ip()))
        });
        let mailer = self.mailer.clone();

        // Run in a separate task, so that the event is recorded even if the client disconnects.
        let task = spawn(async move {
            let committed = commit(&node, &name, peer, transaction, TOTP_CHANGE_TIMEOUT).await;
            committed.map(|()| {
                node.journal.record(event);
                owner_mail::send(&mailer, mail);
            })
        });
        task.await.map_err(|error| TotpError::Unavailable(error.to_string()))?
    }
}

/// Commits a change to the enrollment `name` on behalf of its owner. The history names `OWNER@NODE` as the actor.
///
/// Fails with [`TotpError::NoQuorum`] after the timeout, or at once if the node knows that there is no quorum.
async fn commit(
    node: &NodeHandle,
    name: &Name,
    peer: SocketAddr,
    transaction: Transaction,
    timeout: Duration,
) -> Result<(), TotpError> {
    if !node.status().quorum {
        return Err(TotpError::NoQuorum);
    }
    let owner = Actor::Root {
        node: node.name.clone(),
        user: Some(name.to_string()),
    };
    let proposal = node.propose(transaction).by(owner, Some(peer.ip()));
    match proposal.commit(timeout).await {
        Ok(_) => Ok(()),
        Err(CommitError::Rejected(rejection)) => Err(rejection.into()),
        Err(error) => {
            tracing::debug!(%error, "failed to commit a change to a second factor");
            Err(TotpError::NoQuorum)
        }
    }
}

fn key(name: &Name) -> ObjectKey {
    ObjectKey {
        kind: Kind::Totp,
        name: name.clone(),
    }
}

fn account_of(user: &TotpUser) -> Option<Name> {
    (!user.owner.is_administrator).then(|| user.owner.name.clone())
}

fn usage_change<const N: usize>(name: &Name, id: TotpId, changes: [TotpOp; N]) -> Transaction {
    let operation = |change| OperationalOp::Totp {
        name: name.clone(),
        id,
        change,
    };
    Transaction {
        operational: changes.map(operation).into(),
        ..Transaction::default()
    }
}

#[cfg(test)]
mod tests;
