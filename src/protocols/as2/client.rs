//! One HTTP request to a partner.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::catalog::tables::refused_logins::Certainty;
use argosy_model::catalog::{As2Settings, HttpUrl, Kind};
use argosy_model::health::Unavailability;
use argosy_net::dial::{AddressPolicy, Dialer};
use argosy_net::http_client::{self, OpenError, Tls};
use argosy_net::outbound::client_config;
use argosy_node::logins::{Initiator, Login};
use argosy_util::connection::{describe, is_untrusted, tls_cause};
use argosy_util::error::{Explain, Message};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{Method, StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::Frame;
use zeroize::Zeroizing;

use crate::blob::{Blob, CHUNK_BYTES};
use crate::mime::{Headers, quote};
use crate::receipt::MAX_RECEIPT_BYTES;
use crate::{As2, As2Partner, Error, spelling};

/// Time allowed for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_URL_BYTES: usize = 2048;
const TLS_HINT: &str = "if the server has a private CA, set `as2.tls.ca_certificates` (--as2-ca-file); to trust only \
    its certificate, confirm the fingerprint and set `as2.tls.pinned_certificates` (--as2-pinned-certificate)";

/// Classifies the failure of a TLS handshake.
fn handshake_cause(error: &std::io::Error) -> Cause {
    match tls_cause(error) {
        Some(_) if is_untrusted(error) => Cause::Untrusted,
        Some(_) => Cause::Blocked,
        None => Cause::Unreachable,
    }
}

/// Compares the hosts as they are written, because the dialer resolves that text.
fn has_same_origin(url: &HttpUrl, other: &HttpUrl) -> bool {
    url.is_https() == other.is_https() && url.host().eq_ignore_ascii_case(other.host()) && url.port() == other.port()
}

fn receipt_urls(partner: &As2Settings) -> impl Iterator<Item = HttpUrl> {
    partner.receive.receipt_urls.iter().filter_map(|url| url.parse().ok())
}

/// Returns whether an administrator has given exactly this `url`, so that no request has chosen any part of it.
pub fn is_configured(partner: &As2Settings, url: &str) -> bool {
    let Ok(url) = url.parse::<HttpUrl>() else { return false };
    let has_same_target = |known: &Uri| known.path() == url.uri().path() && known.query() == url.uri().query();
    let mut configured = partner.url.iter().cloned().chain(receipt_urls(partner));
    configured.any(|known| has_same_origin(&url, &known) && has_same_target(known.uri()))
}

/// Returns whether `partner` may have receipts sent to `url`, which its request names.
pub fn allows_receipts_at(partner: &As2Settings, url: &str) -> bool {
    if url.len() > MAX_URL_BYTES {
        return false;
    }
    // The header is not signed, so it must not choose where credentials go.
    let has_credentials = partner.password.is_some() || partner.tls.client_key.is_some();
    if has_credentials {
        return is_configured(partner, url);
    }
    let Ok(url) = url.parse::<HttpUrl>() else { return false };
    let is_below = |allowed: HttpUrl| {
        let rest = url
            .uri()
            .path()
            .strip_prefix(allowed.uri().path().trim_end_matches('/'));
        has_same_origin(&url, &allowed)
            && rest.is_some_and(|rest| {
                rest.is_empty() || rest.starts_with('/') && !rest.contains("..") && !rest.contains(['%', '\\'])
            })
    };
    partner.url.iter().any(|own| has_same_origin(&url, own)) || receipt_urls(partner).any(is_below)
}

/// Returns the headers that every message and receipt has.
pub fn envelope_headers(partner: &As2Settings, message_id: &str) -> Headers {
    let name = |name: &str| {
        if name.contains([' ', '"', '\\']) {
            quote(name)
        } else {
            name.to_owned()
        }
    };
    Headers::new(&[
        ("AS2-Version", "1.2"),
        ("EDIINT-Features", "multiple-attachments"),
        ("AS2-From", &name(&partner.local_name)),
        ("AS2-To", &name(&partner.partner_name)),
        ("Message-ID", message_id),
        ("MIME-Version", "1.0"),
    ])
}

/// A connection on which nothing has been sent yet.
pub struct Connection {
    connection: http_client::Connection,
    request: http::request::Builder,
    timeout: Duration,
    /// Set if the request has a password.
    login: Option<Login>,
}

/// A partner's response.
pub struct Reply {
    pub status: StatusCode,
    pub headers: Headers,
    /// Empty if it is too large or incomplete.
    pub body: Bytes,
    /// Set if the partner has refused our password, to why and until when it is not sent again.
    pub refused_login: Option<Unavailability>,
}

impl As2 {
    /// Returns `USER:PASSWORD`, if a request to `url` has them.
    async fn user_and_password(
        &self,
        partner: &As2Partner,
        url: &HttpUrl,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
        let spec = &partner.spec;
        let Some(user) = &spec.username else { return Ok(None) };
        if !spec.url.iter().any(|own| has_same_origin(url, own)) {
            return Ok(None);
        }
        let password = self
            .unseal(Kind::Partner, &partner.name, spec.password.as_ref())
            .await?;
        Ok(password.map(|password| Zeroizing::new([user.as_bytes(), b":", password.as_slice()].concat())))
    }

    /// Fails during the pause after the partner has refused `pair`.
    async fn begin_login(&self, partner: &As2Partner, pair: &[u8], initiator: Initiator) -> Result<Login, Error> {
        let tenant = partner.tenant.as_ref().map_or("", |tenant| tenant.as_str());
        let url = partner.spec.url.as_ref().map(HttpUrl::to_string).unwrap_or_default();
        let credential = self.logins.identify(&[tenant.as_bytes(), url.as_bytes(), pair]);
        let credential = credential.map_err(Error::Unavailable)?;
        self.logins.begin(credential, initiator).await.map_err(Error::Server)
    }

    pub(crate) async fn connect(
        &self,
        partner: &As2Partner,
        url: &HttpUrl,
        initiator: Initiator,
    ) -> Result<Connection, Error> {
        // Every request to a partner passes here, and `partner` may have been read long ago.
        if self
            .node
            .view()
            .disabled_partner_of(Kind::Partner, &partner.name)
            .is_some()
        {
            return Err(Error::Unavailable("the partner is disabled".into()));
        }

        let pair = self.user_and_password(partner, url).await?;
        let mut login = None;
        if let Some(pair) = &pair {
            login = Some(self.begin_login(partner, pair, initiator).await?);
        }

        let spec = &partner.spec;
        let host = url.host().to_ascii_lowercase();
        let port = url.port();

        let failed = |cause: Cause, reason: &dyn Explain| {
            let detail = Message::caused(format_args!("cannot connect to {host}:{port}"), reason);
            Error::Server(Unavailability::new(cause, detail))
        };

        let dialer = Dialer {
            gateways: spec.gateways.iter().map(&*self.gateway).collect(),
            proxy: None,
            timeout: CONNECT_TIMEOUT.min(spec.timeout.0),
            policy: match partner.tenant {
                None => AddressPolicy::Any,
                Some(_) if spec.allow_private_network => AddressPolicy::Private,
                Some(_) => AddressPolicy::Public,
            },
        };

        let mut tls = None;
        if url.is_https() {
            let key = self
                .unseal(Kind::Partner, &partner.name, spec.tls.client_key.as_ref())
                .await?;
            let config = client_config(&spec.tls, key.as_ref().map(|key| &key[..]))
                .map_err(|error| failed(Cause::Blocked, &error.to_string()))?;
            tls = Some(Tls {
                config: Arc::new(config),
                host: &host,
                on_handshake: &|_| {},
            });
        }

        let socket = dialer.connect(&host, port, &|_| {}).await;
        let socket = socket.map_err(|error| Error::Server(Unavailability::new(Cause::Unreachable, error)))?;

        let opened = http_client::Connection::open(&dialer, socket, tls).await;
        let connection = opened.map_err(|error| match error {
            OpenError::Tls(error) => failed(handshake_cause(&error), &Message::hinted(error.to_string(), TLS_HINT)),
            error => failed(Cause::Unreachable, &error.to_string()),
        })?;

        let authority = url.uri().authority().map_or("", |authority| authority.as_str());
        let target = url.uri().path_and_query().map_or("/", |target| target.as_str());
        let mut request = http_client::request(Method::POST, authority, target).header(header::CONNECTION, "close");

        if let Some(pair) = &pair {
            request = request.header(
                header::AUTHORIZATION,
                format!("Basic {}", STANDARD.encode(pair.as_slice())),
            );
        }

        Ok(Connection {
            connection,
            request,
            timeout: spec.timeout.0,
            login,
        })
    }
}

impl Connection {
    /// Sends the request, with a `Content-Length` because some partners refuse chunks. After a failure, it may have arrived.
    pub async fn post(mut self, headers: &Headers, body: Blob) -> Result<Reply, Error> {
        let login = self.login.take();
        let mut reply = self.exchange(headers, body).await?;

        match login {
            Some(login) if reply.status.is_success() => login.record_success().await,
            Some(login) if reply.status == StatusCode::UNAUTHORIZED => {
                let reason = Message::hinted(
                    "the partner has refused the login",
                    "check `as2.username` and `as2.password`",
                );
                reply.refused_login = Some(login.record_refusal(reason, Certainty::Certain).await);
            }
            _ => {}
        }
        Ok(reply)
    }

    async fn exchange(mut self, headers: &Headers, body: Blob) -> Result<Reply, Error> {
        let failed = |error: &(dyn std::error::Error + 'static)| {
            Error::Unavailable(Message::new(format!("the request failed: {}", describe(error))))
        };

        let request = headers
            .0
            .iter()
            .fold(self.request, |request, (name, value)| request.header(name, value));
        let length = body.len();

        let progress = Arc::new(AtomicU64::new(0));
        let sent = progress.clone();
        let chunks = stream::iter((0..length).step_by(CHUNK_BYTES)).then(move |offset| {
            sent.store(offset, Ordering::Relaxed);
            let body = body.clone();
            async move { body.chunk(offset).await }
        });

        let request = request
            .header(header::CONTENT_LENGTH, length)
            .body(StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync());
        let mut request = request.map_err(|error| failed(&error))?;
        *request.extensions_mut() = spelling::extensions().await;

        let exchange = async {
            let (head, body) = self
                .connection
                .send(request)
                .await
                .map_err(|error| failed(&error))?
                .into_parts();
            let body = Limited::new(body, MAX_RECEIPT_BYTES)
                .collect()
                .await
                .map(|body| body.to_bytes())
                .unwrap_or_default();
            Ok(Reply {
                status: head.status,
                headers: Headers::from_http(&head.headers),
                body,
                refused_login: None,
            })
        };

        let stall = async {
            let mut seen = None;
            while seen.replace(progress.load(Ordering::Relaxed)) != Some(progress.load(Ordering::Relaxed)) {
                tokio::time::sleep(self.timeout).await;
            }
        };

        tokio::select! {
            reply = exchange => reply,
            () = stall => {
                let detail = format!("there was no response for {}s", self.timeout.as_secs_f64());
                Err(Error::Unavailable(Message::new(detail)))
            }
        }
    }
}
