//! Handles a partner's request up to the point at which its files can be stored.
//!
//! The body is spooled, verified by [`Verifier`], and compared with the [`History`]. A refusal, a receipt and a
//! repetition are answered here, without a session. `store` publishes the files of any other message.

mod answer;
pub(crate) mod attempts;
pub(crate) mod history;
mod request;
mod store;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::ingress::Ingress;
use argosy_util::connection::describe;
use argosy_util::error::Message;
use argosy_util::task::blocking;
use argosy_util::text::excerpt;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use http::uri::Scheme;
use http::{HeaderMap, StatusCode};
use tokio::time::Instant;

pub use self::answer::Answer;
use self::history::{History, check_envelope};
pub use self::request::Incoming;
use crate::blob::CHUNK_BYTES;
use crate::budget::Share;
use crate::client::{allows_receipts_at, is_configured};
use crate::cms::EnvelopeId;
use crate::mime::{Entity, Headers, unquote};
use crate::receipt::{Receipt, find_original_id, is_receipt, may_wrap_receipt};
use crate::send::find_sent;
use crate::verify::{Payload, Verifier};
use crate::{As2, As2Partner, Error, Refusal, short_hash};

/// Maximum number of times that a request starts over after a conflict.
const MAX_ATTEMPTS: u32 = 8;
/// The pause before each further attempt grows by this.
const CONFLICT_PAUSE: Duration = Duration::from_millis(250);
/// A refusal whose cause is concealed takes this long, or twice, four times and so on.
const CONCEALED_REFUSAL_TIME: Duration = Duration::from_millis(250);
/// A larger request is never taken for a receipt. A smaller one is in memory.
const MAX_RECOGNIZED_RECEIPT_BYTES: u64 = CHUNK_BYTES as u64 - 1;

/// The body of a request, in an encrypted temporary file.
pub struct Spooled {
    entity: Entity,
    share: Share,
}

/// A message that meets the partner's requirements.
pub struct Verified {
    request: Incoming,
    payload: Payload,
    _share: Share,
}

/// The result of [`As2::open`].
pub enum Opened {
    /// The request needs nothing more.
    Answered(Answer),
    /// Its files are to be stored.
    Message(Box<Verified>),
}

/// What the layers of a request contain.
enum Content {
    Message(Box<Payload>),
    Receipt(Box<Receipt>),
}

/// Returns whether only the removal of its layers can tell if a request is a receipt.
fn may_be_wrapped_receipt(request: &Incoming, entity: &Entity) -> bool {
    request.partner.spec.send.receipt_url.is_some() && may_wrap_receipt(entity)
}

/// Checks what a message needs and a receipt does not. This does not depend on the content, so it must not show whether
/// that is valid.
fn check_head(request: &Incoming) -> Result<(), Refusal> {
    if request.forbidden.is_some() {
        return Err(Refusal::UnreadableReceipt);
    }
    if request.message_id.is_empty() {
        return Err(Refusal::NoMessageId);
    }
    match request.receipt_url() {
        Some(url) if !allows_receipts_at(&request.partner.spec, url) => {
            Err(Refusal::ReceiptUrl { url: excerpt(url, 200) })
        }
        _ => Ok(()),
    }
}

/// Repeats `attempt` while another request gets in its way.
async fn retry_conflicts<T, F: Future<Output = Result<T, Error>>>(attempt: impl Fn() -> F) -> Result<T, Error> {
    for number in 1..MAX_ATTEMPTS {
        match attempt().await {
            Err(Error::Conflict) => tokio::time::sleep(CONFLICT_PAUSE * number).await,
            result => return result,
        }
    }
    attempt().await
}

