//! Sends a link to its recipients, and the codes with which they confirm their addresses.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_events::prose::format_time;
use argosy_events::{Event, EventOutcome, ReasonCode};
use argosy_model::catalog::tables::shares::{Share, ShareTarget};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::{AccountId, effective_account};
use argosy_model::ingress::PerIngress;
use argosy_util::error::Message;

use argosy_util::address::client_network;
use argosy_util::task::spawn;
use argosy_util::text::{is_email, visible};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::NewShare;
use crate::limits::{
    CODE_MINUTES, MAX_CODE_ATTEMPTS, MAX_CODES_PER_ACCOUNT, MAX_MAILS_PER_CODE, MAX_PENDING_CODES, MAX_SHARE_MAILS,
    MAX_SHARE_RECIPIENTS, MAX_TOTAL_CODE_ATTEMPTS,
};
use crate::links::{AccountMail, quote};
use crate::reason::Reason;
use crate::self_service::HourlyCounts;
use crate::{Authenticator, SelfServiceError};

/// Keeps accounts and the holders of links from flooding mailboxes and from guessing codes.
pub(super) struct MailLimits {
    links: HourlyCounts<AccountId>,
    codes_by_account: HourlyCounts<AccountId>,
    mails_by_code: HourlyCounts<String>,
    attempts_by_network: PerIngress<HourlyCounts<(String, IpAddr)>>,
    attempts: PerIngress<HourlyCounts<String>>,
    pending: Semaphore,
}

impl MailLimits {
    pub(super) fn new() -> Self {
        Self {
            links: HourlyCounts::new(MAX_SHARE_MAILS),
            codes_by_account: HourlyCounts::new(MAX_CODES_PER_ACCOUNT),
            mails_by_code: HourlyCounts::new(MAX_MAILS_PER_CODE),
            attempts_by_network: PerIngress::from_fn(|_| HourlyCounts::new(MAX_CODE_ATTEMPTS)),
            attempts: PerIngress::from_fn(|_| HourlyCounts::new(MAX_TOTAL_CODE_ATTEMPTS)),
            pending: Semaphore::new(MAX_PENDING_CODES),
        }
    }
}

/// A code that was requested. The caller seals it for the browser, so that any node can check the answer.
#[derive(Serialize, Deserialize)]
pub struct Challenge {
    email: String,
    /// Eight digits, or [`NO_CODE`].
    code: String,
    expires_at: UnixMillis,
}

/// The code of a challenge for someone who is not a recipient. It is as long as a real one, so the sealed form does not reveal that.
const NO_CODE: &str = "--------";

/// Returns the addresses in a list as people paste it, such as `"Roe, Rita" <rita@example.org>; bob@example.org`.
///
/// What is neither an address nor the name before one is returned as well, so that it is refused.
pub fn parse_recipients(list: &str) -> Vec<String> {
    let unquoted = String::from_iter(list.split('"').step_by(2));
    let mut addresses = Vec::new();

    for entry in unquoted.split([',', ';', '\n', '>']) {
        match entry.split_once('<') {
            // A field of one line turns line breaks into spaces, so what looks like a name can be further addresses.
            Some((name, address)) => {
                let others = name.split_whitespace().filter(|word| word.contains('@'));
                addresses.extend(others.chain([address.trim()]).map(str::to_owned));
            }
            None => addresses.extend(entry.split_whitespace().map(str::to_owned)),
        }
    }

    if !list.matches('"').count().is_multiple_of(2) || (addresses.is_empty() && !list.trim().is_empty()) {
        return vec![list.to_owned()];
    }
    addresses
}

