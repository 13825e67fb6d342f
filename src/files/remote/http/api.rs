//! The client for an API that takes each file with `POST`. It has no files to look up, list or remove.
//!
//! The end of a request is sent only once all of the file has been read and checked, so a server never gets a part as the
//! whole. A request is never repeated.

use std::sync::Arc;
use std::time::Instant;

use argosy_model::catalog::ApiSettings;
use argosy_model::clock::UnixMillis;
use argosy_net::http_client::Connection;
use argosy_net::oauth::{AccessToken, MAX_RESPONSE_BYTES, TokenRefusal};
use argosy_storage::names::split;
use argosy_util::error::Message;
use argosy_util::percent;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use http::Method;
use tokio::sync::Mutex;
use zeroize::Zeroizing;

use super::session::{Request, Session};
use super::transfer::{ChunkedBody, MAX_BUFFERED_BYTES};
use super::{HttpConnector, basic_authorization};
use crate::client::{
    Client, Connector, Listing, Observer, Reader, RemoteAttributes, RemoteError, Step, WriteMode, Writer,
};
use crate::connect::{unobserved, within};

const OTHER_USE: RemoteError = RemoteError::Unsupported("anything but deliveries by a transfer, because it is an API");

/// Opens connections to an API.
#[derive(Clone)]
pub struct ApiConnector(Arc<Api>);

struct Api {
    http: HttpConnector,
    settings: ApiSettings,
    secret_headers: Zeroizing<String>,
    client_secret: Zeroizing<String>,
    /// It is locked while it is being renewed, so that concurrent files cause one request.
    token: Mutex<Option<AccessToken>>,
    /// A refusal of the credential, which only a file can meet. The next login reports it, and so causes the usual pause.
    refusal: parking_lot::Mutex<Option<RemoteError>>,
}

impl ApiConnector {
    /// Creates a connector for the URL of `http`, with the plaintext of the secrets in `settings`.
    ///
    /// # Errors
    /// Fails with [`RemoteError::Settings`] if a secret header is malformed.
    pub fn new(
        http: HttpConnector,
        settings: ApiSettings,
        secret_headers: Zeroizing<String>,
        client_secret: Zeroizing<String>,
    ) -> Result<Self, RemoteError> {
        let mut lines = secret_headers.lines().filter(|line| !line.trim().is_empty());
        if !lines.all(|line| ApiSettings::parse_header(line).is_some()) {
            let reason = "each line of `secret_headers` must be `Name: value`, and no header that Argosy sets";
            return Err(RemoteError::Settings(reason.into()));
        }

        Ok(Self(Arc::new(Api {
            http,
            settings,
            secret_headers,
            client_secret,
            token: Mutex::default(),
            refusal: parking_lot::Mutex::default(),
        })))
    }
}

impl Api {
    /// Returns the access token, if the API needs one.
    async fn token(&self) -> Result<Option<Zeroizing<String>>, RemoteError> {
        let Some(url) = &self.settings.oauth_token_url else {
            return Ok(None);
        };

        let mut cached = self.token.lock().await;
        if cached.as_ref().is_none_or(|token| token.renew_at <= Instant::now()) {
            let id = percent::encode_bytes(self.settings.oauth_client_id.as_deref().unwrap_or_default().as_bytes());
            let secret = Zeroizing::new(percent::encode_bytes(self.client_secret.as_bytes()));
            let endpoint = HttpConnector {
                base: url.url().clone(),
                authorization: None,
                ..self.http.clone()
            };
            *cached = Some(self.request_token(endpoint, &basic_authorization(&id, &secret)).await?);
        }
        Ok(cached.as_ref().map(|token| token.secret.clone()))
    }