impl As2 {
    /// Finds the partner that a request names, or returns the answer.
    pub fn identify(
        &self,
        fields: &HeaderMap,
        scheme: &Scheme,
        ingress: Ingress,
        peer: SocketAddr,
    ) -> Result<Incoming, Answer> {
        let headers = Headers::from_http(fields);
        let message_id = request::message_id(fields);
        // In a receipt, pyas2lib quotes a name twice.
        let [from, to] = ["as2-from", "as2-to"].map(|name| unquote(&unquote(headers.get(name).unwrap_or_default())));

        let text = "No partner has these AS2-From and AS2-To names. Their case matters.";
        let view = self.node.view();
        self.budgets[ingress].forget_deleted(&view);

        let Some(partner) = view.as2_sender(&from, &to).and_then(As2Partner::new) else {
            let reason = format!(
                "no partner sends as `{}` to `{}`",
                excerpt(&from, 128),
                excerpt(&to, 128)
            );
            self.record_anonymous_rejection(ingress, peer, &message_id, reason);
            return Err(Answer::plain(StatusCode::FORBIDDEN, text));
        };

        let is_allowed_scheme = *scheme == Scheme::HTTPS || partner.spec.allow_plain_http;
        let request = Incoming {
            is_known_sender: view
                .operational
                .as2_messages
                .has_sent_from(&partner.name, ingress, peer.ip()),
            // The receipts of a disabled partner are taken, because its files would otherwise be sent again.
            forbidden: (!partner.enabled).then(|| "the partner is disabled".to_owned()),
            partner: Arc::new(partner),
            headers,
            ingress,
            peer,
            message_id,
        };

        if !is_allowed_scheme {
            self.record_rejection(
                &request,
                "the request has no TLS, and `as2.allow_plain_http` is not set",
            );
            return Err(Answer::plain(
                StatusCode::FORBIDDEN,
                "Use HTTPS. Plain HTTP is not allowed.",
            ));
        }

        Ok(request)
    }

