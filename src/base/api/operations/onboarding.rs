//! The creation of a partner with all that it needs, and the sheet that it is sent.

use argosy_model::catalog::PasswordRules;
use argosy_model::catalog::limits::MAX_KEYS;
use argosy_model::ids::Name;
use argosy_util::crypto::{RandomError, fill_random};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::accounts::{EndpointQuery, InvitationOptions, NewInvitation};
use crate::changes::{Changed, Planned};
use crate::diagnostics::Unpinned;
use crate::options::{DryRun, Idempotency, ReadOptions, WriteOptions};

/// The characters of a generated password. None resembles another, and their number divides 256.
const PASSWORD_ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// The length of a generated password, unless the policy requires more.
const PASSWORD_CHARS: u32 = 24;

operations! {
    /// Create a partner with its accounts, servers, keys, transfers and folders.
    ///
    /// It is one change, which replaces no object. Each object also requires the write role of its kind.
    OnboardPartner: POST "/api/v1/partners/{name}/onboarding", Operator + Tenants {
        Path name: Name, Query write: WriteOptions, Query dry_run: DryRun, Query query: EndpointQuery,
        Headers idempotency: Idempotency, Body answers: Answers,
    } -> Changed<Onboarded>;
    /// Get what a partner needs to know to exchange files.
    GetPartnerSheet: GET "/api/v1/partners/{name}/sheet", Viewer + Tenants {
        Path name: Name, Query read: ReadOptions, Query query: EndpointQuery,
    } -> PartnerSheet;
}

