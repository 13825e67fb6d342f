//! The job that sends asynchronous receipts. They are in the replicated state until then, so they outlast any node.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::{As2Subject, Event, EventOutcome, ReasonCode};
use argosy_model::catalog::tables::as2_messages::{As2State, Inbound, MessageKey};
use argosy_model::catalog::{As2Settings, Kind, View};
use argosy_model::ids::Name;
use argosy_node::jobs::{Job, JobError, Lease};
use argosy_node::logins::Initiator;
use argosy_util::backoff;
use argosy_util::error::Message;
use argosy_util::task::blocking;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use crate::client::{allows_receipts_at, envelope_headers};
use crate::digest::NamedDigest;
use crate::mime::{Entity, Headers, decode_text};
use crate::receipt::Statement;
use crate::{As2, As2Partner, Error};

/// How long a receipt is tried. This starts again when its partner is changed, so that it outlasts a disabled period.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);
const FIRST_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(600);
/// The shortest time between two looks for new receipts.
const INTERVAL: Duration = Duration::from_millis(50);

/// A receipt that is ready to be sent.
pub(crate) struct OwnReceipt {
    /// The HTTP headers, including those of `entity`.
    pub headers: Headers,
    pub entity: Entity,
}

/// Sends the asynchronous receipts of all partners.
pub struct ReceiptJob(pub Arc<As2>);

impl Job for ReceiptJob {
    fn kind(&self) -> &'static str {
        "as2"
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        if view.partners_with_as2().next().is_none() {
            return Vec::new();
        }
        Name::parse("receipts").into_iter().collect()
    }

    fn run(&self, _: Name, _: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        let as2 = self.0.clone();
        Box::pin(async move {
            let mut revisions = as2.node.revisions();
            let mut active = HashSet::new();
            let mut tasks = FuturesUnordered::new();

            loop {
                let view = as2.node.view();
                for key in view
                    .operational
                    .as2_messages
                    .owed()
                    .iter()
                    .filter(|key| view.disabled_partner_of(Kind::Partner, &key.0).is_none())
                    .filter(|key| active.insert(MessageKey::clone(key)))
                {
                    let as2 = as2.clone();
                    let key = key.clone();
                    tasks.push(async move {
                        as2.settle(&key).await;
                        key
                    });
                }
                drop(view);

                let mut changed = std::pin::pin!(tokio::time::sleep(INTERVAL).then(|()| revisions.changed()));
                loop {
                    tokio::select! {
                        result = &mut changed => break result?,
                        Some(key) = tasks.next() => drop(active.remove(&key)),
                    }
                }
            }
        })
    }
}

impl As2 {
    /// Sends the receipts that are owed for the message `key`, until there is none or the partner is disabled.
    async fn settle(&self, key: &MessageKey) -> Option<()> {
        let mut failures = 0;
        loop {
            let message = self.message(key)?;
            let partner = As2Partner::find(&self.node.view(), &key.0).filter(|partner| partner.enabled)?;
            let As2State::Inbound(inbound) = &message.state else {
                return None;
            };
            let owed = inbound.owed.as_ref()?;

            let digest = owed.digest.as_deref().and_then(NamedDigest::parse);
            let statement = Statement {
                message_id: owed.message_id.clone(),
                result: Ok(owed.mic.clone()),
                digest,
                at: inbound.received_at,
            };

            let send = async {
                let budget = self.budgets[inbound.ingress].partner(&partner.name);
                let _permit = budget.owed_receipts.acquire().await;
                self.post_receipt(&partner, &owed.url, self.build_receipt(&partner.spec, statement).await?)
                    .await
            };
            let result = send.await;

            let changed_at = self.node.view().partners.get(&key.0).map(|partner| partner.changed_at);
            let since = owed.since.max(changed_at.unwrap_or(owed.since));
            let is_over = result.is_ok() || since + MAX_AGE < self.node.clock.now();
            if is_over || failures == 0 {
                let next = if is_over { "it is given up" } else { "it is tried again" };
                self.node.journal.record_for(
                    Some(partner.id),
                    Event::As2ReceiptSent {
                        message: As2Subject {
                            partner: key.0.clone(),
                            message_id: decode_text(&owed.message_id, ""),
                            tracking_id: inbound.files.first().map(|file| file.tracking_id.clone()),
                        },
                        outcome: result.map_or_else(
                            |error| EventOutcome::Failed(ReasonCode::DeliveryFailed, format!("{error}; {next}")),
                            |()| EventOutcome::Success,
                        ),
                    },
                );
            }

            let settled = As2State::Inbound(Inbound {
                owed: None,
                ..inbound.clone()
            });
            if !is_over
                || matches!(
                    self.commit(key, Some(message.version), Some(settled)).await,
                    Err(Error::Unavailable(_))
                )
            {
                failures += 1;
                tokio::time::sleep(backoff::jittered(FIRST_DELAY, MAX_DELAY, failures)).await;
            }
        }
    }

    pub(crate) async fn build_receipt(&self, partner: &As2Settings, statement: Statement) -> Result<OwnReceipt, Error> {
        let signer = match statement.digest {
            Some(_) => self.signer(partner).await?,
            None => None,
        };
        let mut headers = envelope_headers(partner, &statement.receipt_id());
        let partner = partner.clone();
        let entity = blocking(move || statement.to_receipt(&partner, signer.as_ref())).await??;
        headers.0.extend(entity.headers.0.iter().cloned());
        Ok(OwnReceipt { headers, entity })
    }

    pub(crate) async fn post_receipt(&self, partner: &As2Partner, url: &str, receipt: OwnReceipt) -> Result<(), Error> {
        let url = match url.parse() {
            Ok(parsed) if allows_receipts_at(&partner.spec, url) => parsed,
            _ => return Err(Error::Unavailable("the URL is no longer allowed".into())),
        };

        let connection = self.connect(partner, &url, Initiator::Cluster).await?;
        match connection.post(&receipt.headers, receipt.entity.body).await?.status {
            status if status.is_success() => Ok(()),
            status => Err(Error::Unavailable(Message::new(format!(
                "the partner responded with {status}"
            )))),
        }
    }
}
