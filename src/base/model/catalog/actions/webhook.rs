//! The `webhook` action.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::limits::MAX_TEMPLATE_CHARS;
use crate::catalog::{ClientTls, FieldError, HttpUrl, Secret};
use crate::units::TimeSpan;

/// Posts events to an HTTP endpoint.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["url"]))]
pub struct WebhookAction {
    /// The URL to post to.
    #[schemars(length(max = 2048), extend("x-endpoint" = true))]
    pub url: HttpUrl,
    /// A secret path or query that is appended to the URL.
    pub secret_path: Option<Secret>,
    /// Allow private and loopback addresses. Link-local and cloud metadata addresses are never allowed.
    pub allow_private_network: bool,
    /// A template for the body. The default is the event's JSON.
    #[schemars(length(min = 1, max = MAX_TEMPLATE_CHARS), extend("x-multiline" = true))]
    pub template: Option<String>,
    /// What the template produces, which determines the escaping of values and the content type.
    pub template_format: WebhookFormat,
    /// Additional headers as `Name: value`. A value is a template.
    #[schemars(length(max = 32), inner(length(max = 1024)))]
    pub headers: Vec<String>,
    /// Headers with credentials, such as `Authorization: Bearer TOKEN`, one per line.
    #[schemars(extend("x-multiline" = true))]
    pub secret_headers: Option<Secret>,
    /// Sign requests as Standard Webhooks specifies, with this key (`whsec_...`). One per line during a rotation.
    #[schemars(extend("x-multiline" = true))]
    pub signing_secret: Option<Secret>,
    /// The maximum number of events in one request. Above 1, a JSON body is always an array, and an event waits up to a
    /// second for others.
    #[default(1)]
    #[schemars(range(min = 1, max = 1000))]
    pub batch_size: u32,
    /// Time allowed for one request.
    #[default(TimeSpan::secs(30))]
    #[schemars(extend("x-min" = "1s", "x-max" = "10m"))]
    pub timeout: TimeSpan,
    /// The CAs that verify the server, and a client certificate.
    pub tls: ClientTls,
}

/// The format of a webhook's body.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WebhookFormat {
    /// `application/json`.
    #[default]
    Json,
    /// `application/x-www-form-urlencoded`.
    Form,
    /// `application/xml`.
    Xml,
    /// `text/plain`.
    Text,
}

impl WebhookAction {
    pub(super) fn validate(&self) -> Result<(), FieldError> {
        let format = self.template_format;
        if self.template.is_none() && format != WebhookFormat::Json {
            return Err(FieldError::new(
                "template",
                Message::hinted("is missing", "only the format `json` has a default body"),
            ));
        }
        if self.batch_size > 1 && matches!(format, WebhookFormat::Form | WebhookFormat::Xml) {
            return Err(FieldError::new(
                "batch_size",
                "must be 1, unless the format is `json` or `text`",
            ));
        }
        if !self.url.is_https() && self.tls != ClientTls::default() {
            return Err(FieldError::new("tls", "requires an `https://` URL"));
        }
        self.tls.validate().map_err(|error| error.within("tls"))
    }
}