impl Authenticator {
    /// Checks the recipients of a new link, and counts them towards the owner's limit.
    pub(super) fn admit_recipients(&self, owner: &AccountId, new: &NewShare) -> Result<(), SelfServiceError> {
        let view = self.inner.node.view();
        let now = self.inner.node.clock.now();
        let recipients = &new.recipients;

        let problem = match recipients
            .iter()
            .find(|address| !is_email(address) || !address.is_ascii() || address.len() > 254)
        {
            Some(address) => format!("“{}” is not an e-mail address", visible(address)),
            None if recipients.is_empty() && new.restricted => {
                "Name the recipients to whom the link is restricted".to_owned()
            }
            None if recipients.is_empty() => return Ok(()),
            None if recipients.len() > MAX_SHARE_RECIPIENTS => {
                format!("A link can have at most {MAX_SHARE_RECIPIENTS} recipients")
            }
            None if !view.can_mail_links() => {
                "Links cannot be sent until an administrator sets a mail server and a public host name".to_owned()
            }
            None if recipients
                .iter()
                .all(|_| self.inner.shares.mail.links.try_count(owner, now)) =>
            {
                return Ok(());
            }
            None => {
                return Err(SelfServiceError::RateLimited(Message::hinted(
                    format!("You have reached the limit of {MAX_SHARE_MAILS} recipients per hour"),
                    "try again later",
                )));
            }
        };

        Err(SelfServiceError::Invalid(Message::new(problem)))
    }

    /// Sends the `url` of a new link to each recipient separately. Returns those to whom that failed.
    pub async fn send_share(&self, share: &Share, url: &str) -> Vec<String> {
        let recipients = &share.recipients;
        let view = self.inner.node.view();
        let Ok(owner) = effective_account(&view, &share.account, share.external.as_ref()) else {
            return recipients.clone();
        };

        let action = match &share.target {
            ShareTarget::Download(files) if files.len() == 1 => "has sent you a file".to_owned(),
            ShareTarget::Download(files) => format!("has sent you {} files", files.len()),
            ShareTarget::Folder => "has sent you a folder".to_owned(),
            ShareTarget::Upload { .. } => "asks you to send files".to_owned(),
        };
        let password = if share.password.is_some() {
            " You also need a password from the sender."
        } else {
            ""
        };
        let body = format!(
            "{} {action}.\n\n{}The link works until {}.{password}\n\n{url}\n",
            share.sender(&view, &owner.spec),
            quote(&share.message),
            format_time(share.expires_at)
        );

        let send = |to: &String| {
            self.send_mail(AccountMail {
                tenant: owner.spec.tenant.as_deref().cloned(),
                to: to.clone(),
                subject: format!("{} {action}", share.account),
                body: body.clone(),
            })
        };

        let mut failed = Vec::new();
        for (result, to) in join_all(Vec::from_iter(recipients.iter().map(send)))
            .await
            .into_iter()
            .zip(recipients)
        {
            failed.extend(result.is_err().then(|| to.clone()));
            self.record_mail(share, to.clone(), "link", result);
        }

        failed
    }

    pub(super) fn record_mail(&self, share: &Share, email: String, content: &'static str, result: Result<(), Reason>) {
        let outcome = result.map_or_else(
            |reason| EventOutcome::Failed(reason.code, reason.text),
            |()| EventOutcome::Success,
        );
        self.inner.node.journal.record(Event::ShareMailed {
            share: share.id.clone(),
            provider: share.owner().provider,
            account: share.account.clone(),
            email,
            content,
            outcome,
        });
    }

    /// Starts to send a code if `email` is a recipient of `share`. Neither the result nor its timing shows whether it is.
    ///
    /// The code stays the same for [`CODE_MINUTES`], so that the requests of a stranger cannot leave the recipient without one.
    /// Returns `None` if the cluster's key is unavailable.
    pub fn challenge_recipient(&self, share: &Arc<Share>, email: &str) -> Option<Challenge> {
        let limits = &self.inner.shares.mail;
        let now = self.inner.node.clock.now();
        let lifetime = CODE_MINUTES * 60_000;

        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.inner.node.derive(b"share code 1")?[..]);
        let mac = hmac::sign(
            &key,
            format!("{} {} {}", share.id, now.0 / lifetime, email.to_ascii_lowercase()).as_bytes(),
        );
        let code = format!("{:08}", u64::from_le_bytes(*mac.as_ref().first_chunk()?) % 100_000_000);
        let expires_at = UnixMillis(now.0.saturating_add(lifetime));

        let Some(email) = share
            .restricted_to()
            .iter()
            .find(|known| known.eq_ignore_ascii_case(email))
            .cloned()
        else {
            return Some(Challenge {
                email: email.to_owned(),
                code: NO_CODE.to_owned(),
                expires_at,
            });
        };

