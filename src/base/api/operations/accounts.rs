//! Operations on accounts beyond those of every kind: access, invitations and credentials.

use argosy_model::access::Explanation;
use argosy_model::catalog::limits::MAX_MESSAGE_CHARS;
use argosy_model::catalog::{ObjectKey, Operation, TokenAccess};
use argosy_model::clock::UnixMillis;
use argosy_model::endpoints::Endpoint;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Open;
use crate::changes::Changed;
use crate::limits::MAX_CREATED_FOLDERS;
use crate::objects::NamePattern;
use crate::options::{Paging, Revision, WriteOptions};

operations! {
    /// Check whether an account may log in and perform an operation, as this node would decide.
    CheckAccess: GET "/api/v1/accounts/{name}/access", Viewer + Tenants {
        Path name: Name, Query query: AccessQuery,
    } -> AccessReport;
    /// Get the time of an account's last login from the audit log.
    GetLastLogin: GET "/api/v1/accounts/{name}/last-login", Viewer + Tenants { Path name: Name } -> LastLogin;

    /// List the users of identity providers who have logged in, as far back as the audit log reaches.
    ///
    /// The pattern is matched against `PROVIDER/NAME`.
    ListExternalUsers: GET "/api/v1/external-users", Auditor {
        Query pattern: NamePattern,
        Query page: Paging,
    } -> ExternalUsers;
    /// Give the folders of an external user's name, with their files, to the next user who logs in under it.
    ReassignFolders: POST "/api/v1/identity-providers/{name}/reassign", Owner {
        Path name: Name, Body users: ReassignedUsers,
    } -> Revision;

    /// Create folders at paths as an account sees them.
    CreateFolders: POST "/api/v1/accounts/{name}/folders", Operator + Tenants {
        Path name: Name, Body folders: Folders,
    } -> Folders;
    /// List the addresses and fingerprints of an account's services.
    ListEndpoints: GET "/api/v1/accounts/{name}/endpoints", Viewer + Tenants {
        Path name: Name, Query query: EndpointQuery,
    } -> Endpoints;
    /// Create a link at which an account sets a password or adds a key.
    CreateInvitation: POST "/api/v1/accounts/{name}/invitation", Operator + Tenants {
        Path name: Name, Query write: WriteOptions, OptionalBody options: InvitationOptions,
    } -> Changed<NewInvitation>;
    /// Revoke an account's invitation.
    RevokeInvitation: DELETE "/api/v1/accounts/{name}/invitation", Operator + Tenants {
        Path name: Name, Query write: WriteOptions,
    } -> Changed;
    /// List an account's temporary credentials.
    ListTemporaryCredentials: GET "/api/v1/accounts/{name}/temporary-credentials", Viewer + Tenants {
        Path name: Name,
    } -> Credentials;
    /// Create a temporary credential; its secrets are returned only once.
    CreateTemporaryCredential: POST "/api/v1/accounts/{name}/temporary-credentials", Operator + Tenants {
        Path name: Name, Query write: WriteOptions, Body options: CredentialOptions,
    } -> Changed<NewCredential>;
    /// Delete a temporary credential and close its sessions.
    DeleteTemporaryCredential: DELETE "/api/v1/accounts/{name}/temporary-credentials/{id}", Operator + Tenants {
        Path name: Name, Path id: Name, Query write: WriteOptions,
    } -> Changed;
    /// Generate a secret and recovery codes for a user who is not enrolled.
    ///
    /// Enrolling an administrator requires the owner role.
    EnrollTotp: POST "/api/v1/totp-enrollments/{name}/enroll", Operator + Tenants { Path name: String } -> TotpEnrollment;
}

/// The last login of a user.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct LastLogin {
    /// The name of the account or user.
    pub name: String,
    /// The identity provider of an external user.
    pub provider: Option<String>,
    /// Null if the audit log has no login.
    pub time: Option<UnixMillis>,
}

/// One page of external users.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ExternalUsers {
    /// The users, ordered by provider and name.
    pub users: Vec<LastLogin>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// The request to check.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AccessQuery {
    /// The path as the account sees it. Omit it to check only the login.
    pub path: Option<String>,
    /// The operation on `path`. The default is `list`.
    #[schemars(extend("examples" = Operation::ALL.map(Operation::as_str)))]
    pub operation: Option<String>,
    /// The client's IP address. The default is any allowed one.
    pub address: Option<String>,
    /// The service. The default is every enabled one.
    pub service: Option<Name>,
}

/// The result of an access check.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AccessReport {
    /// The decision of the first service that allows the request, or else of the first service.
    #[serde(flatten)]
    pub decision: AccessDecision,
    /// The decision of each service.
    pub services: Vec<ServiceAccess>,
    /// Other reasons why a login may fail.
    pub notes: Vec<String>,
    /// The restrictions that apply to the account, besides those of services.
    #[serde(default)]
    pub restrictions: Vec<Restriction>,
}

