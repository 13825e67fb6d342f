//! Sends a message until a receipt decides about it. Every attempt, on any node, uses the same message ID.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::{As2Subject, Event, EventOutcome, ReasonCode};
use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::catalog::tables::as2_messages::{As2State, As2Verdict, MessageKey, Outbound};
use argosy_model::catalog::{As2Digest, As2Receipt, As2Sending, As2Settings, View};
use argosy_model::health::Unavailability;
use argosy_model::ids::Name;
use argosy_node::logins::Initiator;
use argosy_util::error::{Explain, Message, explained};
use argosy_util::task::blocking;
use argosy_util::text::{excerpt, plural, sanitize};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use http::StatusCode;

use crate::client::{Reply, envelope_headers};
use crate::cms::{EnvelopeId, Trust};
use crate::digest::{Digest, NamedDigest};
use crate::mime::{Entity, Headers};
use crate::pack::{Packed, Packer};
use crate::receipt::{
    Channel, MAX_RECEIPT_BYTES, Receipt, Unwrapper, find_original_id, from_evidence, may_wrap_receipt,
};
use crate::receive::history::check_envelope;
use crate::{As2, As2Partner, Error, Refusal};

/// The longest pause before a message is sent again after its request has failed.
const RESEND_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of digests that are remembered. Steps such as encryption can yield other content for each attempt.
const MAX_MICS: usize = 24;
/// Maximum size of an invalid receipt that is kept in the replicated state, in base64.
const MAX_KEPT_RECEIPT_BYTES: usize = 16 * 1024;
/// How long a test waits for an asynchronous receipt.
const TEST_WAIT: Duration = Duration::from_secs(15);

/// A file to send.
pub struct Outgoing<'a> {
    /// The partner.
    pub partner: &'a Name,
    /// Identifies the delivery on every node, and cannot be guessed. It must consist of letters and digits.
    pub id: &'a str,
    /// The name of the file.
    pub name: String,
    /// Its tracking ID.
    pub tracking_id: Option<String>,
}

/// The state of a message that has not failed.
pub enum Progress {
    /// The partner has the file, whose size and SHA-256 follow.
    Delivered(u64, String),
    /// Call [`As2::wait`], and then [`As2::send`] again.
    Waiting,
}

/// Why a file was not delivered.
#[explained]
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The file could not be read.
    #[error(transparent)]
    Source(io::Error),
    /// This node cannot send the message at present.
    #[error("{0}")]
    #[hint(transparent)]
    Unavailable(Message),
    /// No message can be sent to the partner at present.
    #[error("{0}")]
    #[hint(transparent)]
    Server(Unavailability),
    /// The partner's server has rejected the request, and does not have the file.
    #[error("{0}")]
    #[hint(transparent)]
    Rejected(Message),
    /// The partner has sent a negative receipt.
    #[error("the partner has refused the message: {reason}")]
    Refused {
        /// What the receipt states.
        reason: String,
    },
    /// The partner may have the file, but has not confirmed it.
    #[error("{0}")]
    #[hint(transparent)]
    InDoubt(Message),
}

impl From<Error> for SendError {
    fn from(error: Error) -> Self {
        match error {
            Error::Server(unavailability) => Self::Server(unavailability),
            error => Self::Unavailable(error.explain()),
        }
    }
}

fn no_valid_certificate() -> SendError {
    let detail = Message::hinted(
        "the partner's certificate has expired or is not valid yet",
        "ask for a new one",
    );
    SendError::Server(Unavailability::new(Cause::Blocked, detail))
}

fn no_target() -> SendError {
    SendError::Unavailable("the partner is disabled, or has no `as2.url`".into())
}

impl Outgoing<'_> {
    fn key(&self) -> MessageKey {
        outbound_key(self.partner, self.id)
    }
}

fn outbound_key(partner: &Name, id: &str) -> MessageKey {
    (partner.clone(), format!("out-{id}"))
}

/// Returns the ID of a message without its angle brackets. It leads back to the key.
fn message_id(key: &MessageKey) -> String {
    format!("{}@argosy", key.1)
}

/// Reverses [`message_id`].
fn key_of(partner: &Name, message_id: &str) -> MessageKey {
    let id = message_id.split('@').next().unwrap_or_default();
    (partner.clone(), id.to_owned())
}