    /// Reads the body of a request, or returns the answer.
    pub fn read_body<'a>(
        self: &'a Arc<Self>,
        request: &'a Incoming,
        body: BoxStream<'a, io::Result<Bytes>>,
    ) -> BoxFuture<'a, Result<Spooled, Answer>> {
        async move {
            match self.spool_body(request, body).await {
                Ok(spooled) => Ok(spooled),
                Err(error) => Err(self.refuse(request, error).await),
            }
        }
        .boxed()
    }

    /// Answers a request that is neither a receipt nor a valid message.
    async fn refuse(self: &Arc<Self>, request: &Incoming, error: Error) -> Answer {
        match (error, &request.forbidden) {
            (Error::Refused(_), Some(reason)) => self.forbid(request, reason),
            (error, _) => self.fail(request, error).await,
        }
    }

    async fn spool_body(
        &self,
        request: &Incoming,
        mut body: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<Spooled, Error> {
        let partner = &request.partner;
        let mut share = if request.is_known_sender {
            self.budgets[request.ingress].share_of_partner(partner)
        } else {
            self.budgets[request.ingress].share_of_stranger(request.peer.ip(), &partner.spec, &self.node.view())
        };

        let mut limit = MAX_RECOGNIZED_RECEIPT_BYTES;
        if request.forbidden.is_none() {
            limit = limit.max(partner.spec.receive.max_size.0);
        }

        let mut writer = self.spool(limit).writer();
        while let Some(data) = body.next().await {
            let data = data.map_err(|error| {
                Error::Unavailable(Message::new(format!(
                    "the request was interrupted: {}",
                    describe(&error)
                )))
            })?;
            share.grow(data.len() as u64)?;
            writer = writer.push(&data).await?;
        }

        let entity = Entity::from_http(&request.headers, writer.finish());
        Ok(Spooled { entity, share })
    }

    /// Verifies a request, and answers it unless it has files to store. The future must not be dropped.
    pub fn open(self: &Arc<Self>, request: Incoming, body: Spooled) -> BoxFuture<'_, Opened> {
        async move {
            if self.is_asynchronous_receipt(&request, &body.entity) {
                let _permits = body.share.start_verification().await;
                let answer = match self.read_receipt(&request.partner, body.entity).await {
                    Ok(receipt) => self.answer_receipt(&request, receipt).await,
                    Err(error) => self.postpone(&request, error),
                };
                return Opened::Answered(answer);
            }

            let payload = match self.verify(&request, body.entity, &body.share).await {
                Ok(Content::Message(payload)) => *payload,
                Ok(Content::Receipt(receipt)) => {
                    return Opened::Answered(self.answer_receipt(&request, *receipt).await);
                }
                Err(error) => return Opened::Answered(self.refuse(&request, error).await),
            };
            let message = Verified {
                request,
                payload,
                _share: body.share,
            };

            match retry_conflicts(|| self.answer_if_stored(&message)).await {
                Ok(Some(answer)) => Opened::Answered(answer),
                Ok(None) => Opened::Message(Box::new(message)),
                Err(error) => Opened::Answered(self.fail(&message.request, error).await),
            }
        }
        .boxed()
    }

    /// Also recognizes a receipt with invalid MIME, if it names a message that awaits one.
    fn is_asynchronous_receipt(&self, request: &Incoming, entity: &Entity) -> bool {
        if is_receipt(entity) {
            return true;
        }
        !request.wants_receipt()
            && entity.body.len() <= MAX_RECOGNIZED_RECEIPT_BYTES
            && find_original_id(entity).is_some_and(|id| self.awaits_receipt(&request.partner.name, &id))
    }

    async fn answer_receipt(self: &Arc<Self>, request: &Incoming, receipt: Receipt) -> Answer {
        match self.accept_asynchronous(&request.partner, receipt).await {
            Ok(()) => Answer::plain(StatusCode::OK, "The receipt was accepted."),
            Err(Error::Refused(refusal)) => {
                self.record_rejection(request, &refusal);
                Answer {
                    is_failure: refusal == Refusal::UnknownMessage,
                    ..Answer::plain(StatusCode::BAD_REQUEST, &format!("The receipt was refused: {refusal}."))
                }
            }
            Err(error) => self.postpone(request, error),
        }
    }

    async fn verify(&self, request: &Incoming, entity: Entity, share: &Share) -> Result<Content, Error> {
        let partner = &request.partner.spec;
        let may_be_receipt = may_be_wrapped_receipt(request, &entity);
        let head = check_head(request);
        if !may_be_receipt {
            head.clone()?;
        }

        self.catch_up().await?;
        // This is held to the end, because a request that waits for it would otherwise see the true time.
        let _permits = share.start_verification().await;

        let mut unwrapper = None;
        if may_be_receipt {
            unwrapper = Some(self.unwrapper(partner).await?);
        }
        let verifier = Verifier::new(
            partner,
            self.decrypters(partner).await?,
            self.node.clock.now(),
            self.spool(partner.receive.max_size.0),
        );

        let requested = request.requested_digests().unwrap_or_default();
        let view = self.node.view();
        let attempts = self.attempts.clone();
        let key = request.key();
        let verify = move || {
            let check = |envelope: &EnvelopeId| {
                check_envelope(&view, &key.0, envelope)?;
                attempts.admit(envelope)
            };

            // Altered ciphertext of a message has neither a signature nor one of our IDs, so it is answered as a message.
            let is_sent = |id: &str| find_sent(&view, &key.0, id).is_some();
            if let Some(unwrapper) = &unwrapper
                && let Some(receipt) = unwrapper.read(&entity, &check)?
                && (receipt.signature.is_ok() || receipt.message_id.as_deref().is_some_and(is_sent))
            {
                return Ok(Content::Receipt(Box::new(receipt)));
            }

            head?;
            let payload = verifier.verify(&entity, &requested, &check)?;
            History::of(&view, &key, &payload)?;
            Ok::<_, Error>(Content::Message(Box::new(payload)))
        };

        let started_at = Instant::now();
        let result = blocking(verify).await?;
        if let Err(Error::Refused(refusal)) = &result
            && (may_be_receipt || matches!(refusal, Refusal::Concealed(_)))
        {
            let mut duration = CONCEALED_REFUSAL_TIME;
            while duration < started_at.elapsed() {
                duration += duration;
            }
            tokio::time::sleep_until(started_at + duration).await;
        }

        result
    }

    /// Returns what this node knows of `message`, unless that rules it out.
    fn history(&self, message: &Verified) -> Result<History, Refusal> {
        let request = &message.request;
        let history = History::of(&self.node.view(), &request.key(), &message.payload)?;
        // A replay can name any URL.
        if let Some(url) = request.receipt_url()
            && let Some(known) = &history.known
            && known.inbound.receipt_url_hash != Some(short_hash(&[url.as_bytes()]))
            && !is_configured(&request.partner.spec, url)
        {
            return Err(Refusal::ReceiptUrl { url: excerpt(url, 200) });
        }
        Ok(history)
    }

    /// Answers a repetition of a message whose files have been stored.
    async fn answer_if_stored(self: &Arc<Self>, message: &Verified) -> Result<Option<Answer>, Error> {
        let history = self.history(message)?;
        match history.known {
            Some(known) if known.inbound.is_stored => {
                self.confirm_again(message, known, history.new_bindings).await.map(Some)
            }
            // Each attempt costs a session, an upload and a scan.
            _ if history.is_replay && self.budget_of(&message.request).replay_rate.try_acquire().is_none() => {
                Err(Error::Unavailable("the message is repeated too often".into()))
            }
            _ => Ok(None),
        }
    }
}
