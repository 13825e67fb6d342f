//! The actions of event handlers, one in each module.

mod database;
mod email;
mod file;
mod output;
mod script;
mod syslog;
#[cfg(test)]
mod testing;
mod webhook;

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::Record;
use argosy_model::catalog::actions::ActionSpec;
use argosy_model::catalog::{FieldError, Kind, Object, Secret, Storage, View, ViewSource};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_util::connection;
use argosy_util::error::Message;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use zeroize::Zeroizing;

pub use self::output::DEFAULT_OUTPUT_DIR;
use crate::script::ScriptPolicy;

/// Sends events to a target. Each node has one for each handler, which a single task uses.
pub trait Action: Send {
    /// Returns how events are collected for [`deliver`](Self::deliver).
    fn batch_policy(&self) -> BatchPolicy;

    /// Returns how long the next delivery must wait because of a rate limit.
    fn delay(&self) -> Duration {
        Duration::ZERO
    }

    /// Sends `events`, of which there is at least one. `Ok` means that the target has all of them.
    ///
    /// The action's own timeout bounds the call. The future may be dropped at any await.
    fn deliver<'a>(&'a mut self, events: &'a [Record]) -> BoxFuture<'a, Result<(), ActionError>>;
}

/// Creates the action of a handler, without connecting to its target.
///
/// # Errors
/// Fails if a secret cannot be decrypted, or if this node cannot perform the action.
pub async fn build(spec: &ActionSpec, context: &ActionContext) -> Result<Box<dyn Action>, ActionError> {
    match spec {
        ActionSpec::Webhook(spec) => webhook::build(spec, context).await,
        ActionSpec::Email(spec) => email::build(spec, context).await,
        ActionSpec::Syslog(spec) => syslog::build(spec, context).await,
        ActionSpec::Database(spec) => database::build(spec, context).await,
        ActionSpec::File(spec) => Ok(file::build(spec, context)),
        ActionSpec::Script(spec) => script::build(spec, context).await,
    }
}

/// Makes the checks before saving that `argosy_model` cannot make. The path of an error is relative to the action.
pub(crate) fn validate(spec: &ActionSpec) -> Result<(), FieldError> {
    match spec {
        ActionSpec::Webhook(spec) => webhook::validate(spec),
        ActionSpec::Email(spec) => email::validate(spec),
        ActionSpec::Syslog(_) | ActionSpec::Database(_) | ActionSpec::File(_) | ActionSpec::Script(_) => Ok(()),
    }
}

/// Checks the secrets in the JSON of an action, before they are sealed. The path of an error is relative to the action.
pub fn validate_secrets(action: &serde_json::Value) -> Result<(), FieldError> {
    match action["type"].as_str() {
        Some("webhook") => webhook::validate_secrets(action),
        _ => Ok(()),
    }
}

/// Returns 32 hexadecimal digits that depend only on `scope` and the IDs of `events`.
fn batch_id(scope: &str, events: &[Record]) -> String {
    let ids: Vec<_> = events.iter().map(Record::id).collect();
    hex::encode(&argosy_util::crypto::sha256(format!("{scope} {}", ids.join(" ")).as_bytes())[..16])
}

/// How events are collected into one delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchPolicy {
    /// The largest batch.
    pub max_events: usize,
    /// How long to wait for more events after the first. With zero, a batch has the events that are already waiting.
    pub max_wait: Duration,
}

/// Why a delivery failed. The message is shown to administrators and must not contain a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ActionError {
    /// A later attempt may succeed. This includes wrong credentials and configuration, which can be corrected.
    #[error("{message}")]
    Temporary {
        /// The cause.
        message: String,
        /// The earliest time for the next attempt, if the target names one.
        retry_after: Option<Duration>,
    },
    /// The target was reached and reported a failure, which may concern these events or all. The handler soon tries later
    /// events to find out.
    #[error("{message}")]
    Failed {
        /// The cause.
        message: String,
        /// The HTTP status, SMTP reply code or exit code, or 0.
        code: i32,
    },
    /// Some recipients have the events, and others refused them. They become dead letters, without another attempt.
    #[error("{message}")]
    Partial {
        /// The cause.
        message: String,
    },
    /// The target will never accept these events. A batch is then delivered one by one, and each event that is rejected
    /// becomes a dead letter.
    #[error("{message}")]
    Rejected {
        /// The cause.
        message: String,
    },
}

impl ActionError {
    /// Creates an error after which the delivery is retried.
    pub fn temporary(message: impl Display) -> Self {
        Self::Temporary {
            message: message.to_string(),
            retry_after: None,
        }
    }

