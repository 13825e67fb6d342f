//! An FTP client (RFC 959, 2428 and 3659) with TLS (RFC 4217). Transfers are passive, and by default binary.
//!
//! FTP has no exclusive create, and `RNTO` replaces its target on most servers. [`WriteMode::New`] and a rename without
//! `replace` therefore check first, and proceed only if a complete listing lacks the name. They never replace a file
//! that existed throughout that check, but can replace one that another session creates between the check and the
//! command. A rename with `replace` never deletes the target first, so it fails with `Exists` on a server that does not replace.

mod control;
mod listing;
mod parse;
mod session;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::ClientTls;
use argosy_model::clock::UnixMillis;
use argosy_net::Socket;
use argosy_net::dial::Dialer;
use argosy_net::outbound::server_verifier;
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use rustls::ClientConfig;
use rustls::client::{ClientSessionMemoryCache, Resumption};
use tokio::io::AsyncWriteExt;
use tokio::sync::{Mutex, OwnedMutexGuard};
use zeroize::Zeroizing;

use self::control::{Connection, Control, Reply};
use self::listing::Entries;
use self::session::{Session, split};
use crate::client::{
    Client, Connector, Listing, Observer, Reader, RemoteAttributes, RemoteEntry, RemoteError, Step, WriteMode, Writer,
    printable,
};
use crate::connect::{start_tls, within};

/// Limit of the wait for what normally has already arrived on the other connection of a transfer.
const GRACE_PERIOD: Duration = Duration::from_secs(2);
/// The pauses before a rename is repeated. On Windows, a file can stay busy for a moment after its upload.
const BUSY_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
/// Size of the TLS session cache of one control connection.
const MAX_TLS_SESSIONS: usize = 32;

/// Whether and when TLS starts. With TLS, nothing but `AUTH TLS` is ever sent without it.
#[derive(Clone)]
pub enum FtpSecurity {
    /// No TLS.
    Plain,
    /// TLS starts with `AUTH TLS`.
    Explicit(Arc<ClientConfig>),
    /// TLS starts before the greeting.
    Implicit(Arc<ClientConfig>),
}

/// Opens connections to an FTP server.
#[derive(Clone)]
pub struct FtpConnector {
    /// Opens the control and data connections.
    pub dialer: Dialer,
    /// Host name or IP address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// The use of TLS.
    pub security: FtpSecurity,
    /// The settings for a server that does not renew TLS 1.3 tickets, from [`tls12_config`].
    pub tls12: Option<Arc<ClientConfig>>,
    /// The argument of `USER`.
    pub username: String,
    /// The argument of `PASS`.
    pub password: Zeroizing<String>,
    /// The argument of `ACCT`.
    pub account: Option<Zeroizing<String>>,
    /// Whether files are transferred as text, with LF as the local line ending.
    pub ascii: bool,
    /// Whether names are in UTF-8, so that the server is asked to use that.
    pub has_utf8_names: bool,
    /// Whether a data connection may end without the `close_notify` of TLS.
    pub allow_missing_close_notify: bool,
}

/// Returns settings like `config`, which was built from `tls`, that allow only TLS 1.2.
pub fn tls12_config(config: &ClientConfig, tls: &ClientTls) -> Option<Arc<ClientConfig>> {
    let verifier = server_verifier(tls).ok()?;
    let builder = ClientConfig::builder_with_provider(config.crypto_provider().clone());
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS12]).ok()?;
    let identity = config.client_auth_cert_resolver.clone();
    Some(Arc::new(
        builder
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(identity),
    ))
}

#[dyn_async]
impl Connector for FtpConnector {
    async fn connect(&self, observer: &Observer) -> Result<Box<dyn Client>, RemoteError> {
        Ok(Box::new(FtpClient(Arc::new(Mutex::new(
            self.open(observer, None).await?,
        )))))
    }

    async fn verify(&self, observer: &Observer) -> Result<(), RemoteError> {
        let (FtpSecurity::Explicit(config) | FtpSecurity::Implicit(config)) = &self.security else {
            return Ok(());
        };
        let report = |step| observer(Step::Dial(step));
        let socket = self.dialer.connect(&self.host, self.port, &report).await?;
        let mut control = self.start_control(&self.dialer, socket, Some(config), observer).await?;
        control.send("QUIT", b"").await.map(drop)
    }
}

