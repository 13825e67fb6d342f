//! The SSH connection: key exchange, verification of the host key, and login.

use std::net::Shutdown;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::SftpStorage;
use argosy_model::ssh_algorithms::AlgorithmList;
use argosy_util::error::Message;
use parking_lot::Mutex;
use russh::client::{
    AuthResult, Config, DisconnectReason, GexParams, Handle, Handler, KeyboardInteractiveAuthResponse as Challenge,
};
use russh::keys::{Algorithm, HashAlg, PrivateKeyWithHashAlg, PublicKey, PublicKeyOrCertificate};
use russh::{Disconnect, MethodKind, Preferred, SshId, cipher, kex, mac};

use super::SftpConnector;
use crate::client::{Observer, RemoteError, Step, printable};
use crate::connect::{unobserved, within};

/// The channel's receive window. It exceeds the read-ahead, so that it never limits a download.
const WINDOW_BYTES: u32 = 32 << 20;
/// Time allowed for telling the server that the connection ends.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// AES-GCM is the fastest on processors with AES instructions.
const CIPHERS: &[cipher::Name] = &[
    cipher::AES_128_GCM,
    cipher::AES_256_GCM,
    cipher::CHACHA20_POLY1305,
    cipher::AES_256_CTR,
    cipher::AES_192_CTR,
    cipher::AES_128_CTR,
];
/// Offered after russh's defaults, for servers in FIPS mode.
const NIST_KEX: [kex::Name; 3] = [
    kex::ECDH_SHA2_NISTP256,
    kex::ECDH_SHA2_NISTP384,
    kex::ECDH_SHA2_NISTP521,
];

/// A connection to a server whose host key is pinned.
pub struct SshConnection {
    pub handle: Handle<Events>,
    pub farewell: Farewell,
    _socket: Socket,
}

impl SshConnection {
    pub async fn close(self) {
        let disconnect = async {
            let _ = self.handle.disconnect(Disconnect::ByApplication, "", "").await;
            self.handle.await
        };
        let _ = tokio::time::timeout(DISCONNECT_TIMEOUT, disconnect).await;
    }
}

/// The reason that the server has given for disconnecting. Clones share it.
#[derive(Clone, Default)]
pub struct Farewell(Arc<Mutex<Option<String>>>);

impl Farewell {
    /// Adds the reason to `error`, which may then turn out to be about a limit on sessions.
    pub fn explain(&self, mut error: RemoteError) -> RemoteError {
        let Some(words) = self.0.lock().clone() else {
            return error;
        };
        if let RemoteError::Unreachable(message) | RemoteError::LoginFailed(message) = &mut error {
            message.detail += &format!(": {words}");
        }
        RemoteError::from_session_limit(&words).unwrap_or(error)
    }
}

/// Shuts the socket down when dropped. Nothing else ends russh's task while the server stalls.
struct Socket(std::net::TcpStream);

