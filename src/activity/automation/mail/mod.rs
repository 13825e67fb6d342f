//! Sends e-mail through an `smtp-server`.
//!
//! lettre formats the message. Its SMTP client is not used, because in version 0.11.23 it accepts plain-text replies that
//! were injected before STARTTLS, reads lines of any length, and cannot take a `ClientConfig`.

mod layout;
mod oauth;
pub mod tenants;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Kind, Object, Secret, Settings, SmtpSecurity, SmtpServer};
use argosy_model::ids::Name;
use argosy_net::dial::{self, Stream};
use argosy_net::outbound::{RequestError, client_config};
use argosy_node::NodeHandle;
use argosy_util::error::explained;
use argosy_util::text::{excerpt, truncate};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use lettre::message::header::{ContentTransferEncoding, ContentType, HeaderName, HeaderValue, MIME_VERSION_1_0};
use lettre::message::{Mailbox, Message, MultiPart, SinglePart};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

pub use self::oauth::TokenError;
use self::oauth::TokenSource;

/// Maximum size of a reply with all its lines.
const MAX_REPLY_BYTES: u64 = 16 * 1024;
/// Maximum length of a command, without its CRLF (RFC 5321, section 4.5.3.1.4).
const MAX_COMMAND_BYTES: usize = 510;
/// Maximum length of a reply in an error message.
const MAX_QUOTED_REPLY_CHARS: usize = 300;
/// Maximum length of a subject, which keeps every header line within the limit of RFC 5322.
const MAX_SUBJECT_CHARS: usize = 250;
/// How long to wait for the reply to `QUIT`.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Time allowed for sending one message of an event handler.
pub const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed in [`send_once`] and in a test. It is shorter because an administrator's request may wait for the result.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A message to send.
#[derive(Debug, Clone, Default)]
pub struct Mail {
    /// The left part of the `Message-ID`: letters, digits and hyphens. Use the same one when sending again.
    pub id: String,
    /// The recipients' addresses, in ASCII.
    pub to: Vec<String>,
    /// The subject, which may contain any text.
    pub subject: String,
    /// The body.
    pub body: String,
    /// Whether the body is HTML instead of plain text.
    pub is_html: bool,
    /// The HTML form of a plain-text body. [`signed`](Self::signed) adds it.
    pub alternative: Option<String>,
    /// Send to no one if the server defers a recipient, so that the message can be sent again.
    pub waits_for_deferred: bool,
    /// Send to no one if the server refuses a recipient.
    pub needs_all: bool,
    /// The files that follow the body.
    pub attachments: Vec<Attachment>,
}

/// A file in a message.
#[derive(Debug, Clone)]
pub struct Attachment {
    /// The name of the file.
    pub name: String,
    /// Its media type, such as `text/csv; charset=utf-8`.
    pub media_type: &'static str,
    /// Its content.
    pub content: Vec<u8>,
}

impl Mail {
    /// Adds the HTML form, and names the organization, so that a partner can tell who is writing.
    #[must_use]
    pub fn signed(mut self, settings: &Settings) -> Self {
        self.add_layout(settings);
        if let Some(organization) = &settings.organization {
            self.subject = format!("[{organization}] {}", self.subject);
        }
        self
    }

    /// Adds the footer and the HTML form to a plain-text body.
    pub(crate) fn add_layout(&mut self, settings: &Settings) {
        if self.is_html {
            return;
        }
        let name = settings.organization.as_deref().or(settings.public_host.as_deref());
        let footer = name.map(|name| format!("Sent automatically by the file transfer service of {name}"));
        let layout = layout::Layout {
            organization: name.unwrap_or("Argosy"),
            title: &self.subject,
            text: &self.body,
            footer: footer.as_deref().unwrap_or_default(),
        };
        self.alternative = Some(layout.to_html());
        if let Some(footer) = footer {
            self.body = format!("{}\n\n-- \n{footer}\n", self.body.trim_end());
        }
    }
}

/// Why [`send_once`] failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum SendError {
    #[error("there is no mail server")]
    NoServer,
    #[error("cannot send through smtp-server {0}: {1}")]
    Failed(Name, #[source] MailError),
}

/// Signs `mail` and sends it through the cluster's mail server, without retrying. An empty ID is generated.
pub fn send_once(node: NodeHandle, mail: Mail) -> BoxFuture<'static, Result<(), SendError>> {
    send_within(node, mail, REQUEST_TIMEOUT)
}

