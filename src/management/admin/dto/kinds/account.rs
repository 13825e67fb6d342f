//! Parses the credentials of an account: its password, SSH keys and tokens.

use argosy_api::kinds::account::{
    Input, KeyInput, KeyOutput, Output, PasswordHistory, ShortForm, TokenFields, TokenInput,
};
use argosy_api::kinds::{TokenHash, Update};
use argosy_api::{Problem, field};
use argosy_auth::password_formats::imported_algorithm;
use argosy_auth::password_policy;
use argosy_crypto::keys::{SshKeyError, line_fingerprint, parse_user_key};
use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::limits::MAX_TEXT_BYTES;
use argosy_model::catalog::{
    Account, AccountToken, AuthorizedKey, Kind, Mount, MountFields, PasswordState, TokenScope, inherit,
};
use argosy_model::ids::Name;
use argosy_util::error::Message;
use serde_json::json;

use crate::dto::credentials::Password;
use crate::dto::{Credential, CustomFilter, Export, Extension, Request};
use crate::request::list_query::FilterType;

impl Extension for Account {
    const FILTERS: &'static [CustomFilter<Self>] = &[
        ("description", FilterType::Text, |account, part| {
            contains(&account.description, part)
        }),
        ("email", FilterType::Text, |account, part| {
            account.email.as_ref().is_some_and(|email| contains(email, part))
        }),
        ("has_partner", FilterType::Bool, |account, wanted| {
            account.partner.is_some() == (wanted == "true")
        }),
    ];

    fn build(input: Input, request: &mut Request<'_>) -> Result<Self, Problem> {
        let has_default_folder = request.fields[field!(Account, home)][field!(MountFields, folder)].is_null();
        let default_folder = default_folder(request);
        if let Some(home) = request
            .fields
            .get_mut(field!(Account, home))
            .and_then(|home| home.as_object_mut())
        {
            home.entry(field!(MountFields, folder)).or_insert(default_folder.into());
        }
        let mut account: Self = request.parse()?;
        let context = request.context;
        let current = context.view.accounts.get(&request.key.name);
        let current = current.as_ref().map(|object| &object.spec);
        if has_default_folder {
            check_default_folder(&account, current, request)?;
        }
        account.keys = parse_keys(input.keys, current, request)?;
        account.self_added_keys = current
            .map(|current| current.self_added_keys.clone())
            .unwrap_or_default();
        account.prune_self_added();
        request.uses_current |= !account.self_added_keys.is_empty();
        account.tokens = parse_tokens(input.tokens, current, request)?;
        account.temporary_credentials = current
            .map(|current| current.temporary_credentials.clone())
            .unwrap_or_default();
        // An invitation that went to another address must no longer work.
        let same_owner = current.filter(|current| current.email == account.email);
        account.invitation = same_owner.and_then(|current| current.invitation.clone());
        request.uses_current |= !account.temporary_credentials.is_empty() || account.invitation.is_some();

        let password = request.password(input.password, input.password_hash)?;
        if let Password::New(text) = &password {
            check_policy(text, &account, request)?;
        }
        let is_import = matches!(password, Password::Replace(Some(_)));
        let previous = current.and_then(|current| current.password.as_ref());
        account.password = request.password_hash(password, previous)?;
        let mut state = current
            .map(|current| current.password_state.clone())
            .unwrap_or_default();
        if account.password.as_ref() != previous {
            // The holder of an earlier invitation must not be able to replace the new password.
            account.invitation = None;
            state = state.after_change(
                previous,
                context.now,
                inherit::password_rules(context.view, &account).history_count,
            );
            state.restored_at = is_import.then_some(context.now);
            if account.password.is_none() {
                state.changed_at = None;
            }
        }
        if let Some(history) = input.password_state {
            import_history(history, &mut state, request)?;
        }
        state.must_change = input.password_must_change.unwrap_or(state.must_change);
        account.password_state = state;

        if let Some(current) = current
            && account.ends_password_of(current)
            && input.keep_credentials != Some(true)
        {
            account.revoke_created(current);
        }

        Ok(account)
    }

    fn output(&self) -> Output {
        let key = |key: &AuthorizedKey| KeyOutput {
            fingerprint: line_fingerprint(&key.key),
            key: key.clone(),
        };
        let token = |token: &AccountToken| TokenFields {
            name: token.name.clone(),
            scope: token.scope.access,
            folder: token.scope.folder.clone(),
            created_at: Some(token.created_at),
            expires_at: token.expires_at,
        };

        Output {
            password_set: self.password.is_some(),
            password_imported: self
                .password
                .as_ref()
                .and_then(|hash| imported_algorithm(&hash.0))
                .map(str::to_owned),
            password_must_change: self.password_state.must_change,
            password_changed_at: self.password_state.changed_at,
            keys: self.keys.iter().map(key).collect(),
            tokens: self.tokens.iter().map(token).collect(),
            temporary_credentials: self.temporary_credentials.iter().map(Into::into).collect(),
            invitation_expires_at: self.invitation.as_ref().map(|invitation| invitation.expires_at),
        }
    }

    fn export(&self, export: &mut Export) {
        export.password(self.password.as_ref());
        let state = &self.password_state;
        if let (true, Some(spec)) = (export.with_credentials, &mut export.spec) {
            spec[field!(Account, password_state)] =
                json!({ "changed_at": state.changed_at, "previous_hashes": state.previous_hashes });
            for (index, token) in self.tokens.iter().enumerate() {
                spec[field!(Account, tokens)][index][field!(AccountToken, secret_hash)] =
                    hex::encode(token.secret_hash).into();
            }
            return;
        }
        export.remove(field!(Input, tokens));
        if !self.tokens.is_empty() {
            export.omitted.push("tokens".to_owned());
        }
        if !state.must_change {
            export.remove(field!(Input, password_must_change));
        }
    }

    fn credentials(&self) -> Option<Vec<Credential<'_>>> {
        Some(vec![("password", self.password.as_ref().map(|hash| hash.0.as_bytes()))])
    }
}