/// A message that is ready to be sent, with the size and the SHA-256 of its file.
struct Prepared {
    packed: Packed,
    size: u64,
    sha256: String,
}

/// Notes in `message` that a request with `prepared` begins.
fn begin_request(message: &mut Outbound, prepared: &Prepared, settings: &As2Sending) {
    if let Some(As2Verdict::Refused(_)) = message.verdict {
        // The ID stays. Anyone can have a refusal signed for it, so the partner may have the file and must recognize it.
        *message = Outbound {
            was_refused: true,
            ..Outbound::default()
        };
    }
    message.is_repeated |= message.sends > 0 || message.problem.is_some();
    message.mics.retain(|mic| !prepared.packed.mics.contains(mic));
    message.mics.splice(..0, prepared.packed.mics.iter().cloned());
    message.mics.truncate(MAX_MICS);
    message.is_signed = settings.sign;
    message.asked_for_signature = settings.receipt == As2Receipt::Signed;
    message.size = prepared.size;
    message.sha256 = prepared.sha256.clone();
    message.sends += 1;
    message.waits_until = None;
    message.problem = None;
    message.invalid_receipt = None;
}

/// Returns the body of `reply` if that is meant as a receipt, whether or not it is valid.
fn receipt_in(reply: Reply) -> Option<Entity> {
    let media_type = reply.headers.media_type();
    let is_declared = ["multipart/", "message/", "application/pkcs7-"]
        .iter()
        .any(|start| media_type.starts_with(start));
    let entity = Entity::from_http(&reply.headers, reply.body.into());
    (is_declared || find_original_id(&entity).is_some()).then_some(entity)
}

/// Returns the key and the state of the message with this ID, if we have sent it to `partner`.
pub(crate) fn find_sent<'a>(view: &'a View, partner: &Name, id: &str) -> Option<(MessageKey, &'a Outbound)> {
    let key = key_of(partner, id);
    match &view.operational.as2_messages.get(&key)?.state {
        As2State::Outbound(message) if message_id(&key) == id => Some((key, message)),
        _ => None,
    }
}

fn subject(key: &MessageKey, message: &Outbound) -> As2Subject {
    As2Subject {
        partner: key.0.clone(),
        message_id: format!("<{}>", message_id(key)),
        tracking_id: message.tracking_id.clone(),
    }
}

fn request_headers(partner: &As2Settings, message_id: &str, date: String, entity: &Entity) -> Headers {
    let mut headers = envelope_headers(partner, message_id);
    let send = &partner.send;
    let options = format!(
        "signed-receipt-protocol=optional, pkcs7-signature; signed-receipt-micalg=optional, {}",
        NamedDigest::for_sending(send).name
    );

    let fields = [
        ("Date", Some(date)),
        ("Subject", Some("AS2 message".to_owned())),
        // The value must be there, but means nothing (RFC 4130, section 7.3).
        (
            "Disposition-Notification-To",
            (send.receipt != As2Receipt::None).then(|| "as2@argosy.invalid".to_owned()),
        ),
        (
            "Disposition-Notification-Options",
            (send.receipt == As2Receipt::Signed).then_some(options),
        ),
        (
            "Receipt-Delivery-Option",
            send.receipt_url.as_deref().map(str::to_owned),
        ),
    ];

    headers.0.extend(
        fields
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?))),
    );
    headers.0.extend(entity.headers.0.iter().cloned());
    headers
}

impl As2 {
    fn outbound(&self, key: &MessageKey) -> Option<(u64, Outbound)> {
        let message = self.message(key)?;
        let As2State::Outbound(outbound) = &message.state else {
            return None;
        };
        Some((message.version, outbound.clone()))
    }

    /// Applies `change` to the current state of a message, which a receipt can change at any time.
    async fn update(&self, key: &MessageKey, change: &(dyn Fn(&mut Outbound) + Sync)) -> Result<Outbound, Error> {
        loop {
            let (version, known) = self.outbound(key).unzip();
            let mut message = known.clone().unwrap_or_default();
            change(&mut message);
            if known.as_ref() == Some(&message) {
                return Ok(message);
            }
            match self
                .commit(key, version, Some(As2State::Outbound(message.clone())))
                .await
            {
                Err(Error::Conflict) => {}
                result => return result.map(|_| message),
            }
        }
    }

