//! What nodes ask of one another outside the log: sessions, closing one, enforced revisions. JSON both ways.
//!
//! Carrying the questions is left to the cluster crate, which lets only members ask.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_cluster::{NodeId, PeerService, PeerServiceError};
use argosy_model::ids::SessionId;
use argosy_session::{CloseReason, Registry, Session};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::limits;

/// An invalid request or response between nodes.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PeerMessageError {
    #[error("cannot write an answer: {0}")]
    Encode(#[source] serde_json::Error),
    #[error("cannot read a message of `{route}`: {error}")]
    Decode {
        route: String,
        #[source]
        error: serde_json::Error,
    },
    #[error("this node knows no route `{0}`")]
    UnknownRoute(String),
    #[error("`{0}` is not a session ID")]
    InvalidSessionId(String),
}

/// The route that lists sessions.
pub const SESSIONS: &str = "sessions";
/// The route that closes one.
pub const CLOSE_SESSION: &str = "close-session";
/// The route that tells what is enforced.
pub const ENFORCED: &str = "enforced";

/// The route that lists the sessions of one account, for that account.
pub const OWN_SESSIONS: &str = "own-sessions";
/// The route that closes one of them.
pub const CLOSE_OWN_SESSION: &str = "close-own-session";

/// What a node has enforced, as its reconciler says.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnforcementReport {
    /// The revision up to which everything was tried: view swapped, sessions closed, ports opened and closed.
    pub revision: u64,
    /// What could not be done, for people: `service sftp: port 22 is in use`.
    #[serde(default)]
    pub failures: Vec<String>,
    /// Other problems that need an operator's attention, such as clock skew or a failing worker.
    #[serde(default)]
    pub advice: Vec<String>,
}

/// Gives this node's report; cheap.
pub type Enforcement = Arc<dyn Fn() -> EnforcementReport + Send + Sync>;

/// A session, as nodes and the API tell it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "named as in `Session`")]
pub struct SessionRow {
    pub id: String,
    pub account: String,
    pub service: String,
    pub protocol: String,
    pub peer: String,
    /// RFC 3339.
    pub started_at: String,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// `password`, or a key's fingerprint.
    pub credential: String,
}

impl SessionRow {
    /// The row of a live session.
    pub fn of(session: &Session) -> Self {
        Self {
            id: session.id.to_string(),
            account: session.principal.account.to_string(),
            service: session.service.to_string(),
            protocol: session.protocol().to_owned(),
            peer: session.peer.to_string(),
            started_at: session.started_at.to_rfc3339(),
            bytes_in: session.bytes_in.load(Ordering::Relaxed),
            bytes_out: session.bytes_out.load(Ordering::Relaxed),
            credential: session.principal.credential.shown(),
        }
    }
}

/// The question of [`SESSIONS`]: those that fit all that is given.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionsQuestion {
    /// The account.
    pub account: Option<String>,
    /// The service.
    pub service: Option<String>,
    /// The protocol.
    pub protocol: Option<String>,
    /// The id after which they come.
    pub after: Option<String>,
}

impl SessionsQuestion {
    /// Whether a session fits.
    pub fn takes(&self, row: &SessionRow) -> bool {
        let fits = |asked: &Option<String>, found: &str| asked.as_deref().is_none_or(|asked| asked == found);
        fits(&self.account, &row.account)
            && fits(&self.service, &row.service)
            && fits(&self.protocol, &row.protocol)
            && self.after.as_deref().is_none_or(|after| row.id.as_str() > after)
    }
}

/// The answer of [`SESSIONS`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SessionsAnswer {
    /// At most [`limits::SESSIONS_LISTED_MAX`], by id.
    pub sessions: Vec<SessionRow>,
    /// How many there are, whether they fit or not.
    pub count: usize,
}

/// The question of [`CLOSE_SESSION`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CloseQuestion {
    /// Which session.
    pub id: String,
}

/// The answer of [`CLOSE_SESSION`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CloseAnswer {
    /// Whether it was here.
    pub closed: bool,
}

/// The question of [`OWN_SESSIONS`]; the answer is a list of [`OwnSessionRow`].
#[derive(Debug, Serialize, Deserialize)]
pub struct OwnSessionsQuestion {
    /// Whose.
    pub account: String,
}

/// A session as its account is told of it.
#[derive(Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "named as in `Session`")]
pub struct OwnSessionRow {
    pub id: String,
    pub protocol: String,
    /// The client's address, without its port.
    pub from: String,
    /// Unix milliseconds.
    pub started_at: i64,
    pub credential: String,
    /// The browser's session, in hexadecimal digits, and its end in Unix milliseconds.
    pub web: Option<(String, i64)>,
}

