//! Single sign-on for the console, and for the CLI, which listens on a loopback port of the browser's machine (RFC 8252).
//!
//! The callback yields a grant, not a session. The grant is sent only to the console or the loopback address, and is
//! redeemed only with the verifier whose hash started the sign-on.
//! The sender of a phishing link has the verifier but not the grant.

use std::num::NonZeroU16;
use std::sync::Arc;

use argosy_auth::AuthError;
use argosy_auth::administrators::has_administrators;
use argosy_auth::provider::PendingSignOn;
use argosy_events::ReasonCode;
use argosy_model::catalog::{Denial, ProviderSource};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::ExternalIdentity;
use argosy_model::ids::Name;
use argosy_net::http::sign_on::SignOnCookie;
use argosy_net::sealed;
use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::{HeaderMap, StatusCode, Uri, header};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{admit, internal, record_failure, text_fields};
use crate::changes::propose;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::QueryParams;
use crate::routes::Route;
use crate::security::authn::{LoginFailure, Origin};
use crate::security::session;
use crate::{AdminApi, limits};

const CALLBACK_PATH: &str = "/api/v1/login/callback";
const GRANT_PURPOSE: &str = "administrator sign-on grant";
const METHOD: &str = "sso";

pub(super) fn routes() -> Vec<Route> {
    let port = json!({ "type": "integer", "minimum": 1, "maximum": 65_535 });
    let challenge = json!({ "type": "string", "pattern": "^[0-9A-Fa-f]{64}$" });
    let begin_doc = OperationDoc::without_content("Start a single sign-on in a browser", "303", "To the provider")
        .required_query("provider", type_schema("string"), "The name of the identity provider.")
        .query(
            "port",
            port,
            "The port on 127.0.0.1 that receives the grant. Without it, the console does.",
        )
        .required_query("challenge", challenge, "The SHA-256 of the verifier.");
    let redirect =
        "To the loopback port or the console, with `challenge` and `grant`. The grant is empty after a failure.";
    let callback_doc = OperationDoc::without_content("Complete a single sign-on", "303", redirect);
    let providers = object_schema(&[("providers", array_schema(text_fields(&["name", "display_name"])))]);
    let providers_doc = OperationDoc::new("List the providers that sign administrators on", providers);
    vec![
        Route::new("GET", "/api/v1/login/providers", get(list_providers), providers_doc),
        Route::new("GET", "/api/v1/login/sso", get(begin), begin_doc),
        Route::new("GET", CALLBACK_PATH, get(callback), callback_doc),
    ]
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SignOnRequest {
    provider: Name,
    port: Option<NonZeroU16>,
    #[serde(with = "hex")]
    challenge: [u8; 32],
}

impl SignOnRequest {
    fn return_url(&self, grant: &str) -> String {
        let query = format!("challenge={}&grant={grant}", hex::encode(self.challenge));
        match self.port {
            Some(port) => format!("http://127.0.0.1:{port}/?{query}"),
            None => format!("/console/sign-in/sso?{query}"),
        }
    }
}

/// The proof of a completed sign-on.
#[derive(Serialize, Deserialize)]
pub(super) struct Grant {
    pub(super) identity: ExternalIdentity,
    /// The ID of the session, so that signing out also ends the grant.
    #[serde(with = "hex")]
    pub(super) session: [u8; 16],
    #[serde(with = "hex")]
    challenge: [u8; 32],
    expires_at: UnixMillis,
}

/// Opens a grant, unless it is forged, has expired or belongs to another verifier.
pub(super) fn redeem(api: &AdminApi, grant: &str, verifier: &str) -> Option<Grant> {
    let grant: Grant = sealed::open(&api.secret, GRANT_PURPOSE, grant)?;
    (api.node.clock.now() < grant.expires_at && argosy_crypto::sha256(verifier.as_bytes()) == grant.challenge)
        .then_some(grant)
}

fn cookie(api: &AdminApi) -> SignOnCookie<'_> {
    SignOnCookie {
        name: "argosy-admin-sign-on",
        purpose: "administrator sign-on".to_owned(),
        secret: &api.secret,
        secure: true,
    }
}

