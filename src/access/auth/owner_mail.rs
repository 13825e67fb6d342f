//! Tells the owner of an account about new credentials and password resets, so that a theft is noticed.
//!
//! Each message is sent once, without retrying. The journal has the complete record.

use std::net::IpAddr;
use std::sync::Arc;

use argosy_events::ReasonCode;
use argosy_model::catalog::{Account, Spec, Transaction, View};
use argosy_model::ids::Name;
use argosy_util::task::spawn;

use crate::links::{AccountMail, AccountMailer};
use crate::password_change::{OtherAccess, describe_effects};
use crate::{AccountWriteError, Authenticator, CredentialChange};

/// What has happened to an account.
pub(crate) enum OwnerNotice {
    /// The key has this fingerprint.
    KeyAdded(String),
    TokenCreated(Name),
    SecondFactorEnrolled,
    /// Each has the sentences about its effects.
    PasswordChanged(String),
    PasswordReset(String),
    InvitationAccepted,
}

impl OwnerNotice {
    /// Returns the message, or `None` if the account has no address. `client` is unset for an administrator's change.
    pub(crate) fn to_mail(&self, name: &Name, account: &Account, client: Option<IpAddr>) -> Option<AccountMail> {
        let to = account.email.clone()?;

        let subject = match self {
            Self::KeyAdded(_) => "An SSH key was added to your account",
            Self::TokenCreated(_) => "A token was created for your account",
            Self::SecondFactorEnrolled => "An authenticator app was set up for your account",
            Self::PasswordChanged(_) => "Your password was changed",
            Self::PasswordReset(_) => "Your password was reset",
            Self::InvitationAccepted => "Your account was set up",
        };
        let detail = match self {
            Self::KeyAdded(fingerprint) => format!("Key: {fingerprint}\n"),
            Self::TokenCreated(token) => format!("Token: {token}\n"),
            _ => String::new(),
        };
        let effects = match self {
            Self::PasswordChanged(effects) | Self::PasswordReset(effects) => format!(" {effects}"),
            _ => String::new(),
        };
        let origin = client.map_or("an administrator".to_owned(), |address| address.to_string());

        Some(AccountMail {
            tenant: account.tenant.as_deref().cloned(),
            to,
            subject: subject.to_owned(),
            body: format!(
                "{subject}.{effects}\n\n\
                 File transfer account: {name}\n{detail}Requested by: {origin}\n\n\
                 If you did not expect this, contact your administrator now.\n"
            ),
        })
    }
}

/// Starts sending `mails`, one after the other.
pub(crate) fn send(mailer: &Arc<AccountMailer>, mails: impl IntoIterator<Item = AccountMail>) {
    let mails = Vec::from_iter(mails);
    if mails.is_empty() {
        return;
    }

    let mailer = mailer.clone();
    spawn(async move {
        for mail in mails {
            // A cluster need not have a mail server.
            if let Err(reason) = mailer(mail).await
                && reason.code != ReasonCode::NotFound
            {
                tracing::warn!(error = %reason.text, "failed to notify the owner of an account");
            }
        }
    });
}

impl Authenticator {
    /// Commits an account's change to its own credentials, and then sends `notice` to its owner.
    pub(crate) async fn write_change(
        &self,
        change: CredentialChange,
        notice: Option<&OwnerNotice>,
    ) -> Result<(), AccountWriteError> {
        let mail = notice.and_then(|notice| notice.to_mail(&change.account, &change.spec, Some(change.peer.ip())));
        let inner = self.inner.clone();

        // Run in a separate task, so that a client cannot suppress the message by disconnecting.
        let task = spawn(async move {
            let written = inner.account_writer.write(change).await;
            if written.is_ok() {
                send(&inner.mailer, mail);
            }
            written
        });

        task.await
            .map_err(|error| AccountWriteError::Unknown(error.to_string()))?
    }

    /// Describes what ends if the account `name` of `view` gets another password, with the spec `new`.
    pub(crate) fn password_effects(&self, view: &View, name: &Name, new: &Account, keeps_links: bool) -> String {
        let before = OtherAccess::of(view, name, self.inner.node.clock.now());
        let remaining = OtherAccess::new(new, if keeps_links { before.links } else { 0 });
        describe_effects(before.without(remaining), remaining)
    }

    /// Notifies the owners of the accounts whose password an administrator has replaced or removed with `transaction`.
    pub fn report_resets(&self, before: &View, transaction: &Transaction) {
        let losing_links = before.accounts_losing_links(transaction);
        let mut mails = Vec::new();
        for (name, spec) in &transaction.puts {
            if let Spec::Account(new) = spec
                && new.email.is_some()
                && before
                    .accounts
                    .get(name)
                    .is_some_and(|old| new.ends_password_of(&old.spec))
            {
                let keeps_links = !losing_links.contains(&name);
                let notice = OwnerNotice::PasswordReset(self.password_effects(before, name, new, keeps_links));
                mails.extend(notice.to_mail(name, new, None));
            }
        }

        send(&self.inner.mailer, mails);
    }
}