impl OwnSessionRow {
    fn of(session: &Session) -> Self {
        Self {
            id: session.id.to_string(),
            protocol: session.protocol().to_owned(),
            from: session.peer.ip().to_string(),
            started_at: session.started_at.0,
            credential: session.principal.credential.shown(),
            web: session.web().map(|web| (format!("{:032x}", web.id), web.until.0)),
        }
    }
}

/// The question of [`CLOSE_OWN_SESSION`]; the answer is a [`CloseAnswer`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CloseOwnQuestion {
    /// Which session.
    pub id: String,
    /// Whose it must be.
    pub account: String,
}

/// The question of [`ENFORCED`].
#[derive(Debug, Serialize, Deserialize)]
pub struct EnforcedQuestion {
    /// Answer once this revision is enforced ...
    pub revision: u64,
    /// ... or after this long, in milliseconds; at most [`limits::PEER_DEADLINE`].
    pub wait_millis: u64,
}

/// Answers other members' questions about this node.
pub struct Peers {
    registry: Arc<Registry>,
    enforcement: Enforcement,
}

impl Peers {
    /// Answers from `registry` and `enforcement`.
    pub fn new(registry: Arc<Registry>, enforcement: Enforcement) -> Arc<Self> {
        Arc::new(Self { registry, enforcement })
    }

    /// This node's sessions.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    fn sessions(&self, question: &SessionsQuestion) -> SessionsAnswer {
        let live = self.registry.list();
        let rows = live.iter().map(|session| SessionRow::of(session));
        let rows = rows.filter(|row| question.takes(row));
        SessionsAnswer {
            count: live.len(),
            sessions: rows.take(limits::SESSIONS_LISTED_MAX).collect(),
        }
    }

    fn of_account<'a>(&self, account: &'a str) -> impl Iterator<Item = Arc<Session>> + use<'a> {
        let live = self.registry.list().into_iter();
        live.filter(move |session| session.account().as_str() == account)
    }

    async fn enforced(&self, question: &EnforcedQuestion) -> EnforcementReport {
        let wait = Duration::from_millis(question.wait_millis).min(limits::PEER_DEADLINE);
        let until = tokio::time::Instant::now() + wait;
        loop {
            let report = (self.enforcement)();
            if report.revision >= question.revision || tokio::time::Instant::now() >= until {
                return report;
            }
            tokio::time::sleep(limits::ENFORCED_POLL).await;
        }
    }

    async fn answer(&self, route: &str, request: &[u8]) -> Result<Bytes, PeerMessageError> {
        match route {
            SESSIONS => encode(&self.sessions(&decode(route, request)?)),
            CLOSE_SESSION => {
                let question: CloseQuestion = decode(route, request)?;
                let id: SessionId = question
                    .id
                    .parse()
                    .map_err(|_| PeerMessageError::InvalidSessionId(question.id.escape_debug().to_string()))?;
                let closed = self.registry.close(id, CloseReason::Administrator);
                encode(&CloseAnswer { closed })
            }
            OWN_SESSIONS => {
                let question: OwnSessionsQuestion = decode(route, request)?;
                let own = self.of_account(&question.account).take(limits::SESSIONS_LISTED_MAX);
                encode(&own.map(|session| OwnSessionRow::of(&session)).collect::<Vec<_>>())
            }
            CLOSE_OWN_SESSION => {
                let question: CloseOwnQuestion = decode(route, request)?;
                let id: SessionId = question
                    .id
                    .parse()
                    .map_err(|_| PeerMessageError::InvalidSessionId(question.id.escape_debug().to_string()))?;
                let own = self.of_account(&question.account).find(|session| session.id == id);
                let ended = || CloseReason::Revoked("ended by its account".to_owned());
                let closed = own.map(|session| session.close(ended())).is_some();
                encode(&CloseAnswer { closed })
            }
            ENFORCED => encode(&self.enforced(&decode(route, request)?).await),
            unknown => Err(PeerMessageError::UnknownRoute(unknown.escape_debug().to_string())),
        }
    }
}

impl PeerService for Peers {
    fn call<'a>(
        &'a self,
        _from: NodeId,
        route: &'a str,
        request: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, PeerServiceError>> + Send + 'a>> {
        Box::pin(async move { Ok(self.answer(route, &request).await?) })
    }

    fn may_wait(&self, route: &str) -> bool {
        route == ENFORCED
    }
}

/// A question or an answer as bytes.
pub fn encode<T: Serialize>(message: &T) -> Result<Bytes, PeerMessageError> {
    serde_json::to_vec(message)
        .map(Bytes::from)
        .map_err(PeerMessageError::Encode)
}

/// The reverse of [`encode`].
pub fn decode<T: DeserializeOwned>(route: &str, bytes: &[u8]) -> Result<T, PeerMessageError> {
    serde_json::from_slice(bytes).map_err(|error| PeerMessageError::Decode {
        route: route.to_owned(),
        error,
    })
}
