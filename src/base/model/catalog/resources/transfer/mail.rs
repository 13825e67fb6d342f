//! The destination that mails each file.

use std::fmt;

use argosy_util::text::is_email;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::{Account, FieldError, NameTemplate, Pattern, Ref};
use crate::units::ByteSize;

/// A mail with each file, or with a link to it.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["to"]))]
pub struct MailDestination {
    /// The addresses of the recipients.
    #[schemars(length(min = 1, max = 10), inner(length(max = 254)), extend("x-label" = "Recipients"))]
    pub to: Vec<String>,
    /// The subject, which can use the placeholders of a file's name.
    #[default("{name}".to_owned())]
    #[schemars(length(min = 1, max = 200))]
    pub subject: String,
    /// The text of the mail.
    #[schemars(length(max = 2000), extend("x-multiline" = true))]
    pub message: String,
    /// A larger file is not attached, but sent as a link.
    #[default(ByteSize(10 << 20))]
    #[schemars(extend("x-max" = "25MiB"))]
    pub link_above: ByteSize,
    /// The account that owns those links, and keeps their files in its folder `/mailed`. Without one, a larger file fails.
    pub link_account: Option<Ref<Account>>,
}

impl MailDestination {
    /// Starts the short form, such as `mailto:ann@example.org,bob@example.org`.
    pub const PREFIX: &str = "mailto:";

    pub(super) fn validate(&self, regex: Option<&Pattern>) -> Result<(), FieldError> {
        let is_invalid = |address: &String| !is_email(address) || !address.is_ascii();
        if let Some(index) = self.to.iter().position(is_invalid) {
            return Err(FieldError::new(format!("to[{index}]"), "must be one e-mail address"));
        }

        NameTemplate::parse(&self.subject, regex).map_err(|error| FieldError::new("subject", error))?;
        Ok(())
    }
}

impl fmt::Display for MailDestination {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", Self::PREFIX, self.to.join(","))
    }
}