    /// Like [`temporary`](Self::temporary), with advice if `cause` is a TLS error that a setting can resolve.
    pub fn connection(message: impl Display, cause: &(dyn std::error::Error + 'static)) -> Self {
        let hint = if connection::untrusted_certificate(cause).is_some() {
            "to trust the server's CA, set `tls.ca_certificates` (--ca-file); to trust only this certificate, confirm \
             its fingerprint and set `tls.pinned_certificates` (--pinned-certificate)"
        } else if connection::tls_cause(cause) == Some(&rustls::CertificateError::UnknownIssuer.into()) {
            "to trust the server's CA, set `tls.ca_certificates` (--ca-file)"
        } else if connection::is_not_tls(cause) {
            "the server does not start with TLS on this port, so check the port, and for SMTP `security`"
        } else {
            return Self::temporary(message);
        };
        Self::temporary(Message::hinted(message.to_string(), hint))
    }

    /// Creates an error for a failure that the target has reported.
    pub fn failed(code: impl Into<i32>, message: impl Display) -> Self {
        Self::Failed {
            message: message.to_string(),
            code: code.into(),
        }
    }

    /// Creates an error for events that the target will never accept.
    pub fn rejected(message: impl Display) -> Self {
        Self::Rejected {
            message: message.to_string(),
        }
    }
}

/// What a node's own configuration file allows actions to do.
#[derive(Clone, Default)]
pub struct LocalPolicy {
    /// Prepares the files of events for scripts.
    pub prepare_file: Option<FilePreparer>,
    /// The node's data directory, which no action may reach.
    pub data_dir: PathBuf,
    /// The only directory in which actions write files.
    pub output_dir: PathBuf,
    /// Whether scripts run, and what they may reach.
    pub scripts: ScriptPolicy,
}

/// The content of a file.
pub struct FileContent {
    /// Its length in bytes.
    pub size: u64,
    /// Its bytes.
    pub data: BoxStream<'static, std::io::Result<bytes::Bytes>>,
}

/// Makes a file on a file system available to a script, and fails during an outage.
///
/// It returns the content of an encrypted file, if a readable one is there. Any other file has its local path afterwards.
pub type FilePreparer = Arc<
    dyn Fn(Arc<Object<Storage>>, VirtualPath) -> BoxFuture<'static, std::io::Result<Option<FileContent>>> + Send + Sync,
>;

/// Decrypts a ciphertext, given its associated data and the ciphertext.
pub type Unsealer =
    Arc<dyn Fn(Vec<u8>, Vec<u8>) -> BoxFuture<'static, Result<Zeroizing<Vec<u8>>, ActionError>> + Send + Sync>;

/// What an action is built from, besides its spec.
///
/// The action is built again when the handler, the settings or an object that the handler refers to changes, directly
/// or through other objects.
#[derive(Clone)]
pub struct ActionContext {
    /// The name of this node.
    pub node: String,
    /// The name of the handler.
    pub handler: Name,
    /// The view that contains the handler.
    pub view: Arc<View>,
    /// The source of later views, for objects that the handler does not refer to.
    pub views: ViewSource,
    /// The node's clock.
    pub clock: Clock,
    /// The node's own configuration.
    pub local: Arc<LocalPolicy>,
    /// Decrypts secrets.
    pub unsealer: Unsealer,
    /// Knows the names that senders gave their files.
    pub tracker: Option<Arc<dyn argosy_events::tracking::Tracker>>,
}

impl ActionContext {
    /// Decrypts a secret of the handler.
    ///
    /// # Errors
    /// Fails if this node lacks the data key.
    pub async fn unseal(&self, secret: &Secret) -> Result<Zeroizing<String>, ActionError> {
        let plaintext = self.unseal_from(Kind::EventHandler, &self.handler, secret).await?;
        Ok(Zeroizing::new(String::from_utf8_lossy(&plaintext).into_owned()))
    }

    /// Decrypts a secret of another object.
    ///
    /// # Errors
    /// Fails if this node lacks the data key.
    pub async fn unseal_from(
        &self,
        kind: Kind,
        name: &Name,
        secret: &Secret,
    ) -> Result<Zeroizing<Vec<u8>>, ActionError> {
        (self.unsealer)(Secret::context(kind, name), secret.sealed.clone()).await
    }

    /// Returns a context for the handler `test` on `node-1`, in which `Secret::new(b"text".to_vec())` unseals to `text`.
    #[cfg(test)]
    pub(crate) fn for_test(view: View, local: LocalPolicy) -> Self {
        Self {
            tracker: None,
            node: "node-1".to_owned(),
            handler: Name::parse("test").unwrap(),
            view: Arc::new(view),
            views: Arc::new(Arc::default),
            clock: Clock::system(),
            local: Arc::new(local),
            unsealer: Arc::new(|_, sealed| Box::pin(async { Ok(Zeroizing::new(sealed)) })),
        }
    }
}

/// Returns the function with which actions decrypt their secrets.
pub fn unsealer(node: NodeHandle) -> Unsealer {
    Arc::new(move |context, sealed| {
        let node = node.clone();
        Box::pin(async move {
            let plaintext = node.unseal(&context, &sealed).await;
            plaintext.map_err(|error| ActionError::temporary(format_args!("failed to decrypt a secret: {error}")))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_errors_name_the_setting_to_change() {
        use rustls::{CertificateError, Error, InvalidMessage};
        let message = |error: Error| ActionError::connection("failed", &std::io::Error::other(error)).to_string();
        assert!(message(CertificateError::UnknownIssuer.into()).contains("--ca-file"));
        assert!(message(InvalidMessage::InvalidContentType.into()).contains("`security`"));
    }
}