    /// Sends the message, unless it has been delivered or its receipt is still awaited. `content` is read only if necessary.
    pub async fn send(
        &self,
        file: &Outgoing<'_>,
        content: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<Progress, SendError> {
        self.send_for(Initiator::Cluster, file, content).await
    }

    /// Fails if a message to `partner` would fail before its request begins. Connects, but sends nothing.
    pub async fn check_available(&self, partner: &Name) -> Result<(), SendError> {
        let partner = As2Partner::find(&self.node.view(), partner).ok_or_else(no_target)?;
        let url = partner.spec.url.as_ref().ok_or_else(no_target)?;
        if partner.spec.send.encrypt && partner.spec.recipient(self.node.clock.now()).is_none() {
            return Err(no_valid_certificate());
        }

        self.connect(&partner, url, Initiator::Cluster).await?;
        Ok(())
    }

    async fn send_for(
        &self,
        initiator: Initiator,
        file: &Outgoing<'_>,
        content: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<Progress, SendError> {
        let key = file.key();
        let partner = As2Partner::find(&self.node.view(), file.partner).filter(|partner| partner.enabled);
        let target = partner
            .as_ref()
            .and_then(|partner| Some((partner, partner.spec.url.as_ref()?)));
        let (partner, url) = target.ok_or_else(no_target)?;
        if let Some(progress) = self.progress_without_request(partner, &key).await? {
            return Ok(progress);
        }

        let prepared = self.pack(&partner.spec, file, content).await?;
        let connection = self.connect(partner, url, initiator).await?;

        let begin = |message: &mut Outbound| {
            // A receipt may have arrived in the meantime.
            if !message.is_held && message.verdict != Some(As2Verdict::Delivered) {
                begin_request(message, &prepared, &partner.spec.send);
                message.tracking_id = file.tracking_id.clone();
            }
        };
        let message = self.update(&key, &begin).await?;
        if message.is_held || message.verdict.is_some() {
            return Ok(Progress::Waiting);
        }

        let Prepared { packed, size, sha256 } = prepared;
        let subject = subject(&key, &message);
        let date = httpdate::fmt_http_date(std::time::SystemTime::now());
        let reply = connection
            .post(
                &request_headers(&partner.spec, &subject.message_id, date, &packed.entity),
                packed.entity.body,
            )
            .await;
        let failure = match &reply {
            Ok(reply) if reply.status.is_success() => None,
            Ok(reply) => Some(format!(
                "the partner responded with {}{}",
                reply.status,
                explanation(reply)
            )),
            Err(error) => Some(error.to_string()),
        };

        let outcome = failure.clone().map_or(EventOutcome::Success, |reason| {
            EventOutcome::Failed(ReasonCode::DeliveryFailed, reason)
        });
        self.node.journal.record_for(
            Some(partner.id),
            Event::As2Sent {
                message: subject,
                size,
                sha256,
                mic: packed.mics.first().cloned().unwrap_or_default(),
                outcome,
            },
        );

        self.conclude(partner, &key, reply.ok(), failure).await
    }

    /// Returns the state of the message, or `None` if it is to be sent.
    async fn progress_without_request(
        &self,
        partner: &As2Partner,
        key: &MessageKey,
    ) -> Result<Option<Progress>, SendError> {
        let known = self.outbound(key).unwrap_or_default().1;
        let problem = known.problem.as_deref().unwrap_or("no receipt has arrived");
        match known.verdict {
            Some(As2Verdict::Delivered) => return Ok(Some(Progress::Delivered(known.size, known.sha256))),
            Some(As2Verdict::Refused(_)) => return Ok(None),
            None if known.waits_until > Some(self.node.clock.now()) => return Ok(Some(Progress::Waiting)),
            None if known.is_held => return Err(self.give_up(key, problem.to_owned()).await),
            None if known.sends > partner.spec.send.max_resends => {
                let reason = format!("the message was sent {}: {problem}", plural(known.sends.into(), "time"));
                return Err(self.give_up(key, reason).await);
            }
            None => {}
        }

        // An operator has retried the file, possibly after changing the setting that its receipt needs.
        let Some(entity) = known.invalid_receipt.as_deref().and_then(from_evidence) else {
            return Ok(None);
        };

        let receipt = self.read_receipt(partner, entity).await?;
        match self.accept(partner, key, &receipt, Channel::Request).await {
            Ok(()) => Ok(Some(Progress::Waiting)),
            Err(Error::Refused(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn pack(
        &self,
        partner: &As2Settings,
        file: &Outgoing<'_>,
        mut content: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<Prepared, SendError> {
        let mut packer = Packer {
            settings: partner.send.clone(),
            signer: None,
            recipient: None,
            spool: self.spool(u64::MAX),
            now: self.node.clock.now(),
        };

        if partner.send.encrypt {
            let recipient = partner.recipient(packer.now);
            packer.recipient = Some(recipient.ok_or_else(no_valid_certificate)?);
        }

        if partner.send.sign {
            packer.signer = self.signer(partner).await?;
        }

        let mut writer = packer.spool.writer();
        while let Some(data) = content.next().await {
            writer = writer
                .push(&data.map_err(SendError::Source)?)
                .await
                .map_err(Error::from)?;
        }

        let name = file.name.clone();
        let id = message_id(&file.key());
        let content = writer.finish();
        let pack = move || {
            Ok::<_, Error>(Prepared {
                size: content.len(),
                sha256: hex::encode(Digest::of(As2Digest::Sha256).hash(&content)?),
                packed: packer.pack(&id, &name, content)?,
            })
        };
        Ok(blocking(pack).await.map_err(Error::from)??)
    }

    /// Decides what follows from the response to a request, or from its lack.
    async fn conclude(
        &self,
        partner: &As2Partner,
        key: &MessageKey,
        reply: Option<Reply>,
        failure: Option<String>,
    ) -> Result<Progress, SendError> {
        let settings = &partner.spec.send;
        let status = reply.as_ref().map(|reply| reply.status);
        let refused_login = reply.as_ref().and_then(|reply| reply.refused_login.clone());
        let is_asynchronous = failure.is_none() && settings.receipt_url.is_some();

        if failure.is_none() && settings.receipt == As2Receipt::None {
            let deliver = |message: &mut Outbound| {
                if message.is_overruled_by(&As2Verdict::Delivered, false) {
                    message.verdict = Some(As2Verdict::Delivered);
                }
            };
            self.update(key, &deliver).await?;
            return Ok(Progress::Waiting);
        }

        // A receipt can come with any status, and in the response even if an asynchronous one was asked for.
        if let Some(entity) = reply
            .and_then(receipt_in)
            .filter(|entity| !is_asynchronous || entity.body.len() > 0)
        {
            let receipt = self.read_receipt(partner, entity).await?;
            return match self.accept(partner, key, &receipt, Channel::Response).await {
                Ok(()) | Err(Error::Refused(_)) => Ok(Progress::Waiting),
                Err(error) => Err(error.into()),
            };
        }

        let is_busy = matches!(
            status,
            Some(StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS)
        );
        let is_rejected = status.is_some_and(|status| status.is_client_error() || status.is_redirection());
        if let Some(reason) = failure.clone()
            && (is_busy || is_rejected)
        {
            let outage = refused_login.or_else(|| is_busy.then(|| Unavailability::new(Cause::Blocked, &reason)));
            let message = self
                .update(key, &|message| message.sends = message.sends.saturating_sub(1))
                .await?;
            return match outage {
                _ if message.is_held || message.verdict.is_some() => Ok(Progress::Waiting),
                Some(outage) => Err(SendError::Server(outage)),
                None if message.sends == 0 => Err(SendError::Rejected(Message::new(reason))),
                None => Err(self
                    .give_up(
                        key,
                        format!("the message had no receipt, and when it was sent again, {reason}"),
                    )
                    .await),
            };
        }

        let pause = if is_asynchronous {
            settings.receipt_timeout.0
        } else {
            settings.receipt_timeout.0.min(RESEND_DELAY)
        };
        let until = self.node.clock.now() + pause;

        let wait = |message: &mut Outbound| {
            if message.verdict.is_none() && !message.is_held {
                message.waits_until = Some(until);
                message.problem = failure.clone();
            }
        };
        self.update(key, &wait).await?;

        Ok(Progress::Waiting)
    }

    /// Returns the error for a message in doubt. If an operator retries it, it has all its attempts again.
    async fn give_up(&self, key: &MessageKey, reason: String) -> SendError {
        match self
            .update(key, &|message| {
                message.sends = 0;
                message.is_held = false;
                message.problem = Some(reason.clone());
            })
            .await
        {
            Ok(_) => SendError::InDoubt(Message::new(reason)),
            Err(error) => error.into(),
        }
    }

    /// Waits for a receipt, or until the message is to be sent again. Fails if the receipt is negative.
    pub async fn wait(&self, file: &Outgoing<'_>) -> Result<(), SendError> {
        let key = file.key();
        let mut revisions = self.node.revisions();
        loop {
            let message = self.outbound(&key).unwrap_or_default().1;
            let remaining = message
                .waits_until
                .and_then(|until| u64::try_from(until.0 - self.node.clock.now().0).ok());
            match (message.verdict, remaining) {
                (Some(As2Verdict::Refused(reason)), _) => return Err(SendError::Refused { reason }),
                (None, Some(millis @ 1..)) => {
                    if let Ok(Err(_)) = tokio::time::timeout(Duration::from_millis(millis), revisions.changed()).await {
                        return Err(SendError::Unavailable("the node is shutting down".into()));
                    }
                }
                _ => return Ok(()),
            }
        }
    }

    /// Returns whether `partner` has confirmed the delivery with this [ID](Outgoing::id).
    pub fn is_delivered(&self, partner: &Name, id: &str) -> bool {
        let message = self.outbound(&outbound_key(partner, id));
        message.is_some_and(|(_, message)| message.verdict == Some(As2Verdict::Delivered))
    }

    /// Returns why a message is in doubt, or `None` if its receipt has arrived after all.
    pub fn doubt(&self, file: &Outgoing<'_>) -> Option<String> {
        let message = self.outbound(&file.key()).unwrap_or_default().1;
        (message.verdict != Some(As2Verdict::Delivered))
            .then(|| message.problem.unwrap_or_else(|| "no receipt has arrived".to_owned()))
    }

    /// Returns what removes the layers around the receipts of `partner`.
    pub(crate) async fn unwrapper(&self, partner: &As2Settings) -> Result<Unwrapper, Error> {
        Ok(Unwrapper {
            identities: self.decrypters(partner).await?,
            trust: Trust::of(partner, self.node.clock.now()),
            spool: self.spool(2 * MAX_RECEIPT_BYTES as u64),
        })
    }

    /// Reads what is known to be meant as a receipt.
    pub(crate) async fn read_receipt(&self, partner: &As2Partner, entity: Entity) -> Result<Receipt, Error> {
        let mut unwrapper = None;
        if entity.headers.media_type() != "multipart/signed" && may_wrap_receipt(&entity) {
            unwrapper = Some(self.unwrapper(&partner.spec).await?);
        }

        let trust = Trust::of(&partner.spec, self.node.clock.now());
        let spool = self.spool(2 * MAX_RECEIPT_BYTES as u64);
        let view = self.node.view();
        let attempts = self.attempts.clone();
        let name = partner.name.clone();
        let read = move || {
            let check = |envelope: &EnvelopeId| {
                check_envelope(&view, &name, envelope)?;
                attempts.admit(envelope)
            };
            if let Some(unwrapper) = &unwrapper
                && let Some(receipt) = unwrapper.read(&entity, &check)?
            {
                return Ok(receipt);
            }
            Receipt::read(&entity, &trust, &spool)
        };
        blocking(read).await?
    }

    /// Returns whether we have sent `partner` a message with this ID, and no receipt has decided about it.
    pub(crate) fn awaits_receipt(&self, partner: &Name, id: &str) -> bool {
        let view = self.node.view();
        find_sent(&view, partner, id).is_some_and(|(_, message)| message.verdict.is_none())
    }

    /// Handles a receipt that has arrived in a request of its own.
    pub(crate) async fn accept_asynchronous(&self, partner: &As2Partner, receipt: Receipt) -> Result<(), Error> {
        let id = receipt.message_id.as_deref().ok_or(Refusal::UnreadableReceipt)?;
        self.catch_up().await?;
        let view = self.node.view();
        let (key, _) = find_sent(&view, &partner.name, id).ok_or(Refusal::UnknownMessage)?;
        self.accept(partner, &key, &receipt, Channel::Request).await
    }

    /// Decides about a message by its receipt. An invalid one may still mean that the partner has the file, so it keeps the
    /// message from being sent again.
    async fn accept(
        &self,
        partner: &As2Partner,
        key: &MessageKey,
        receipt: &Receipt,
        channel: Channel,
    ) -> Result<(), Error> {
        let (_, message) = self.outbound(key).ok_or(Refusal::UnknownMessage)?;
        let is_signed = receipt.signature.is_ok();

        let verdict = match receipt.verdict(&message_id(key), &message, &partner.spec.send, channel) {
            Ok(verdict) => verdict,
            Err(refusal) => {
                // Anyone can send an unverified request, so the partner's own receipt keeps its time to arrive.
                let may_be_forged = !is_signed && channel == Channel::Request && message.asked_for_signature;
                let deadline = self.node.clock.now() + partner.spec.send.receipt_timeout.0;
                let hold = |message: &mut Outbound| {
                    if message.verdict.is_none() && message.sends > 0 && (is_signed || !message.is_held) {
                        let is_small = receipt.evidence.len() <= MAX_KEPT_RECEIPT_BYTES;
                        message.is_held = true;
                        message.waits_until = may_be_forged.then_some(message.waits_until.unwrap_or(deadline));
                        message.problem = Some(format!(
                            "the partner may have the file, but its receipt is invalid: {refusal}"
                        ));
                        message.invalid_receipt = is_small.then(|| receipt.evidence.clone());
                    }
                };
                self.update(key, &hold).await?;
                return Err(refusal.into());
            }
        };

        if !message.is_overruled_by(&verdict, is_signed) {
            return Ok(());
        }

        let outcome = match &verdict {
            As2Verdict::Delivered => EventOutcome::Success,
            As2Verdict::Refused(reason) => EventOutcome::Failed(ReasonCode::DeliveryFailed, reason.clone()),
        };
        let event = Event::As2ReceiptReceived {
            message: subject(key, &message),
            signed: is_signed,
            receipt: receipt.evidence.clone(),
            outcome,
        };
        self.record_durably(partner.id, vec![event]).await?;

        let decide = |current: &mut Outbound| {
            if current.is_overruled_by(&verdict, is_signed) {
                current.verdict = Some(verdict.clone());
                current.is_verdict_signed = is_signed;
                current.is_held = false;
                current.invalid_receipt = None;
            }
        };
        self.update(key, &decide).await.map(drop)
    }

    /// Sends a small text file once, and returns what has happened in words.
    pub async fn test(self: Arc<Self>, partner: &Name) -> Result<&'static str, SendError> {
        let id = hex::encode(
            argosy_util::crypto::random::<16>()
                .map_err(|error| SendError::Unavailable(Message::new(error.to_string())))?,
        );
        let file = Outgoing {
            partner,
            id: &id,
            name: "argosy-test.txt".to_owned(),
            tracking_id: None,
        };
        let content = Bytes::from_static(b"This is a test of the AS2 connection. It can be deleted.\r\n");

        self.send_for(
            Initiator::Test,
            &file,
            futures_util::stream::iter([Ok(content)]).boxed(),
        )
        .await?;
        if self
            .outbound(&file.key())
            .is_some_and(|(_, message)| message.problem.is_none())
        {
            tokio::time::timeout(TEST_WAIT, self.wait(&file))
                .await
                .unwrap_or(Ok(()))?;
        }

        match (
            self.doubt(&file),
            self.node
                .view()
                .as2_settings(partner)
                .map(|settings| settings.send.receipt),
        ) {
            (Some(problem), _) => Err(SendError::InDoubt(Message::new(problem))),
            (None, Some(As2Receipt::Signed)) => Ok("the partner has confirmed argosy-test.txt with a signed receipt"),
            (None, Some(As2Receipt::Unsigned)) => {
                Ok("the partner has confirmed argosy-test.txt with an unsigned receipt")
            }
            (None, _) => Ok("the partner's server has accepted argosy-test.txt"),
        }
    }
}

/// Returns the start of a response in plain text, for an error message.
fn explanation(reply: &Reply) -> String {
    let text = excerpt(
        sanitize(&String::from_utf8_lossy(&reply.body))
            .lines()
            .next()
            .unwrap_or_default(),
        200,
    );
    if reply.headers.media_type() == "text/plain" && !text.is_empty() {
        format!(" ({text})")
    } else {
        String::new()
    }
}
