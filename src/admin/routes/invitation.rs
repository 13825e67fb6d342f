//! `/api/v1/accounts/NAME/invitation` and `/endpoints`: what a new partner needs to start.

use std::sync::Arc;

use argosy_api::kinds::schema;
use argosy_auth::links::{self, AccountMail};
use argosy_events::{Event, EventOutcome};
use argosy_model::catalog::{Account, CredentialKind, Invitation, Object, View, inherit};
use argosy_model::clock::UnixMillis;
use argosy_model::endpoints;
use argosy_model::units::TimeSpan;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{delete, get, post};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, json};

use super::Route;
use super::temporary_credential::{read_account, update};
use crate::AdminApi;
use crate::changes::propose::json_response;
use crate::dto::fields::FieldReader;
use crate::openapi::{OperationDoc, array_schema, object_schema, schema_ref, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{self, PathSegment, QueryParams, WriteQuery};
use crate::security::authn::Caller;

const PATH: &str = "/api/v1/accounts/{name}/invitation";
const DEFAULT_LIFETIME: TimeSpan = TimeSpan::days(7);
const MAX_LIFETIME: TimeSpan = TimeSpan::days(30);

/// Returns the routes for invitations and connection details.
pub fn routes() -> Vec<Route> {
    let (text, optional) = (type_schema("string"), json!({ "type": ["string", "null"] }));
    let fingerprint = object_schema(&[("label", text.clone()), ("value", text.clone())]);
    let endpoint = object_schema(&[
        ("service", schema::name()),
        ("protocol", text.clone()),
        ("host", text.clone()),
        ("port", type_schema("integer")),
        ("url", text.clone()),
        ("fingerprints", array_schema(fingerprint)),
    ]);
    let listed = object_schema(&[("endpoints", array_schema(endpoint)), ("public_host", optional.clone())]);
    let lifetime = format!("How long the link works: {DEFAULT_LIFETIME} by default, and at most {MAX_LIFETIME}.");
    let send = "Whether to send the link by e-mail if the account has an address and the settings name an SMTP server. \
                The default is true. A link that was not sent is returned in `url`.";
    let body = schema::object(Map::from_iter([
        (
            "lifetime".to_owned(),
            json!({ "type": "string", "description": lifetime }),
        ),
        ("send".to_owned(), json!({ "type": "boolean", "description": send })),
    ]));
    let mut created = object_schema(&[
        ("revision", type_schema("integer")),
        ("request", text.clone()),
        ("expires_at", json!({ "type": "string", "format": "date-time" })),
        ("sent_to", optional.clone()),
        ("url", optional.clone()),
        ("mail_error", optional),
    ]);
    created["properties"]["enforced"] = type_schema("object");
    let write_doc = |summary: &str, response| {
        let wait = json!({ "type": "string", "enum": ["enforced"] });
        OperationDoc::new(summary, response)
            .query("wait", wait, "Respond only after every member has enforced the change.")
            .query("timeout", type_schema("string"), "How long to wait. Requires `wait`.")
    };
    let list_doc = OperationDoc::new("List the addresses and fingerprints of an account's services", listed).query(
        "host",
        text,
        "The host to report if the settings have no `public_host`.",
    );
    let create_doc = write_doc(
        "Create a link at which an account sets a password or adds a key",
        created,
    );
    let revoke_doc = write_doc("Revoke an account's invitation", schema_ref("Changed"));
    vec![
        Route::new(
            "GET",
            "/api/v1/accounts/{name}/endpoints",
            get(list_endpoints),
            list_doc,
        ),
        Route::new("POST", PATH, post(create), create_doc.optional_body(body)),
        Route::new("DELETE", PATH, delete(revoke), revoke_doc),
    ]
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EndpointsQuery {
    host: Option<String>,
}

async fn list_endpoints(
    State(api): State<Arc<AdminApi>>,
    segment: PathSegment,
    QueryParams(query): QueryParams<EndpointsQuery>,
) -> Result<Response, Problem> {
    let name = segment.name()?;
    let account = read_account(&api, &name).await?;
    let view = api.node.view();
    let groups = inherit::group_names(&view, Some(account));
    let endpoints = endpoints::for_account(&view, &name, &groups, query.host.as_deref().unwrap_or("localhost"));
    let body = json!({ "endpoints": endpoints, "public_host": view.settings().public_host });
    Ok(json_response(StatusCode::OK, &body))
}

async fn create(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    QueryParams(options): QueryParams<WriteQuery>,
    body: Body,
) -> Result<Response, Problem> {
    let (name, body) = (segment.name()?, query::read_body(body).await?);
    let body = if body.is_empty() {
        json!({})
    } else {
        query::parse_json(&body)?
    };
    let mut fields = FieldReader::new(body, "")?;
    let lifetime: TimeSpan = fields.take("lifetime")?.unwrap_or(DEFAULT_LIFETIME);
    let send: bool = fields.take("send")?.unwrap_or(true);
    fields.finish()?;
    if lifetime.0.is_zero() || lifetime > MAX_LIFETIME {
        return Err(Problem::invalid(
            "lifetime",
            format!("must be above 0 and at most {MAX_LIFETIME}"),
        ));
    }
    let account = read_account(&api, &name).await?;
    let view = api.node.view();
    let token = links::new_invitation_token(&name);
    let token = token.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
    let url = format!("{}{}?token={token}", web_url(&view, &account)?, links::PATH);
    let expires_at = UnixMillis(api.node.clock.now().0.saturating_add(lifetime.signed_millis()));
    let invite = |current: &mut Account| {
        if current.email != account.spec.email {
            let detail = "the account's e-mail address has just changed; try again";
            return Err(Problem::new(ProblemKind::Invalid, detail));
        }
        let token_hash = argosy_crypto::sha256(token.as_bytes());
        current.invitation = Some(Invitation { token_hash, expires_at });
        Ok(())
    };
    let members = json!({ "expires_at": expires_at, "url": url, "sent_to": null, "mail_error": null });
    let members = members.as_object().cloned().unwrap_or_default();
    let response = update(&api, &caller, name.clone(), &options, members, invite).await?;
    let can_send = send && view.settings().mail.smtp_server.is_some();
    let Some(email) = account.spec.email.clone().filter(|_| can_send) else {
        return Ok(response);
    };

    let mail = AccountMail {
        to: email.clone(),
        subject: "Set up your file transfer account".to_owned(),
        body: format!(
            "The file transfer account \"{name}\" has been created for you.\n\n\
             To set it up and see how to connect, open this link. It works once, until {} UTC.\n\n{url}\n",
            expires_at.to_timestamp().strftime("%F %H:%M")
        ),
    };
    let mut reply = query::parse_json(&query::read_body(response.into_body()).await?)?;
    let outcome = match api.authenticator.send_mail(mail).await {
        Ok(()) => {
            (reply["sent_to"], reply["url"]) = (json!(email), json!(null));
            EventOutcome::Success
        }
        Err(reason) => {
            reply["mail_error"] = json!(reason.text);
            EventOutcome::Failed(reason.code, reason.text)
        }
    };
    api.node.journal.record(Event::InvitationSent {
        account: name,
        email,
        outcome,
    });
    Ok(json_response(StatusCode::OK, &reply))
}

/// Returns the URL of the web client at which `account` can accept an invitation.
fn web_url(view: &View, account: &Arc<Object<Account>>) -> Result<String, Problem> {
    let groups = inherit::group_names(view, Some(account.clone()));
    let may_set = |credential| links::may_set(&account.spec, credential);
    let detail = match endpoints::web_service(view, &account.name, &groups) {
        _ if !account.spec.enabled => "the account is disabled; enable it first",
        _ if !may_set(CredentialKind::Password) && !may_set(CredentialKind::Keys) => {
            "the account may set neither a password nor a key; change its `locked_credentials`"
        }
        None => "an invitation opens in the web client; create an `https` service that allows the account",
        Some(service) => match endpoints::web_url(view, service) {
            Some(url) => return Ok(url),
            None => "a link needs the name by which partners reach the cluster; set `public_host` in the settings",
        },
    };
    Err(Problem::new(ProblemKind::Invalid, detail))
}

async fn revoke(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    QueryParams(options): QueryParams<WriteQuery>,
) -> Result<Response, Problem> {
    let missing = || Problem::new(ProblemKind::NotFound, "the account has no invitation");
    let revoke = |account: &mut Account| account.invitation.take().map(drop).ok_or_else(missing);
    update(&api, &caller, segment.name()?, &options, Map::new(), revoke).await
}