impl FtpConnector {
    /// Connects and logs in. `replacement` takes the place of the TLS settings in `security`.
    async fn open(&self, observer: &Observer, replacement: Option<&Arc<ClientConfig>>) -> Result<Session, RemoteError> {
        let cache = Arc::new(ClientSessionMemoryCache::new(MAX_TLS_SESSIONS));
        let Self { dialer, host, .. } = self;

        let socket = dialer
            .connect(host, self.port, &|step| observer(Step::Dial(step)))
            .await?;
        // Servers accept data connections only from the address of the control connection.
        let dialer = &dialer.following(&socket);

        // The name may have several addresses.
        let data_host = match dialer.proxy {
            Some(_) => host.clone(),
            None => socket.peer_addr()?.ip().to_string(),
        };

        let tls = match &self.security {
            FtpSecurity::Plain => None,
            FtpSecurity::Explicit(config) | FtpSecurity::Implicit(config) => {
                // Servers require a data connection to resume the TLS session of its own control connection.
                let mut config = ClientConfig::clone(replacement.unwrap_or(config));
                config.resumption = Resumption::store(cache.clone());
                Some(Arc::new(config))
            }
        };

        let mut control = self.start_control(dialer, socket, tls.as_ref(), observer).await?;
        self.log_in(&mut control).await?;
        control.is_logged_in = true;
        observer(Step::LoggedIn("password"));

        if tls.is_some() {
            require_protection(&mut control, "PBSZ", "0", 200).await?;
            require_protection(&mut control, "PROT", "P", 200).await?;
        }

        let features = control.send("FEAT", b"").await?;
        let has = |feature: &str| features.code == 211 && features.mentions(&format!("\n {feature}"));
        if has("utf8") && self.has_utf8_names {
            control.send("OPTS", b"UTF8 ON").await?;
        }
        control.require("TYPE", b"I", &[200]).await?;

        let mut session = Session {
            connector: self.clone(),
            cache,
            uses_tickets: false,
            has_offset: false,
            is_ascii: false,
            ends_in_cr: false,
            lacks_close_notify: false,
            download: None,
            control,
            dialer: dialer.clone(),
            data_host,
            tls: tls.map(|config| (config, host.clone())),
            has_mlst: has("mlst"),
            has_mfmt: has("mfmt"),
            has_epsv: true,
            return_to: None,
        };
        session.uses_tickets = session.has_ticket();
        Ok(session)
    }

    /// Reads the greeting and starts TLS, in the order that `security` requires.
    async fn start_control(
        &self,
        dialer: &Dialer,
        socket: Socket,
        tls: Option<&Arc<ClientConfig>>,
        observer: &Observer,
    ) -> Result<Control, RemoteError> {
        let mut control = Control::new(Box::new(socket), dialer.timeout);
        let is_implicit = matches!(self.security, FtpSecurity::Implicit(_));
        if !is_implicit {
            let hint = "if the server expects TLS from the first byte, set `security: implicit`";
            let greeting = control.reply().await.map_err(|error| advise_unreachable(error, hint))?;
            check_greeting(&mut control, greeting, observer).await?;
        }

        if let Some(config) = tls {
            if !is_implicit {
                require_protection(&mut control, "AUTH", "TLS", 234).await?;
            }
            let stream = match start_tls(dialer, control.into_stream()?, config.clone(), &self.host, observer).await {
                Err(RemoteError::Protocol(message)) if is_implicit => {
                    let hint = "if the server starts without TLS on this port, set `security: explicit`";
                    return Err(RemoteError::Protocol(Message::hinted(message.detail, hint)));
                }
                stream => stream?,
            };
            control = Control::new(Box::new(stream), dialer.timeout);
        }

        if is_implicit {
            let greeting = control.reply().await?;
            check_greeting(&mut control, greeting, observer).await?;
        }

        Ok(control)
    }
}

