//! The `settings` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::limits::{MAX_FILE_PATTERNS, MAX_NETWORKS, MAX_PASSWORD_HISTORY};
use crate::catalog::{
    AllowList, Certificate, FieldError, FilePattern, Host, KindMetadata, MfaSettings, Network, Ref, Resource,
    SmtpServer, TemporaryNames, View,
};
use crate::ids::Name;
use crate::units::{ByteSize, TimeSpan};

/// The name of the only settings object.
pub const SETTINGS_NAME: &str = "cluster";

/// Settings that apply to the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// The DNS name or IP address by which partners reach the cluster. It appears in connection details and in links.
    #[schemars(length(min = 1, max = 253), extend("x-label" = "Public host name"))]
    pub public_host: Option<Host>,
    /// The name of your organization, which appears in mail to partners, on the pages of links and in reports.
    #[schemars(length(min = 1, max = 100))]
    pub organization: Option<String>,
    /// The IANA time zone in which a day starts, such as Europe/Berlin. It applies to `today`, to dates in searches and to
    /// scheduled reports.
    #[default("UTC")]
    #[schemars(length(max = 64), extend("format" = "time-zone"))]
    pub time_zone: String,
    /// Delay after the first failed login. It doubles with each further failure, until it reaches 10 seconds.
    #[default(TimeSpan::millis(500))]
    #[schemars(extend("x-max" = "10m"))]
    pub login_delay: TimeSpan,
    /// The memory that each node may use to buffer uploads to and downloads from object stores, including what SFTP
    /// and SCP clients send ahead. They slow down when it is used up.
    #[default(ByteSize(1 << 30))]
    #[schemars(extend("x-min" = "32MiB", "x-max" = "1TiB"))]
    pub object_store_memory: ByteSize,
    /// Names under which clients store a file until it is complete. No `file-arrived` event is recorded for them.
    #[schemars(with = "Vec<FilePattern>", length(max = MAX_FILE_PATTERNS))]
    pub temporary_names: TemporaryNames,
    /// How long a sender has to correct or finish an upload before its alert needs a person.
    #[default(TimeSpan::mins(5))]
    #[schemars(extend("x-min" = "1s", "x-max" = "7d", "x-label" = "Time for a sender to correct an upload"))]
    pub alert_delay: TimeSpan,
    /// How long the archive keeps delivered, deleted and replaced files, unless their partner has a period of its own.
    #[default(TimeSpan::days(14))]
    #[schemars(extend("x-min" = "1d", "x-max" = "36500d", "x-since" = 2, "x-label" = "Keep files in the archive for"))]
    pub archive_period: TimeSpan,
    /// A node rejects logins and file operations after this time without contact with a leader.
    #[schemars(extend("x-min" = "30s", "x-max" = "3650d", "x-label" = "Stop serving without a leader after"))]
    pub max_staleness: Option<TimeSpan>,
    /// An account that has not been used for this time cannot log in. Use is tracked in whole days.
    #[schemars(extend("x-min" = "1d", "x-max" = "3650d", "x-label" = "Lock unused accounts after"))]
    pub max_inactivity: Option<TimeSpan>,
    /// The admin port presents this certificate to clients that connect by one of its DNS names. All other clients get
    /// the certificate from the cluster CA.
    #[schemars(extend("x-label" = "Certificate of the console"))]
    pub admin_certificate: Option<Ref<Certificate>>,
    /// The session of an administrator who signs in ends after this time. Existing sessions are not affected.
    #[default(TimeSpan::hours(8))]
    #[schemars(extend("x-min" = "1m", "x-max" = "30d", "x-label" = "Length of an administrator's session"))]
    pub admin_session_lifetime: TimeSpan,
    /// The networks that can read `/metrics`, with the names of partners and transfers. With `any`, names need a token.
    #[schemars(length(max = 100))]
    pub metrics_networks: AllowList<Network>,
    /// Password policy for accounts.
    #[schemars(title = "Passwords", extend("x-flag-prefix" = "password"))]
    pub passwords: PasswordRules,
    /// Who must use a second factor.
    #[schemars(title = "Second factor", extend("x-flag-prefix" = "mfa"))]
    pub mfa: MfaSettings,
    /// Who is notified, and through which server.
    #[schemars(title = "Mail")]
    pub mail: MailSettings,
    /// Thresholds for automatic bans after failed logins.
    #[schemars(title = "Bans for failed logins")]
    pub throttle: Throttle,
    /// Retention and guarantees of the audit log.
    #[schemars(title = "Audit log", extend("x-flag-prefix" = "audit"))]
    pub audit: AuditSettings,
    /// Every change needs the approval of a second administrator, unless it only revokes or stops something.
    #[schemars(extend("x-label" = "Require approval"))]
    pub approval: bool,
}

