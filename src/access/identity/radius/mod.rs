//! The `radius` provider: PAP and challenges over UDP (RFC 2865).
//!
//! A server that waits for its user to approve a push is as silent as one that has failed. To tell them apart, a silent
//! server is sent a second request, for a user who does not exist. Microsoft NPS does not support Status-Server (RFC 5997).

mod packet;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use argosy_auth::limits::PUSH_TIMEOUT;
use argosy_auth::provider::{
    Challenge, ExternalIdentity, LoginAttempt, LoginCredential, Provider, ProviderError, ProviderFuture, ReasonCode,
    Trace,
};
use argosy_model::catalog::{RadiusGroupAttribute, RadiusProvider};
use argosy_model::ids::Name;
use argosy_util::crypto::{RandomError, random};
use argosy_util::text::excerpt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::net::{UdpSocket, lookup_host};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use zeroize::Zeroizing;

use self::packet::{MAX_PACKET_BYTES, MAX_PASSWORD_BYTES, MAX_VALUE_BYTES, Request, Response, Verdict, attribute};
use crate::ProviderContext;

/// The name in the request that tests a server.
const PROBE_USERNAME: &str = "argosy-probe";
/// Time after which a request is sent again. The server recognizes the repetition (RFC 5080, section 2.2.2).
const RETRANSMIT_INTERVAL: Duration = Duration::from_secs(2);
/// Time for which a server that has failed is asked only after the others.
const FAILURE_MEMORY: Duration = Duration::from_secs(60);
const MAX_CHALLENGES: u8 = 5;
const MAX_PROMPT_CHARS: usize = 500;
/// The NAS-Port-Type "Virtual".
const VIRTUAL_PORT: [u8; 4] = 5_u32.to_be_bytes();

/// A client for one group of servers.
pub(crate) struct RadiusClient {
    context: ProviderContext,
    spec: RadiusProvider,
    secret: Zeroizing<String>,
    servers: Vec<Server>,
}

struct Server {
    /// As the spec writes it.
    name: String,
    address: (String, u16),
    responded_at: Mutex<Option<Instant>>,
    failed_at: Mutex<Option<Instant>>,
}

/// The reason why a server gave no answer.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Random(#[from] RandomError),
    #[error("no valid response; check the shared secret, and that the server lists this node as a client")]
    Silent,
    #[error(
        "the response has no Message-Authenticator; update the server, or turn off `require_message_authenticator`"
    )]
    Unsigned,
}

impl RadiusClient {
    /// Creates a client, without sending anything.
    pub fn new(context: &ProviderContext, spec: &RadiusProvider) -> Result<Self, ProviderError> {
        let secret = spec.shared_secret.as_ref().map(|secret| context.secret(secret));
        let secret = secret.transpose()?.filter(|secret| !secret.is_empty());
        let addresses = spec.addresses().map_err(ProviderError::unavailable)?;
        let servers = spec.servers.iter().zip(addresses).map(|(name, address)| Server {
            name: name.clone(),
            address,
            responded_at: Mutex::default(),
            failed_at: Mutex::default(),
        });
        Ok(Self {
            context: context.clone(),
            spec: spec.clone(),
            secret: secret.ok_or_else(|| ProviderError::unavailable("the shared secret is empty"))?,
            servers: servers.collect(),
        })
    }

    /// Returns the user's canonical name, and the name to send.
    ///
    /// Servers differ in whether they ignore case. Sending only lower case gives each user one name with all of them.
    fn names(&self, login: &str) -> Result<(Name, String), ProviderError> {
        let invalid = |reason: &str| ProviderError::denied(ReasonCode::InvalidName, reason, None);
        let login = login.to_lowercase();
        let domain = self.spec.domain.as_ref().map(|domain| domain.to_lowercase());
        let (name, sent) = match (login.rsplit_once('@'), domain) {
            (None, Some(domain)) => (login.as_str(), format!("{login}@{domain}")),
            (Some((name, typed)), Some(domain)) if typed == domain && !name.contains('@') => (name, login.clone()),
            (Some(_), Some(_)) if self.spec.second_factor.is_none() => {
                return Err(invalid("the name has another domain"));
            }
            _ => (login.as_str(), login.clone()),
        };
        let name = if sent.len() <= MAX_VALUE_BYTES && !sent.contains('\\') {
            Name::parse(name).ok()
        } else {
            None
        };
        Ok((
            name.ok_or_else(|| invalid("the name is too long, or has the form `DOMAIN\\user`"))?,
            sent,
        ))
    }

