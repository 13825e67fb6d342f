//! `/api/v1/accounts/NAME/temporary-credentials`: creates, lists and deletes short-lived passwords and keys.

use std::sync::Arc;

use argosy_api::accounts::{CredentialSummary, CredentialType};
use argosy_api::kinds::schema;
use argosy_cluster::RequestId;
use argosy_crypto::host_key::HostKeyAlgorithm;
use argosy_model::catalog::limits::{MAX_TEMPORARY_CREDENTIALS, MAX_TEMPORARY_LIFETIME};
use argosy_model::catalog::{
    Account, Kind, Object, ObjectKey, Precondition, Spec, TemporaryCredential, TokenAccess, TokenScope, Transaction,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use axum::Extension;
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::{delete, get, post};
use http::StatusCode;
use serde_json::{Map, Value, json};

use super::Route;
use crate::changes::propose::{self, RequestFingerprint};
use crate::changes::retry::Retries;
use crate::dto::fields::FieldReader;
use crate::openapi::{OperationDoc, array_schema, object_schema, schema_ref, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{self, PathSegment, QueryParams, ReadQuery, WriteQuery};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

const PATH: &str = "/api/v1/accounts/{name}/temporary-credentials";

/// Returns the routes for temporary credentials.
pub fn routes() -> Vec<Route> {
    let time = json!({ "type": "string", "format": "date-time" });
    let types = json!({ "type": "string", "enum": ["password", "key", "password+key"] });
    let scope = json!({ "type": "string", "enum": TokenAccess::ALL.map(TokenAccess::as_str) });
    let text = json!({ "type": ["string", "null"] });
    let summary = object_schema(&[
        ("name", schema::name()),
        ("type", types.clone()),
        ("fingerprint", text.clone()),
        ("scope", scope.clone()),
        ("folder", type_schema("string")),
        ("created_at", time.clone()),
        ("expires_at", time.clone()),
    ]);
    let fields = [
        (
            "name",
            schema::name(),
            "A name for lists and events. The default is a random one.".to_owned(),
        ),
        (
            "expires_at",
            time,
            format!("The expiry, at most {MAX_TEMPORARY_LIFETIME} from now."),
        ),
        (
            "type",
            types,
            "The default is `key` if `public_key` is given, and otherwise `password`.".to_owned(),
        ),
        (
            "public_key",
            type_schema("string"),
            "An SSH public key. By default a key pair is generated.".to_owned(),
        ),
        (
            "scope",
            scope,
            "The operations allowed, within the account's permissions. The default is `all`.".to_owned(),
        ),
        (
            "folder",
            type_schema("string"),
            "The only folder in which the credential works.".to_owned(),
        ),
    ];
    let fields = fields.map(|(name, mut schema, description)| {
        schema["description"] = description.into();
        (name.to_owned(), schema)
    });
    let mut body = schema::object(Map::from_iter(fields));
    body["required"] = json!(["expires_at"]);
    let mut created = object_schema(&[
        ("revision", type_schema("integer")),
        ("request", type_schema("string")),
        ("credential", summary.clone()),
        ("password", text.clone()),
        ("private_key", text),
    ]);
    created["properties"]["enforced"] = type_schema("object");
    let write_doc = |summary: &str, response| {
        let wait = json!({ "type": "string", "enum": ["enforced"] });
        OperationDoc::new(summary, response)
            .query("wait", wait, "Respond only after every member has enforced the change.")
            .query("timeout", type_schema("string"), "How long to wait. Requires `wait`.")
    };
    let listed = object_schema(&[("credentials", array_schema(summary))]);
    vec![
        Route::new(
            "GET",
            PATH,
            get(list),
            OperationDoc::new("List an account's temporary credentials", listed),
        ),
        Route::new(
            "POST",
            PATH,
            post(create),
            write_doc(
                "Create a temporary credential; its secrets are returned only once",
                created,
            )
            .body(body),
        ),
        Route::new(
            "DELETE",
            format!("{PATH}/{{id}}"),
            delete(remove),
            write_doc(
                "Delete a temporary credential and close its sessions",
                schema_ref("Changed"),
            ),
        ),
    ]
}

async fn list(State(api): State<Arc<AdminApi>>, segment: PathSegment) -> Result<Response, Problem> {
    let account = read_account(&api, &segment.name()?).await?;
    let credentials: Vec<_> = account
        .spec
        .temporary_credentials
        .iter()
        .map(CredentialSummary::from)
        .collect();
    Ok(propose::json_response(
        StatusCode::OK,
        &json!({ "credentials": credentials }),
    ))
}

async fn create(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    QueryParams(options): QueryParams<WriteQuery>,
    body: Body,
) -> Result<Response, Problem> {
    let (name, now) = (segment.name()?, api.node.clock.now());
    let (new, secrets) = generate(query::parse_json(&query::read_body(body).await?)?, now)?;
    let add = |account: &mut Account| {
        let existing = &mut account.temporary_credentials;
        existing.retain(|credential| credential.expires_at > now);
        if existing.iter().any(|credential| credential.name == new.name) {
            return Err(Problem::invalid(
                "name",
                "is already used by a temporary credential of this account",
            ));
        }
        let keys = existing.iter().filter_map(|credential| credential.key.as_ref());
        if keys
            .chain(account.keys.iter().map(|key| &key.key))
            .any(|key| Some(key) == new.key.as_ref())
        {
            return Err(Problem::invalid("public_key", "already authenticates this account"));
        }
        if existing.len() >= MAX_TEMPORARY_CREDENTIALS {
            let detail =
                format!("the account has the maximum of {MAX_TEMPORARY_CREDENTIALS} temporary credentials; delete one");
            return Err(Problem::new(ProblemKind::Invalid, detail));
        }
        existing.push(new.clone());
        Ok(())
    };
    update(&api, &caller, name, &options, secrets, add).await
}

/// Returns the credential that `body` requests, and the members of the response that reveal it.
fn generate(body: Value, now: UnixMillis) -> Result<(TemporaryCredential, Map<String, Value>), Problem> {
    let mut fields = FieldReader::new(body, "")?;
    let name: Option<Name> = fields.take("name")?;
    let expires_at: UnixMillis = fields.require("expires_at")?;
    let credential_type: Option<CredentialType> = fields.take("type")?;
    let public_key: Option<String> = fields.take("public_key")?;
    let scope = TokenScope {
        access: fields.take("scope")?.unwrap_or_default(),
        folder: fields.take("folder")?.unwrap_or_default(),
    };
    fields.finish()?;
    if !(1..=MAX_TEMPORARY_LIFETIME.signed_millis()).contains(&expires_at.0.saturating_sub(now.0)) {
        let reason = format!("must be in the future, and at most {MAX_TEMPORARY_LIFETIME} from now");
        return Err(Problem::invalid("expires_at", reason));
    }
    let default_type = if public_key.is_some() {
        CredentialType::Key
    } else {
        CredentialType::Password
    };
    let credential_type = credential_type.unwrap_or(default_type);
    let (key, private_key) = match (credential_type, public_key) {
        (CredentialType::Password, None) => (None, None),
        (CredentialType::Password, Some(_)) => {
            return Err(Problem::invalid(
                "public_key",
                "requires the type `key` or `password+key`",
            ));
        }
        (_, Some(text)) => {
            let parsed = argosy_crypto::keys::parse_user_key(&text, false);
            let (key, _) =
                parsed.map_err(|error| Problem::invalid("public_key", format!("is not acceptable: {error}")))?;
            (Some(key), None)
        }
        (_, None) => {
            let pair = argosy_crypto::host_key::generate_host_key(HostKeyAlgorithm::Ed25519).map_err(internal)?;
            (Some(pair.public), Some(pair.private.to_string()))
        }
    };
    let password = (credential_type != CredentialType::Key).then(argosy_auth::temporary::new_password);
    let password = password.transpose().map_err(internal)?;
    let name = match name {
        Some(name) => name,
        None => Name::parse(&format!(
            "temp-{}",
            hex::encode(argosy_crypto::random::<4>().map_err(internal)?)
        ))
        .map_err(internal)?,
    };
    let credential = TemporaryCredential {
        name,
        password_digest: password
            .as_ref()
            .map(|password| hex::encode(argosy_crypto::sha256(password.as_bytes()))),
        key,
        scope,
        created_at: now,
        expires_at,
    };
    let secrets = Map::from_iter([
        ("credential".to_owned(), json!(CredentialSummary::from(&credential))),
        (
            "password".to_owned(),
            json!(password.as_ref().map(|password| password.as_str())),
        ),
        ("private_key".to_owned(), json!(private_key)),
    ]);
    Ok((credential, secrets))
}

async fn remove(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    path: Result<Path<(String, String)>, PathRejection>,
    QueryParams(options): QueryParams<WriteQuery>,
) -> Result<Response, Problem> {
    let malformed = |_| Problem::new(ProblemKind::Malformed, "the path is not percent-encoded UTF-8");
    let Path((account, name)) = path.map_err(malformed)?;
    let (account, name) = (PathSegment(account).name()?, PathSegment(name).name()?);
    let delete = |account: &mut Account| {
        let credentials = &mut account.temporary_credentials;
        let index = credentials.iter().position(|credential| credential.name == name);
        let missing = || {
            Problem::new(
                ProblemKind::NotFound,
                format!("the account has no temporary credential `{name}`"),
            )
        };
        credentials.remove(index.ok_or_else(missing)?);
        Ok(())
    };
    update(&api, &caller, account, &options, Map::new(), delete).await
}

/// Applies `edit` to an account, retrying after a concurrent change, and responds with the members of `extra`.
pub(super) async fn update(
    api: &Arc<AdminApi>,
    caller: &Caller,
    name: Name,
    options: &WriteQuery,
    extra: Map<String, Value>,
    edit: impl Fn(&mut Account) -> Result<(), Problem>,
) -> Result<Response, Problem> {
    // The client's request ID is not used, because a repeated request would reveal secrets that were never stored.
    let id = RequestId(argosy_crypto::random().map_err(internal)?);
    let request = RequestFingerprint::new(api, id, caller, &[]).await?;
    let mut retries = Retries::new(request, options.wait()?, None, limits::MAX_PATCH_ATTEMPTS);
    loop {
        let account = read_account(api, &name).await?;
        let mut spec = account.spec.clone();
        edit(&mut spec)?;
        let key = ObjectKey {
            kind: Kind::Account,
            name: name.clone(),
        };
        let transaction = Transaction {
            expected: vec![(key, Precondition::Revision(account.revision))],
            puts: vec![(name.clone(), Spec::Account(spec))],
            ..Transaction::default()
        };
        if let Some(response) = retries
            .attempt_with(api, caller, transaction, Vec::new(), extra.clone())
            .await
        {
            return response;
        }
    }
}

pub(super) async fn read_account(api: &AdminApi, name: &Name) -> Result<Arc<Object<Account>>, Problem> {
    let view = query::read_view(api, &ReadQuery::default()).await?;
    let missing = || Problem::new(ProblemKind::NotFound, format!("account `{name}` does not exist"));
    view.accounts.get(name).ok_or_else(missing)
}

fn internal(error: impl ToString) -> Problem {
    Problem::new(ProblemKind::Internal, error.to_string())
}