/// The mail that the cluster sends.
#[derive(Debug, Clone, SmartDefault, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MailSettings {
    /// The addresses of the people who are notified when something needs attention.
    #[schemars(length(max = 20), inner(email, length(max = 254)), extend("uniqueItems" = true, "x-flag" = "operator"))]
    pub operators: Vec<String>,
    /// Tell the operators about every alert that needs a person, other than late files, and about its end.
    #[default(true)]
    #[schemars(extend("x-flag" = "notify-failed-files"))]
    pub failed_files: bool,
    /// Tell the operators about expected files that are late.
    #[default(true)]
    #[schemars(extend("x-flag" = "notify-late-files"))]
    pub late_files: bool,
    /// Tell the operators about passwords, keys, certificates and tokens that expire.
    #[default(true)]
    #[schemars(extend("x-flag" = "notify-expiring-credentials"))]
    pub expiring_credentials: bool,
    /// Tell the operators about changes that wait for approval. They are always notified of an emergency override.
    #[default(true)]
    #[schemars(extend("x-flag" = "notify-change-requests"))]
    pub change_requests: bool,
    /// The server for all mail except that of event handlers. By default, the one that was added first.
    #[schemars(extend("x-label" = "Mail server"))]
    pub smtp_server: Option<Ref<SmtpServer>>,
    /// Let an account that has a password and an e-mail address request a link at which it sets a new password.
    #[schemars(extend("x-flag" = "password-reset"))]
    pub password_reset: bool,
}

/// Settings of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AuditSettings {
    /// What a node does with file operations while it cannot write its journal.
    #[schemars(extend("x-label" = "If it fails"))]
    pub on_failure: AuditFailurePolicy,
    /// Events are deleted after this time, such as 90d. The default of 397 days covers 13 months.
    #[default(TimeSpan::days(397))]
    #[schemars(extend("x-min" = "1d", "x-max" = "36500d"))]
    pub max_age: TimeSpan,
    /// Younger events are not deleted to make room, even if they exceed `max_size` or fill the disk. 0 turns this off.
    #[default(TimeSpan::days(7))]
    #[schemars(extend("x-min" = "1h", "x-max" = "36500d", "x-allow-zero" = true))]
    pub min_age: TimeSpan,
    /// The size of the events that one account can cause on one node in a day. Beyond it, the account is slowed down. The
    /// default is a twentieth of `max_size`, and at least 16MiB.
    #[schemars(extend("x-min" = "1MiB", "x-max" = "1000TiB", "x-label" = "Daily size per account"))]
    pub account_budget: Option<ByteSize>,
    /// The oldest events are deleted when all journals and the search index on one node exceed this size.
    #[default(ByteSize(20 << 30))]
    #[schemars(extend("x-min" = "1MiB", "x-max" = "1000TiB"))]
    pub max_size: ByteSize,
    /// Record the SHA-256 of files that are uploaded or downloaded from start to end.
    pub hash_files: bool,
}

impl AuditSettings {
    /// Returns `account_budget` or its default, in bytes.
    pub fn account_budget(&self) -> u64 {
        self.account_budget
            .map_or((self.max_size.0 / 20).max(16 << 20), |size| size.0)
    }
}