    fn request(&self, username: &str, password: &[u8], others: &[(u8, &[u8])]) -> Result<Request, RandomError> {
        let own = [
            (attribute::USER_NAME, username.as_bytes()),
            (attribute::NAS_IDENTIFIER, self.spec.nas_identifier.as_bytes()),
            (attribute::NAS_PORT_TYPE, &VIRTUAL_PORT),
        ];
        Request::new(self.secret.as_bytes(), password, &[&own, others].concat())
    }

    /// Sends `request` from a new port until a valid response arrives.
    async fn exchange(&self, server: &Server, address: SocketAddr, request: &Request) -> Result<Response, Failure> {
        let socket = match address {
            SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?,
            SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).await?,
        };
        socket.connect(address).await?;
        let mut datagram = vec![0; MAX_PACKET_BYTES];
        loop {
            socket.send(&request.0).await?;
            let resend_at = Instant::now() + RETRANSMIT_INTERVAL;
            while let Ok(length) = timeout_at(resend_at, socket.recv(&mut datagram)).await {
                match request.verify(self.secret.as_bytes(), &datagram[..length?]) {
                    Some(response)
                        if response.has_message_authenticator || !self.spec.require_message_authenticator =>
                    {
                        *server.responded_at.lock() = Some(Instant::now());
                        return Ok(response);
                    }
                    Some(_) => return Err(Failure::Unsigned),
                    None => {}
                }
            }
        }
    }

    /// Waits until the server has answered a request that needs no user.
    async fn probe(&self, server: &Server, address: SocketAddr) -> Result<(), Failure> {
        let request = self.request(PROBE_USERNAME, hex::encode(random::<16>()?).as_bytes(), &[])?;
        self.exchange(server, address, &request).await.map(drop)
    }

    /// Returns the response of a server, or `None` if the server works but has not answered within [`PUSH_TIMEOUT`]. It has
    /// the time `allowed` to show that it works.
    async fn ask_server(
        &self,
        server: &Server,
        address: SocketAddr,
        request: &Request,
        allowed: Duration,
    ) -> Result<Option<Response>, Failure> {
        let started = Instant::now();
        let watch = async {
            sleep(RETRANSMIT_INTERVAL.min(allowed / 3)).await;
            if server.responded_at.lock().is_none_or(|at| at < started) {
                let probed = timeout_at(started + allowed, self.probe(server, address)).await;
                probed.map_err(|_| Failure::Silent)??;
            }
            tokio::time::sleep_until(started + PUSH_TIMEOUT).await;
            Ok(None)
        };
        tokio::select! {
            response = self.exchange(server, address, request) => response.map(Some),
            ended = watch => ended,
        }
    }

    /// Asks the first server that works, or only the one that has sent a challenge. A refusal is final.
    async fn ask(
        &self,
        request: &Request,
        only: Option<&Challenge>,
        trace: &Trace,
    ) -> Result<(Option<Response>, SocketAddr), ProviderError> {
        let only = only.and_then(|challenge| challenge.server);
        let mut servers = Vec::from_iter(&self.servers);
        servers.sort_by_key(|server| server.failed_at.lock().is_some_and(|at| at.elapsed() < FAILURE_MEMORY));

        let allowed = self.context.spec.timeout.0 / servers.len().max(1) as u32;
        let provider = &self.context.name;
        let mut errors = Vec::new();

        for server in servers {
            let attempt = async {
                let mut addresses = resolve(server, allowed).await?;
                let Some(address) = addresses.find(|address| only.is_none_or(|only| only == *address)) else {
                    return Ok(None);
                };
                trace.step(format_args!("sent an Access-Request to {address}"));
                Ok::<_, Failure>(Some((
                    self.ask_server(server, address, request, allowed).await?,
                    address,
                )))
            };

            match attempt.await {
                Ok(None) => {}
                Ok(Some(answer)) => {
                    if server.failed_at.lock().take().is_some() {
                        tracing::info!(%provider, server = server.name, "RADIUS server available again");
                    }
                    return Ok(answer);
                }
                Err(error) => {
                    if server.failed_at.lock().replace(Instant::now()).is_none() {
                        tracing::warn!(%provider, server = server.name, %error, "RADIUS server unavailable");
                    }
                    trace.step(format_args!("{} is unavailable: {error}", server.name));
                    errors.push(format!("{}: {error}", server.name));
                }
            }
        }

        if errors.is_empty() {
            let reason = "the server that sent the challenge is no longer configured";
            return Err(ProviderError::denied(ReasonCode::Revoked, reason, None));
        }

        Err(ProviderError::unavailable(errors.join("; ")))
    }

    async fn log_in(&self, attempt: &LoginAttempt, trace: &Trace) -> Result<ExternalIdentity, ProviderError> {
        let LoginCredential::Password(password) = &attempt.credential else {
            return Err(ProviderError::Unsupported);
        };

        let (name, sent) = self.names(&attempt.username)?;
        let earlier = attempt.challenge.as_ref();
        let deny = |code, reason: &str| ProviderError::denied(code, reason, Some(name.clone()));

        let is_code = earlier.is_some() || self.spec.second_factor.is_some();
        let wrong = if is_code {
            ReasonCode::WrongCode
        } else {
            ReasonCode::WrongPassword
        };
        if password.len() > MAX_PASSWORD_BYTES {
            return Err(deny(wrong, "RADIUS limits a password to 128 bytes"));
        }

        let client = attempt.peer.ip().to_canonical().to_string();
        let state = earlier.map_or(&[][..], |challenge| &challenge.state);
        let others = [
            (attribute::CALLING_STATION_ID, client.as_bytes()),
            (attribute::STATE, state),
        ];
        let request = self.request(&sent, password.as_bytes(), &others);

        let (response, server) = self
            .ask(&request.map_err(ProviderError::unavailable)?, earlier, trace)
            .await?;
        let late = "the server works, but did not answer in time; the user may have ignored a push";
        let response = response.ok_or_else(|| deny(ReasonCode::Timeout, late))?;
        trace.step(format_args!("received an Access-{:?} for {sent}", response.verdict));

        let lines: Vec<_> = response
            .values(attribute::REPLY_MESSAGE)
            .map(String::from_utf8_lossy)
            .collect();
        let text = excerpt(&lines.join(" "), MAX_PROMPT_CHARS);
        let round = earlier.map_or(0, |challenge| challenge.round) + 1;

        match response.verdict {
            // A server may quote what it was sent.
            Verdict::Reject if text.is_empty() || (!password.is_empty() && text.contains(password.as_str())) => {
                Err(deny(wrong, "the server rejected the login"))
            }
            Verdict::Reject => Err(deny(wrong, &format!("the server rejected the login: {text}"))),
            Verdict::Challenge if round > MAX_CHALLENGES => Err(deny(wrong, "the server sent too many challenges")),
            Verdict::Challenge => Err(ProviderError::Challenge(Box::new(Challenge {
                text: if text.is_empty() { "Passcode:".to_owned() } else { text },
                server: Some(server),
                state: response.values(attribute::STATE).next().unwrap_or_default().to_vec(),
                round,
            }))),
            Verdict::Accept => {
                let values = response.values(match self.spec.group_attribute {
                    RadiusGroupAttribute::Class => attribute::CLASS,
                    RadiusGroupAttribute::FilterId => attribute::FILTER_ID,
                });
                let groups: Vec<_> = values.filter_map(|value| str::from_utf8(value).ok()).collect();
                trace.step(format_args!("the server names the groups {groups:?}"));
                Ok(ExternalIdentity {
                    groups: self.context.spec.relevant_groups(groups),
                    ..ExternalIdentity::new(self.context.name.clone(), name, self.context.clock.now())
                })
            }
        }
    }

    async fn check_server(&self, server: &Server, trace: &Trace) -> Result<(), Failure> {
        let allowed = self.context.spec.timeout.0;
        let address = resolve(server, allowed).await?.next().ok_or(Failure::Silent)?;
        timeout(allowed, self.probe(server, address))
            .await
            .map_err(|_| Failure::Silent)??;
        trace.step(format_args!(
            "{address} answered a request for {PROBE_USERNAME}, and has the shared secret"
        ));
        Ok(())
    }
}