/// Adds `hint` to the failure of a connection, unless that has one.
fn advise_unreachable(mut error: RemoteError, hint: &str) -> RemoteError {
    if let RemoteError::Unreachable(message) = &mut error {
        message.hint.get_or_insert_with(|| hint.to_owned());
    }
    error
}

async fn check_greeting(control: &mut Control, mut reply: Reply, observer: &Observer) -> Result<(), RemoteError> {
    // "Service ready in N minutes".
    if reply.code == 120 {
        reply = control.reply().await?;
    }
    if reply.code != 220 {
        reply.check_session_limit()?;
        return Err(RemoteError::Unreachable(Message::new(format!(
            "the FTP server refused the connection: {}",
            reply.message()
        ))));
    }
    observer(Step::Banner(printable(&reply.text)));
    Ok(())
}

async fn require_protection(control: &mut Control, verb: &str, argument: &str, code: u16) -> Result<(), RemoteError> {
    match control.send(verb, argument.as_bytes()).await? {
        reply if reply.code == code => Ok(()),
        reply => Err(RemoteError::Untrusted(Message::hinted(
            format!("it refused {verb} {argument} ({})", reply.message()),
            "check that it offers TLS on this port; `security: none` needs no TLS, but encrypts nothing",
        ))),
    }
}

impl FtpConnector {
    async fn log_in(&self, control: &mut Control) -> Result<(), RemoteError> {
        let mut reply = control.send("USER", self.username.as_bytes()).await?;
        reply.check_session_limit()?;
        if reply.code == 331 {
            // Some servers answer a wrong password by closing the connection.
            reply = match send_secret(control, "PASS", &self.password).await {
                Err(RemoteError::Unreachable(reason)) => return Err(RemoteError::LoginFailed(reason)),
                reply => reply?,
            };
            reply.check_session_limit()?;
            if (400..500).contains(&reply.code) {
                return Err(RemoteError::LoginFailed(Message::new(reply.message())));
            }
        }

        match (reply.code, &self.account) {
            (332, Some(account)) => reply = send_secret(control, "ACCT", account).await?,
            (332, None) => {
                return Err(RemoteError::LoginRefused(Message::hinted(
                    "the server requires an FTP account (ACCT)",
                    "set `acct` on the storage (`--acct-file`)",
                )));
            }
            // Some servers need the account only to store files, and others do not know the command.
            (230, Some(account)) => drop(send_secret(control, "ACCT", account).await?),
            _ => {}
        }

        match reply.code {
            202 | 230 | 232 => Ok(()),
            // No password has been sent, or it has been accepted.
            400..500 => Err(RemoteError::Unreachable(Message::new(reply.message()))),
            500.. if matches!(self.security, FtpSecurity::Plain) => Err(RemoteError::LoginRefused(Message::hinted(
                reply.message(),
                "check `username` and `password`, and set `security: explicit` if the server requires TLS",
            ))),
            500.. => Err(RemoteError::LoginRefused(Message::new(reply.message()))),
            _ => Err(reply.error()),
        }
    }
}

/// Sends a secret, and removes it from the reply or the error, which may quote the command.
async fn send_secret(control: &mut Control, verb: &str, secret: &str) -> Result<Reply, RemoteError> {
    let redact = |text: &str| {
        if secret.is_empty() {
            text.to_owned()
        } else {
            text.replace(secret, "***")
        }
    };
    match control.send(verb, secret.as_bytes()).await {
        Ok(Reply { code, text }) => Ok(Reply {
            code,
            text: redact(&String::from_utf8_lossy(&text)).into(),
        }),
        Err(RemoteError::InvalidName(_)) => Err(RemoteError::Settings(Message::new(format!(
            "the value for {verb} has a line break or is too long"
        )))),
        Err(RemoteError::Deferred(message)) => Err(RemoteError::Deferred(Message {
            detail: redact(&message.detail),
            hint: message.hint,
        })),
        Err(RemoteError::Protocol(message)) => Err(RemoteError::Protocol(Message::new(redact(&message.to_string())))),
        Err(RemoteError::Unreachable(message)) => Err(RemoteError::Unreachable(Message {
            detail: redact(&message.detail),
            hint: message.hint,
        })),
        Err(error) => Err(RemoteError::Unreachable(Message::new(redact(&error.to_string())))),
    }
}

