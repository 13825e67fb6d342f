//! Sends a message until a receipt decides about it. Every attempt, on any node, uses the same message ID.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::{As2Subject, Event, EventOutcome, ReasonCode};
use argosy_model::catalog::tables::as2_messages::{As2State, As2Verdict, MessageKey, Outbound};
use argosy_model::catalog::{As2Digest, As2Partner, As2Receipt, Object};
use argosy_model::ids::Name;
use argosy_model::x509::Certificate;
use argosy_util::task::blocking;
use argosy_util::text::{excerpt, sanitize};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use http::StatusCode;

use crate::algorithms::Digest;
use crate::client::{Reply, envelope_headers};
use crate::message::{NamedDigest, Packed, Packer, Unpacker};
use crate::mime::{Entity, Headers};
use crate::receipt::{MAX_RECEIPT_BYTES, Receipt};
use crate::{As2, Error};

/// The longest pause before a message is sent again after its request has failed.
const RESEND_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of digests that are remembered. Steps such as encryption can yield other content for each attempt.
const MAX_MICS: usize = 24;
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
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The file could not be read.
    #[error(transparent)]
    Source(io::Error),
    /// The partner or this node cannot work at present.
    #[error("{0}")]
    Unavailable(String),
    /// The partner's server has rejected the request, and does not have the file.
    #[error("{0}")]
    Rejected(String),
    /// The partner has sent a negative receipt.
    #[error("the partner has refused the message: {0}")]
    Refused(String),
    /// The partner may have the file, but has not confirmed it.
    #[error("{0}")]
    InDoubt(String),
}

impl From<Error> for SendError {
    fn from(error: Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl Outgoing<'_> {
    fn key(&self) -> MessageKey {
        (self.partner.clone(), format!("out-{}", self.id))
    }
}

/// Returns the ID of a message without its angle brackets. It leads back to the key.
fn message_id(key: &MessageKey, message: &Outbound) -> String {
    format!("{}.{}@argosy", key.1, message.generation)
}

fn subject(key: &MessageKey, message: &Outbound) -> As2Subject {
    As2Subject {
        partner: key.0.clone(),
        message_id: format!("<{}>", message_id(key, message)),
        tracking_id: message.tracking_id.clone(),
    }
}

fn request_headers(partner: &As2Partner, message_id: &str, date: String, entity: &Entity) -> Headers {
    let (mut headers, send) = (envelope_headers(partner, message_id), &partner.send);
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
        ("Receipt-Delivery-Option", send.receipt_url.clone()),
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
                Err(Error::Conflict) => self.catch_up().await?,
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
        let (key, view) = (file.key(), self.node.view());
        let partner = view
            .as2_partners
            .get(file.partner)
            .filter(|partner| partner.spec.enabled);
        let target = partner.and_then(|partner| Some((partner, partner.spec.url.as_ref()?)));
        let (partner, url) =
            target.ok_or_else(|| SendError::Unavailable("the partner is disabled, or has no `url`".to_owned()))?;
        let (settings, known) = (&partner.spec.send, self.outbound(&key).unwrap_or_default().1);
        match &known.verdict {
            Some(As2Verdict::Delivered) => return Ok(Progress::Delivered(known.size, known.sha256)),
            None if known.waits_until > Some(self.node.clock.now()) => return Ok(Progress::Waiting),
            None if known.sends > settings.max_resends => {
                let problem = known.problem.as_deref().unwrap_or("no receipt has arrived");
                return Err(self
                    .give_up(
                        &key,
                        format!(
                            "the message was sent {}: {problem}",
                            argosy_util::text::plural(known.sends.into(), "time")
                        ),
                    )
                    .await);
            }
            _ => {}
        }
        let (packed, size, sha256) = self.pack(&partner.spec, file, content).await?;
        let connection = self.connect(partner, url).await?;
        let begin = |message: &mut Outbound| {
            if matches!(message.verdict, Some(As2Verdict::Refused(_))) {
                *message = Outbound {
                    generation: message.generation + 1,
                    ..Outbound::default()
                };
            }
            message.is_repeated |= message.sends > 0 || message.problem.is_some();
            message.mics.retain(|mic| !packed.mics.contains(mic));
            message.mics.splice(..0, packed.mics.iter().cloned());
            message.mics.truncate(MAX_MICS);
            (message.needs_mic, message.needs_signature) = (settings.sign, settings.receipt == As2Receipt::Signed);
            (message.size, message.sha256, message.tracking_id) = (size, sha256.clone(), file.tracking_id.clone());
            (message.sends, message.waits_until, message.problem) = (message.sends + 1, None, None);
        };
        let message = self.update(&key, &begin).await?;
        if message.verdict.is_some() {
            return Ok(Progress::Waiting);
        }
        let (subject, date) = (
            subject(&key, &message),
            httpdate::fmt_http_date(std::time::SystemTime::now()),
        );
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
        self.node.journal.record(Event::As2Sent {
            message: subject,
            size,
            sha256,
            mic: packed.mics.first().cloned().unwrap_or_default(),
            outcome,
        });
        self.conclude(partner, &key, reply.ok(), failure).await
    }

