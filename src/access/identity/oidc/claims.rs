//! Derives a user's identity from the claims of the ID token and the userinfo endpoint.

use std::collections::BTreeSet;

use argosy_auth::provider::{ExternalIdentity, ProviderError, ReasonCode};
use argosy_model::catalog::{IdentityProvider, OidcProvider};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use serde_json::{Map, Value};

use super::invalid;

/// Maximum length of `sub` (OpenID Connect Core 1.0, section 2) and of an e-mail address.
const MAX_CLAIM_BYTES: usize = 255;

/// The claims from one source.
pub(super) type ClaimSet = Map<String, Value>;

/// The claims about one user. Those of the ID token take precedence.
pub(super) struct Claims<'a> {
    subject: String,
    sources: Vec<ClaimSet>,
    spec: &'a OidcProvider,
    provider: &'a IdentityProvider,
}

impl<'a> Claims<'a> {
    /// Starts with the claims of a verified ID token.
    pub(super) fn new(
        token: ClaimSet,
        spec: &'a OidcProvider,
        provider: &'a IdentityProvider,
    ) -> Result<Self, ProviderError> {
        let subject = short_text(token.get("sub")).ok_or_else(|| invalid("the ID token has no valid `sub`"))?;
        Ok(Self {
            subject,
            sources: vec![token],
            spec,
            provider,
        })
    }

    /// Returns whether a claim that the sign-on needs is missing, so that the userinfo endpoint should be asked.
    pub(super) fn is_incomplete(&self) -> bool {
        let lacks_groups = self.uses_groups() && self.get(&self.spec.groups_claim).is_none();
        let lacks_name = match self.spec.username_claim.as_str() {
            "email" => self.verified_email().is_none(),
            claim => self.get(claim).is_none(),
        };
        lacks_name || (lacks_groups && !self.has_group_overage())
    }

    /// Returns whether the userinfo endpoint may add to what is known about the address. Okta verifies it only there.
    pub(super) fn lacks_verified_email(&self) -> bool {
        self.verified_email().is_none() && self.spec.scopes.iter().any(|scope| scope == "email")
    }

    /// Adds the response of the userinfo endpoint.
    pub(super) fn add_userinfo(&mut self, userinfo: ClaimSet) -> Result<(), ProviderError> {
        if userinfo.get("sub").and_then(Value::as_str) != Some(self.subject.as_str()) {
            return Err(invalid(
                "the userinfo endpoint describes another user than the ID token",
            ));
        }
        self.sources.push(userinfo);
        Ok(())
    }

    /// Returns the identity that the provider `name` asserted at `now`.
    pub(super) fn to_identity(&self, name: &Name, now: UnixMillis) -> Result<ExternalIdentity, ProviderError> {
        let username = self.username()?;
        if self.uses_groups() && self.has_group_overage() {
            let reason = "the provider left out the user's groups because there are too many; in Entra ID, send only \
                 the groups assigned to the application, or use app roles";
            return Err(ProviderError::denied(
                ReasonCode::ProviderDenied,
                reason,
                Some(username),
            ));
        }
        let groups = match self.get(&self.spec.groups_claim) {
            Some(Value::Array(groups)) => groups.as_slice(),
            other => other.map(std::slice::from_ref).unwrap_or_default(),
        };
        Ok(ExternalIdentity {
            subject: self.subject.clone(),
            groups: self.provider.relevant_groups(groups.iter().filter_map(Value::as_str)),
            email: self.verified_email(),
            aliases: self.aliases(),
            ..ExternalIdentity::new(name.clone(), username, now)
        })
    }

    /// Returns the username claim unchanged. Folding its case could merge two of the provider's users.
    fn username(&self) -> Result<Name, ProviderError> {
        let claim = &self.spec.username_claim;
        let denied = |reason: String| ProviderError::denied(ReasonCode::InvalidName, reason, None);
        let text = match claim.as_str() {
            "email" => self.verified_email().ok_or("a verified `email`".to_owned()),
            _ => short_text(self.get(claim)).ok_or(format!("a valid `{claim}`")),
        };
        let text = text.map_err(|missing| {
            let subject = super::quote(&self.subject);
            denied(format!(
                "the provider did not send {missing} for {subject}; check `username_claim` and `scopes`"
            ))
        })?;
        Name::parse(&text).map_err(|error| denied(format!("the claim `{claim}` is not a valid username: {error}")))
    }

    fn verified_email(&self) -> Option<String> {
        let email = self.get("email")?;
        let sources = self.sources.iter().filter(|source| source.get("email") == Some(email));

        // Amazon Cognito sends the flag as a string.
        let flag = sources.filter_map(|source| source.get("email_verified")).next()?;
        if *flag == true || *flag == "true" {
            short_text(Some(email))
        } else {
            None
        }
    }

    /// Returns the other addresses of the user. Entra ID verifies none, and often sends only the sign-in name.
    fn aliases(&self) -> Vec<String> {
        let verified = self.verified_email();
        let texts = ["email", "upn", "preferred_username"].map(|claim| short_text(self.get(claim)));
        let addresses = texts.into_iter().flatten().filter(|text| text.contains('@'));

        let others = BTreeSet::from_iter(addresses.filter(|address| Some(address) != verified.as_ref()));
        others.into_iter().collect()
    }

    fn uses_groups(&self) -> bool {
        self.provider.mentioned_groups().next().is_some()
    }

    /// Returns whether the token only refers to the groups, as Entra ID's does for a user with more than 200.
    fn has_group_overage(&self) -> bool {
        let claim = self.spec.groups_claim.as_str();
        let is_distributed = self.get("_claim_names").is_some_and(|names| names.get(claim).is_some());
        self.get(claim).is_none() && (is_distributed || (claim == "groups" && self.get("hasgroups").is_some()))
    }

    fn get(&self, path: &str) -> Option<&Value> {
        self.sources.iter().find_map(|source| find(source, path))
    }
}

/// Finds a claim by a path such as `realm_access.roles`. The names in the path may themselves contain dots.
fn find<'a>(claims: &'a ClaimSet, path: &str) -> Option<&'a Value> {
    claims.get(path).filter(|value| !value.is_null()).or_else(|| {
        let mut dots = path.match_indices('.');
        dots.find_map(|(dot, _)| find(claims.get(&path[..dot])?.as_object()?, &path[dot + 1..]))
    })
}

fn short_text(value: Option<&Value>) -> Option<String> {
    let text = value?.as_str()?;
    let is_printable = !text.trim().is_empty() && !text.contains(char::is_control);
    (is_printable && text.len() <= MAX_CLAIM_BYTES).then(|| text.to_owned())
}
