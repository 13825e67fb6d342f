//! The `email` action.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::limits::MAX_TEMPLATE_CHARS;
use crate::catalog::{FieldError, Ref, SmtpServer};
use crate::units::TimeSpan;

/// Sends events by e-mail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EmailAction {
    /// The mail server.
    #[schemars(extend("x-label" = "Mail server"))]
    pub smtp_server: Ref<SmtpServer>,
    /// The recipients' addresses.
    #[serde(default)]
    #[schemars(length(max = 50), inner(email, length(max = 254)), extend("uniqueItems" = true, "x-label" = "Send to"))]
    pub to: Vec<String>,
    /// Write to the event's account, if it has an address. Its message is separate, and by default has no internal names.
    #[serde(default)]
    #[schemars(extend("x-label" = "Also write to the account concerned"))]
    pub to_account: bool,
    /// A template for the subject. The default says what happened.
    #[serde(default)]
    #[schemars(length(min = 1, max = 1024))]
    pub subject: Option<String>,
    /// A template for the body. The default says what happened, and lists the details.
    #[serde(default)]
    #[schemars(length(min = 1, max = MAX_TEMPLATE_CHARS), extend("x-multiline" = true))]
    pub body: Option<String>,
    /// The body's template produces HTML instead of plain text.
    #[serde(default)]
    pub html: bool,
    /// Collect events for this long after the first, and send them in one message.
    #[serde(default)]
    #[schemars(extend("x-min" = "1s", "x-max" = "1d"))]
    pub digest: Option<TimeSpan>,
    /// The sustained rate of messages from each node, after a burst of up to 10. Further events wait and are combined.
    #[serde(default = "default_rate")]
    #[schemars(range(min = 1, max = 360_000))]
    pub max_messages_per_hour: u32,
}

fn default_rate() -> u32 {
    60
}

impl EmailAction {
    pub(super) fn validate(&self) -> Result<(), FieldError> {
        if self.to.is_empty() && !self.to_account {
            return Err(FieldError::new(
                "to",
                Message::hinted("is empty", "add a recipient, or set `to_account`"),
            ));
        }
        if let Some(index) = self.to.iter().position(|address| !address.is_ascii()) {
            let reason = Message::hinted("must be in ASCII", "write an international domain as Punycode");
            return Err(FieldError::new(format!("to[{index}]"), reason));
        }
        if self.html && self.body.is_none() {
            return Err(FieldError::new(
                "body",
                Message::hinted("is missing", "`html` needs a template"),
            ));
        }
        Ok(())
    }
}
