//! The clients for WebDAV (RFC 4918) and plain HTTP servers.
//!
//! `DELETE`, and `MOVE` onto an existing name, remove a whole tree in WebDAV. Both are therefore sent only after a
//! check of what they would remove. The protocol cannot make the check and the change atomic.

mod api;
mod location;
mod multistatus;
mod session;
mod transfer;

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use argosy_model::catalog::HttpUrl;
use argosy_model::clock::UnixMillis;
use argosy_net::dial::Dialer;
use argosy_storage::FileType;
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{CONTENT_LENGTH, LAST_MODIFIED};
use http::{HeaderValue, Method, StatusCode};
use reqwest::Url;
use rustls::ClientConfig;
use zeroize::Zeroizing;

pub use self::api::ApiConnector;
use self::multistatus::{Member, Multistatus};
use self::session::{Request, Session};
use self::transfer::{Download, Upload};
use crate::client::{
    Client, Connector, Listing, Observer, Reader, RemoteAttributes, RemoteError, Step, WriteMode, Writer,
};
use crate::connect::within;

const FOLDER: RemoteAttributes = RemoteAttributes {
    file_type: FileType::Folder,
    size: None,
    modified: None,
    mode: None,
};

/// What a server speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// WebDAV.
    WebDav,
    /// Only `GET`, `HEAD`, `PUT` and `DELETE`.
    Plain,
}

/// The credentials that are sent with every request.
#[derive(Clone)]
pub enum HttpLogin {
    /// None, apart from a client certificate.
    Anonymous,
    /// A user name and a password (RFC 7617).
    Basic(String, Zeroizing<String>),
    /// A token (RFC 6750).
    Bearer(Zeroizing<String>),
}

/// Opens connections to a WebDAV or plain HTTP server.
#[derive(Clone)]
pub struct HttpConnector {
    dialect: Dialect,
    base: Url,
    authorization: Option<HeaderValue>,
    /// The password or the token.
    secret: Zeroizing<String>,
    login_method: &'static str,
    tls: Arc<ClientConfig>,
    dialer: Dialer,
}

impl HttpConnector {
    /// Creates a connector for the folder at `url`.
    ///
    /// # Errors
    /// Fails with [`RemoteError::Settings`] if the login cannot be used in a request.
    pub fn new(
        dialect: Dialect,
        url: &HttpUrl,
        login: &HttpLogin,
        tls: Arc<ClientConfig>,
        dialer: Dialer,
    ) -> Result<Self, RemoteError> {
        let invalid = |reason: &str| RemoteError::Settings(Message::new(reason));

        let (login_method, authorization) = match login {
            HttpLogin::Anonymous if tls.client_auth_cert_resolver.has_certs() => ("client certificate", None),
            HttpLogin::Anonymous => ("anonymous", None),
            HttpLogin::Basic(user, _) if user.contains(':') => {
                return Err(invalid("HTTP does not allow a colon in `username`"));
            }
            HttpLogin::Basic(user, password) => ("password", Some(basic_authorization(user, password))),
            HttpLogin::Bearer(token) => ("bearer token", Some(format!("Bearer {}", token.trim()).into())),
        };

        let authorization = authorization.map(|value| HeaderValue::from_str(&value)).transpose();
        let mut authorization = authorization.map_err(|_| invalid("`bearer_token` contains a control character"))?;
        if let Some(value) = &mut authorization {
            value.set_sensitive(true);
        }

        Ok(Self {
            dialect,
            base: url.url().clone(),
            authorization,
            secret: match login {
                HttpLogin::Anonymous => Zeroizing::default(),
                HttpLogin::Basic(_, secret) | HttpLogin::Bearer(secret) => secret.clone(),
            },
            login_method,
            tls,
            dialer,
        })
    }
}

fn basic_authorization(user: &str, password: &str) -> Zeroizing<String> {
    let mut value = Zeroizing::new("Basic ".to_owned());
    BASE64_STANDARD.encode_string(Zeroizing::new(format!("{user}:{password}")).as_bytes(), &mut value);
    value
}

