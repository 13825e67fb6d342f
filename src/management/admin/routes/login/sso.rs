//! Single sign-on for the console, and for the CLI, which listens on a loopback port of the browser's machine (RFC 8252).
//!
//! The callback yields a grant, not a session. The grant is sent only to the console or the loopback address, and is
//! redeemed only with the verifier whose hash started the sign-on.
//! The sender of a phishing link has the verifier but not the grant.

use std::num::NonZeroU16;

use argosy_api::login::{BeginSignOn, CompleteSignOn, ListLoginProviders, LoginProvider, LoginProviders};
use argosy_api::{Operation, Problem, ProblemCode};
use argosy_auth::AuthError;
use argosy_auth::administrators::has_administrators;
use argosy_auth::provider::PendingSignOn;
use argosy_events::ReasonCode;
use argosy_model::catalog::{AdminUser, Denial, ProviderSource};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::ExternalIdentity;
use argosy_model::ids::Name;
use argosy_net::http::sign_on::SignOnCookie;
use argosy_net::sealed;
use argosy_util::crypto::{random, sha256};
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use serde::{Deserialize, Serialize};

use super::{admit, record_failure};
use crate::request::dispatch::{Call, raw_route, route};
use crate::routes::Route;
use crate::security::authn::{LoginFailure, Origin};
use crate::security::session;
use crate::{AdminApi, limits};

const GRANT_PURPOSE: &str = "administrator sign-on grant";
const METHOD: &str = "sso";

pub(super) fn routes() -> Vec<Route> {
    vec![route(list_providers), raw_route(begin), raw_route(callback)]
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
    /// The user's cutoff when the grant was issued. A sign-out that raises it also ends the grant.
    cutoff: Option<UnixMillis>,
    #[serde(with = "hex")]
    challenge: [u8; 32],
    expires_at: UnixMillis,
}

/// Opens a grant, unless it is forged, has expired or belongs to another verifier.
pub(super) fn redeem(api: &AdminApi, grant: &str, verifier: &str) -> Option<Grant> {
    let grant: Grant = sealed::open(&api.secret, GRANT_PURPOSE, grant)?;
    if cutoff(api, &grant.identity) > grant.cutoff {
        return None;
    }
    (api.node.clock.now() < grant.expires_at && sha256(verifier.as_bytes()) == grant.challenge).then_some(grant)
}

fn cutoff(api: &AdminApi, identity: &ExternalIdentity) -> Option<UnixMillis> {
    AdminUser::External(Box::new(identity.clone())).signed_out_until(&api.node.view())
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

async fn list_providers(call: Call<Origin>, _: ListLoginProviders) -> Result<LoginProviders, Problem> {
    let mut providers = Vec::new();
    for (name, provider) in call.node.view().identity_providers.iter() {
        if let ProviderSource::Oidc(oidc) = &provider.spec.source
            && has_administrators(&provider.spec)
        {
            providers.push(LoginProvider {
                name: name.clone(),
                display_name: oidc.display_name.clone().unwrap_or_else(|| name.to_string()),
            });
        }
    }
    let organization = call.node.view().settings().organization;
    Ok(LoginProviders {
        providers,
        organization,
    })
}

async fn begin(call: Call<Origin>, BeginSignOn { sign_on }: BeginSignOn) -> Result<Response, Problem> {
    let api = call.api;
    let origin = call.caller;
    let uri = call.head.uri;
    let headers = call.head.headers;

    let challenge = hex::FromHex::from_hex(sign_on.challenge);
    let request = SignOnRequest {
        provider: sign_on.provider,
        port: sign_on.port,
        challenge: challenge.map_err(|_| Problem::malformed("`challenge` must have 64 hexadecimal digits"))?,
    };

    admit(&api, origin, METHOD).await?;

    // The host need not be trusted, because a provider accepts only registered redirect URIs.
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host = uri.authority().map(http::uri::Authority::as_str).or(host);
    let host = host.ok_or_else(|| Problem::malformed("the request has no `Host` header"))?;

    let provider = api.node.view().identity_providers.get(&request.provider).cloned();
    let begun = if provider.is_some_and(|provider| has_administrators(&provider.spec)) {
        let callback = format!("https://{host}{}", CompleteSignOn::declaration().path);
        api.authenticator.begin_sign_on(&request.provider, &callback).await
    } else {
        Err(AuthError::NotAdministrator(Denial::NoAdminRole))
    };

    match begun {
        Ok((url, pending)) => {
            let state = cookie(&api).set(&(&request, pending), api.node.clock.now());
            let state = state.map_err(|error| Problem::new(ProblemCode::Unavailable, error))?;
            Ok(redirect(url, state))
        }
        Err(error) => {
            record_failure(&api, origin, METHOD, "", &error);
            Ok(redirect(request.return_url(""), cookie(&api).clear()))
        }
    }
}

async fn callback(call: Call<Origin>, _: CompleteSignOn) -> Result<Response, Problem> {
    let api = call.api;
    let origin = call.caller;
    let uri = call.head.uri;
    let headers = call.head.headers;

    admit(&api, origin, METHOD).await?;
    let Some((request, pending)) = cookie(&api).get::<(SignOnRequest, PendingSignOn)>(&headers, api.node.clock.now())
    else {
        let reason = "this browser has no sign-on in progress: it has expired, or began under another host name";
        LoginFailure::new(METHOD, ReasonCode::InvalidToken, reason).record(&api, origin);
        return Err(Problem::malformed(reason));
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
                cutoff: cutoff(&api, &identity),
                identity,
                session: random().map_err(Problem::internal)?,
                challenge: request.challenge,
                expires_at: api.node.clock.now() + limits::GRANT_LIFETIME.0,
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
