//! Receives a message, and publishes its file once, whichever nodes get it and whenever one of them fails.
//!
//! 1. The message is spooled, decrypted and verified. Nothing has reached the storage yet.
//! 2. Its file is written as a hidden, resumable upload.
//! 3. A commit names that upload as the one of the message's ID. Of concurrent requests, one wins.
//! 4. The upload is published. That consumes it, so a later request that finds it gone knows that it was.
//! 5. The receipt is recorded as evidence, the message is committed as stored, and only then is the partner answered.
//!
//! A scanner or a quota that refuses the upload leaves it in place. It is discarded only after a commit has removed it from the message.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_events::tracking::Tracking;
use argosy_events::{As2Subject, Event, ReasonCode};
use argosy_model::catalog::tables::as2_messages::{As2Op, As2State, HiddenUpload, Inbound, MessageKey, OwedReceipt};
use argosy_model::catalog::{As2Digest, As2Partner, Object};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_util::crypto::sha256;
use argosy_util::task::{blocking, spawn};
use argosy_util::text::{excerpt, is_hidden};
use argosy_vfs::limits::MAX_RESUMABLE_TTL;
use argosy_vfs::{NewUpload, Vfs, VfsError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use http::{HeaderMap, StatusCode, header};

use crate::algorithms::Digest;
use crate::blob::{Blob, CHUNK_BYTES};
use crate::client::{allows_receipts_at, envelope_headers};
use crate::message::{NamedDigest, Unpacked, Unpacker};
use crate::mime::{Entity, Headers, unquote};
use crate::receipt::{MAX_RECEIPT_BYTES, Receipt, Statement, bare_id, evidence};
use crate::{As2, Budget, Error, Failure};

/// Maximum length of a message's ID (RFC 4130, section 5.3.3).
const MAX_ID_BYTES: usize = 998;
/// Maximum length of a file's name, which leaves room for a number.
const MAX_NAME_BYTES: usize = 200;
/// Maximum number of names that are tried for a file, and of times that a request starts over after a conflict.
const MAX_ATTEMPTS: u32 = 8;
/// How long a repeated message waits for the request that is publishing its file, each time.
const CONFLICT_PAUSE: Duration = Duration::from_millis(250);

/// The response to a partner's request.
pub type Response = http::Response<Bytes>;

/// The head of a request from a partner.
pub struct Incoming {
    partner: Arc<Object<As2Partner>>,
    headers: Headers,
    peer: SocketAddr,
    /// Empty if it is missing or invalid.
    message_id: String,
    /// Why the client may send receipts, but no files.
    refusal: Option<String>,
    /// Whether the message has met the partner's requirements.
    is_verified: bool,
}

/// A message that meets the partner's requirements.
pub struct Verified {
    request: Incoming,
    name: String,
    content: Blob,
    sha256: String,
    /// The value of `Received-Content-MIC`.
    mic: String,
    /// What identifies its signature.
    signature: Option<String>,
    _share: SpoolShare,
}

/// The result of [`As2::open`].
pub enum Opened {
    /// The request needs nothing more than this response.
    Answered(Box<Response>),
    /// Its file is to be stored.
    Message(Box<Verified>),
}

/// The part of a partner's budget that one request uses.
struct SpoolShare(Arc<Budget>, u64);

impl Drop for SpoolShare {
    fn drop(&mut self) {
        self.0.spooled_bytes.fetch_sub(self.1, Ordering::Relaxed);
    }
}

fn plain(status: StatusCode, text: &str) -> Response {
    let mut response = Response::new(format!("{text}\n").into());
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        http::HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    *response.status_mut() = status;
    response
}

impl Incoming {
    /// Returns the partner.
    pub fn partner(&self) -> &Object<As2Partner> {
        &self.partner
    }

    /// Accepts only a receipt from this client, for the given reason.
    pub fn forbid_files(&mut self, reason: impl ToString) {
        self.refusal = Some(reason.to_string());
    }

    fn key(&self) -> MessageKey {
        (
            self.partner.name.clone(),
            hex::encode(&sha256(bare_id(&self.message_id).as_bytes())[..16]),
        )
    }

    fn wants_receipt(&self) -> bool {
        !self.message_id.is_empty() && self.headers.get("disposition-notification-to").is_some()
    }

    fn receipt_url(&self) -> Option<&str> {
        self.headers
            .get("receipt-delivery-option")
            .filter(|url| !url.is_empty() && self.wants_receipt())
    }

    /// Returns the digests that the partner prefers, if it asks for a signed receipt (RFC 4130, section 7.3).
    fn requested_digests(&self) -> Option<Vec<NamedDigest>> {
        let options = self.headers.get("disposition-notification-options")?;
        let values = |name: &str| {
            options
                .split(';')
                .filter_map(|option| option.split_once('='))
                .find(|(key, _)| key.trim().eq_ignore_ascii_case(name))
        };
        values("signed-receipt-protocol")?;
        Some(
            values("signed-receipt-micalg")
                .iter()
                .flat_map(|(_, list)| list.split(','))
                .filter_map(NamedDigest::parse)
                .collect(),
        )
    }

    fn statement(&self, result: Result<String, (Failure, String)>, at: UnixMillis) -> Statement {
        let digest = self.requested_digests().map(|digests| {
            let usable = digests
                .into_iter()
                .find(|named| !named.digest.is_weak() || self.partner.spec.allow_weak_algorithms);
            usable.unwrap_or_else(|| Digest::of(As2Digest::Sha256).into())
        });
        Statement {
            message_id: self.message_id.clone(),
            result,
            digest,
            at,
        }
    }

    /// Checks the innermost entity, and returns the name and content of its file and the digest for the receipt.
    fn extract(&self, message: &Unpacked, unpacker: &Unpacker) -> Result<(String, Blob, String), Error> {
        let (entity, requested) = (&message.entity, self.requested_digests().unwrap_or_default());
        if entity.headers.media_type().starts_with("multipart/") {
            return Err(Error::unexpected("a message must have exactly one file"));
        }
        let content = entity.decoded(&unpacker.spool)?;
        // RFC 4130, section 7.3.1.
        let (name, mic) = match &message.signature {
            Some(crate::cms::Signature { digest, hashed, .. }) => {
                let spelled = requested.into_iter().find(|named| named.digest.id == digest.id);
                (
                    spelled.unwrap_or_else(|| (*digest).into()).name,
                    STANDARD.encode(hashed),
                )
            }
            None => {
                let named = requested
                    .into_iter()
                    .next()
                    .unwrap_or_else(|| Digest::of(As2Digest::Sha1).into());
                let covered = if message.is_encrypted || message.is_compressed {
                    &entity.raw
                } else {
                    &entity.body
                };
                (named.name, STANDARD.encode(named.digest.hash(covered)?))
            }
        };
        let stated = [
            (&entity.headers, "content-disposition", "filename"),
            (&entity.headers, "content-type", "name"),
            (&self.headers, "content-disposition", "filename"),
        ];
        // The headers of the request are not signed.
        let stated = stated
            .into_iter()
            .take(if message.signature.is_some() { 2 } else { 3 })
            .filter_map(|(headers, field, name)| headers.parameter(field, name));
        let mut names = stated
            .filter(|name| !name.starts_with("smime.p7"))
            .chain([format!("{:.180}.as2", bare_id(&self.message_id))])
            .map(|name| safe_name(&name));
        Ok((
            names
                .find(|name| !name.is_empty())
                .unwrap_or_else(|| "message".to_owned()),
            content,
            format!("{mic}, {name}"),
        ))
    }
}

/// Returns the last part of a sender's name for a file, without what would hide the file or mean something else on Windows.
pub(crate) fn safe_name(name: &str) -> String {
    let name = name.rsplit(['/', '\\']).next().unwrap_or_default();
    let name = name.replace(
        |character: char| character.is_control() || is_hidden(character) || ":*?\"<>|".contains(character),
        "_",
    );
    name[..name.floor_char_boundary(MAX_NAME_BYTES)]
        .trim_matches(['.', ' '])
        .to_owned()
}

/// Tells the partner what it can do something about, and makes it try again otherwise.
fn storage_error(error: VfsError) -> Error {
    match error {
        VfsError::Denied(_)
        | VfsError::Forbidden(_)
        | VfsError::Limit(_)
        | VfsError::QuotaExceeded(_)
        | VfsError::Infected(_)
        | VfsError::Filtered(_)
        | VfsError::InvalidName(_) => Error::unexpected(error),
        _ => Error::Unavailable(format!("failed to store the file: {error}")),
    }
}

impl As2 {
    /// Finds the partner that a request names, or returns the response.
    pub fn identify(&self, headers: &HeaderMap, peer: SocketAddr) -> Result<Incoming, Box<Response>> {
        let (headers, view) = (Headers::from_http(headers), self.node.view());
        // In a receipt, pyas2lib quotes a name twice.
        let [from, to] = ["as2-from", "as2-to"].map(|name| unquote(&unquote(headers.get(name).unwrap_or_default())));
        let is_valid = |id: &&str| {
            id.len() <= MAX_ID_BYTES && !bare_id(id).is_empty() && id.bytes().all(|byte| (b' '..=b'~').contains(&byte))
        };
        let message_id = headers
            .get("message-id")
            .filter(is_valid)
            .unwrap_or_default()
            .to_owned();
        let named = view
            .as2_partners
            .values()
            .find(|partner| partner.spec.partner_name == from && partner.spec.local_name == to);
        if let Some(partner) = named.filter(|partner| partner.spec.enabled) {
            return Ok(Incoming {
                partner: partner.clone(),
                headers,
                peer,
                message_id,
                refusal: None,
                is_verified: false,
            });
        }
        let reason = match named {
            Some(_) => "the partner is disabled".to_owned(),
            None => format!(
                "no partner sends as `{}` to `{}`",
                excerpt(&from, 128),
                excerpt(&to, 128)
            ),
        };
        self.record_rejection(named.map(|partner| &partner.name), &message_id, peer, reason);
        Err(Box::new(plain(
            StatusCode::FORBIDDEN,
            "No partner has these AS2-From and AS2-To names. Their case matters.",
        )))
    }

    fn record_rejection(&self, partner: Option<&Name>, message_id: &str, peer: SocketAddr, reason: String) {
        let (partner, message_id, code) = (partner.cloned(), message_id.to_owned(), ReasonCode::ProtocolError);
        self.budget(partner.as_ref())
            .rejections
            .record(&self.node.journal, reason, |reason| Event::As2Rejected {
                partner,
                message_id,
                peer,
                code,
                reason,
            });
    }

    /// Records why `request` is refused, and returns a response with `status` and `text`.
    fn reject(&self, request: &Incoming, reason: impl ToString, status: StatusCode, text: &str) -> Response {
        self.record_rejection(
            Some(&request.partner.name),
            &request.message_id,
            request.peer,
            reason.to_string(),
        );
        plain(status, text)
    }

    fn forbid(&self, request: &Incoming, reason: &str) -> Response {
        self.reject(
            request,
            reason,
            StatusCode::FORBIDDEN,
            "Messages are not accepted from this client at this time.",
        )
    }

    /// Answers a message whose account cannot log in.
    pub fn forbid_message(&self, message: &Verified, reason: &str) -> Response {
        self.forbid(&message.request, reason)
    }

    /// Reads and verifies the body of a request, and handles it if it is a receipt. `start_work` is called once the body has been read.
    pub async fn open<G>(
        self: &Arc<Self>,
        request: Incoming,
        body: BoxStream<'_, std::io::Result<Bytes>>,
        start_work: impl FnOnce() -> G,
    ) -> Opened {
        let spooled = self.spool_body(&request, body).await;
        let _work = start_work();
        let response = match (spooled, &request.refusal) {
            (Err(Error::Refused(..)), Some(reason)) => self.forbid(&request, reason),
            (Err(error), _) => self.fail(&request, error).await,
            (Ok((body, share)), _) => return self.verify(request, body, share).await,
        };
        Opened::Answered(Box::new(response))
    }

    async fn spool_body(
        &self,
        request: &Incoming,
        mut body: BoxStream<'_, std::io::Result<Bytes>>,
    ) -> Result<(Blob, SpoolShare), Error> {
        let max_size = request.partner.spec.receive.max_size.0.max(MAX_RECEIPT_BYTES as u64);
        let mut writer = self
            .spool(if request.refusal.is_some() {
                MAX_RECEIPT_BYTES as u64
            } else {
                max_size
            })
            .writer();
        let mut share = SpoolShare(self.budget(Some(&request.partner.name)), 0);
        while let Some(data) = body.next().await {
            let data = data.map_err(|error| Error::Unavailable(format!("the request was interrupted: {error}")))?;
            share.1 += data.len() as u64;
            let total = share.0.spooled_bytes.fetch_add(data.len() as u64, Ordering::Relaxed);
            // Small messages and receipts get through while large ones use up the budget.
            if share.1 > CHUNK_BYTES as u64 && total > max_size.saturating_mul(2).max(1 << 30) {
                return Err(Error::Unavailable(
                    "too much data of this partner is being received at once".to_owned(),
                ));
            }
            writer = writer.push(&data).await?;
        }
        Ok((writer.finish(), share))
    }

    async fn verify(self: &Arc<Self>, request: Incoming, body: Blob, share: SpoolShare) -> Opened {
        enum Content {
            Receipt(Receipt),
            File {
                name: String,
                content: Blob,
                mic: String,
                sha256: String,
                signature: Option<String>,
            },
        }
        let request = Arc::new(request);
        let unpack = async {
            let (spec, mut identities) = (&request.partner.spec, Vec::new());
            for name in spec.certificates.iter().filter(|_| request.refusal.is_none()) {
                identities.extend(self.identity(Some(name)).await?);
            }
            let limit = if request.refusal.is_some() {
                MAX_RECEIPT_BYTES as u64
            } else {
                spec.receive.max_size.0
            };
            let unpacker = Unpacker {
                identities,
                trust: self.trust(spec),
                requires_signature: spec.receive.require_signature,
                requires_encryption: spec.receive.require_encryption,
                spool: self.spool(limit),
            };
            let (permit, request) = (share.0.decryptions.clone().acquire_owned().await, request.clone());
            blocking(move || {
                let (_permit, original) = (permit, Entity::from_http(&request.headers, body));
                let message = unpacker.unpack(original.clone())?;
                if message.is_receipt() {
                    return Receipt::parse(&original, &message, &unpacker.spool).map(Content::Receipt);
                }
                let (name, content, mic) = request.extract(&message, &unpacker)?;
                Ok(Content::File {
                    signature: message.signature.and_then(|signature| signature.id),
                    sha256: hex::encode(Digest::of(As2Digest::Sha256).hash(&content)?),
                    name,
                    content,
                    mic,
                })
            })
            .await?
        };
        let bad_request = |reason: &str| {
            self.reject(
                &request,
                reason,
                StatusCode::BAD_REQUEST,
                &format!("The request was refused: {reason}."),
            )
        };
        let response = match (unpack.await, &request.refusal) {
            (Ok(Content::Receipt(receipt)), _) => match self.accept_asynchronous(&request.partner.name, &receipt).await
            {
                Ok(()) => plain(StatusCode::OK, "The receipt was accepted."),
                Err(Error::Refused(_, reason)) => bad_request(&reason),
                Err(error) => self.fail(&request, error).await,
            },
            (Err(error @ Error::Refused(Failure::Authentication | Failure::Integrity, _)), Some(reason)) => {
                self.forbid(&request, &format!("{reason}, and {error}"))
            }
            (_, Some(reason)) => self.forbid(&request, reason),
            (Err(error), None) => self.fail(&request, error).await,
            _ if request.message_id.is_empty() => bad_request("it has no valid Message-ID"),
            _ if request
                .receipt_url()
                .is_some_and(|url| !allows_receipts_at(&request.partner.spec, url)) =>
            {
                bad_request(&format!(
                    "receipts may not be sent to {}",
                    excerpt(request.receipt_url().unwrap_or_default(), 200)
                ))
            }
            (
                Ok(Content::File {
                    name,
                    content,
                    mic,
                    sha256,
                    signature,
                }),
                None,
            ) => match Arc::try_unwrap(request) {
                Ok(request) => {
                    return Opened::Message(Box::new(Verified {
                        request: Incoming {
                            is_verified: true,
                            ..request
                        },
                        name,
                        content,
                        sha256,
                        mic,
                        signature,
                        _share: share,
                    }));
                }
                Err(request) => self.fail(&request, Error::Conflict).await,
            },
        };
        Opened::Answered(Box::new(response))
    }

    /// Returns the headers and the entity of a receipt.
    pub(crate) async fn build_receipt(
        &self,
        partner: &As2Partner,
        statement: Statement,
    ) -> Result<(Headers, Entity), Error> {
        let signer = self
            .identity(
                partner
                    .signer()
                    .filter(|_| statement.digest.is_some())
                    .map(|name| name.name()),
            )
            .await?;
        let (mut headers, partner) = (envelope_headers(partner, &statement.receipt_id()), partner.clone());
        let entity = blocking(move || statement.to_receipt(&partner, signer.as_ref())).await??;
        headers.0.extend(entity.headers.0.iter().cloned());
        Ok((headers, entity))
    }

    /// Answers a request that has failed: with a negative receipt, or so that the partner tries again.
    async fn fail(self: &Arc<Self>, request: &Incoming, error: Error) -> Response {
        let unavailable = |reason| {
            self.reject(
                request,
                reason,
                StatusCode::SERVICE_UNAVAILABLE,
                "The message cannot be processed now. Send it again later.",
            )
        };
        let Error::Refused(failure, reason) = error else {
            return unavailable(error);
        };
        let refusal = self.reject(request, &reason, StatusCode::BAD_REQUEST, &failure.explain(&reason));
        let url = request.receipt_url().map(str::to_owned);
        let permit = self
            .budget(Some(&request.partner.name))
            .negative_receipts
            .clone()
            .try_acquire_owned();
        // An unknown sender must not get a stored message disowned, nor choose a path at the partner's server.
        let spec = &request.partner.spec;
        let is_configured = |url| {
            spec.url
                .iter()
                .chain(&spec.receive.receipt_urls)
                .any(|known| known == url)
        };
        let is_allowed = request.is_verified || self.message(&request.key()).is_none() && url.iter().all(is_configured);
        let Some(permit) = permit.ok().filter(|_| request.wants_receipt() && is_allowed) else {
            return refusal;
        };
        let statement = request.statement(Err((failure, reason)), self.node.clock.now());
        match (self.build_receipt(&request.partner.spec, statement).await, url) {
            (Err(_), _) => refusal,
            (Ok((headers, entity)), None) => respond_with(&headers, &entity).unwrap_or(refusal),
            // Anyone can cause these, so they are not replicated. Without one, the partner sends the message again.
            (Ok(receipt), Some(url)) => {
                let (this, partner) = (self.clone(), request.partner.clone());
                spawn(async move {
                    if let Err(error) = this.post_receipt(&partner, &url, receipt).await {
                        tracing::debug!(partner = %partner.name, %error, "failed to send a negative receipt");
                    }
                    drop(permit);
                });
                plain(StatusCode::OK, "A receipt follows.")
            }
        }
    }

    /// Stores the file of `message` as an upload of `session`, unless that has been done, and returns the response.
    ///
    /// The future must not be dropped, or an upload that has failed could be taken for a published one.
    pub async fn store(self: &Arc<Self>, message: &Verified, vfs: &Vfs, session: &Arc<Session>) -> Response {
        let (store, mut result) = (
            Store {
                as2: self,
                message,
                vfs,
                session,
                key: message.request.key(),
            },
            Err(Error::Conflict),
        );
        for attempt in 0..MAX_ATTEMPTS {
            if matches!(result, Err(Error::Conflict)) {
                tokio::time::sleep(CONFLICT_PAUSE * attempt).await;
                result = store.attempt().await;
            }
        }
        match result {
            Ok(response) => response,
            Err(error) => self.fail(&message.request, error).await,
        }
    }
}

fn respond_with(headers: &Headers, receipt: &Entity) -> Option<Response> {
    let builder = headers
        .0
        .iter()
        .fold(http::Response::builder(), |builder, (name, value)| {
            builder.header(name, value)
        });
    builder.body(receipt.body.read(0, usize::MAX).ok()?).ok()
}

/// Steps 2 to 5 for one request.
struct Store<'a> {
    as2: &'a As2,
    message: &'a Verified,
    vfs: &'a Vfs,
    session: &'a Arc<Session>,
    key: MessageKey,
}

