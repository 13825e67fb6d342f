//! The `syslog` action.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::unused::{UnusedFields, refuse_unused};
use crate::catalog::{ClientTls, FieldError, Host};
use crate::units::ByteSize;

/// Sends each event to a syslog server as an RFC 5424 message.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["host"]))]
pub struct SyslogAction {
    /// The server's DNS name or IP address.
    #[schemars(length(max = 253))]
    pub host: Host,
    /// The server's port. The default is 514, or 6514 with TLS.
    #[schemars(range(min = 1))]
    pub port: Option<u16>,
    /// How messages reach the server.
    pub transport: SyslogTransport,
    /// The format of the message text.
    pub format: SyslogFormat,
    /// The facility of every message.
    pub facility: SyslogFacility,
    /// How messages are separated over TCP and TLS.
    pub framing: SyslogFraming,
    /// The size limit of the server. The longest fields of a larger event are shortened.
    #[default(ByteSize(8000))]
    #[schemars(extend("x-min" = "2KiB", "x-max" = "63KiB"))]
    pub max_message_size: ByteSize,
    /// Send a batch again unless the server closes the connection normally after reading it. Not for UDP.
    #[default(true)]
    pub confirm_close: bool,
    /// Settings for the transport `tls`.
    pub tls: ClientTls,
}

/// A transport for syslog messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SyslogTransport {
    /// One datagram per message (RFC 5426). Messages can be lost unnoticed.
    Udp,
    /// Unencrypted TCP (RFC 6587).
    #[default]
    Tcp,
    /// TLS (RFC 5425).
    Tls,
}

/// A format for the text of a syslog message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SyslogFormat {
    /// The event as a JSON object.
    #[default]
    Json,
    /// The Common Event Format.
    Cef,
}

/// A way to separate syslog messages in a stream (RFC 6587 section 3.4).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SyslogFraming {
    /// Each message is preceded by its length.
    #[default]
    OctetCounting,
    /// Each message is followed by a line feed.
    Newline,
}

/// A syslog facility (RFC 5424 section 6.2.1).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "the names are standard")]
pub enum SyslogFacility {
    User = 1,
    Daemon = 3,
    Auth = 4,
    Authpriv = 10,
    Ftp = 11,
    Audit = 13,
    #[default]
    Local0 = 16,
    Local1,
    Local2,
    Local3,
    Local4,
    Local5,
    Local6,
    Local7,
}

impl SyslogAction {
    /// Returns the configured port, or the standard one of the transport.
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(match self.transport {
            SyslogTransport::Udp | SyslogTransport::Tcp => 514,
            SyslogTransport::Tls => 6514,
        })
    }

    pub(super) fn validate(&self) -> Result<(), FieldError> {
        if self.transport != SyslogTransport::Tls && self.tls != ClientTls::default() {
            return Err(FieldError::new("tls", "has no effect unless `transport` is tls"));
        }

        refuse_unused(&[UnusedFields {
            applies: self.transport == SyslogTransport::Udp,
            condition: "with `transport: udp`",
            hint: "remove it, or choose `tcp` or `tls`",
            fields: &[("framing", self.framing != SyslogFraming::default())],
        }])?;

        self.tls.validate().map_err(|error| error.within("tls"))
    }
}