/// How files are exchanged with a partner. With only `spec`, only the partner itself is created.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Answers {
    /// The fields of the partner, such as `company`, `tenant` and `as2`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<Value>,
    /// Add a route to an existing partner. Its objects are named `PARTNER-ROUTE`, and `spec` is a merge patch.
    pub route: Option<Name>,
    /// How files move. `login`, `keys` and `account` imply `login`, and `server_url` implies `server`.
    pub via: Option<Via>,
    /// Which way files move. Required with `server`. The default is `both`, or `in` for AS2 without a URL. AS2
    /// without this, a URL and the partner's certificate gets only what the sheet needs.
    pub direction: Option<Direction>,
    /// The storage of the partner's folder. The default is the tenant's first, `files`, or the only one.
    pub storage: Option<Name>,
    /// The folder that holds its `inbox` and `outbox`. The default is `/partners/NAME`, within the tenant's folder.
    pub folder: Option<String>,
    /// Give the route to this existing login. The partner can exist too, and the new objects are named after the login.
    /// With `route` and our side, the default is the partner's only login, unless the partner has a transfer.
    pub account: Option<Name>,
    /// The folder to which the partner uploads, as it sees it. The default is `/inbox`, or the only one of an existing login.
    pub upload_folder: Option<String>,
    /// The folder from which it downloads. The default is `/outbox`, or the only one of an existing login.
    pub download_folder: Option<String>,
    /// Deliver the files that an existing login has already uploaded. Otherwise its transfer starts paused if there are any.
    pub deliver_waiting: bool,
    /// The folder to which received files are moved instead of staying in `inbox`, as `[STORAGE:]/PATH`.
    pub move_to: Option<String>,
    /// The folder whose files are sent, instead of `outbox`, as `[STORAGE:]/PATH`.
    pub send_from: Option<String>,
    /// The account of ours that collects and uploads the files, in `/PARTNER/inbox` and `/PARTNER/outbox` of its home.
    /// With `our_keys` or `our_password`, it is created.
    pub our_account: Option<Name>,
    /// The SSH public keys of a new `our_account`.
    #[schemars(length(max = MAX_KEYS))]
    pub our_keys: Vec<String>,
    /// The storage for the server or share of ours that has `move_to` and `send_from`, by default as `/PARTNER/inbox` and
    /// `/PARTNER/outbox`. With `our_server_url`, it is created.
    pub our_server: Option<Name>,
    /// The address of a new `our_server`: `smb://HOST/SHARE`, or a URL as in `server_url`.
    #[schemars(length(max = 2048))]
    pub our_server_url: Option<String>,
    /// Our user name there, unless the URL has it.
    pub our_server_user: Option<String>,
    /// The fingerprint of its SSH host key, or of a certificate that no trusted CA verifies.
    pub our_server_fingerprint: Option<String>,
    /// The password of a new `our_account`, or that for a new `our_server`.
    #[schemars(extend("writeOnly" = true))]
    pub our_password: Option<String>,
    /// How the partner logs in. The default is `key` if there are `keys`, and otherwise `password`.
    pub login: Option<LoginMethod>,
    /// The partner's SSH public keys.
    #[schemars(length(max = MAX_KEYS))]
    pub keys: Vec<String>,
    /// The networks from which the partner may log in. By default, any.
    #[schemars(length(max = 256))]
    pub allowed_networks: Vec<String>,
    /// The options of the invitation.
    pub invitation: Option<InvitationOptions>,
    /// The partner's server: `sftp://`, `ftpes://` (explicit TLS), `ftps://` (implicit TLS) or `https://` (WebDAV).
    #[schemars(length(max = 2048))]
    pub server_url: Option<String>,
    /// Our user name there, unless the URL has it.
    pub server_user: Option<String>,
    /// Our password there.
    #[schemars(extend("writeOnly" = true))]
    pub server_password: Option<String>,
    /// Our SSH private key there. For SFTP without this and without a password, a key pair is generated.
    #[schemars(extend("writeOnly" = true))]
    pub server_private_key: Option<String>,
    /// The passphrase of that key. It is not stored.
    #[schemars(extend("writeOnly" = true))]
    pub server_key_passphrase: Option<String>,
    /// The CA certificates that verify the server, instead of those of the operating system.
    pub server_ca: Option<String>,
    /// The fingerprint or public key of the SFTP server. A dry run without it reports the one that the server presents.
    pub host_key: Option<String>,
    /// The SHA-256 fingerprint of the server's certificate. A dry run without it reports one that no trusted CA verifies.
    pub pinned_certificate: Option<String>,
    /// Allow SHA-1 and CBC, for an SFTP server that has nothing else.
    pub legacy_algorithms: bool,
    /// The folder below the URL from which files are fetched.
    pub pull_from: Option<String>,
    /// Delete fetched files from the server. By default they stay, and each is fetched once.
    pub delete_pulled: bool,
    /// The folder below the URL to which files are sent.
    pub push_to: Option<String>,
    /// The gateway through which the partner's server or AS2 URL is reached.
    pub gateway: Option<Name>,
    /// Encrypt and sign the files that we send with OpenPGP, and decrypt those that we receive. Either key implies it.
    pub pgp: bool,
    /// The partner's OpenPGP public key. It is needed to send. With it, the partner's files must be signed.
    pub pgp_key: Option<String>,
    /// An existing OpenPGP key of ours. By default, one is generated for this partner.
    pub our_pgp_key: Option<Name>,
    /// Hold each file that we send until an administrator other than its sender releases it.
    pub require_release: bool,
    /// When files are sent and fetched, as a cron expression. By default, as soon as they appear.
    pub schedule: Option<String>,
    /// When a file is due, as a cron expression: from the partner, or from us if files only go out.
    pub expect_by: Option<String>,
    /// A glob for the name of that file.
    pub expect_name: Option<String>,
    /// The IANA time zone of `schedule` and `expect_by`. By default, that of the settings.
    pub time_zone: Option<String>,
}

/// How files move between us and a partner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Via {
    /// The partner connects to us.
    Login,
    /// We connect to the partner's server.
    Server,
    /// Each side sends AS2 messages to the other.
    As2,
}

/// Which way files move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// From the partner to us.
    In,
    /// From us to the partner.
    Out,
    /// Both ways.
    Both,
}

/// How a partner logs in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LoginMethod {
    /// With its SSH key.
    Key,
    /// With a generated password.
    Password,
    /// With a password or key that it sets at a link.
    Invitation,
}

/// A partner that was created, or the plan for it.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Onboarded {
    /// The result of a dry run.
    #[serde(flatten)]
    pub planned: Planned,
    /// Where our side finds and puts the files, in sentences.
    pub summary: Vec<String>,
    /// In a dry run without `host_key`, the fingerprint that the server presents. Confirm it with the partner.
    pub presented_host_key: Option<String>,
    /// In a dry run without `pinned_certificate`, the fingerprint of a certificate that no trusted CA verifies.
    pub presented_certificate: Option<String>,
    /// The new account with which the partner logs in.
    pub account: Option<Name>,
    /// Its generated password. It is returned only once.
    pub password: Option<String>,
    /// The invitation. It is returned only once.
    pub invitation: Option<NewInvitation>,
    /// The sheet, except in a dry run.
    pub sheet: Option<PartnerSheet>,
}