struct FtpClient(Arc<Mutex<Session>>);

impl FtpClient {
    fn session(&self) -> Result<OwnedMutexGuard<Session>, RemoteError> {
        self.0.clone().try_lock_owned().map_err(|_| RemoteError::Busy(1))
    }

    /// Sends a command that changes an existing path.
    async fn change(&self, verb: &str, path: &[u8], codes: &[u16]) -> Result<(), RemoteError> {
        let mut session = self.session()?;
        let result = session.request(verb, path, codes).await;
        session.explain(result, path).await.map(drop)
    }
}

fn parent(path: &[u8]) -> &[u8] {
    split(path).map_or(path, |(folder, _)| folder)
}

#[dyn_async]
impl Client for FtpClient {
    fn is_usable(&self) -> bool {
        self.0.try_lock().is_ok_and(|mut session| session.control.is_usable())
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        // Even a refusal shows that the connection works.
        self.session()?.control.send("NOOP", b"").await.map(drop)
    }

    async fn stat(&self, path: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        self.session()?.stat(path).await
    }

    async fn list(&self, path: &[u8]) -> Result<Box<dyn Listing>, RemoteError> {
        let mut session = self.session()?;
        let result = session.list(path, None).await;
        let entries = session.explain(result, path).await?;
        Ok(Box::new(Transfer::Running(session, entries)))
    }

    async fn read(&self, path: &[u8], offset: u64) -> Result<Box<dyn Reader>, RemoteError> {
        let mut session = self.session()?;
        let argument = session.argument(path).await?;
        // Some servers open the file only after they have accepted the command, so this waits for the first chunk.
        let start = async {
            let mut data = session.start("RETR", &argument, offset).await?;
            Ok(session.next_chunk(&mut data).await?.map(|chunk| (data, Some(chunk))))
        };
        let result = start.await;
        Ok(Box::new(match session.explain(result, path).await? {
            Some(download) => Transfer::Running(session, download),
            None => Transfer::Ended(Ok(())),
        }))
    }

    async fn write(&self, path: &[u8], mode: WriteMode) -> Result<Box<dyn Writer>, RemoteError> {
        let mut session = self.session()?;
        if mode == WriteMode::New {
            session.require_absent(path).await?;
        }
        let offset = if let WriteMode::Resume(offset) = mode {
            offset
        } else {
            0
        };
        let argument = session.argument(path).await?;
        let result = session.start("STOR", &argument, offset).await;
        let data = session.explain(result, parent(path)).await?;
        Ok(Box::new(Transfer::Running(session, data)))
    }

    async fn rename(&self, from: &[u8], to: &[u8], replace: bool) -> Result<(), RemoteError> {
        let mut session = self.session()?;
        if !replace {
            session.require_absent(to).await?;
        }

        // No other command may come between RNFR and RNTO.
        let target = session.argument(to).await?;

        let mut pauses = BUSY_PAUSES.iter();
        let result = loop {
            let result = session.request("RNFR", from, &[350]).await;
            session.explain(result, from).await?;
            let result = session.control.require("RNTO", &target, &[200, 250]).await.map(drop);
            match (&result, pauses.next()) {
                (Err(RemoteError::Failed(reply)), Some(pause)) if reply.starts_with("450") => {
                    tokio::time::sleep(*pause).await
                }
                _ => break result,
            }
            if !replace {
                session.require_absent(to).await?;
            }
        };

        // Some servers look for the source only now.
        let result = session.explain(result, from).await;

        // IIS does not replace, and has no reply of its own for that.
        let may_be_taken = replace && matches!(result, Err(RemoteError::Failed(_) | RemoteError::Denied(_)));
        if may_be_taken && session.stat(to).await.is_ok() {
            return Err(RemoteError::Exists);
        }
        session.explain(result, parent(to)).await
    }

    async fn remove(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.change("DELE", path, &[200, 250]).await
    }

