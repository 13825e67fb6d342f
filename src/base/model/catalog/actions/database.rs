//! The `database` action.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::{ClientTls, FieldError, Host, Secret};

/// Inserts each event into a table, which is created if it does not exist.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DatabaseAction {
    /// The kind of database.
    #[schemars(extend("x-endpoint" = true))]
    pub driver: DatabaseDriver,
    /// The server's DNS name or IP address.
    #[schemars(length(max = 253), extend("x-endpoint" = true))]
    pub host: Option<Host>,
    /// The server's port. The default is 5432 for PostgreSQL and 3306 for MySQL.
    #[schemars(range(min = 1), extend("x-endpoint" = true))]
    pub port: Option<u16>,
    /// The database on the server, which must exist.
    #[schemars(length(min = 1, max = 128))]
    pub database: Option<String>,
    /// The user to log in as.
    #[schemars(length(min = 1, max = 128))]
    pub username: Option<String>,
    /// The user's password.
    pub password: Option<Secret>,
    /// The table's name, of lower-case letters, digits and underscores.
    #[default("argosy_events".to_owned())]
    #[schemars(length(max = 63))]
    pub table: String,
    /// Whether the connection is encrypted and the server is verified.
    #[schemars(extend("x-endpoint" = true))]
    pub tls_mode: DatabaseTlsMode,
    /// Certificates for TLS. The CAs of the operating system are always trusted as well.
    pub tls: ClientTls,
}

/// A kind of database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DatabaseDriver {
    /// The file `HANDLER/events.sqlite` in the output directory of each node.
    #[default]
    Sqlite,
    /// MySQL or MariaDB.
    Mysql,
    /// PostgreSQL.
    Postgresql,
}

/// The protection of a connection to a database server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DatabaseTlsMode {
    /// Require TLS, and verify the server's certificate and name.
    #[default]
    Verified,
    /// Require TLS, and accept any certificate.
    Unverified,
    /// Do not use TLS.
    Disabled,
}

impl DatabaseAction {
    pub(super) fn validate(&self) -> Result<(), FieldError> {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        if !self.table.starts_with(|c: char| c.is_ascii_lowercase()) || !self.table.chars().all(is_allowed) {
            let reason = "must start with a letter, and contain only lower-case letters, digits and underscores";
            return Err(FieldError::new("table", reason));
        }

        let is_sqlite = self.driver == DatabaseDriver::Sqlite;
        for (field, is_set, is_required) in [
            ("host", self.host.is_some(), true),
            ("database", self.database.is_some(), true),
            ("username", self.username.is_some(), true),
            ("port", self.port.is_some(), false),
            ("password", self.password.is_some(), false),
            ("tls", self.tls != ClientTls::default(), false),
        ] {
            if is_sqlite && is_set {
                let reason = Message::hinted("does not apply to SQLite", "set `driver` to mysql or postgresql");
                return Err(FieldError::new(field, reason));
            } else if !is_sqlite && is_required && !is_set {
                return Err(FieldError::new(field, "is required for MySQL and PostgreSQL"));
            }
        }

        // The database library does its own TLS.
        if !self.tls.pinned_certificates.is_empty() {
            let reason = Message::hinted("is not supported for databases", "set `tls.ca_certificates`");
            return Err(FieldError::new("pinned_certificates", reason).within("tls"));
        }

        self.tls.validate().map_err(|error| error.within("tls"))
    }
}