impl Onboarded {
    /// Returns what must be confirmed and pinned before the partner can be created.
    pub fn unpinned(&self) -> Option<Unpinned> {
        let host_key = self.presented_host_key.clone().map(Unpinned::HostKey);
        host_key.or(self.presented_certificate.clone().map(Unpinned::Certificate))
    }
}

/// What a partner needs to know. It addresses the partner as "you", and has no secret.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct PartnerSheet {
    /// The heading.
    pub title: String,
    /// The addresses, names, folders and times.
    pub sections: Vec<SheetSection>,
    /// Our certificates and public keys.
    pub files: Vec<SheetFile>,
    /// For the administrator, not the partner: what to correct before the sheet is sent.
    pub warnings: Vec<String>,
}

/// A part of a sheet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SheetSection {
    /// The heading.
    pub title: String,
    /// The lines.
    pub facts: Vec<SheetFact>,
}

/// A line of a sheet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SheetFact {
    /// What the value is.
    pub label: String,
    /// The value.
    pub value: String,
}

/// A certificate or public key of ours.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SheetFile {
    /// What it is.
    pub format: SheetFileFormat,
    /// Its purpose, fingerprint and expiry.
    pub section: SheetSection,
    /// The text of the file.
    pub content: String,
}

/// The format of a file on a sheet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SheetFileFormat {
    /// An AS2 certificate in PEM format.
    Certificate,
    /// An OpenPGP public key in ASCII armor.
    PgpKey,
    /// An SSH public key in OpenSSH format.
    SshKey,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl SheetSection {
    /// Starts a section without lines.
    pub fn new(title: &str) -> Self {
        Self {
            title: title.to_owned(),
            facts: Vec::new(),
        }
    }

    /// Adds a line.
    pub fn add(&mut self, label: &str, value: &str) {
        self.facts.push(SheetFact {
            label: label.to_owned(),
            value: value.to_owned(),
        });
    }

    fn to_text(&self) -> String {
        let mut lines = vec![self.title.clone()];
        for fact in &self.facts {
            lines.push(format!("  {}: {}", fact.label, fact.value));
        }
        lines.join("\n")
    }
}

impl PartnerSheet {
    /// Returns the sheet as plain text for the partner, without the warnings.
    pub fn to_text(&self) -> String {
        let mut parts = vec![self.title.clone()];
        parts.extend(self.sections.iter().map(SheetSection::to_text));
        for file in &self.files {
            parts.push(file.section.to_text());
            parts.push(file.content.trim_end().to_owned());
        }
        parts.join("\n\n")
    }
}

/// Returns a random password that satisfies `policy` for each of `accounts`.
pub fn generate_password(policy: &PasswordRules, accounts: &[&str]) -> Result<String, RandomError> {
    // The policy estimates somewhat less than the five bits that a character has.
    let length = PASSWORD_CHARS.max(policy.min_length).max(policy.min_entropy / 3);
    let character = |byte: &u8| char::from(PASSWORD_ALPHABET[usize::from(*byte) % PASSWORD_ALPHABET.len()]);
    let is_checked = |name: &&&str| name.len() >= PasswordRules::MIN_NAME_CHARS;
    let names = Vec::from_iter(accounts.iter().filter(is_checked).map(|name| name.to_lowercase()));

    // About one password in 1,500 contains a given name of three characters.
    let mut bytes = vec![0; length as usize];
    loop {
        fill_random(&mut bytes)?;
        let password: String = bytes.iter().map(character).collect();
        if !names.iter().any(|name| password.contains(name)) {
            return Ok(password);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_password_never_contains_an_account_name() {
        // One in 17 passwords of this length has one of the names by chance.
        let policy = PasswordRules {
            min_length: 1024,
            ..PasswordRules::default()
        };

        for _ in 0..500 {
            let password = generate_password(&policy, &["a", "erp", "SAP"]).unwrap();
            assert_eq!(password.len(), 1024);
            assert!(!password.contains("erp") && !password.contains("sap"), "{password}");
        }
    }
}