impl Store<'_> {
    fn revisions(&self) -> [u64; 2] {
        let account = self.as2.node.view().accounts.get(self.session.account());
        [
            self.message.request.partner.revision,
            account.map_or(0, |account| account.revision),
        ]
    }

    async fn attempt(&self) -> Result<Response, Error> {
        self.as2.catch_up().await?;
        let known = self.as2.message(&self.key);
        let (version, inbound, is_repeated) = match known.as_deref().map(|known| (known, &known.state)) {
            Some((_, As2State::Inbound(inbound))) if inbound.sha256 != self.message.sha256 => {
                return Err(Error::unexpected(
                    "an earlier message had the same Message-ID and other content; use a new ID",
                ));
            }
            Some((known, As2State::Inbound(inbound))) => {
                if let Some(upload) = &inbound.upload {
                    // It may also be gone because it has expired, or because the account has other storages now.
                    let is_provable = upload.revisions == self.revisions()
                        && self.as2.node.clock.now() < known.changed_at + MAX_RESUMABLE_TTL / 2;
                    if !self.publish(known.version, inbound, upload).await? {
                        if !is_provable {
                            self.as2.commit(&self.key, Some(known.version), None).await?;
                            return Err(Error::Conflict);
                        }
                        self.take_over(known.version, inbound).await?;
                    }
                }
                (known.version, inbound.clone(), true)
            }
            _ => {
                let mut operations = Vec::from_iter(self.claim_signature()?);
                let (inbound, upload) = self.stage().await?;
                operations.push(As2Op {
                    key: self.key.clone(),
                    expected: None,
                    state: Some(As2State::Inbound(inbound.clone())),
                });
                let committed = self.as2.commit_all(operations).await;
                if matches!(committed, Err(Error::Conflict)) {
                    self.discard(&upload).await;
                }
                let version = committed?;
                self.publish(version, &inbound, &upload).await?;
                (version, inbound, false)
            }
        };
        self.finish(version, inbound, is_repeated).await
    }

    /// Returns the operation that ties the signature to this message. The ID is not signed, so anyone could replay it with another.
    fn claim_signature(&self) -> Result<Option<As2Op>, Error> {
        let Some(id) = &self.message.signature else {
            return Ok(None);
        };
        let key = (self.key.0.clone(), format!("signature-{id}"));
        let known = self.as2.message(&key);
        if let Some(As2State::Signature(first)) = known.as_ref().map(|known| &known.state)
            && self.as2.message(&(key.0.clone(), first.clone())).is_some()
        {
            return Err(Error::unexpected(
                "an earlier message had the same file and time of signing; sign it again",
            ));
        }
        let (expected, state) = (
            known.map(|known| known.version),
            Some(As2State::Signature(self.key.1.clone())),
        );
        Ok(Some(As2Op { key, expected, state }))
    }

    /// Waits for the request that has consumed the upload, which may also have failed. If it is gone, does the rest of its work.
    async fn take_over(&self, version: u64, inbound: &Inbound) -> Result<(), Error> {
        let (mut revisions, deadline) = (
            self.as2.node.revisions(),
            tokio::time::Instant::now() + crate::COMMIT_TIMEOUT,
        );
        while self
            .as2
            .message(&self.key)
            .is_some_and(|known| known.version == version)
        {
            if !matches!(tokio::time::timeout_at(deadline, revisions.changed()).await, Ok(Ok(_))) {
                if !matches!(
                    self.vfs.attributes(self.session, &inbound.path, false).await,
                    Err(VfsError::NotFound)
                ) {
                    self.vfs.repeat_arrival(
                        self.session,
                        &inbound.path,
                        self.tracking(inbound),
                        self.message.content.len(),
                    );
                }
                return Ok(());
            }
        }
        Err(Error::Conflict)
    }

    fn tracking(&self, inbound: &Inbound) -> Tracking {
        Tracking {
            id: inbound.tracking_id.clone(),
            sender: Some(self.session.account_id().to_string()),
        }
    }

    /// Returns a path that no file has, so that one that has not been collected yet is never replaced.
    async fn free_path(&self) -> Result<VirtualPath, Error> {
        let (folder, mut name) = (
            &self.message.request.partner.spec.receive.folder,
            self.message.name.clone(),
        );
        // Nothing would take a file with a temporary name.
        if self
            .as2
            .node
            .view()
            .settings()
            .temporary_names
            .contains(name.as_bytes())
        {
            name = format!("_{name}.as2");
        }
        if argosy_model::path::windows::ambiguity(name.as_bytes()).is_some() {
            name.insert(0, '_');
        }
        let (stem, extension) = name.split_at(name.rfind('.').unwrap_or(name.len()));
        for attempt in 0..MAX_ATTEMPTS {
            let suffix = match attempt {
                0 => String::new(),
                1..=3 => format!("-{attempt}"),
                _ => format!("-{}", argosy_storage::names::random_bits().map_err(storage_error)?),
            };
            let path = folder
                .join(format!("{stem}{suffix}{extension}").as_bytes())
                .map_err(Error::unexpected)?;
            if self.vfs.attributes(self.session, &path, false).await.is_err() {
                return Ok(path);
            }
        }
        Err(Error::Conflict)
    }

    async fn stage(&self) -> Result<(Inbound, HiddenUpload), Error> {
        let (content, now) = (&self.message.content, self.as2.node.clock.now());
        let new = NewUpload {
            path: self.free_path().await?,
            length: Some(content.len()),
            overwrite: false,
            metadata: String::new(),
            ttl: MAX_RESUMABLE_TTL,
        };
        let mut created = self.vfs.create_resumable(self.session, &new).await;
        if created == Err(VfsError::NotFound) {
            self.vfs
                .enter_start_folder(self.session, new.path.parent().unwrap_or_default())
                .await;
            created = self.vfs.create_resumable(self.session, &new).await;
        }
        if created == Err(VfsError::NotFound) {
            let folder = &self.message.request.partner.spec.receive.folder;
            return Err(Error::Unavailable(format!(
                "the folder {folder} does not exist; create it, or give the account the permission `mkdir`"
            )));
        }
        let id = created.map_err(|error| {
            if error == VfsError::Exists {
                Error::Conflict
            } else {
                storage_error(error)
            }
        })?;
        let upload = HiddenUpload {
            id: id.to_be_bytes(),
            revisions: self.revisions(),
        };
        let write = async {
            let locked = self
                .vfs
                .lock_resumable(self.session, id)
                .await
                .map_err(storage_error)?
                .ok_or(Error::Conflict)?;
            for offset in (0..content.len()).step_by(CHUNK_BYTES) {
                locked
                    .file()
                    .write_at(offset, content.chunk(offset).await?)
                    .await
                    .map_err(storage_error)?;
            }
            let state = locked.release().await.map_err(storage_error)?;
            let tracking = Tracking::generate(now, String::new()).filter(|_| state.offset == content.len());
            tracking.ok_or_else(|| Error::Unavailable("the storage has not kept the whole file".to_owned()))
        };
        match write.await {
            Ok(Tracking { id: tracking_id, .. }) => {
                let sha256 = self.message.sha256.clone();
                Ok((
                    Inbound {
                        received_at: now,
                        sha256,
                        tracking_id,
                        path: new.path,
                        upload: Some(upload.clone()),
                        owed: None,
                    },
                    upload,
                ))
            }
            Err(error) => {
                self.discard(&upload).await;
                Err(error)
            }
        }
    }

    /// An upload that cannot be removed now expires later.
    async fn discard(&self, upload: &HiddenUpload) {
        let _ = self
            .vfs
            .abort_resumable(self.session, u128::from_be_bytes(upload.id))
            .await;
    }

    /// Publishes `upload`. Returns `false` if it is gone.
    async fn publish(&self, version: u64, inbound: &Inbound, upload: &HiddenUpload) -> Result<bool, Error> {
        let locked = match self
            .vfs
            .lock_resumable(self.session, u128::from_be_bytes(upload.id))
            .await
        {
            Ok(locked) => locked.ok_or(Error::Conflict)?,
            Err(VfsError::NotFound) => return Ok(false),
            Err(VfsError::Exists) => return Err(self.give_up(version, upload, VfsError::Exists).await),
            Err(error) => return Err(storage_error(error)),
        };
        locked.set_tracking(self.tracking(inbound));
        match locked.publish().await {
            Ok(()) => Ok(true),
            Err(error) => Err(self.give_up(version, upload, error).await),
        }
    }

    /// Forgets the message after its upload has failed, unless a repetition can publish that. Returns the error for the request.
    async fn give_up(&self, version: u64, upload: &HiddenUpload, error: VfsError) -> Error {
        let error = if error == VfsError::Exists {
            Error::Conflict
        } else {
            storage_error(error)
        };
        if matches!(error, Error::Unavailable(_))
            && self
                .vfs
                .resumable_state(self.session, u128::from_be_bytes(upload.id))
                .await
                .is_ok()
        {
            return error;
        }
        for attempt in 0..MAX_ATTEMPTS * 4 {
            if !matches!(
                self.as2.commit(&self.key, Some(version), None).await,
                Err(Error::Unavailable(_))
            ) {
                self.discard(upload).await;
                break;
            }
            tokio::time::sleep(CONFLICT_PAUSE * attempt).await;
        }
        error
    }

    async fn finish(&self, version: u64, mut inbound: Inbound, is_repeated: bool) -> Result<Response, Error> {
        let (
            Verified {
                request, mic, content, ..
            },
            before,
        ) = (self.message, inbound.clone());
        let statement = request.statement(Ok(mic.clone()), inbound.received_at);
        inbound.upload = None;
        if let Some(url) = request.receipt_url() {
            let (message_id, digest) = (
                request.message_id.clone(),
                statement.digest.as_ref().map(|digest| digest.name.clone()),
            );
            inbound.owed = Some(Box::new(OwedReceipt {
                url: url.to_owned(),
                since: self.as2.node.clock.now(),
                message_id,
                mic: mic.clone(),
                digest,
            }));
        }
        let receipt = match request.wants_receipt() {
            true => Some(self.as2.build_receipt(&request.partner.spec, statement).await?),
            false => None,
        };
        let event = Event::As2Received {
            message: As2Subject {
                partner: self.key.0.clone(),
                message_id: request.message_id.clone(),
                tracking_id: Some(inbound.tracking_id.clone()),
            },
            account: self.session.account().clone(),
            peer: request.peer,
            path: inbound.path.clone(),
            size: content.len(),
            sha256: inbound.sha256.clone(),
            mic: mic.clone(),
            repeated: is_repeated,
            receipt: receipt.as_ref().map(|(_, entity)| evidence(entity)).transpose()?,
        };
        self.as2.record_durably(event).await?;
        if inbound != before {
            self.as2
                .commit(&self.key, Some(version), Some(As2State::Inbound(inbound)))
                .await?;
        }
        match receipt.filter(|_| request.receipt_url().is_none()) {
            Some((headers, entity)) => respond_with(&headers, &entity)
                .ok_or_else(|| Error::Unavailable("failed to build the response".to_owned())),
            None => Ok(plain(StatusCode::OK, "The message was accepted.")),
        }
    }
}
