//! The answers to a partner's request, with their receipts and events.

use std::net::SocketAddr;
use std::sync::Arc;

use argosy_events::{As2Subject, Event, ReasonCode};
use argosy_model::catalog::tables::as2_messages::{As2Op, As2State, Inbound, OwedReceipt};
use argosy_model::ingress::Ingress;
use argosy_util::task::spawn;
use argosy_util::text::excerpt;
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};

use super::history::Known;
use super::{Incoming, Verified};
use crate::budget::Budget;
use crate::mime::decode_text;
use crate::owed::OwnReceipt;
use crate::receipt::evidence;
use crate::{As2, Error, spelling};

/// So many repetitions of a message are treated like the first request. Further ones count as failures, and change no state.
const MAX_RECORDED_REPETITIONS: u32 = 3;
/// How much of an ID the event of a refusal or a replay has.
const MAX_LOGGED_ID_CHARS: usize = 200;

/// The answer to a partner's request.
pub struct Answer {
    /// The HTTP response.
    pub response: Box<Response<Bytes>>,
    /// Whether the request is to be counted and delayed like a failed login.
    pub is_failure: bool,
}

impl Answer {
    pub(super) fn plain(status: StatusCode, text: &str) -> Self {
        let mut response = Box::new(Response::new(format!("{text}\n").into()));
        let media_type = HeaderValue::from_static("text/plain; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, media_type);
        *response.status_mut() = status;
        Self {
            response,
            is_failure: false,
        }
    }

    fn accepted() -> Self {
        Self::plain(StatusCode::OK, "The message was accepted.")
    }

    async fn with_receipt(receipt: &OwnReceipt) -> Result<Self, Error> {
        let mut builder = Response::builder();
        for (name, value) in &receipt.headers.0 {
            builder = builder.header(name, value);
        }
        let response = builder.body(receipt.entity.body.read(0, usize::MAX)?);
        let mut response = Box::new(response.map_err(|_| Error::failed_to("build the response"))?);
        *response.extensions_mut() = spelling::extensions().await;
        Ok(Self {
            response,
            is_failure: false,
        })
    }
}

/// Who can have sent a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    /// It is a valid message that has not been seen before.
    Partner,
    Anyone,
}

fn logged_id(id: &[u8]) -> String {
    excerpt(&decode_text(id, ""), MAX_LOGGED_ID_CHARS)
}

impl As2 {
    pub(super) fn budget_of(&self, request: &Incoming) -> Arc<Budget> {
        if request.is_known_sender {
            self.budgets[request.ingress].partner(&request.partner.name)
        } else {
            self.budgets[request.ingress].strangers.clone()
        }
    }

    /// Records why a request that names no partner is refused. `message_id` may be empty.
    pub fn record_anonymous_rejection(&self, ingress: Ingress, peer: SocketAddr, message_id: &[u8], reason: String) {
        let event = |reason| Event::As2Rejected {
            partner: None,
            message_id: logged_id(message_id),
            peer,
            code: ReasonCode::ProtocolError,
            reason,
        };
        self.budgets[ingress]
            .strangers
            .events
            .record(&self.node.journal, reason, event);
    }

    pub(super) fn record_rejection(&self, request: &Incoming, reason: impl ToString) {
        let event = |reason| Event::As2Rejected {
            partner: Some(request.partner.name.clone()),
            message_id: logged_id(&request.message_id),
            peer: request.peer,
            code: ReasonCode::ProtocolError,
            reason,
        };
        self.budget_of(request).events.record_for(
            &self.node.journal,
            Some(request.partner.id),
            reason.to_string(),
            event,
        );
    }

    pub(super) fn forbid(&self, request: &Incoming, reason: &str) -> Answer {
        self.record_rejection(request, reason);
        Answer::plain(
            StatusCode::FORBIDDEN,
            "Messages are not accepted from this client at this time.",
        )
    }

    pub(super) fn postpone(&self, request: &Incoming, reason: impl ToString) -> Answer {
        self.record_rejection(request, reason);
        Answer::plain(
            StatusCode::SERVICE_UNAVAILABLE,
            "The message cannot be processed now. Send it again later.",
        )
    }

    /// Answers a message whose account cannot log in.
    pub fn forbid_message(&self, message: &Verified, reason: &str) -> Answer {
        self.forbid(&message.request, reason)
    }

    /// Answers a message so that the partner sends it again later.
    pub fn postpone_message(&self, message: &Verified, reason: &str) -> Answer {
        self.postpone(&message.request, reason)
    }

    /// Answers a request that has failed: with a negative receipt, or so that the partner tries again.
    pub(super) async fn fail(self: &Arc<Self>, request: &Incoming, error: Error) -> Answer {
        self.fail_as(Sender::Anyone, request, error).await
    }

    /// Like [`fail`](Self::fail), for a request of `sender`.
    pub(super) async fn fail_as(self: &Arc<Self>, sender: Sender, request: &Incoming, error: Error) -> Answer {
        let Error::Refused(refusal) = error else {
            return self.postpone(request, error);
        };
        self.record_rejection(request, &refusal);
        let mut answer = Answer::plain(StatusCode::BAD_REQUEST, &refusal.text_for_sender());
        if self.may_send_refusal(request, sender) {
            let statement = request.statement(Err(refusal), self.node.clock.now());
            if let Ok(receipt) = self.build_receipt(&request.partner.spec, statement).await {
                answer = self.send_once(request, receipt).await.unwrap_or(answer);
            }
        }
        answer.is_failure = sender == Sender::Anyone;
        answer
    }