    async fn create_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        let mut session = self.session()?;
        let result = session.request("MKD", path, &[250, 257]).await;
        if result.as_ref().is_err_and(RemoteError::is_refusal) && session.stat(path).await.is_ok() {
            return Err(RemoteError::Exists);
        }
        session.explain(result, parent(path)).await.map(drop)
    }

    async fn remove_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.change("RMD", path, &[200, 250]).await
    }

    async fn set_times(&self, path: &[u8], _accessed: UnixMillis, modified: UnixMillis) -> Result<(), RemoteError> {
        if !self.session()?.has_mfmt {
            return Err(RemoteError::Unsupported("setting times"));
        }
        let verb = format!("MFMT {}", modified.to_timestamp().strftime("%Y%m%d%H%M%S"));
        self.change(&verb, path, &[213]).await
    }
}

/// A listing, a download or an upload. It holds the session until it ends.
enum Transfer<T> {
    Running(OwnedMutexGuard<Session>, T),
    Ended(Result<(), RemoteError>),
}

impl<T> Transfer<T> {
    /// Begins a step, or returns `None` after a successful end. Cancelling the step ends the transfer, because part of
    /// its data may be lost.
    fn begin_step(&mut self) -> Result<Option<(OwnedMutexGuard<Session>, T)>, RemoteError> {
        if let Self::Ended(result) = self {
            return result.clone().map(|()| None);
        }
        let cancelled = Self::Ended(Err(RemoteError::Unreachable("the operation was cancelled".into())));
        Ok(match std::mem::replace(self, cancelled) {
            Self::Running(session, state) => Some((session, state)),
            Self::Ended(_) => None,
        })
    }

    /// Records the result of a step. `None` or an error ends the transfer.
    fn end_step<R>(&mut self, session: OwnedMutexGuard<Session>, state: T, result: &Result<Option<R>, RemoteError>) {
        *self = match result {
            Ok(Some(_)) => Self::Running(session, state),
            Ok(None) => Self::Ended(Ok(())),
            Err(error) => Self::Ended(Err(error.clone())),
        };
    }
}

#[dyn_async]
impl Listing for Transfer<Entries> {
    async fn next(&mut self) -> Result<Vec<RemoteEntry>, RemoteError> {
        let Some((mut session, mut entries)) = self.begin_step()? else {
            return Ok(Vec::new());
        };
        let result = session.next_entries(&mut entries).await;
        let result = result.map(|batch| (!batch.is_empty()).then_some(batch));
        self.end_step(session, entries, &result);
        Ok(result?.unwrap_or_default())
    }
}

#[dyn_async]
impl Reader for Transfer<(Connection, Option<Bytes>)> {
    async fn next(&mut self) -> Result<Option<Bytes>, RemoteError> {
        let Some((mut session, (mut data, first))) = self.begin_step()? else {
            return Ok(None);
        };
        let result = match first {
            None => session.next_chunk(&mut data).await,
            first => Ok(first),
        };
        self.end_step(session, (data, None), &result);
        result
    }
}

#[dyn_async]
impl Writer for Transfer<Connection> {
    async fn write(&mut self, bytes: Bytes) -> Result<(), RemoteError> {
        let Some((mut session, mut data)) = self.begin_step()? else {
            return Ok(());
        };
        let bytes = session.encode(bytes);
        let send = async {
            data.write_all(&bytes).await?;
            Ok(data.flush().await?)
        };
        let result = match within(session.dialer.timeout, "the FTP server to accept data", send).await {
            Ok(()) => Ok(Some(())),
            Err(error) => Err(session.interrupted(error).await),
        };
        self.end_step(session, data, &result);
        result.map(drop)
    }

    async fn finish(mut self: Box<Self>) -> Result<(), RemoteError> {
        let Some((mut session, mut data)) = self.begin_step()? else {
            return Ok(());
        };
        let close = async { Ok(data.shutdown().await?) };
        if let Err(error) = within(session.dialer.timeout, "the FTP server to accept data", close).await {
            return Err(session.interrupted(error).await);
        }
        let result = session.confirm().await;
        if session.tls.is_some() {
            // Receives the TLS 1.3 ticket for the next data connection.
            let _ = tokio::time::timeout(GRACE_PERIOD, tokio::io::copy(&mut data, &mut tokio::io::sink())).await;
        }
        result
    }
}
