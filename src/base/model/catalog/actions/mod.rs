//! The actions of event handlers, one in each file. `argosy_automation::actions` implements them.

mod database;
mod email;
mod file;
mod script;
mod syslog;
mod webhook;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::database::{DatabaseAction, DatabaseDriver, DatabaseTlsMode};
pub use self::email::EmailAction;
pub use self::file::{FileAction, FileFormat};
pub use self::script::ScriptAction;
pub use self::syslog::{SyslogAction, SyslogFacility, SyslogFormat, SyslogFraming, SyslogTransport};
pub use self::webhook::{WebhookAction, WebhookFormat};
use super::FieldError;

/// What an event handler does with the events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[allow(clippy::large_enum_variant, reason = "there are few handlers")]
pub enum ActionSpec {
    /// Post to an HTTP endpoint.
    Webhook(WebhookAction),
    /// Send e-mail.
    Email(EmailAction),
    /// Send to a syslog server.
    Syslog(SyslogAction),
    /// Insert into an SQL database.
    Database(DatabaseAction),
    /// Write to a file in the node's `output_dir`, or to standard output.
    File(FileAction),
    /// Run a script.
    Script(ScriptAction),
}

impl ActionSpec {
    /// Checks the rules that the schema cannot express. The path of an error is relative to the action.
    pub(super) fn validate(&mut self) -> Result<(), FieldError> {
        match self {
            Self::Webhook(action) => action.validate(),
            Self::Email(action) => action.validate(),
            Self::Syslog(action) => action.validate(),
            Self::Database(action) => action.validate(),
            Self::File(action) => action.validate(),
            Self::Script(_) => Ok(()),
        }
    }
}
