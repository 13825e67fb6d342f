//! `/api/v1/accounts/NAME/temporary-credentials`: creates, lists and deletes short-lived passwords and keys.

use argosy_api::accounts::{
    CreateTemporaryCredential, CredentialOptions, CredentialType, Credentials, DeleteTemporaryCredential,
    ListTemporaryCredentials, NewCredential,
};
use argosy_api::changes::Changed;
use argosy_api::options::WriteOptions;
use argosy_api::{Problem, ProblemCode};
use argosy_cluster::RequestId;
use argosy_crypto::host_key::HostKeyAlgorithm;
use argosy_model::catalog::limits::{MAX_TEMPORARY_CREDENTIALS, MAX_TEMPORARY_LIFETIME};
use argosy_model::catalog::{
    Account, Kind, ObjectKey, Precondition, Spec, TemporaryCredential, TokenScope, Transaction,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::crypto::{random, sha256};
use argosy_util::error::Message;

use crate::changes::propose::RequestFingerprint;
use crate::changes::retry::Retries;
use crate::dto::Secrecy;
use crate::limits;
use crate::request::dispatch::{Call, Route, change_route, route};
use crate::request::options;
use crate::request::options::{current_view, find_account};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(list),
        change_route(create).optimistic(),
        change_route(remove).optimistic(),
    ]
}

async fn list(call: Call, request: ListTemporaryCredentials) -> Result<Credentials, Problem> {
    let account = find_account(&*current_view(&call).await?, &request.name)?;
    let credentials = account.spec.temporary_credentials.iter().map(Into::into).collect();
    Ok(Credentials { credentials })
}

async fn create(call: Call, request: CreateTemporaryCredential) -> Result<Changed<NewCredential>, Problem> {
    let now = call.node.clock.now();
    let (new, secrets) = generate(request.options, now)?;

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
            let detail = format!("the account has the maximum of {MAX_TEMPORARY_CREDENTIALS} temporary credentials");
            return Err(Problem::new(ProblemCode::Invalid, detail).with_hint("delete one"));
        }

        existing.push(new.clone());
        Ok(())
    };

    let changed = update(&call, &request.name, &request.write, &add)
        .await
        .map_err(|problem| {
            problem
                .with_pending_secret("password", secrets.password.as_deref())
                .with_pending_secret("private_key", secrets.private_key.as_deref())
        })?;
    Ok(changed.with(secrets))
}

/// Returns the credential that `options` describe, and its secrets.
fn generate(options: CredentialOptions, now: UnixMillis) -> Result<(TemporaryCredential, NewCredential), Problem> {
    let expires_at = options.expires_at;
    let public_key = options.public_key;
    let scope = TokenScope {
        access: options.scope.unwrap_or_default(),
        folder: options.folder.unwrap_or_default(),
    };

    if !(1..=MAX_TEMPORARY_LIFETIME.signed_millis()).contains(&expires_at.0.saturating_sub(now.0)) {
        let reason = format!("must be in the future, and at most {MAX_TEMPORARY_LIFETIME} from now");
        return Err(Problem::invalid("expires_at", reason));
    }

    let default_type = if public_key.is_some() {
        CredentialType::Key
    } else {
        CredentialType::Password
    };
    let credential_type = options.credential_type.unwrap_or(default_type);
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
                parsed.map_err(|error| Problem::invalid("public_key", Message::caused("is not acceptable", &error)))?;
            (Some(key), None)
        }
        (_, None) => {
            let pair =
                argosy_crypto::host_key::generate_host_key(HostKeyAlgorithm::Ed25519).map_err(Problem::internal)?;
            (Some(pair.public), Some(pair.private.to_string()))
        }
    };

    let password = (credential_type != CredentialType::Key).then(argosy_auth::temporary::new_password);
    let password = password.transpose().map_err(Problem::internal)?;

    let name = match options.name {
        Some(name) => name,
        None => Name::parse(&format!(
            "temp-{}",
            hex::encode(random::<4>().map_err(Problem::internal)?)
        ))
        .map_err(Problem::internal)?,
    };

    let credential = TemporaryCredential {
        name,
        password_digest: password
            .as_ref()
            .map(|password| hex::encode(sha256(password.as_bytes()))),
        key,
        scope,
        created_at: now,
        expires_at,
    };
    let secrets = NewCredential {
        credential: (&credential).into(),
        password: password.map(|password| password.to_string()),
        private_key,
    };

    Ok((credential, secrets))
}

async fn remove(call: Call, request: DeleteTemporaryCredential) -> Result<Changed, Problem> {
    let DeleteTemporaryCredential { name, id, write } = request;
    let delete = |account: &mut Account| {
        let credentials = &mut account.temporary_credentials;
        let index = credentials.iter().position(|credential| credential.name == id);
        let missing = format!("the account has no temporary credential `{id}`");
        credentials.remove(index.ok_or_else(|| Problem::new(ProblemCode::NotFound, missing))?);
        Ok(())
    };
    update(&call, &name, &write, &delete).await
}

/// Applies `edit` to an account, retrying after a concurrent change. The route must be optimistic.
pub(super) async fn update(
    call: &Call,
    name: &Name,
    options: &WriteOptions,
    edit: &(dyn Fn(&mut Account) -> Result<(), Problem> + Sync),
) -> Result<Changed, Problem> {
    // The client's request ID is not used, because a repeated request would reveal secrets that were never stored.
    let id = RequestId(random().map_err(Problem::internal)?);
    let request = RequestFingerprint::new(call, id, &call.caller, &[], Secrecy::Public).await?;
    let mut retries = Retries::new(request, options::wait(options)?, None, limits::MAX_PATCH_ATTEMPTS);

    loop {
        let account = find_account(&call.view(), name)?;
        let kind = Kind::Account;
        let name = name.clone();
        let mut spec = account.spec.clone();
        edit(&mut spec)?;

        let transaction = Transaction {
            puts: vec![(name.clone(), Spec::Account(spec))],
            expected: vec![(ObjectKey { kind, name }, Precondition::Revision(account.revision))],
            ..Transaction::default()
        };
        if let Some(result) = retries.attempt(call, &call.caller, transaction, Vec::new()).await {
            return result;
        }
    }
}