    /// Asks for a token with the client credentials grant (RFC 6749, sections 2.3.1 and 4.4).
    async fn request_token(&self, endpoint: HttpConnector, authorization: &str) -> Result<AccessToken, RemoteError> {
        let mut form = "grant_type=client_credentials".to_owned();
        if let Some(scope) = &self.settings.oauth_scope {
            form += &format!("&scope={}", percent::encode_bytes(scope.as_bytes()));
        }
        let request = Request::new(Method::POST, endpoint.base.clone())
            .header("authorization", authorization)
            .header("content-type", "application/x-www-form-urlencoded")
            .body(form.into());

        let requested_at = Instant::now();
        let mut response = Session::open(endpoint, &unobserved()).await?.send(&request).await?;
        let body = Zeroizing::new(response.start_of_body(MAX_RESPONSE_BYTES).await);

        AccessToken::read(response.status, &body, &self.client_secret, requested_at).map_err(|refusal| {
            let message = Message::new(refusal.to_string());
            match refusal {
                TokenRefusal::Refused { status, .. } if matches!(status.as_u16(), 400 | 401 | 403) => {
                    RemoteError::LoginRefused(message)
                }
                TokenRefusal::Refused { .. } => RemoteError::Unreachable(message),
                TokenRefusal::InvalidResponse => RemoteError::Settings(message),
            }
        })
    }

    /// Returns `error`. A token that the API has refused is not used again.
    async fn failed(&self, error: RemoteError) -> RemoteError {
        if error.is_refused_login() && self.settings.oauth_token_url.is_some() {
            *self.token.lock().await = None;
        } else if error.is_refused_login() {
            *self.refusal.lock() = Some(error.clone());
        }
        error
    }

    /// Returns a request with the headers that every file has.
    async fn request(&self) -> Result<Request, RemoteError> {
        let mut request = Request::new(Method::POST, self.http.base.clone());
        for (name, value) in self
            .settings
            .headers
            .iter()
            .filter_map(|line| ApiSettings::parse_header(line))
        {
            request = request.header(name, value);
        }
        for (name, value) in self.secret_headers.lines().filter_map(ApiSettings::parse_header) {
            request = request.secret_header(name, value);
        }

        Ok(match self.token().await? {
            Some(token) => request.secret_header("authorization", &format!("Bearer {}", *token)),
            None => request,
        })
    }
}

#[dyn_async]
impl Connector for ApiConnector {
    async fn connect(&self, observer: &Observer) -> Result<Box<dyn Client>, RemoteError> {
        if let Some(refusal) = self.0.refusal.lock().take() {
            return Err(refusal);
        }

        let session = Session::open(self.0.http.clone(), observer).await?;
        if self.0.token().await?.is_some() {
            observer(Step::LoggedIn("OAuth client credentials"));
        }
        Ok(Box::new(ApiClient {
            api: self.0.clone(),
            session,
        }))
    }

    async fn verify(&self, observer: &Observer) -> Result<(), RemoteError> {
        self.0.http.verify(observer).await
    }
}

struct ApiClient {
    api: Arc<Api>,
    session: Arc<Session>,
}

#[dyn_async]
impl Client for ApiClient {
    fn is_usable(&self) -> bool {
        self.session.is_usable()
    }

    fn was_refused(&self) -> bool {
        self.session.was_refused()
    }

    /// Sends no request, because an API may act on any.
    async fn ping(&self) -> Result<(), RemoteError> {
        self.session.reconnect(&self.api.http.base).await?;
        self.api.token().await.map(drop)
    }

    async fn stat(&self, _: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        Err(RemoteError::NotFound)
    }

    async fn list(&self, _: &[u8]) -> Result<Box<dyn Listing>, RemoteError> {
        Err(OTHER_USE)
    }

    async fn read(&self, _: &[u8], _: u64) -> Result<Box<dyn Reader>, RemoteError> {
        Err(OTHER_USE)
    }

    /// Connects at once, so that a server that is down leaves no file in doubt.
    async fn write(&self, path: &[u8], _: WriteMode) -> Result<Box<dyn Writer>, RemoteError> {
        let request = self.api.request().await?;
        let connection = self.session.reconnect(&request.url).await?;

        Ok(Box::new(Post {
            api: self.api.clone(),
            session: self.session.clone(),
            name: String::from_utf8_lossy(split(path).1).into_owned(),
            unsent: Some((connection, request)),
            body: None,
            held: Bytes::new(),
            end: Bytes::new(),
        }))
    }