    /// Returns the message, and the size and the SHA-256 of its file.
    async fn pack(
        &self,
        partner: &As2Partner,
        file: &Outgoing<'_>,
        mut content: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<(Packed, u64, String), SendError> {
        let (settings, spool, now) = (partner.send.clone(), self.spool(u64::MAX), self.node.clock.now());
        let start = |certificate: &Certificate| {
            Some(
                certificate
                    .metadata()
                    .filter(|it| (it.not_before..=it.not_after).contains(&now))?
                    .not_before,
            )
        };
        let recipient = partner
            .encrypting_certificates()
            .into_iter()
            .filter(|certificate| settings.encrypt && start(certificate).is_some())
            .max_by_key(start);
        if settings.encrypt && recipient.is_none() {
            return Err(SendError::Unavailable(
                "the partner's certificate has expired or is not valid yet; ask for a new one".to_owned(),
            ));
        }
        let signer = self
            .identity(partner.signer().filter(|_| settings.sign).map(|name| name.name()))
            .await?;
        let mut writer = spool.writer();
        while let Some(data) = content.next().await {
            writer = writer
                .push(&data.map_err(SendError::Source)?)
                .await
                .map_err(Error::from)?;
        }
        let (packer, name, content) = (
            Packer {
                settings,
                signer,
                recipient,
                spool,
                now,
            },
            file.name.clone(),
            writer.finish(),
        );
        let pack = move || {
            Ok::<_, Error>((
                packer.pack(&name, content.clone())?,
                content.len(),
                hex::encode(Digest::of(As2Digest::Sha256).hash(&content)?),
            ))
        };
        Ok(blocking(pack).await.map_err(Error::from)??)
    }

    /// Decides what follows from the response to a request, or from its lack.
    async fn conclude(
        &self,
        partner: &Object<As2Partner>,
        key: &MessageKey,
        reply: Option<Reply>,
        failure: Option<String>,
    ) -> Result<Progress, SendError> {
        let (settings, status) = (&partner.spec.send, reply.as_ref().map(|reply| reply.status));
        let is_asynchronous = failure.is_none() && settings.receipt_url.is_some();
        if failure.is_none() && settings.receipt == As2Receipt::None {
            self.update(key, &|message| message.verdict = Some(As2Verdict::Delivered))
                .await?;
            return Ok(Progress::Waiting);
        }
        let mut problem = failure.clone();
        // A negative receipt can come with any status, and in the response even if an asynchronous one was asked for.
        if let Some(reply) = reply.filter(|reply| reply.headers.media_type().starts_with("multipart/")) {
            match self.accept_response(partner, key, reply).await {
                Ok(()) => return Ok(Progress::Waiting),
                Err(Error::Refused(_, reason)) => problem = Some(format!("its receipt is invalid: {reason}")),
                Err(error) => return Err(error.into()),
            }
        }
        let is_busy = matches!(
            status,
            Some(StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS)
        );
        if let Some(reason) = failure
            .filter(|_| is_busy || status.is_some_and(|status| status.is_client_error() || status.is_redirection()))
        {
            return match self
                .update(key, &|message| message.sends = message.sends.saturating_sub(1))
                .await?
            {
                message if message.verdict.is_some() => Ok(Progress::Waiting),
                _ if is_busy => Err(SendError::Unavailable(reason)),
                message if message.sends == 0 => Err(SendError::Rejected(reason)),
                _ => Err(self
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
            if message.verdict.is_none() {
                (message.waits_until, message.problem) = (Some(until), problem.clone().or(message.problem.take()));
            }
        };
        self.update(key, &wait).await?;
        Ok(Progress::Waiting)
    }

    /// Returns the error for a message in doubt. If an operator retries it, it has all its attempts again.
    async fn give_up(&self, key: &MessageKey, reason: String) -> SendError {
        match self
            .update(key, &|message| {
                (message.sends, message.problem) = (0, Some(reason.clone()))
            })
            .await
        {
            Ok(_) => SendError::InDoubt(reason),
            Err(error) => error.into(),
        }
    }

    /// Waits for a receipt, or until the message is to be sent again. Fails if the receipt is negative.
    pub async fn wait(&self, file: &Outgoing<'_>) -> Result<(), SendError> {
        let (key, mut revisions) = (file.key(), self.node.revisions());
        loop {
            let message = self.outbound(&key).unwrap_or_default().1;
            let remaining = message
                .waits_until
                .and_then(|until| u64::try_from(until.0 - self.node.clock.now().0).ok());
            match (message.verdict, remaining) {
                (Some(As2Verdict::Refused(reason)), _) => return Err(SendError::Refused(reason)),
                (None, Some(millis @ 1..)) => {
                    if let Ok(Err(error)) =
                        tokio::time::timeout(Duration::from_millis(millis), revisions.changed()).await
                    {
                        return Err(SendError::Unavailable(error.to_string()));
                    }
                }
                _ => return Ok(()),
            }
        }
    }

    /// Returns why a message is in doubt, or `None` if its receipt has arrived after all.
    pub fn doubt(&self, file: &Outgoing<'_>) -> Option<String> {
        let message = self.outbound(&file.key()).unwrap_or_default().1;
        (message.verdict != Some(As2Verdict::Delivered))
            .then(|| message.problem.unwrap_or_else(|| "no receipt has arrived".to_owned()))
    }

    async fn accept_response(&self, partner: &Object<As2Partner>, key: &MessageKey, reply: Reply) -> Result<(), Error> {
        let spool = self.spool(MAX_RECEIPT_BYTES as u64);
        let unpacker = Unpacker {
            identities: Vec::new(),
            trust: self.trust(&partner.spec),
            requires_signature: false,
            requires_encryption: false,
            spool,
        };
        let original = Entity::from_http(&reply.headers, reply.body.into());
        let receipt =
            blocking(move || Receipt::parse(&original, &unpacker.unpack(original.clone())?, &unpacker.spool)).await??;
        // A partner that cannot identify us cannot sign its refusal either.
        self.accept(key, &receipt, receipt.is_signed || !receipt.is_positive())
            .await
    }

    /// Handles a receipt that has arrived in a request of its own.
    pub(crate) async fn accept_asynchronous(&self, partner: &Name, receipt: &Receipt) -> Result<(), Error> {
        self.catch_up().await?;
        let key = (
            partner.clone(),
            receipt.message_id.split('.').next().unwrap_or_default().to_owned(),
        );
        self.accept(&key, receipt, receipt.is_signed).await
    }

    async fn accept(&self, key: &MessageKey, receipt: &Receipt, is_authentic: bool) -> Result<(), Error> {
        let known = self
            .outbound(key)
            .filter(|(_, message)| message_id(key, message) == receipt.message_id);
        let (_, message) = known.ok_or_else(|| Error::unexpected("the receipt is for an unknown message"))?;
        if message.needs_signature && !is_authentic {
            return Err(Error::unexpected("the receipt is not signed"));
        }
        let verdict = match receipt.verdict(&message) {
            // That says nothing about the earlier request, so the file must not be sent under a new ID.
            Ok(As2Verdict::Refused(reason)) if message.is_repeated => {
                Err(format!("it refuses only a repetition: {reason}"))
            }
            verdict => verdict.map_err(str::to_owned),
        };
        let verdict = match verdict {
            Ok(verdict) => verdict,
            Err(reason) => {
                self.update(key, &|message| {
                    message.problem = Some(format!("its receipt is invalid: {reason}"))
                })
                .await?;
                return Err(Error::unexpected(reason));
            }
        };
        if message.verdict.is_some() {
            return Ok(());
        }
        let outcome = match &verdict {
            As2Verdict::Delivered => EventOutcome::Success,
            As2Verdict::Refused(reason) => EventOutcome::Failed(ReasonCode::DeliveryFailed, reason.clone()),
        };
        let (signed, evidence) = (receipt.is_signed, receipt.evidence.clone());
        self.record_durably(Event::As2ReceiptReceived {
            message: subject(key, &message),
            signed,
            receipt: evidence,
            outcome,
        })
        .await?;
        let decide = |current: &mut Outbound| {
            if current.generation == message.generation && current.verdict.is_none() {
                current.verdict = Some(verdict.clone());
            }
        };
        self.update(key, &decide).await.map(drop)
    }

    /// Sends a small text file once, and returns what has happened in words.
    pub async fn test(self: Arc<Self>, partner: &Name) -> Result<&'static str, SendError> {
        let id = hex::encode(
            argosy_util::crypto::random::<16>().map_err(|error| SendError::Unavailable(error.to_string()))?,
        );
        let file = Outgoing {
            partner,
            id: &id,
            name: "argosy-test.txt".to_owned(),
            tracking_id: None,
        };
        let content = Bytes::from_static(b"This is a test of the AS2 connection. It can be deleted.\r\n");
        self.send(&file, futures_util::stream::iter([Ok(content)]).boxed())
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
                .as2_partners
                .get(partner)
                .map(|partner| partner.spec.send.receipt),
        ) {
            (Some(problem), _) => Err(SendError::InDoubt(problem)),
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