impl Drop for Socket {
    fn drop(&mut self) {
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

/// A host key whose signature is verified.
struct HostKey {
    algorithm: Algorithm,
    fingerprint: String,
}

impl HostKey {
    fn step(&self, trusted: bool) -> Step {
        Step::HostKey {
            algorithm: self.algorithm.to_string(),
            fingerprint: self.fingerprint.clone(),
            trusted,
        }
    }
}

/// Receives russh's callbacks.
pub struct Events {
    spec: Arc<SftpStorage>,
    presented: Arc<Mutex<Option<HostKey>>>,
    farewell: Farewell,
    /// Taken by the first banner, so that a server cannot cause many events.
    observer: Option<Observer>,
}

impl Handler for Events {
    type Error = russh::Error;

    async fn check_server_key(&mut self, key: &PublicKeyOrCertificate) -> Result<bool, Self::Error> {
        let key = key.public_key();
        let algorithm = key.algorithm();
        let fingerprint = key.fingerprint(HashAlg::Sha256).to_string();
        let trusted = self.spec.is_pinned(&fingerprint);
        *self.presented.lock() = Some(HostKey { algorithm, fingerprint });
        Ok(trusted)
    }

    async fn disconnected(&mut self, reason: DisconnectReason<Self::Error>) -> Result<(), Self::Error> {
        match reason {
            DisconnectReason::ReceivedDisconnect(reason) => {
                *self.farewell.0.lock() = Some(printable(reason.message.as_bytes())).filter(|words| !words.is_empty());
                Ok(())
            }
            DisconnectReason::Error(error) => Err(error),
        }
    }

    async fn auth_banner(&mut self, banner: &str, _: &mut russh::client::Session) -> Result<(), Self::Error> {
        let banner = printable(banner.as_bytes());
        if let Some(observer) = self.observer.take_if(|_| !banner.is_empty()) {
            observer(Step::Banner(banner));
        }
        Ok(())
    }
}

pub fn closed() -> RemoteError {
    RemoteError::Unreachable(Message::new("the connection to the remote server was closed"))
}

pub fn ssh_error(error: russh::Error) -> RemoteError {
    use russh::Error;
    match error {
        Error::IO(error) => error.into(),
        Error::Disconnect | Error::HUP | Error::SendError | Error::RecvError => closed(),
        Error::NoCommonAlgo {
            mut ours, mut theirs, ..
        } => {
            // These announce extensions, and are no algorithms.
            for names in [&mut ours, &mut theirs] {
                names.retain(|name| !name.starts_with("ext-info-") && !name.starts_with("kex-strict-"));
            }

            let offered = printable(theirs.join(", ").as_bytes());
            let mut hint = format!("ask its operator to enable one of {}", ours.join(", "));
            let mut legacy = AlgorithmList::ALL.into_iter().flat_map(AlgorithmList::legacy);
            if legacy.any(|name| theirs.iter().any(|their| their == name)) {
                hint = format!(
                    "set `legacy_algorithms` (`--legacy-algorithms`) to allow SHA-1 and CBC for this server, or {hint}"
                );
            }
            let detail = format!("it offers only SSH algorithms that are not enabled: {offered}");
            RemoteError::Protocol(Message::hinted(detail, hint))
        }
        error => RemoteError::Protocol(Message::new(format!(
            "SSH: {}",
            printable(error.to_string().as_bytes())
        ))),
    }
}

fn is_same_key_type(a: &Algorithm, b: &Algorithm) -> bool {
    a == b || matches!((a, b), (Algorithm::Rsa { .. }, Algorithm::Rsa { .. }))
}

impl SftpConnector {
    /// Connects and verifies the host key.
    ///
    /// A server presents one of its keys per connection, and a fingerprint does not tell the type of its key. So after
    /// a key that is not pinned, this connects again and asks for the remaining types.
    pub(super) async fn handshake(&self, observer: &Observer) -> Result<SshConnection, RemoteError> {
        let pins = self.spec.host_keys.iter();
        let mut likely: Vec<_> = pins
            .filter_map(|pin| Some(PublicKey::from_openssh(pin).ok()?.algorithm()))
            .collect();
        likely.extend(self.trusted_key_type.lock().clone());
        let mut algorithms = Preferred::DEFAULT.key.to_vec();
        algorithms.sort_by_key(|algorithm| !likely.iter().any(|other| is_same_key_type(algorithm, other)));

        let mut first_key = None::<HostKey>;
        let quiet = unobserved();
        loop {
            let dial_observer = if first_key.is_some() { &quiet } else { observer };
            let stream = self
                .dialer
                .connect(&self.spec.host, self.spec.port(), &|step| {
                    dial_observer(Step::Dial(step))
                })
                .await?;
            let socket = Socket(stream.tcp().as_fd().try_clone_to_owned()?.into());
            let presented = Arc::new(Mutex::new(None));
            let farewell = Farewell::default();
            let events = Events {
                farewell: farewell.clone(),
                spec: self.spec.clone(),
                presented: presented.clone(),
                observer: Some(observer.clone()),
            };
            let config = config(&self.spec, &algorithms);
            let exchange = async { Ok(russh::client::connect_stream(config, stream, events).await) };
            let result = within(self.dialer.timeout, "the SSH key exchange", exchange).await?;
            let presented = presented.lock().take();
            let offered = algorithms.len();
            let (key, error) = match (result, presented) {
                (Ok(handle), Some(key)) => {
                    observer(key.step(true));
                    *self.trusted_key_type.lock() = Some(key.algorithm);
                    return Ok(SshConnection {
                        handle,
                        farewell,
                        _socket: socket,
                    });
                }
                (Ok(_), None) => (None, russh::Error::UnknownKey),
                (Err(error), key) => (key.filter(|key| !self.spec.is_pinned(&key.fingerprint)), error),
            };
            if let Some(key) = &key {
                algorithms.retain(|algorithm| !is_same_key_type(algorithm, &key.algorithm));
            }
            first_key = first_key.or(key);
            let Some(first) = &first_key else {
                return Err(ssh_error(error));
            };
            if self.spec.host_keys.is_empty() || !(1..offered).contains(&algorithms.len()) {
                observer(first.step(false));
                return Err(RemoteError::Untrusted(Message::hinted(
                    format!("its {} host key {} is not pinned", first.algorithm, first.fingerprint),
                    "verify the fingerprint with the server's operator and add it \
                     to `host_keys`",
                )));
            }
        }
    }

    /// Logs in and returns the last method used. Each credential is tried once, because servers count failures.
    pub(super) async fn log_in(&self, handle: &mut Handle<Events>) -> Result<&'static str, RemoteError> {
        let user = self.spec.remote.username.as_deref().unwrap_or_default();
        let mut key = self.private_key.clone();
        let mut password = self.password.as_deref();
        let mut method = MethodKind::None;
        let mut result = handle.authenticate_none(user).await;

        loop {
            let offered = match result.map_err(ssh_error)? {
                AuthResult::Success => return Ok((&method).into()),
                AuthResult::Failure { remaining_methods, .. } => remaining_methods,
            };

            let offers = |method| offered.contains(&method);
            if let Some(key) = key.take_if(|_| offers(MethodKind::PublicKey)) {
                let mut hash = None;
                if key.algorithm().is_rsa() {
                    let announced = handle.best_supported_rsa_hash().await.map_err(ssh_error)?;
                    hash = announced.unwrap_or(Some(HashAlg::Sha256));
                }
                method = MethodKind::PublicKey;
                result = handle
                    .authenticate_publickey(user, PrivateKeyWithHashAlg::new(key, hash))
                    .await;
            } else if let Some(password) = password.take_if(|_| offers(MethodKind::Password)) {
                method = MethodKind::Password;
                result = handle.authenticate_password(user, password).await;
            } else if let Some(password) = password.take_if(|_| offers(MethodKind::KeyboardInteractive)) {
                method = MethodKind::KeyboardInteractive;
                result = Ok(answer_prompts(handle, user, password).await?);
            } else if offered.is_empty() && method == MethodKind::None {
                return Err(closed());
            } else if offered.is_empty() && handle.is_closed() {
                // An overloaded server does this too, so it does not show that the credential is wrong.
                return Err(RemoteError::LoginFailed(Message::new(
                    "the server closed the connection",
                )));
            } else {
                let offered: Vec<&str> = offered.iter().map(Into::into).collect();
                return Err(RemoteError::LoginRefused(Message::hinted(
                    format!(
                        "the server has not accepted our credentials; it allows: {}",
                        if offered.is_empty() {
                            "nothing more".to_owned()
                        } else {
                            offered.join(", ")
                        }
                    ),
                    "check `username`, `password` and `private_key` (`--password-file`)",
                )));
            }
        }
    }
}

/// Answers the first prompt of a keyboard-interactive login (RFC 4256) with the password.
async fn answer_prompts(handle: &mut Handle<Events>, user: &str, password: &str) -> Result<AuthResult, RemoteError> {
    let mut password = Some(password);
    let mut challenge = handle
        .authenticate_keyboard_interactive_start(user, None::<String>)
        .await;
    loop {
        let prompts = match challenge.map_err(ssh_error)? {
            Challenge::Success => return Ok(AuthResult::Success),
            Challenge::Failure {
                remaining_methods,
                partial_success,
            } => {
                return Ok(AuthResult::Failure {
                    remaining_methods,
                    partial_success,
                });
            }
            Challenge::InfoRequest { prompts, .. } => prompts,
        };

        let mut answers = Vec::new();
        for prompt in prompts {
            let answer = password.take().ok_or_else(|| {
                let prompt = printable(prompt.prompt.as_bytes());
                RemoteError::LoginRefused(Message::new(format!(
                    "the server asks for more than one password: {prompt}"
                )))
            })?;
            answers.push(answer.to_owned());
        }

        challenge = handle.authenticate_keyboard_interactive_respond(answers).await;
    }
}

fn config(spec: &SftpStorage, host_key_algorithms: &[Algorithm]) -> Arc<Config> {
    let mut config = Config::default();
    config.client_id = SshId::Standard("SSH-2.0-Argosy".into());
    config.window_size = WINDOW_BYTES;
    config.preferred.kex.to_mut().extend(NIST_KEX);
    config.preferred.key = host_key_algorithms.to_vec().into();
    config.preferred.cipher = CIPHERS.into();
    if spec.legacy_algorithms {
        add_legacy_algorithms(&mut config);
    }
    Arc::new(config)
}

/// Offers SHA-1 and CBC after all other algorithms, so that they are used only if the server has nothing else.
fn add_legacy_algorithms(config: &mut Config) {
    let preferred = &mut config.preferred;
    for name in AlgorithmList::KeyExchanges.legacy() {
        preferred.kex.to_mut().extend(kex::Name::try_from(name).ok());
    }
    for name in AlgorithmList::Ciphers.legacy() {
        preferred.cipher.to_mut().extend(cipher::Name::try_from(name).ok());
    }
    for name in AlgorithmList::Macs.legacy() {
        preferred.mac.to_mut().extend(mac::Name::try_from(name).ok());
    }

    // Old servers have no group of 3072 bits, which is russh's minimum.
    config.gex = GexParams::new(2048, 4096, 8192).unwrap_or_default();
}