/// What a node does with file operations while it cannot write its journal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AuditFailurePolicy {
    /// Keep serving. Events wait in memory, and are lost if too many accumulate.
    #[default]
    Continue,
    /// Refuse file operations, and acknowledge a change only when its event is on stable storage.
    Refuse,
}

/// Password policy. It applies to accounts, not to administrators or imported hashes.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PasswordRules {
    /// Minimum length in characters.
    #[default(12)]
    #[schemars(range(min = 1, max = 1024))]
    pub min_length: u32,
    /// Minimum estimated entropy in bits; 0 accepts any password.
    #[default(30)]
    #[schemars(range(max = 256))]
    pub min_entropy: u32,
    /// A password must be changed after this time.
    #[schemars(extend("x-min" = "1d", "x-max" = "3650d"))]
    pub max_age: Option<TimeSpan>,
    /// Number of previous passwords that cannot be reused.
    #[schemars(range(max = MAX_PASSWORD_HISTORY), extend("x-label" = "Remembered passwords"))]
    pub history_count: u32,
}

impl PasswordRules {
    /// A password may contain a username with fewer characters, because those occur in too many by chance.
    pub const MIN_NAME_CHARS: usize = 3;

    /// States the rules to a person who chooses a password.
    pub fn describe(&self) -> String {
        let mut text = format!("Use at least {} characters, without your username.", self.min_length);
        if self.min_entropy > 0 {
            text += " Avoid common words, repetitions and sequences such as 1234.";
        }
        text
    }
}

/// Thresholds for automatic bans. Failed logins are counted across all nodes.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Throttle {
    /// Failed logins from one address before it is banned; 0 never bans. They are forgotten after 15 minutes without one.
    #[default(20)]
    #[schemars(range(max = 1_000_000))]
    pub max_failures_per_address: u32,
    /// Failed logins to one account before it is banned; 0 never bans.
    #[schemars(range(max = 1_000_000))]
    pub max_failures_per_account: u32,
    /// Duration of an automatic ban.
    #[default(TimeSpan::mins(15))]
    #[schemars(extend("x-min" = "1s", "x-max" = "3650d"))]
    pub ban_duration: TimeSpan,
    /// Networks that are never delayed or banned, unless they connect through a gateway.
    #[schemars(length(max = MAX_NETWORKS), extend("x-flag" = "exempt-network"))]
    pub exempt_networks: Vec<Network>,
}

impl Settings {
    /// Names a sender to people outside: `anna at Example Corp`. Either part may be missing.
    pub fn introduce(&self, sender: &str) -> String {
        match self.organization.as_deref().or(self.public_host.as_deref()) {
            None => sender.to_owned(),
            Some(organization) if sender.is_empty() => organization.to_owned(),
            Some(organization) => format!("{sender} at {organization}"),
        }
    }

    /// Returns `time_zone`.
    pub fn zone(&self) -> jiff::tz::TimeZone {
        jiff::tz::TimeZone::get(&self.time_zone).unwrap_or(jiff::tz::TimeZone::UTC)
    }
}

impl View {
    /// Returns the mail server of the settings, or else the oldest one, so that adding another changes nothing.
    pub fn mail_server(&self) -> Option<&Name> {
        let settings = self.settings.get(SETTINGS_NAME);
        let named = settings.and_then(|settings| settings.spec.mail.smtp_server.as_deref());
        let oldest = self.smtp_servers.values().min_by_key(|server| server.id);
        named.or(oldest.map(|server| &server.name))
    }

    /// Returns whether links to the web client can be sent by e-mail.
    pub fn can_mail_links(&self) -> bool {
        self.settings().public_host.is_some() && self.mail_server().is_some()
    }
}

impl Resource for Settings {
    const METADATA: KindMetadata = KindMetadata {
        singleton: Some(SETTINGS_NAME),
        ..KindMetadata::new("settings", "settings", "Manage cluster-wide settings and mail servers")
    };

    fn validate(&mut self) -> Result<(), FieldError> {
        if self.mail.password_reset && self.public_host.is_none() {
            let reason = "requires `public_host`";
            return Err(FieldError::new("mail.password_reset", reason));
        }
        self.temporary_names.validate()
    }
}