/// Returns `/NAME`, within the first folder that the account's tenant has on the storage of its home.
fn default_folder(request: &Request<'_>) -> String {
    let fields = &request.fields;
    let view = request.context.view;
    let name = |value: &serde_json::Value| Name::parse(value.as_str()?).ok();

    let tenant = name(&fields[field!(Account, tenant)]);
    let storage = name(&fields[field!(Account, home)][field!(MountFields, storage)]);
    let base = storage.map(|storage| view.default_base(tenant.as_ref(), &storage));

    let base = base.unwrap_or_default().to_string();
    format!("{}/{}", base.trim_end_matches('/'), request.key.name)
}

/// Returns whether `text` contains `part`, ignoring case.
fn contains(text: &str, part: &str) -> bool {
    text.to_lowercase().contains(&part.to_lowercase())
}

/// Rejects a home that is another account's only because of this account's name.
fn check_default_folder(account: &Account, current: Option<&Account>, request: &Request<'_>) -> Result<(), Problem> {
    let view = request.context.view;
    let Some(home) = account.home.as_ref().map(Mount::location) else {
        return Ok(());
    };

    if let Some(reason) = argosy_model::path::windows::ambiguity(request.key.name.as_str().as_bytes())
        && current.is_none()
    {
        let reason = Message::hinted(
            format!("is missing, and the account's name {reason}, which is unsafe on Windows"),
            "name a folder",
        );
        return Err(request.invalid("home.folder", reason));
    }

    let known = current.and_then(|current| current.home.as_ref());
    if known.is_some_and(|known| view.place(&known.location()) == view.place(&home)) {
        return Ok(());
    }

    let mut others = view.folder_users(&home, &[Relation::Same], &[Role::Home]);
    let Some(other) = others.find(|other| other.key.kind == Kind::Account) else {
        return Ok(());
    };

    let reason = Message::hinted(
        format!("is missing, and its default is the home of {}", other.key),
        "name a folder",
    );
    Err(request.invalid("home.folder", reason))
}

/// Checks `password` against the policy. It is not compared with the account's current and earlier passwords, because
/// the response would confirm a guess.
fn check_policy(password: &str, account: &Account, request: &Request<'_>) -> Result<(), Problem> {
    let policy = inherit::password_rules(request.context.view, account);
    let violations = password_policy::violations(&policy, password, request.key.name.as_str());
    if !violations.is_empty() {
        return Err(request.invalid("password", violations.join("; it ")));
    }
    Ok(())
}

fn import_history(history: PasswordHistory, state: &mut PasswordState, request: &Request<'_>) -> Result<(), Problem> {
    request.require_owner("password_state", "the hashes of previous passwords")?;
    let parse = |(index, hash): (usize, &String)| {
        argosy_auth::import_hash(hash)
            .map_err(|error| request.invalid(&format!("password_state.previous_hashes[{index}]"), error))
    };
    state.previous_hashes = history
        .previous_hashes
        .iter()
        .enumerate()
        .map(parse)
        .collect::<Result<_, _>>()?;
    state.changed_at = history.changed_at;
    Ok(())
}