        if !limits.mails_by_code.try_count(&code, now) || !limits.codes_by_account.try_count(&share.owner(), now) {
            return Some(Challenge {
                email,
                code,
                expires_at,
            });
        }

        let body = format!(
            "Your code for the link from {} is:\n\n{code}\n\nIt works for {CODE_MINUTES} minutes. If you did not \
             ask for it, ignore this message.\n",
            share.account
        );

        let this = self.clone();
        let share = share.clone();
        let tenant = self.inner.node.view().tenant_of(&share.owner().object_key());
        let to = email.clone();
        spawn(async move {
            let result = match this.inner.shares.mail.pending.try_acquire() {
                Ok(_permit) => {
                    this.send_mail(AccountMail {
                        tenant,
                        to: to.clone(),
                        subject: "Your confirmation code".to_owned(),
                        body,
                    })
                    .await
                }
                Err(_) => Err(Reason::new(
                    ReasonCode::Busy,
                    "too many messages are waiting for the SMTP server",
                )),
            };
            this.record_mail(&share, to, "code", result);
        });

        Some(Challenge {
            email,
            code,
            expires_at,
        })
    }

    /// Counts an attempt, and returns whether it is within the limits and correct.
    fn try_share_code(&self, challenge: &Challenge, code: &str, peer: SocketAddr) -> bool {
        let limits = &self.inner.shares.mail;
        let now = self.inner.node.clock.now();
        challenge.code != NO_CODE
            && now < challenge.expires_at
            && limits.attempts_by_network[self.ingress()]
                .try_count(&(challenge.code.clone(), client_network(peer.ip()).addr()), now)
            && limits.attempts[self.ingress()].try_count(&challenge.code, now)
            && verify_slices_are_equal(challenge.code.as_bytes(), code.as_bytes()).is_ok()
    }

    /// Returns whether `code` answers a `challenge` that was issued for `share`.
    pub fn confirm_recipient(&self, share: &Share, challenge: Challenge, code: &str, peer: SocketAddr) -> bool {
        let is_confirmed = self.try_share_code(&challenge, code, peer);
        if is_confirmed {
            self.inner.node.journal.record(Event::ShareConfirmed {
                share: share.id.clone(),
                provider: share.owner().provider,
                account: share.account.clone(),
                email: challenge.email,
                peer,
            });
        }
        is_confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Fixture, account};

    #[test]
    fn recipients_are_read_as_people_paste_them() {
        for (list, expected) in [
            (" ", &[][..]),
            ("a@x b@x,c@x;", &["a@x", "b@x", "c@x"]),
            ("Rita Roe <rita@x>, bob@x", &["rita@x", "bob@x"]),
            ("\"Roe, Rita\" <rita@x>; \"old@x\" <new@x>", &["rita@x", "new@x"]),
            ("a@x Bob <b@x>\tCy <c@x>", &["a@x", "b@x", "c@x"]),
            ("Roe, Rita <rita@x>", &["Roe", "rita@x"]),
            ("a@x, \"Rita <rita@x>", &["a@x, \"Rita <rita@x>"]),
            ("\"rita@x\"", &["\"rita@x\""]),
        ] {
            assert_eq!(parse_recipients(list), expected, "{list}");
        }
    }

    #[tokio::test]
    async fn guesses_through_gateways_do_not_block_direct_recipients() {
        let direct = Fixture::new(account()).authenticator;
        let gateway = direct.for_gateways();
        let challenge = Challenge {
            email: "bob@example.org".to_owned(),
            code: "12345678".to_owned(),
            expires_at: UnixMillis(i64::MAX),
        };
        let peer = |host: u32| SocketAddr::from(([192, 0, 2, u8::try_from(host).unwrap()], 1));
        for attempt in 0..MAX_TOTAL_CODE_ATTEMPTS {
            assert!(!gateway.try_share_code(&challenge, "00000000", peer(attempt / MAX_CODE_ATTEMPTS)));
        }
        assert!(!gateway.try_share_code(&challenge, &challenge.code, peer(200)));
        assert!(direct.try_share_code(&challenge, &challenge.code, peer(0)));
    }
}