/// A restriction of an account, and where it comes from.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Restriction {
    /// The account, group or settings that have it.
    pub object: Open<ObjectKey>,
    /// Its dotted path in that object, such as `restrictions.hours`.
    pub field: String,
    /// Its value as text.
    pub value: String,
}

/// The decision of one service.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ServiceAccess {
    /// The service.
    pub service: Name,
    /// The decision.
    #[serde(flatten)]
    pub decision: AccessDecision,
}

/// A decision, and the rule that made it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessDecision {
    /// Whether the operation is allowed.
    pub allowed: bool,
    /// The rule, as a sentence without a final period.
    pub rule: String,
    /// The object that has the rule, or that would need one.
    pub object: Open<ObjectKey>,
}

impl From<Explanation> for AccessDecision {
    fn from(Explanation { allowed, rule, object }: Explanation) -> Self {
        Self {
            allowed,
            rule,
            object: object.into(),
        }
    }
}

/// Folders of an account.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Folders {
    /// The paths as the account sees them.
    #[schemars(length(max = MAX_CREATED_FOLDERS))]
    pub paths: Vec<VirtualPath>,
    /// Create them at the same places on this storage instead, before the account moves there. Its partner must own those.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<Name>,
}

/// The options of a list of endpoints.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EndpointQuery {
    /// The host to report if the settings have no `public_host`.
    pub host: Option<String>,
}

/// Where an account can connect.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Endpoints {
    /// One entry for each service and protocol.
    pub endpoints: Vec<Endpoint>,
    /// The `public_host` of the settings.
    pub public_host: Option<String>,
}

/// The options of an invitation.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct InvitationOptions {
    /// How long the link works. The default is 7d.
    #[schemars(extend("x-min" = "1ms", "x-max" = "30d"))]
    pub lifetime: Option<TimeSpan>,
    /// Whether to send the link by e-mail if the account has an address and the settings name an SMTP server. The
    /// default is true.
    pub send: Option<bool>,
    /// Who invites, as the partner knows them. The default is the administrator's name.
    #[schemars(length(max = 100))]
    pub sender: Option<String>,
    /// A message for the mail and the page of the link.
    #[schemars(length(max = MAX_MESSAGE_CHARS), extend("x-multiline" = true))]
    pub message: Option<String>,
}

/// An invitation that was created.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct NewInvitation {
    /// When the link stops working.
    pub expires_at: UnixMillis,
    /// The address to which the link was sent.
    pub sent_to: Option<String>,
    /// The link, unless it was sent.
    pub url: Option<String>,
    /// Why the link could not be sent.
    pub mail_error: Option<String>,
}

/// What a temporary credential consists of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CredentialType {
    /// A generated password.
    Password,
    /// An SSH key.
    Key,
    /// A password and a key.
    #[serde(rename = "password+key")]
    PasswordAndKey,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// A temporary credential without its secrets.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CredentialSummary {
    /// The name, unique within the account.
    pub name: Name,
    /// What the credential consists of.
    #[serde(rename = "type")]
    pub credential_type: CredentialType,
    /// The SHA-256 fingerprint of the key.
    pub fingerprint: Option<String>,
    /// The operations that the credential allows, within the account's permissions.
    pub scope: Open<TokenAccess>,
    /// The credential works only in this folder.
    pub folder: VirtualPath,
    /// When the credential was created.
    pub created_at: UnixMillis,
    /// When the credential expires.
    pub expires_at: UnixMillis,
}

/// The temporary credentials of an account.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Credentials {
    /// The credentials, oldest first.
    pub credentials: Vec<CredentialSummary>,
}

/// The temporary credential to create.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CredentialOptions {
    /// A name for lists and events. The default is a random one.
    pub name: Option<Name>,
    /// The expiry, at most 90d from now.
    pub expires_at: UnixMillis,
    /// The default is `key` if `public_key` is given, and otherwise `password`.
    #[serde(rename = "type")]
    pub credential_type: Option<CredentialType>,
    /// An SSH public key. By default a key pair is generated.
    pub public_key: Option<String>,
    /// The operations allowed, within the account's permissions. The default is `all`.
    pub scope: Option<TokenAccess>,
    /// The only folder in which the credential works.
    pub folder: Option<VirtualPath>,
}

/// A temporary credential that was created.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct NewCredential {
    /// The credential as it is listed.
    pub credential: CredentialSummary,
    /// The generated password.
    pub password: Option<String>,
    /// The generated private key, in OpenSSH format.
    pub private_key: Option<String>,
}

/// A second factor that was generated.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct TotpEnrollment {
    /// The revision of the change.
    pub revision: u64,
    /// The secret in base32.
    pub secret: String,
    /// The `otpauth://` URI for an authenticator app.
    pub uri: String,
    /// Codes that each work once instead of the app.
    pub recovery_codes: Vec<String>,
}

display_as_serialized!(CredentialType);

/// The names whose folders are reassigned.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReassignedUsers {
    /// The name of one user.
    pub user: Option<Name>,
    /// Every name, as after a migration of the directory that has changed the IDs of its users.
    pub all: bool,
}