#[dyn_async]
impl Connector for HttpConnector {
    async fn connect(&self, observer: &Observer) -> Result<Box<dyn Client>, RemoteError> {
        let client = HttpClient(Session::open(self.clone(), observer).await?);
        client.ping().await?;
        observer(Step::LoggedIn(self.login_method));
        Ok(Box::new(client))
    }

    async fn verify(&self, observer: &Observer) -> Result<(), RemoteError> {
        Session::open(self.clone(), observer).await.map(drop)
    }
}

struct HttpClient(Arc<Session>);

impl HttpClient {
    fn url(&self, path: &[u8], is_folder: bool) -> Result<Url, RemoteError> {
        location::url_of(&self.0.connector.base, path, is_folder)
    }

    fn require_webdav(&self, feature: &'static str) -> Result<(), RemoteError> {
        match self.0.connector.dialect {
            Dialect::WebDav => Ok(()),
            Dialect::Plain => Err(RemoteError::Unsupported(feature)),
        }
    }

    /// Returns the type of `path`, or `None` if the server states that it does not exist.
    async fn type_of(&self, path: &[u8]) -> Result<Option<FileType>, RemoteError> {
        match self.stat(path).await {
            Ok(attributes) => Ok(Some(attributes.file_type)),
            Err(RemoteError::NotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn change(&self, request: Request) -> Result<(), RemoteError> {
        self.0.send(&request).await?.confirm().await
    }
}

/// Returns the attributes of the resource at `url`.
async fn stat(session: &Arc<Session>, url: Url) -> Result<RemoteAttributes, RemoteError> {
    if session.connector.dialect == Dialect::WebDav {
        return Multistatus::request(session, url, "0").await?.own_attributes().await;
    }
    if url.path().ends_with('/') {
        return Ok(FOLDER);
    }
    let response = session.fetch(Request::new(Method::HEAD, url)).await?;
    if response.is_folder_redirect {
        response.discard().await;
        return Ok(FOLDER);
    }
    let response = response.require(StatusCode::OK).await?;
    let attributes = RemoteAttributes {
        file_type: FileType::File,
        size: response.header(CONTENT_LENGTH).and_then(|text| text.parse().ok()),
        modified: response.header(LAST_MODIFIED).and_then(parse_time),
        mode: None,
    };
    response.discard().await;
    Ok(attributes)
}

/// Parses an HTTP date, or one of the other formats that WebDAV servers use instead.
fn parse_time(text: &str) -> Option<UnixMillis> {
    if let Ok(time) = httpdate::parse_http_date(text) {
        return Some(UnixMillis(
            time.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()?,
        ));
    }
    let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text);
    Some(UnixMillis(time.or_else(|_| text.parse()).ok()?.as_millisecond()))
}

#[dyn_async]
impl Client for HttpClient {
    fn is_usable(&self) -> bool {
        self.0.is_usable()
    }

    fn was_refused(&self) -> bool {
        self.0.was_refused()
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        let url = self.url(b"/", true)?;
        let result = match self.0.connector.dialect {
            Dialect::WebDav => stat(&self.0, url).await.map(drop),
            Dialect::Plain => self.0.send(&Request::new(Method::HEAD, url)).await?.confirm().await,
        };
        match (self.0.connector.dialect, result) {
            // The login may be limited to a subfolder, and a plain server need not serve folders at all.
            (_, Err(RemoteError::Denied(_)))
            | (Dialect::Plain, Err(RemoteError::NotFound | RemoteError::Unsupported(_) | RemoteError::Failed(_))) => {
                Ok(())
            }
            // This must not look like a missing file to the operation that needed the connection.
            (_, Err(RemoteError::NotFound | RemoteError::Unsupported(_))) => {
                Err(RemoteError::Settings(Message::hinted(
                    "the server has no WebDAV folder at `url`",
                    "check its path, or use the storage type `http`",
                )))
            }
            (_, result) => result,
        }
    }

    async fn stat(&self, path: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        stat(&self.0, self.url(path, false)?).await
    }

    async fn list(&self, path: &[u8]) -> Result<Box<dyn Listing>, RemoteError> {
        self.require_webdav("listing folders")?;
        Ok(Box::new(
            Multistatus::request(&self.0, self.url(path, true)?, "1").await?,
        ))
    }

    async fn read(&self, path: &[u8], offset: u64) -> Result<Box<dyn Reader>, RemoteError> {
        Ok(Box::new(
            Download::start(&self.0, self.url(path, false)?, offset).await?,
        ))
    }

    async fn write(&self, path: &[u8], mode: WriteMode) -> Result<Box<dyn Writer>, RemoteError> {
        let mut request = Request::new(Method::PUT, self.url(path, false)?);
        match mode {
            WriteMode::Replace | WriteMode::Resume(0) => {}
            WriteMode::Resume(_) => return Err(RemoteError::Unsupported("appending to a file or resuming an upload")),
            // Many servers ignore the condition, so it is the only check just where the login cannot look files up.
            WriteMode::New => match self.type_of(path).await {
                Ok(Some(_)) => return Err(RemoteError::Exists),
                Ok(None) | Err(RemoteError::Denied(_) | RemoteError::Unsupported(_)) => {
                    request = request.header("if-none-match", "*");
                }
                Err(error) => return Err(error),
            },
        }
        Ok(Box::new(Upload::new(self.0.clone(), request)))
    }

    async fn rename(&self, from: &[u8], to: &[u8], replace: bool) -> Result<(), RemoteError> {
        self.require_webdav("renaming")?;
        // Some servers delete the destination before they notice that the source is missing.
        let is_folder = self.stat(from).await?.file_type == FileType::Folder;
        let source = self.url(from, is_folder)?;
        let destination = self.url(to, is_folder)?;
        let replace = replace && !is_folder;
        match self.type_of(to).await? {
            Some(FileType::File) if replace && source == destination => return Ok(()),
            Some(FileType::File) if replace => {}
            Some(_) => return Err(RemoteError::Exists),
            None => {}
        }
        let request = Request::webdav("MOVE", source)?.header("destination", destination.as_str());
        self.change(request.header("overwrite", if replace { "T" } else { "F" }))
            .await
    }

    async fn remove(&self, path: &[u8]) -> Result<(), RemoteError> {
        if self.stat(path).await?.file_type != FileType::File {
            return Err(not_a_file());
        }
        // With this depth, a conforming server refuses if the name has become a folder since the check.
        self.change(Request::new(Method::DELETE, self.url(path, false)?).header("depth", "0"))
            .await
    }

    async fn create_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.require_webdav("creating folders")?;
        // Some servers report success for a folder that exists.
        if self.type_of(path).await?.is_some() {
            return Err(RemoteError::Exists);
        }
        match self.change(Request::webdav("MKCOL", self.url(path, true)?)?).await {
            // Status 405 also means that another client has created it since the check.
            Err(RemoteError::Unsupported(_)) if self.type_of(path).await?.is_some() => Err(RemoteError::Exists),
            result => result,
        }
    }

    async fn remove_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.require_webdav("removing folders")?;
        let url = self.url(path, true)?;
        let mut members = Multistatus::request(&self.0, url.clone(), "1").await?;
        let check = async {
            while let Some(member) = members.next_member().await? {
                // An entry that a listing would drop may still be a file that the server would delete.
                if member != Member::Itself {
                    return Err(RemoteError::Failed("the folder is not empty".into()));
                }
            }
            Ok(())
        };
        within(self.0.connector.dialer.timeout, "the listing", check).await?;
        self.change(Request::new(Method::DELETE, url)).await
    }

    async fn set_times(&self, _: &[u8], _: UnixMillis, _: UnixMillis) -> Result<(), RemoteError> {
        Err(RemoteError::Unsupported("setting the time of a file"))
    }
}

fn not_a_file() -> RemoteError {
    RemoteError::Failed("the path is not a file".into())
}

#[cfg(test)]
mod tests;