/// Returns the addresses of a server. Those of IPv4 come first, because only the first is used and few servers have IPv6.
async fn resolve(server: &Server, allowed: Duration) -> io::Result<impl Iterator<Item = SocketAddr>> {
    let mut addresses = Vec::from_iter(timeout(allowed, lookup_host(server.address.clone())).await??);
    addresses.sort_by_key(SocketAddr::is_ipv6);
    Ok(addresses.into_iter())
}

impl Provider for RadiusClient {
    fn authenticate<'a>(&'a self, attempt: &'a LoginAttempt, trace: &'a Trace) -> ProviderFuture<'a, ExternalIdentity> {
        Box::pin(self.log_in(attempt, trace))
    }

    /// Checks every server, so that a broken standby is found before it is needed.
    fn check<'a>(&'a self, trace: &'a Trace) -> ProviderFuture<'a, ()> {
        let check = move |server: &'a Server| async move {
            let error = self.check_server(server, trace).await.err()?;
            Some(format!("{}: {error}", server.name))
        };
        let checks: Vec<_> = self.servers.iter().map(check).collect();
        Box::pin(async move {
            let errors: Vec<_> = join_all(checks).await.into_iter().flatten().collect();
            if errors.is_empty() {
                return Ok(());
            }
            Err(ProviderError::unavailable(errors.join("; ")))
        })
    }
}
