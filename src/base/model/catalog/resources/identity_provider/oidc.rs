//! The identity provider of the type `oidc`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::{FieldError, HttpUrl, Secret, TlsTrust, is_loopback_host};

/// An OpenID Connect provider, for single sign-on.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["issuer", "client_id"]))]
pub struct OidcProvider {
    /// The provider's issuer URL, exactly as its metadata has it.
    #[schemars(length(max = 2048), extend("x-endpoint" = true))]
    pub issuer: HttpUrl,
    /// The ID of the application that is registered with the provider.
    #[schemars(length(min = 1, max = 256))]
    pub client_id: String,
    /// The application's secret. A public client has none.
    pub client_secret: Option<Secret>,
    /// The name on the sign-in button. The default is the name of the provider.
    #[schemars(length(min = 1, max = 64))]
    pub display_name: Option<String>,
    /// The scopes to request in addition to `openid`.
    #[default(vec!["profile".to_owned(), "email".to_owned()])]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub scopes: Vec<String>,
    /// The claim that becomes the username. A user who can change it can take over the files of another user.
    #[default("sub".to_owned())]
    #[schemars(length(min = 1, max = 256))]
    pub username_claim: String,
    /// The claim with the user's groups. Write a nested claim as `realm_access.roles`.
    #[default("groups".to_owned())]
    #[schemars(length(min = 1, max = 256))]
    pub groups_claim: String,
    /// Allow private and loopback addresses. Link-local and cloud metadata addresses are never allowed.
    pub allow_private_network: bool,
    /// The CAs that verify the server.
    pub tls: TlsTrust,
}

impl OidcProvider {
    /// Returns whether the issuer uses TLS.
    pub fn is_https(&self) -> bool {
        self.issuer.starts_with("https://")
    }

    /// Checks the rules that the schema cannot express.
    pub(super) fn validate(&mut self) -> Result<(), FieldError> {
        let is_loopback = self.issuer.starts_with("http://") && is_loopback_host(self.issuer.host());
        if !self.is_https() && !is_loopback {
            let reason = "must start with `https://`, unless the provider has a loopback address";
            return Err(FieldError::new("issuer", reason));
        }
        if self.issuer.contains(['?', '#']) || self.issuer.contains("/.well-known/") {
            let reason = "must not have a query, a fragment or the path `/.well-known/openid-configuration`";
            return Err(FieldError::new("issuer", reason));
        }
        if !self.is_https() && self.tls != TlsTrust::default() {
            return Err(FieldError::new("tls", "requires an `https://` issuer"));
        }
        self.tls.validate().map_err(|error| error.within("tls"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuer_needs_tls_unless_it_is_on_loopback() {
        for (issuer, is_valid) in [
            ("https://login.example.org/realms/a", true),
            ("http://127.0.0.2:8080/realms/a", true),
            ("http://[::1]", true),
            ("http://localhost:8080", true),
            ("http://10.0.0.1", false),
            ("http://localhost.example.org", false),
            ("http://0x7f.1", false),
            ("https://login.example.org/.well-known/openid-configuration", false),
        ] {
            let mut spec = OidcProvider {
                issuer: issuer.parse().unwrap(),
                ..OidcProvider::default()
            };
            assert_eq!(spec.validate().is_ok(), is_valid, "{issuer}");
        }
    }
}
