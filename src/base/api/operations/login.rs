//! The sessions and credentials of the calling administrator.

use argosy_model::catalog::AdminRole;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Open;
use crate::limits::MAX_SIGN_IN_BODY_BYTES;

operations! {
    /// Sign in with `username` and `password`, with a one-time `link`, or with a `grant` and its `verifier`.
    Login: POST "/api/v1/login", Public { Body credentials: LoginCredentials } -> NewSession;
    /// End the session that is sent as the bearer token.
    Logout: POST "/api/v1/logout", Public {} -> SignedOut;
    /// List the providers that sign administrators on.
    ListLoginProviders: GET "/api/v1/login/providers", Public {} -> LoginProviders;
    /// Start a single sign-on in a browser.
    BeginSignOn: GET "/api/v1/login/sso", Public { Query sign_on: SignOn } -> Redirect;
    /// Complete a single sign-on.
    ///
    /// Redirects to the loopback port or the console, with `challenge` and `grant`. The grant is empty after a failure.
    CompleteSignOn: GET "/api/v1/login/callback", Public {} -> Redirect;
    /// Describe the caller.
    WhoAmI: GET "/api/v1/whoami", Authenticated + Tenants {} -> CallerSummary;
    /// Change the signed-in administrator's password.
    ChangeOwnPassword: POST "/api/v1/whoami/password", Viewer + Tenants { Body passwords: PasswordChange } -> NewSession;
    /// Generate a secret for the signed-in administrator's app.
    OfferTotp: POST "/api/v1/whoami/totp", Authenticated + Tenants {} -> TotpOffer;
    /// Enroll the generated secret, given a code from the app.
    ConfirmTotp: POST "/api/v1/whoami/totp/confirm", Authenticated + Tenants {
        Body confirmation: TotpConfirmation,
    } -> NewSession;
    /// Create a one-time `link` that signs in with the caller's rights.
    CreateLink: POST "/api/v1/whoami/link", Viewer + Tenants {} -> NewLink;
}

/// A response with status 303.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-redirect" = true))]
pub struct Redirect;

/// The credentials of a sign-in.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-max-bytes" = MAX_SIGN_IN_BODY_BYTES))]
pub struct LoginCredentials {
    /// The name of an administrator or of a provider's user.
    pub username: Option<String>,
    /// The password of `username`.
    #[schemars(extend("writeOnly" = true))]
    pub password: Option<String>,
    /// The result of a single sign-on.
    #[schemars(extend("writeOnly" = true))]
    pub grant: Option<String>,
    /// The secret whose hash started the sign-on.
    #[schemars(extend("writeOnly" = true))]
    pub verifier: Option<String>,
    /// The secret of a one-time link.
    #[schemars(extend("writeOnly" = true))]
    pub link: Option<String>,
    /// A one-time code or recovery code.
    #[schemars(extend("writeOnly" = true))]
    pub code: Option<String>,
}

/// A session that was started, or that replaces the caller's.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct NewSession {
    /// Who is signed in.
    #[serde(flatten)]
    pub caller: CallerSummary,
    /// The bearer token of the session.
    pub token: String,
    /// After an enrollment, codes that each work once instead of the app.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovery_codes: Vec<String>,
}

/// The caller, and the node that responds.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CallerSummary {
    /// The name in the history and in events.
    pub actor: String,
    /// What the caller may do.
    pub role: Open<AdminRole>,
    /// The tenants to which the role is limited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenants: Option<Vec<Name>>,
    /// Whether the cluster has tenants.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_tenants: bool,
    /// The IANA time zone of the cluster's settings.
    #[serde(default)]
    pub time_zone: String,
    /// Whether changes need approval.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_approval: bool,
    /// Whether the caller has the permission `file_content`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub file_content: bool,
    /// `session`, `token` or `socket`.
    pub credential: String,
    /// When the session or token expires.
    pub expires_at: Option<UnixMillis>,
    /// Whether the caller may do nothing but enroll a second factor.
    pub must_enroll_totp: bool,
    /// How the session was started.
    pub source: Option<SessionSource>,
    /// Whether the session's user has a password.
    pub has_password: bool,
    /// Whether the session's user has a second factor.
    pub has_totp: bool,
    /// The name of the node.
    pub node: String,
    /// Whether the node has a quorum.
    pub quorum: bool,
}

/// How a session was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SessionSource {
    /// By an administrator of the catalog.
    Local,
    /// By a user of an identity provider.
    Provider,
    /// With a one-time link.
    Link,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The result of signing out.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SignedOut {
    /// Always true.
    pub signed_out: bool,
}

/// The providers that sign administrators on.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LoginProviders {
    /// The providers, ordered by name.
    pub providers: Vec<LoginProvider>,
    /// The organization of the settings, which the sign-in page names.
    pub organization: Option<String>,
}

/// A provider of single sign-on.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LoginProvider {
    /// The name of the identity provider.
    pub name: Name,
    /// The label of its button.
    pub display_name: String,
}

/// The parameters of a single sign-on.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SignOn {
    /// The name of the identity provider.
    pub provider: Name,
    /// The port on 127.0.0.1 that receives the grant. Without it, the console does.
    pub port: Option<std::num::NonZeroU16>,
    /// The SHA-256 of the verifier, in hexadecimal.
    #[schemars(pattern("^[0-9A-Fa-f]{64}$"))]
    pub challenge: String,
}

/// A change of one's own password.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-max-bytes" = MAX_SIGN_IN_BODY_BYTES))]
pub struct PasswordChange {
    /// The current password.
    #[schemars(extend("writeOnly" = true))]
    pub password: String,
    /// The new password.
    #[schemars(extend("writeOnly" = true))]
    pub new_password: String,
}

/// A secret that is not enrolled yet.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct TotpOffer {
    /// The secret in base32.
    pub secret: String,
    /// The `otpauth://` URI for an authenticator app.
    pub uri: String,
    /// The value with which the enrollment is confirmed.
    pub enrollment: String,
}

/// Confirms the enrollment of a second factor.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-max-bytes" = MAX_SIGN_IN_BODY_BYTES))]
pub struct TotpConfirmation {
    /// The `enrollment` of the offer.
    pub enrollment: String,
    /// A code for the new secret.
    #[schemars(extend("writeOnly" = true))]
    pub code: String,
    /// The caller's password, if there is one.
    #[schemars(extend("writeOnly" = true))]
    pub password: Option<String>,
    /// A code for the current second factor, if there is one.
    #[schemars(extend("writeOnly" = true))]
    pub current_code: Option<String>,
}

/// A one-time link to the console.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct NewLink {
    /// The secret to sign in with.
    pub link: String,
    /// When it stops working.
    pub expires_at: UnixMillis,
}

display_as_serialized!(SessionSource);