/// Like [`send_once`], with another time limit.
pub fn send_within(node: NodeHandle, mut mail: Mail, timeout: Duration) -> BoxFuture<'static, Result<(), SendError>> {
    Box::pin(async move {
        let view = node.view();
        let settings = view.settings();
        let server = view
            .mail_server()
            .and_then(|name| view.smtp_servers.get(name))
            .ok_or(SendError::NoServer)?;
        let send = async {
            if mail.id.is_empty() {
                mail.id = new_id()?;
            }
            unsealed(&node, server, timeout)
                .await?
                .send(&mail.signed(&settings))
                .await
        };
        send.await
            .map_err(|error| SendError::Failed(server.name.clone(), error))
    })
}

fn new_id() -> io::Result<String> {
    Ok(hex::encode(
        argosy_util::crypto::random::<16>().map_err(io::Error::other)?,
    ))
}

async fn unsealed(node: &NodeHandle, server: &Object<SmtpServer>, timeout: Duration) -> Result<Mailer, MailError> {
    let context = Secret::context(Kind::SmtpServer, &server.name);
    let spec = &server.spec;
    let mut password = None;
    let mut key = None;
    for (secret, plaintext) in [
        (spec.credential(), &mut password),
        (spec.tls.client_key.as_ref(), &mut key),
    ] {
        if let Some(secret) = secret {
            *plaintext = Some(node.unseal(&context, &secret.sealed).await.map_err(io::Error::other)?);
        }
    }
    Mailer::new(spec, password, key.as_ref().map(|key| key.as_slice()), timeout)
}

/// Logs in to `server`, and sends a message if there is a recipient. Adds what has succeeded to `steps`.
pub fn test<'a>(
    node: &'a NodeHandle,
    server: &'a Object<SmtpServer>,
    to: Option<String>,
    steps: &'a mut Vec<String>,
) -> BoxFuture<'a, Result<(), MailError>> {
    Box::pin(async move {
        let mailer = unsealed(node, server, REQUEST_TIMEOUT).await?;
        if let Some(tokens) = &mailer.tokens {
            tokens.forget().await;
        }

        let timeout = mailer.timeout;
        let mut session = tokio::time::timeout(timeout, mailer.begin(steps))
            .await
            .map_err(|_| MailError::Timeout(timeout))??;
        let _ = tokio::time::timeout(QUIT_TIMEOUT, session.command("QUIT", 2, "QUIT")).await;

        let Some(to) = to else { return Ok(()) };
        let mail = Mail {
            id: new_id()?,
            to: vec![to.clone()],
            subject: "Test message".to_owned(),
            body: format!("Argosy can send mail through the SMTP server {}.\n", server.name),
            ..Mail::default()
        };

        mailer.send(&mail.signed(&node.view().settings())).await?;
        steps.push(format!("sent a message to {to}"));
        Ok(())
    })
}