    /// A stranger must not get a stored message disowned, nor make us send a request to the partner.
    fn may_send_refusal(&self, request: &Incoming, sender: Sender) -> bool {
        request.wants_receipt()
            && self.message(&request.key()).is_none()
            && (sender == Sender::Partner || request.receipt_url().is_none())
    }

    /// Answers with a refusal, or with the receipt of a replay. An asynchronous one is not replicated, and is tried once.
    async fn send_once(self: &Arc<Self>, request: &Incoming, receipt: OwnReceipt) -> Result<Answer, Error> {
        let Some(url) = request.receipt_url().map(str::to_owned) else {
            return Answer::with_receipt(&receipt).await;
        };
        let budget = self.budget_of(request);
        let too_many = || Error::Unavailable("too many receipts are being sent".into());
        let permit = budget
            .other_receipts
            .clone()
            .try_acquire_owned()
            .map_err(|_| too_many())?;
        budget.other_receipt_rate.try_acquire().ok_or_else(too_many)?;
        let this = self.clone();
        let partner = request.partner.clone();
        spawn(async move {
            let _permit = permit;
            if let Err(error) = this.post_receipt(&partner, &url, receipt).await {
                tracing::debug!(partner = %partner.name, %error, "failed to send a receipt");
            }
        });
        Ok(Answer::plain(StatusCode::OK, "A receipt follows."))
    }

    /// Answers a repetition of a stored message.
    pub(super) async fn confirm_again(
        self: &Arc<Self>,
        message: &Verified,
        mut known: Known,
        new_bindings: Vec<As2Op>,
    ) -> Result<Answer, Error> {
        // Only the partner can sign a message again, but anyone who knows its content can encrypt it again.
        let is_signature = |operation: &As2Op| matches!(&operation.state, Some(As2State::Binding(binding)) if binding.ciphertext.is_none());
        if known.inbound.repetitions < MAX_RECORDED_REPETITIONS || new_bindings.iter().any(is_signature) {
            // Of concurrent repetitions, only the one that wins this commit writes an event.
            known.inbound.repetitions = known.inbound.repetitions.saturating_add(1);
            known.version = self
                .commit_inbound(message, Some(known.version), &known.inbound, new_bindings)
                .await?;
            return self.confirm(message, known).await;
        }

        let request = &message.request;
        let mut answer = Answer::accepted();
        if request.wants_receipt() {
            let statement = request.statement(Ok(message.payload.mic.clone()), known.inbound.received_at);
            let receipt = self.build_receipt(&request.partner.spec, statement).await?;
            answer = self.send_once(request, receipt).await?;
        }

        for event in received_events(message, &known.inbound, None) {
            self.budget_of(request).events.record_for(
                &self.node.journal,
                Some(request.partner.id),
                String::new(),
                |_| event,
            );
        }

        answer.is_failure = true;
        Ok(answer)
    }

    /// Records the receipt of a message whose files are published, commits it as stored, and returns the answer.
    pub(super) async fn confirm(&self, message: &Verified, known: Known) -> Result<Answer, Error> {
        let request = &message.request;
        let mut inbound = known.inbound.clone();
        let statement = request.statement(Ok(message.payload.mic.clone()), inbound.received_at);

        if let Some(url) = request.receipt_url() {
            // A replay must not take the place of a receipt that is still owed.
            inbound.owed.get_or_insert_with(|| {
                Box::new(OwedReceipt {
                    url: url.to_owned(),
                    since: self.node.clock.now(),
                    message_id: request.message_id.clone(),
                    mic: message.payload.mic.clone(),
                    digest: statement.digest.as_ref().map(|digest| digest.name.clone()),
                })
            });
        }

        let mut receipt = None;
        if request.wants_receipt() {
            receipt = Some(self.build_receipt(&request.partner.spec, statement).await?);
        }

        let evidence = receipt.as_ref().map(|receipt| evidence(&receipt.entity)).transpose()?;
        self.record_durably(request.partner.id, received_events(message, &inbound, evidence))
            .await?;
        inbound.mark_stored();

        if inbound != known.inbound {
            self.commit_inbound(message, Some(known.version), &inbound, Vec::new())
                .await?;
        }

        match receipt {
            Some(receipt) if request.receipt_url().is_none() => Answer::with_receipt(&receipt).await,
            _ => Ok(Answer::accepted()),
        }
    }

    /// Replaces the version `expected` of a message, together with the other `operations`. Returns the new version.
    pub(super) async fn commit_inbound(
        &self,
        message: &Verified,
        expected: Option<u64>,
        inbound: &Inbound,
        mut operations: Vec<As2Op>,
    ) -> Result<u64, Error> {
        operations.push(As2Op {
            key: message.request.key(),
            expected,
            state: Some(As2State::Inbound(inbound.clone())),
        });
        self.commit_all(operations).await
    }
}

/// Returns an event for each file that `inbound` names.
fn received_events(message: &Verified, inbound: &Inbound, receipt: Option<String>) -> Vec<Event> {
    let request = &message.request;
    let mut events = Vec::new();
    for (stored, file) in inbound.files.iter().zip(&message.payload.files) {
        events.push(Event::As2Received {
            message: As2Subject {
                partner: request.partner.name.clone(),
                message_id: decode_text(&request.message_id, ""),
                tracking_id: Some(stored.tracking_id.clone()),
            },
            account: inbound.account.clone(),
            peer: request.peer,
            path: stored.path.clone(),
            size: file.content.len(),
            sha256: file.sha256.clone(),
            mic: message.payload.mic.clone(),
            repeated: inbound.repetitions > 0,
            receipt: receipt.clone(),
        });
    }
    events
}
