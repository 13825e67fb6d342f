//! The route that tests an identity provider.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use argosy_auth::provider::{ExternalIdentity, LoginCredential, ProviderError};
use argosy_auth::{AuthError, LoginClient};
use argosy_crypto::keys;
use argosy_events::Event;
use argosy_model::access::{Access, Decision};
use argosy_model::catalog::{AdminRole, IdentityProvider, Object, Operation, View, inherit};
use argosy_model::identity::NoAccount;
use argosy_model::ids::Name;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::Route;
use crate::AdminApi;
use crate::changes::propose;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{PathSegment, ReadQuery, parse_json, read_body, read_view};
use crate::security::authn::Caller;

/// Returns the routes.
pub fn routes() -> Vec<Route> {
    let text = |description: &str| json!({ "type": "string", "description": description });
    let optional = |name: &str, description: &str| json!({ "type": [name, "null"], "description": description });
    let request = json!({
        "type": "object",
        "properties": {
            "user": text("The name to log in with. Without it, only the connection is tested."),
            "password": text("The user's password."),
            "key": text("One of the user's SSH public keys."),
        },
    });
    let access = "The user's name, subject, groups, administrator role, services and mounts with their permissions.";
    let result = object_schema(&[
        ("node", type_schema("string")),
        ("steps", array_schema(type_schema("string"))),
        ("error", optional("string", "Why the test failed.")),
        ("access", optional("object", access)),
    ]);
    let doc = OperationDoc::new(
        "Test an identity provider from this node, and show a user's access",
        result,
    );
    let path = "/api/v1/identity-providers/{name}/test";
    vec![Route::new("POST", path, post(test), doc.body(request))]
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TestRequest {
    user: Option<String>,
    password: Option<String>,
    key: Option<String>,
}

impl TestRequest {
    fn take_credentials(&mut self) -> Result<Vec<LoginCredential>, Problem> {
        let password = self.password.take().map(Zeroizing::new);
        let mut credentials = Vec::from_iter(password.map(LoginCredential::Password));
        if let Some(text) = &self.key {
            let parsed = keys::parse_user_key(text, true);
            let (key, _) = parsed.map_err(|error| Problem::invalid("key", format_args!("is invalid: {error}")))?;
            let fingerprint = argosy_crypto::keys::line_fingerprint(&key);
            credentials.push(LoginCredential::SshKey { key, fingerprint });
        }
        if self.user.is_none() && !credentials.is_empty() {
            return Err(Problem::invalid("user", "is required with a password or key"));
        }
        Ok(credentials)
    }
}

async fn test(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    body: Body,
) -> Result<Response, Problem> {
    caller.confirm_role(&api, AdminRole::Owner).await?;
    let request = serde_json::from_value::<TestRequest>(parse_json(&read_body(body).await?)?);
    // The error is not passed on, because it may quote the password.
    let mut request =
        request.map_err(|_| Problem::invalid("", "may have only the strings `user`, `password` and `key`"))?;
    let credentials = request.take_credentials()?;
    let (view, name) = (read_view(&api, &ReadQuery::default()).await?, segment.name()?);
    let missing = || {
        Problem::new(
            ProblemKind::NotFound,
            format!("identity-provider `{name}` does not exist"),
        )
    };
    let provider = view.identity_providers.get(&name).cloned().ok_or_else(missing)?;
    let authenticator = api.authenticator.clone();
    let client = LoginClient {
        service: services(&view, &name)
            .into_iter()
            .next()
            .unwrap_or_else(|| name.clone()),
        peer: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        protocol: "sftp",
        on_wait: None,
    };
    propose::run_to_completion(async move {
        let user = request.user.as_deref();
        let test = authenticator.test_provider(&provider, user, credentials, &client).await;
        let result = test.result.and_then(|identity| {
            let access = identity.map(|identity| describe_access(&view, &provider, &identity));
            access.transpose().map_err(AuthError::ExternalUserRefused)
        });
        let result = result.map_err(|error| {
            let detail = match error {
                AuthError::Provider(_, ProviderError::Unsupported) if provider.spec.source.type_name() == "oidc" => {
                    "users of this provider sign in with a browser; test it without a user".to_owned()
                }
                AuthError::Provider(_, ProviderError::Unsupported) => {
                    "this provider needs the user's password; add --password, or omit --user to test only the connection".to_owned()
                }
                AuthError::UnknownAccount | AuthError::Provider(_, ProviderError::UnknownUser) => {
                    let is_ldap = provider.spec.source.type_name() == "ldap";
                    format!("the {} has no such user", if is_ldap { "directory" } else { "service" })
                }
                AuthError::Provider(_, error) => error.to_string(),
                error => error.to_string(),
            };
            Problem::new(ProblemKind::NodeOperationFailed, detail)
        });
        api.node.journal.record(Event::ProviderTested {
            request: caller.audit(&result),
            provider: provider.name.clone(),
            account: argosy_auth::sanitize_for_log(user.unwrap_or_default()),
        });
        let (access, error) = (
            result.as_ref().ok(),
            result.as_ref().err().map(|problem| &problem.detail),
        );
        let body = json!({ "node": api.node.name, "steps": test.steps, "error": error, "access": access });
        Ok(propose::json_response(StatusCode::OK, &body))
    })
    .await
}

/// Returns the services that use the provider.
fn services(view: &View, provider: &Name) -> Vec<Name> {
    let services = view
        .services
        .values()
        .filter(|service| service.spec.uses_provider(provider));
    services.map(|service| service.name.clone()).collect()
}

/// Describes what the user could do if the provider were enabled.
fn describe_access(
    view: &View,
    provider: &Object<IdentityProvider>,
    identity: &ExternalIdentity,
) -> Result<Value, NoAccount> {
    let (mut view, mut provider) = (view.clone(), provider.clone());
    provider.spec.enabled = true;
    let admin_role = provider.spec.admin_role(identity);
    view.identity_providers
        .insert(provider.name.clone(), Arc::new(provider));
    let (account, view) = (identity.account(&view)?, Arc::new(view));
    let groups = inherit::groups(&view, &account.spec).unwrap_or_default();
    let groups: Vec<_> = groups.iter().map(|group| &group.name).collect();
    let access = Access::new(view.clone(), account.clone());
    let visible = access
        .mounts()
        .filter(|mount| access.mount_of(&mount.path) == Some(*mount));
    let mounts = visible.map(|mount| {
        let file = mount.path.join(b"file").unwrap_or_else(|_| mount.path.clone());
        let allowed = Operation::ALL
            .into_iter()
            .filter(|operation| access.decide(*operation, &file) == Decision::Allow);
        let permissions: Vec<_> = allowed.map(Operation::as_str).collect();
        json!({ "path": mount.path, "storage": mount.storage, "folder": mount.folder, "permissions": permissions })
    });
    Ok(json!({
        "name": identity.username,
        "subject": identity.subject,
        "email": identity.email,
        "expires_at": identity.expires_at,
        "external_groups": identity.groups,
        "groups": groups,
        "admin_role": admin_role,
        "services": services(&view, &identity.provider),
        "home": account.spec.home.as_ref().map(|home| format!("{}:{}", home.storage.name(), home.folder)),
        "mounts": mounts.collect::<Vec<_>>(),
    }))
}