fn redirect(url: String, cookie: String) -> Response {
    let headers = [(header::LOCATION, url), (header::SET_COOKIE, cookie)];
    (StatusCode::SEE_OTHER, headers).into_response()
}

async fn list_providers(State(api): State<Arc<AdminApi>>) -> Response {
    let view = api.node.view();
    let providers = view
        .identity_providers
        .iter()
        .filter_map(|(name, provider)| match &provider.spec.source {
            ProviderSource::Oidc(oidc) if has_administrators(&provider.spec) => {
                Some(json!({ "name": name, "display_name": oidc.display_name.as_deref().unwrap_or(name.as_str()) }))
            }
            _ => None,
        });
    propose::json_response(StatusCode::OK, &json!({ "providers": providers.collect::<Vec<_>>() }))
}

async fn begin(
    State(api): State<Arc<AdminApi>>,
    Extension(origin): Extension<Origin>,
    QueryParams(request): QueryParams<SignOnRequest>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    admit(&api, origin, METHOD).await?;
    // The host need not be trusted, because a provider accepts only registered redirect URIs.
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host = uri.authority().map(http::uri::Authority::as_str).or(host);
    let host = host.ok_or_else(|| Problem::new(ProblemKind::Malformed, "the request has no `Host` header"))?;
    let provider = api.node.view().identity_providers.get(&request.provider).cloned();
    let begun = if provider.is_some_and(|provider| has_administrators(&provider.spec)) {
        let callback = format!("https://{host}{CALLBACK_PATH}");
        api.authenticator.begin_sign_on(&request.provider, &callback).await
    } else {
        Err(AuthError::NotAdministrator(Denial::NoAdminRole))
    };
    match begun {
        Ok((url, pending)) => {
            let state = cookie(&api).set(&(&request, pending), api.node.clock.now());
            let state = state.map_err(|error| Problem::new(ProblemKind::Unavailable, error.to_string()))?;
            Ok(redirect(url, state))
        }
        Err(error) => {
            record_failure(&api, origin, METHOD, "", &error);
            Ok(redirect(request.return_url(""), cookie(&api).clear()))
        }
    }
}

async fn callback(
    State(api): State<Arc<AdminApi>>,
    Extension(origin): Extension<Origin>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    admit(&api, origin, METHOD).await?;
    let Some((request, pending)) = cookie(&api).get::<(SignOnRequest, PendingSignOn)>(&headers, api.node.clock.now())
    else {
        let reason = "this browser has no sign-on in progress: it has expired, or began under another host name";
        LoginFailure::new(METHOD, ReasonCode::InvalidToken, reason).record(&api, origin);
        return Err(Problem::new(ProblemKind::Malformed, reason));
    };
    let query = uri.query().unwrap_or_default();
    let finished = api
        .authenticator
        .finish_sign_on(&request.provider, pending, query)
        .await;
    let actor = finished.as_ref().map(|identity| identity.id().to_string());
    let actor = actor.unwrap_or_default();
    let admitted = finished.and_then(|identity| {
        api.authenticator
            .admit_administrator(identity.clone())
            .map(|_| identity)
    });
    let grant = match admitted {
        Ok(identity) => {
            let grant = Grant {
                identity,
                session: argosy_crypto::random().map_err(internal)?,
                challenge: request.challenge,
                expires_at: UnixMillis(
                    api.node
                        .clock
                        .now()
                        .0
                        .saturating_add(limits::GRANT_LIFETIME.signed_millis()),
                ),
            };
            session::seal(&api, GRANT_PURPOSE, &grant)?
        }
        Err(error) => {
            record_failure(&api, origin, METHOD, &actor, &error);
            String::new()
        }
    };
    Ok(redirect(request.return_url(&grant), cookie(&api).clear()))
}