/// Why a message was not sent.
#[explained]
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum MailError {
    #[error("{0}")]
    TlsSettings(#[from] RequestError),
    #[error("invalid address: {0}")]
    Address(#[from] lettre::address::AddressError),
    #[error("cannot format the message: {0}")]
    Format(#[from] lettre::error::Error),
    #[error("{}", argosy_util::connection::describe(.0))]
    Io(#[from] io::Error),
    #[error("TLS handshake failed: {0}")]
    Tls(#[source] io::Error),
    #[error("timed out after {0:?}")]
    #[hint("check `port` and `security`")]
    Timeout(Duration),
    #[error("the server closed the connection or did not reply in SMTP")]
    #[hint("check `port` and `security`")]
    InvalidReply,
    #[error("the server does not offer STARTTLS")]
    #[hint("check `port` and `security`")]
    NoStartTls,
    #[error("the server offers neither AUTH PLAIN nor AUTH LOGIN")]
    NoAuthMechanism,
    #[error("the server does not offer AUTH XOAUTH2")]
    NoOAuth,
    #[error("cannot get an access token: {0}")]
    Token(#[from] TokenError),
    #[error("the server rejected {what}: {code} {text}")]
    Rejected { what: String, code: u16, text: String },
    #[error("{0}")]
    #[hint("the other recipients have the message")]
    Partial(Box<Self>),
    /// The message may have been accepted.
    #[error("the server has not confirmed the message: {0}")]
    Unconfirmed(Box<Self>),
    #[error("the server deferred the message: {code} {text}")]
    MessageDeferred { code: u16, text: String },
    /// Unlike the other errors, this one depends on the content of the message.
    #[error("the server permanently rejected the message: {code} {text}")]
    MessageRejected { code: u16, text: String },
}

/// Sends messages through one server, each on a new connection.
pub struct Mailer {
    server: SmtpServer,
    password: Option<Zeroizing<Vec<u8>>>,
    tokens: Option<TokenSource>,
    /// `None` if the connection is not encrypted.
    tls: Option<TlsConnector>,
    /// Time allowed for sending one message.
    timeout: Duration,
}

impl Mailer {
    /// Creates a mailer from a server and its unsealed secrets, without connecting. `credential` is the plaintext of
    /// [`SmtpServer::credential`].
    pub fn new(
        server: &SmtpServer,
        mut credential: Option<Zeroizing<Vec<u8>>>,
        client_key: Option<&[u8]>,
        timeout: Duration,
    ) -> Result<Self, MailError> {
        let tls = match server.security {
            SmtpSecurity::None => None,
            SmtpSecurity::Starttls | SmtpSecurity::Tls => {
                Some(Arc::new(client_config(&server.tls, client_key)?).into())
            }
        };

        let tokens = match credential.take_if(|_| server.oauth_token_url.is_some()) {
            Some(secret) => Some(TokenSource::new(
                server,
                secret,
                client_config(&server.tls, client_key)?,
                // Ends before the timeout of the message, whose error would blame the mail server.
                timeout / 2,
            )?),
            None => None,
        };

        Ok(Self {
            server: server.clone(),
            password: credential,
            tokens,
            tls,
            timeout,
        })
    }

    /// Sends `mail` to the recipients that the server accepts, and fails with [`MailError::Partial`] if it refused others.
    pub async fn send(&self, mail: &Mail) -> Result<(), MailError> {
        let message = self.format(mail)?;
        let timeout = self.timeout;
        let deadline = tokio::time::Instant::now() + timeout;
        let addressed = tokio::time::timeout_at(deadline, self.address(mail)).await;
        let (mut session, refusal) = addressed.map_err(|_| MailError::Timeout(timeout))??;

        let sent = tokio::time::timeout_at(deadline, session.command(&message, 2, "the message")).await;
        sent.unwrap_or(Err(MailError::Timeout(timeout)))
            .map_err(|error| match error {
                MailError::Rejected { code, text, .. } if code >= 500 => MailError::MessageRejected { code, text },
                MailError::Rejected { code, text, .. } => MailError::MessageDeferred { code, text },
                error => MailError::Unconfirmed(Box::new(error)),
            })?;

        let _ = tokio::time::timeout(QUIT_TIMEOUT, session.command("QUIT", 2, "QUIT")).await;
        refusal.map_or(Ok(()), |error| Err(MailError::Partial(Box::new(error))))
    }

    /// Returns the message as it follows the `DATA` command, up to the final dot.
    fn format(&self, mail: &Mail) -> Result<String, MailError> {
        let from = Mailbox::new(self.server.from_name.clone(), self.server.from.parse()?);
        // Mail programs would decode text that looks like an encoded word (RFC 2047).
        let subject = mail.subject.replace(char::is_control, " ").replace("=?", "= ?");

        // RFC 3834: prevents out-of-office replies.
        let automatic = HeaderValue::new(
            HeaderName::new_from_ascii_str("Auto-Submitted"),
            "auto-generated".to_owned(),
        );

        let mut message = Message::builder()
            .message_id(Some(format!("<{}@{}>", mail.id, from.email.domain())))
            .from(from)
            .subject(truncate(&subject, MAX_SUBJECT_CHARS))
            .raw_header(automatic)
            .header(MIME_VERSION_1_0);
        for address in &mail.to {
            message = message.to(Mailbox::new(None, address.parse()?));
        }

        let part = |content_type: ContentType, text: &str| {
            SinglePart::builder()
                .header(content_type)
                .header(ContentTransferEncoding::QuotedPrintable)
                .body(text.to_owned())
        };

        let content_type = if mail.is_html {
            ContentType::TEXT_HTML
        } else {
            ContentType::TEXT_PLAIN
        };
        let both = mail.alternative.as_deref().map(|html| {
            MultiPart::alternative()
                .singlepart(part(ContentType::TEXT_PLAIN, &mail.body))
                .singlepart(part(ContentType::TEXT_HTML, html))
        });

        let message = if mail.attachments.is_empty() {
            match both {
                Some(both) => message.multipart(both)?,
                None => message
                    .header(content_type)
                    .header(ContentTransferEncoding::QuotedPrintable)
                    .body(mail.body.clone())?,
            }
        } else {
            let mut parts = match both {
                Some(both) => MultiPart::mixed().multipart(both),
                None => MultiPart::mixed().singlepart(part(content_type, &mail.body)),
            };
            for Attachment {
                name,
                media_type,
                content,
            } in mail.attachments.clone()
            {
                let content_type = ContentType::parse(media_type).map_err(io::Error::other)?;
                parts = parts.singlepart(lettre::message::Attachment::new(name).body(content, content_type));
            }
            message.multipart(parts)?
        }
        .formatted();

        Ok(String::from_utf8_lossy(&message).replace("\n.", "\n..") + "\r\n.")
    }

    /// Connects, logs in and names the sender. Adds what has succeeded to `steps`.
    async fn begin(&self, steps: &mut Vec<String>) -> Result<Session<Box<dyn Stream>>, MailError> {
        let mut session = match (self.log_in(steps).await, &self.tokens) {
            // A token can be revoked before it expires.
            (Err(MailError::Rejected { code: 535, .. }), Some(tokens)) if tokens.forget_reused().await => {
                self.log_in(steps).await?
            }
            (result, _) => result?,
        };
        session
            .command(&format!("MAIL FROM:<{}>", self.server.from), 2, "the sender")
            .await?;
        steps.push(format!("the server accepts the sender {}", self.server.from));
        Ok(session)
    }

    async fn log_in(&self, steps: &mut Vec<String>) -> Result<Session<Box<dyn Stream>>, MailError> {
        let mut token = None;
        if let Some(tokens) = &self.tokens {
            token = Some(tokens.get().await?);
            steps.push("obtained an access token".to_owned());
        }
        let (mut session, extensions) = self.connect().await?;
        steps.push(format!(
            "connected to {} {} encryption",
            self.server.host,
            if self.tls.is_some() { "with" } else { "without" }
        ));
        let username = self.server.username.as_deref().unwrap_or_default();
        match (token, &self.password) {
            (Some(token), _) => session.present_token(&extensions, username, &token).await?,
            (None, Some(password)) => session.authenticate(&extensions, username, password).await?,
            (None, None) => return Ok(session),
        }
        steps.push(format!("logged in as {username}"));
        Ok(session)
    }

    /// Returns a session that awaits the message, and the refusal of a recipient if there was one.
    async fn address(&self, mail: &Mail) -> Result<(Session<Box<dyn Stream>>, Option<MailError>), MailError> {
        let mut session = self.begin(&mut Vec::new()).await?;

        let mut refusal = None;
        let mut has_recipient = false;
        for address in &mail.to {
            match session.command(&format!("RCPT TO:<{address}>"), 2, address).await {
                Ok(_) => has_recipient = true,
                Err(error @ MailError::Rejected { code, .. }) if code >= 500 || !mail.waits_for_deferred => {
                    refusal = Some(error)
                }
                Err(error) => return Err(error),
            }
        }

        if let Some(error) = refusal.take_if(|_| !has_recipient || mail.needs_all) {
            return Err(error);
        }

        session.command("DATA", 3, "DATA").await?;
        Ok((session, refusal))
    }

    /// Returns a session that is encrypted as configured, and the server's extensions.
    async fn connect(&self) -> Result<(Session<Box<dyn Stream>>, Vec<String>), MailError> {
        let mut socket = dial::connect((self.server.host.as_str(), self.server.port())).await?;
        let hello = match socket.local_addr()?.ip() {
            IpAddr::V4(address) => format!("EHLO [{address}]"),
            IpAddr::V6(address) => format!("EHLO [IPv6:{address}]"),
        };

        let is_starttls = self.server.security == SmtpSecurity::Starttls;
        if is_starttls {
            // Anything that was buffered before the handshake is dropped with this session (RFC 3207, section 4.2).
            let mut plain = Session(BufReader::new(&mut socket));
            plain.reply(2, "the connection").await?;
            let extensions = plain.command(&hello, 2, "EHLO").await?;
            if !extensions.iter().any(|line| line.eq_ignore_ascii_case("STARTTLS")) {
                return Err(MailError::NoStartTls);
            }
            plain.command("STARTTLS", 2, "STARTTLS").await?;
        }

        let stream: Box<dyn Stream> = match &self.tls {
            Some(tls) => Box::new(
                dial::start_tls(tls, &self.server.host, socket)
                    .await
                    .map_err(MailError::Tls)?,
            ),
            None => Box::new(socket),
        };

        let mut session = Session(BufReader::new(stream));
        if !is_starttls {
            session.reply(2, "the connection").await?;
        }
        let extensions = session.command(&hello, 2, "EHLO").await?;
        Ok((session, extensions))
    }
}

/// The client's side of an SMTP connection (RFC 5321).
struct Session<S>(BufReader<S>);

impl<S: Stream> Session<S> {
    /// Sends `line` and reads the reply as [`reply`](Self::reply) does.
    async fn command(&mut self, line: &str, class: u16, what: &str) -> Result<Vec<String>, MailError> {
        self.0
            .write_all(Zeroizing::new([line, "\r\n"].concat()).as_bytes())
            .await?;
        self.0.flush().await?;
        self.reply(class, what).await
    }

    /// Reads a reply whose first digit must be `class`, and returns the text of its lines. `what` is for the error.
    async fn reply(&mut self, class: u16, what: &str) -> Result<Vec<String>, MailError> {
        let mut reader = (&mut self.0).take(MAX_REPLY_BYTES);
        let mut lines = Vec::new();
        let code = loop {
            let mut line = Vec::new();
            reader.read_until(b'\n', &mut line).await?;
            let line = String::from_utf8_lossy(&line);
            let code = if line.ends_with('\n') { line.get(..3) } else { None };
            let code: u16 = code.and_then(|code| code.parse().ok()).ok_or(MailError::InvalidReply)?;
            lines.push(excerpt(line.get(4..).unwrap_or_default(), line.len()));
            if line.get(3..4) != Some("-") {
                break code;
            }
        };
        if code / 100 == class {
            return Ok(lines);
        }
        let what = what.to_owned();
        let text = lines.join(" ").chars().take(MAX_QUOTED_REPLY_CHARS).collect();
        Err(MailError::Rejected { what, code, text })
    }

    /// Authenticates with PLAIN (RFC 4616), or with LOGIN, which is all that Exchange offers.
    async fn authenticate(&mut self, extensions: &[String], username: &str, password: &[u8]) -> Result<(), MailError> {
        let secret = Zeroizing::new(if offers(extensions, "PLAIN") {
            self.command("AUTH PLAIN", 3, "AUTH").await?;
            [&b""[..], username.as_bytes(), password].join(&0)
        } else if offers(extensions, "LOGIN") {
            self.command("AUTH LOGIN", 3, "AUTH").await?;
            self.command(&STANDARD.encode(username), 3, "the user name").await?;
            password.to_vec()
        } else {
            return Err(MailError::NoAuthMechanism);
        });
        let response = Zeroizing::new(STANDARD.encode(&*secret));
        self.command(&response, 2, "the user name or password").await.map(drop)
    }

    /// Authenticates with XOAUTH2, as Google and Microsoft define it.
    async fn present_token(&mut self, extensions: &[String], username: &str, token: &str) -> Result<(), MailError> {
        if !offers(extensions, "XOAUTH2") {
            return Err(MailError::NoOAuth);
        }
        let plain = Zeroizing::new(format!("user={username}\x01auth=Bearer {token}\x01\x01"));
        let encoded = Zeroizing::new(STANDARD.encode(&*plain));

        let mut line = Zeroizing::new(format!("AUTH XOAUTH2 {}", *encoded));
        // RFC 4954, section 4.
        if line.len() > MAX_COMMAND_BYTES {
            self.command("AUTH XOAUTH2", 3, "AUTH").await?;
            line = encoded.clone();
        }

        let what = "the access token";
        let mut result = self.command(&line, 2, what).await;
        // Google first sends the details of a refusal as a challenge.
        if matches!(result, Err(MailError::Rejected { code: 334, .. })) {
            result = self.command("", 2, what).await;
        }
        // A server that does not understand a command may quote it.
        if let Err(MailError::Rejected { text, .. }) = &mut result
            && let Some(start) = encoded.get(..8).and_then(|start| text.find(start))
        {
            text.truncate(start);
        }
        result.map(drop)
    }
}

fn offers(extensions: &[String], mechanism: &str) -> bool {
    extensions.iter().map(|line| line.to_ascii_uppercase()).any(|line| {
        let mut words = line.split([' ', '=']);
        words.next() == Some("AUTH") && words.any(|word| word == mechanism)
    })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn mailer(port: u16, security: SmtpSecurity) -> Mailer {
        let server = SmtpServer {
            host: "127.0.0.1".parse().unwrap(),
            port: Some(port),
            security,
            from: "mft@example.org".to_owned(),
            from_name: Some("Files, \"Süd\"".to_owned()),
            ..SmtpServer::default()
        };
        Mailer {
            server,
            password: None,
            tokens: None,
            tls: None,
            timeout: SEND_TIMEOUT,
        }
    }

    fn mail() -> Mail {
        Mail {
            id: "1".to_owned(),
            to: vec!["ops@example.org".to_owned()],
            subject: format!("a\r\nBcc: x@example.org =?utf-8?q?=0A?= {}", "x".repeat(2000)),
            body: "\r\n.\r\nMAIL FROM:<x>\n.\n\r.\r".to_owned(),
            alternative: Some("\r\n.\r\n".to_owned()),
            waits_for_deferred: true,
            ..Mail::default()
        }
    }

    #[test]
    fn text_cannot_add_a_header_or_end_the_message() {
        let mailer = mailer(25, SmtpSecurity::None);
        let message = mailer.format(&mail()).unwrap();
        let lines: Vec<_> = message.split("\r\n").collect();
        assert_eq!(
            lines.iter().position(|line| *line == "."),
            Some(lines.len() - 1),
            "{message}"
        );
        let is_valid = |line: &&str| line.len() < 998 && !line.contains(['\r', '\n']) && !line.starts_with("Bcc");
        assert!(
            lines.iter().all(is_valid) && !message.contains("=?utf-8?q?=0A"),
            "{message}"
        );
        assert!(lines.contains(&"Message-ID: <1@example.org>"), "{message}");
        for address in ["a@example.org>\r\nRCPT TO:<x@example.org", "\"a\r\n\"@example.org"] {
            let to = vec![address.to_owned()];
            assert!(matches!(
                mailer.format(&Mail { to, ..mail() }),
                Err(MailError::Address(_))
            ));
        }
    }

    #[tokio::test]
    async fn only_a_permanent_reply_to_the_content_rejects_the_message() {
        let plain = SmtpSecurity::None;
        let starttls = SmtpSecurity::Starttls;
        let endless = "220-x\r\n".repeat(3000);
        for (security, replies, expected) in [
            (starttls, "220 a\r\n250-a\r\n250 AUTH PLAIN\r\n", "NoStartTls"),
            (plain, "SSH-2.0-OpenSSH\r\n", "InvalidReply"),
            (plain, endless.as_str(), "InvalidReply"),
            (plain, "220\r\n250\r\n530 log in\r\n", "Rejected"),
            (plain, "220\r\n250\r\n250\r\n554 relay denied\r\n", "Rejected"),
            (
                plain,
                "220\r\n250\r\n250\r\n250\r\n354\r\n451 later\r\n",
                "MessageDeferred",
            ),
            (
                plain,
                "220\r\n250\r\n250\r\n250\r\n354\r\n552 too large\r\n",
                "MessageRejected",
            ),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mailer = mailer(listener.local_addr().unwrap().port(), security);
            let mail = mail();
            let serve = async {
                let (mut socket, _) = listener.accept().await.unwrap();
                let _ = socket.write_all(replies.as_bytes()).await;
                socket
            };
            let (result, _socket) = tokio::join!(mailer.send(&mail), serve);
            let error = format!("{:?}", result.unwrap_err());
            assert!(error.starts_with(expected), "{error}");
        }
    }

    /// Returns the first digit of each complete reply.
    fn reply_classes(replies: &[u8]) -> Vec<u8> {
        let lines = replies.split_inclusive(|byte| *byte == b'\n');
        let last_lines = lines.filter(|line| line.ends_with(b"\n") && line.get(3) != Some(&b'-'));
        last_lines.map(|line| line[0]).collect()
    }

    /// Sends a message to two recipients, through a server that sends `replies` and closes.
    async fn check_submission(listener: &TcpListener, mailer: &Mailer, replies: &[u8]) {
        let to = vec!["a@example.org".to_owned(), "b@example.org".to_owned()];
        let mail = Mail { to, ..mail() };
        let serve = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut received = Vec::new();
            let _ = socket.write_all(replies).await;
            let _ = socket.shutdown().await;
            let _ = socket.read_to_end(&mut received).await;
            received
        };
        let (result, received) = tokio::join!(mailer.send(&mail), serve);
        if mailer.tls.is_some() {
            let received = String::from_utf8_lossy(&received);
            assert!(result.is_err());
            assert!(!received.contains("\r\nAUTH ") && !received.contains("\r\nMAIL "));
        }
        if let Err(error) = &result {
            assert!(!error.to_string().contains(char::is_control), "{error:?}");
        }
        let expected = match result {
            Ok(()) => 2,
            Err(MailError::Partial(_)) => 1,
            Err(_) => return,
        };
        let classes = reply_classes(replies);
        // The greeting, EHLO, and AUTH PLAIN or AUTH LOGIN.
        let rest = match mailer.password {
            Some(_) => classes.strip_prefix(b"2232").or_else(|| classes.strip_prefix(b"22332")),
            None => classes.strip_prefix(b"22"),
        };
        // The sender, the recipients, DATA and the message.
        let Some(&[b'2', first, second, b'3', b'2', ..]) = rest else {
            panic!("the server has not accepted the message");
        };
        assert_eq!(u8::from(first == b'2') + u8::from(second == b'2'), expected);
    }

    #[tokio::test]
    async fn long_token_follows_the_challenge() {
        let extensions = ["AUTH XOAUTH2".to_owned()];
        // These make AUTH lines of 509 and 513 bytes.
        for (length, replies, separator) in [(349, "235\r\n", " "), (350, "334 \r\n235\r\n", "\r\n")] {
            let token = "t".repeat(length);
            let mut session = Session(BufReader::new(tokio::io::join(replies.as_bytes(), Vec::<u8>::new())));
            session.present_token(&extensions, "mft", &token).await.unwrap();

            let response = STANDARD.encode(format!("user=mft\x01auth=Bearer {token}\x01\x01"));
            let sent = session.0.into_inner().into_inner().1;
            assert_eq!(sent, format!("AUTH XOAUTH2{separator}{response}\r\n").into_bytes());
        }
    }

    async fn check_token_login(replies: &[u8]) {
        let mut session = Session(BufReader::new(tokio::io::join(replies, tokio::io::sink())));
        let extensions = ["AUTH XOAUTH2".to_owned()];
        if session.present_token(&extensions, "mft", "token").await.is_ok() {
            assert!(matches!(reply_classes(replies)[..], [b'2', ..] | [b'3', b'2', ..]));
        }
    }

    /// The first byte selects a password (`p`), STARTTLS (`s`), a token (`t`) or no login.
    #[test]
    fn fuzz_smtp_replies() {
        let runtime = argosy_fuzz::runtime();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let port = listener.local_addr().unwrap().port();
        let anonymous = mailer(port, SmtpSecurity::None);
        let with_password = Mailer {
            password: Some(Zeroizing::new(b"secret".to_vec())),
            ..mailer(port, SmtpSecurity::None)
        };
        let with_tls = Mailer {
            password: with_password.password.clone(),
            tls: Some(Arc::new(argosy_net::outbound::plain_config().unwrap()).into()),
            ..mailer(port, SmtpSecurity::Starttls)
        };
        argosy_fuzz::run("smtp_replies", |input| match input {
            [b'p', replies @ ..] => runtime.block_on(check_submission(&listener, &with_password, replies)),
            [b's', replies @ ..] => runtime.block_on(check_submission(&listener, &with_tls, replies)),
            [b't', replies @ ..] => runtime.block_on(check_token_login(replies)),
            [_, replies @ ..] => runtime.block_on(check_submission(&listener, &anonymous, replies)),
            [] => {}
        });
    }
}