    async fn rename(&self, _: &[u8], _: &[u8], _: bool) -> Result<(), RemoteError> {
        Err(OTHER_USE)
    }

    async fn remove(&self, _: &[u8]) -> Result<(), RemoteError> {
        Err(OTHER_USE)
    }

    async fn create_folder(&self, _: &[u8]) -> Result<(), RemoteError> {
        Err(OTHER_USE)
    }

    async fn remove_folder(&self, _: &[u8]) -> Result<(), RemoteError> {
        Err(OTHER_USE)
    }

    async fn set_times(&self, _: &[u8], _: UnixMillis, _: UnixMillis) -> Result<(), RemoteError> {
        Err(OTHER_USE)
    }
}

/// The request for one file.
struct Post {
    api: Arc<Api>,
    session: Arc<Session>,
    name: String,
    /// Until the file has been announced.
    unsent: Option<(Connection, Request)>,
    body: Option<ChunkedBody>,
    /// The latest part of the body, which is sent only once another follows.
    held: Bytes,
    /// What follows the file in a form.
    end: Bytes,
}

impl Post {
    async fn complete(&mut self) -> Result<(), RemoteError> {
        let mut body = self.body.take().ok_or(OTHER_USE)?;
        body.send(&self.session, Some([&self.held[..], &self.end[..]].concat().into()))
            .await?;

        let response = within(
            self.session.connector.dialer.timeout,
            "the response",
            &mut body.response,
        )
        .await?;
        if !response.status.is_success() {
            return Err(response.into_error().await);
        }
        Ok(())
    }
}

#[dyn_async]
impl Writer for Post {
    fn announce(&mut self, key: &str, size: u64) {
        let Some((connection, request)) = self.unsent.take() else {
            return;
        };
        let settings = &self.api.settings;
        let media_type = settings.content_type.as_deref().unwrap_or("application/octet-stream");

        let request = match &settings.form_field {
            None => {
                let name = percent::encode_bytes(self.name.as_bytes());
                let is_plain =
                    |letter: char| letter == ' ' || letter.is_ascii_graphic() && !matches!(letter, '"' | '\\');
                let plain = self.name.replace(|letter| !is_plain(letter), "_");
                let disposition = format!("attachment; filename=\"{plain}\"; filename*=UTF-8''{name}");
                let request = request.header("content-disposition", &disposition);
                request.header("content-type", media_type)
            }
            // RFC 7578, with a name as browsers escape it. No file has its own key, so that is a safe boundary.
            Some(field) => {
                let name = self.name.replace('"', "%22").replace('\r', "%0D").replace('\n', "%0A");
                let disposition = format!("Content-Disposition: form-data; name=\"{field}\"; filename=\"{name}\"");
                self.held = format!("--{key}\r\n{disposition}\r\nContent-Type: {media_type}\r\n\r\n").into();
                self.end = format!("\r\n--{key}--\r\n").into();
                request.header("content-type", &format!("multipart/form-data; boundary={key}"))
            }
        };

        let length = size + (self.held.len() + self.end.len()) as u64;
        let request = request
            .header("content-length", &length.to_string())
            .header("idempotency-key", key);
        self.body = Some(ChunkedBody::on(&self.session, connection, request));
    }

    async fn write(&mut self, mut data: Bytes) -> Result<(), RemoteError> {
        while !data.is_empty() {
            let body = self.body.as_mut().ok_or(OTHER_USE)?;
            let earlier = std::mem::replace(&mut self.held, data.split_to(data.len().min(MAX_BUFFERED_BYTES)));
            if let Err(error) = body.send(&self.session, Some(earlier)).await {
                self.body = None;
                return Err(self.api.failed(error).await);
            }
        }
        Ok(())
    }

    async fn finish(mut self: Box<Self>) -> Result<(), RemoteError> {
        match self.complete().await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.api.failed(error).await),
        }
    }
}