fn parse_keys(
    input: Vec<ShortForm<KeyInput>>,
    current: Option<&Account>,
    request: &Request<'_>,
) -> Result<Vec<AuthorizedKey>, Problem> {
    let mut keys: Vec<AuthorizedKey> = Vec::new();

    for (index, item) in input.into_iter().enumerate() {
        let invalid = |field: &str, reason: &str| request.invalid(&format!("keys[{index}]{field}"), reason);
        let (line, comment, expires_at) = match item {
            ShortForm::Short(line) => (line, None, None),
            ShortForm::Full(item) => (item.key, item.comment, item.expires_at),
        };

        let parsed = match parse_user_key(&line, false) {
            Err(SshKeyError::Dsa) if accepts_dsa(&line, current, request) => parse_user_key(&line, true),
            parsed => parsed,
        };
        let (key, comment_in_line) = parsed.map_err(|error| {
            request.invalid(
                &format!("keys[{index}].key"),
                Message::caused("is not acceptable", &error),
            )
        })?;

        let comment = comment.unwrap_or(comment_in_line);
        if comment.len() > MAX_TEXT_BYTES {
            let reason = format!("has {} bytes, over the limit of {MAX_TEXT_BYTES}", comment.len());
            return Err(invalid(".comment", &reason));
        }
        if comment.contains(char::is_control) {
            return Err(invalid(".comment", "contains a control character"));
        }

        if keys.iter().any(|earlier| earlier.key == key) {
            return Err(invalid("", "is already in the list"));
        }

        keys.push(AuthorizedKey {
            key,
            comment,
            expires_at,
        });
    }

    Ok(keys)
}

/// A DSA key is accepted if a service allows DSA, or if the account already has it. In the second case it authenticates
/// no one, but must not block other changes to the account.
fn accepts_dsa(line: &str, current: Option<&Account>, request: &Request<'_>) -> bool {
    let context = request.context;
    let by_service = || {
        context
            .view
            .services
            .values()
            .any(|service| service.spec.ssh.legacy_dsa)
    };
    let has = |key: &str| current.is_some_and(|account| account.keys.iter().any(|known| known.key == key));
    context.legacy_dsa || by_service() || parse_user_key(line, true).is_ok_and(|(key, _)| has(&key))
}

fn parse_tokens(
    input: Update<Vec<ShortForm<TokenInput>>>,
    current: Option<&Account>,
    request: &mut Request<'_>,
) -> Result<Vec<AccountToken>, Problem> {
    let current = current.map(|account| &*account.tokens).unwrap_or_default();
    let input = match input {
        Update::Keep => {
            request.uses_current = true;
            return Ok(current.to_vec());
        }
        Update::Clear => Vec::new(),
        Update::Set(input) => input,
    };

    let mut tokens: Vec<AccountToken> = Vec::new();
    for (index, item) in input.into_iter().enumerate() {
        let field = format!("tokens[{index}]");
        let existing = |name: &str| {
            let reason = Message::hinted(
                "is not a token of this account",
                "only the account itself can create tokens",
            );
            let found = current.iter().find(|token| token.name.as_str() == name);
            found.cloned().ok_or_else(|| request.invalid(&field, reason))
        };

        let token = match item {
            ShortForm::Short(name) => existing(&name)?,
            ShortForm::Full(TokenInput { token, secret_hash }) => match secret_hash {
                None => existing(token.name.as_str())?,
                Some(TokenHash(secret_hash)) => {
                    request.require_owner(&format!("{field}.secret_hash"), "a token")?;
                    let existing = current.iter().find(|existing| existing.secret_hash == secret_hash);
                    AccountToken {
                        totp: existing.and_then(|existing| existing.totp),
                        name: token.name,
                        secret_hash,
                        scope: TokenScope {
                            access: token.scope,
                            folder: token.folder,
                        },
                        created_at: token.created_at.unwrap_or(request.context.now),
                        expires_at: token.expires_at,
                    }
                }
            },
        };

        if tokens.iter().any(|earlier| earlier.name == token.name) {
            return Err(request.invalid("tokens", format!("lists the token `{}` twice", token.name)));
        }

        request.uses_current |= current.contains(&token);
        tokens.push(token);
    }

    Ok(tokens)
}
