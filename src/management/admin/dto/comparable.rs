//! The form in which the spec in a file is compared with a stored one.
//!
//! It is the form of a request with every default written out, and with a marker in place of each secret. A marker
//! changes when its secret does, and must never be disclosed.

use std::collections::BTreeMap;

use argosy_api::kinds::schema::is_secret;
use argosy_api::kinds::{account, api_token, input_schema, storage};
use argosy_api::{Problem, field};
use argosy_model::catalog::{Kind, Secret, Spec};
use argosy_model::schema::{member, properties, variant};
use argosy_util::crypto::sha256;
use serde_json::{Map, Value, json};

use super::{endpoint_fields, validate};

/// The only member of a marker. No field, header or object can have this name.
const MARKER: &str = "secret value";
/// The marker of a secret that is not set.
pub const UNSET: &str = "unset";

const PASSWORD: &str = field!(account::Input, password);
const PASSWORD_HASH: &str = field!(account::Input, password_hash);
const PASSWORD_STATE: &str = field!(account::Input, password_state);
const KEEP_CREDENTIALS: &str = field!(account::Input, keep_credentials);
const MUST_CHANGE: &str = field!(account::Input, password_must_change);
const TOKENS: &str = field!(account::Input, tokens);
const GENERATE_KEY: &str = field!(storage::Input, generate_key);

/// Returns the marker of a plaintext.
pub type HashSecret<'a> = &'a dyn Fn(&str) -> Result<String, Problem>;

fn marker(id: &str) -> Value {
    json!({ MARKER: id })
}

/// Returns the content of `value` if it is a marker.
pub fn marker_id(value: &Value) -> Option<&str> {
    value[MARKER].as_str()
}

/// Identifies a value that has no secret that could be guessed.
pub fn digest(value: &Value) -> String {
    hex::encode(&sha256(value.to_string().as_bytes())[..12])
}

/// Returns whether the fields of `kind` together describe one key, and so are compared as a whole.
pub fn is_key(kind: Kind) -> bool {
    kind.is_rotatable() || kind == Kind::Totp
}

/// The spec of one object in a file.
pub struct FileSpec {
    kind: Kind,
    /// As the file has it.
    pub input: Value,
    /// The same with markers.
    concealed: Value,
    /// Identifies the input.
    pub digest: String,
}

impl FileSpec {
    /// Checks `input`, which is at `path` in the request, and hashes its secrets.
    pub fn new(kind: Kind, mut input: Value, path: &str, hash: HashSecret<'_>) -> Result<Self, Problem> {
        validate::check(input_schema(kind), &mut input, path)?;
        let mut concealed = input.clone();
        if !is_key(kind) {
            conceal(kind, &mut concealed, hash)?;
        }
        Ok(Self {
            kind,
            input,
            digest: digest(&concealed),
            concealed,
        })
    }

    /// Clears the secrets that the file no longer has, unless they were replaced since it had them.
    pub fn clear_dropped_secrets(&mut self, applied: &Value, current: &Value) {
        let schema = input_schema(self.kind);
        clear_dropped(schema, &mut self.input, applied, current, &Value::Null);
        clear_dropped(schema, &mut self.concealed, applied, current, &marker(UNSET));
    }

    /// Returns the input without the credentials that [`Self::comparable`] does not need, and that may have been revoked.
    pub fn without_logins(&self) -> Value {
        let mut input = self.input.clone();
        if matches!(self.kind, Kind::Account | Kind::Administrator)
            && let Value::Object(fields) = &mut input
        {
            for name in [PASSWORD, PASSWORD_HASH, PASSWORD_STATE, TOKENS] {
                fields.remove(name);
            }
        }
        input
    }

    /// Returns the comparable form, given the spec that was `built` from the input. It lacks the secrets that the file omits.
    pub fn comparable(&self, built: &Spec) -> Result<Value, Problem> {
        let mut value = self.stored(built)?;
        if !is_key(self.kind) {
            copy_markers(&self.concealed, &mut value);
        }
        if self.kind == Kind::Account {
            value[MUST_CHANGE] = Value::Bool(self.input[MUST_CHANGE] == true);
        }
        Ok(value)
    }

    /// Returns the comparable form of a stored spec of the same object.
    pub fn stored(&self, spec: &Spec) -> Result<Value, Problem> {
        if is_key(self.kind) {
            let is_renewed =
                matches!(spec, Spec::Certificate(stored) if stored.acme.is_some() || stored.self_signed.is_some());
            let keys = if is_renewed {
                Vec::new()
            } else {
                super::credentials(spec)
            };
            let exported = super::export(spec, false).spec;
            return Ok(marker(&digest(&json!([exported, keys]))));
        }

        let mut value = super::export(spec, true).spec.unwrap_or_default();
        let defaults = self.kind.dependent_defaults(&value);
        super::fill_defaults(&mut value, defaults);
        conceal(self.kind, &mut value, &|_| {
            Err(Problem::internal("a stored secret is not sealed"))
        })?;

        if let Spec::Storage(stored) = spec
            && stored.sftp().is_some_and(|sftp| sftp.public_key.is_some())
        {
            value[GENERATE_KEY] = self.input[GENERATE_KEY].clone();
        }

        Ok(with_defaults(input_schema(self.kind), value))
    }

    /// Returns the request that changes the object from `current` to `merged`.
    pub fn request(&self, merged: &Value, current: &Value) -> Value {
        reveal(input_schema(self.kind), merged, current, &self.input)
    }
}

/// Writes `cleared` for each secret that `file` omits, and that is the same in `applied` and `current`.
fn clear_dropped(schema: &Value, file: &mut Value, applied: &Value, current: &Value, cleared: &Value) {
    let schema = variant(schema, file);
    match file {
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                clear_dropped(&schema["items"], item, &applied[index], &current[index], cleared);
            }
        }
        Value::Object(fields) => {
            for (name, field) in properties(schema) {
                let applied = &applied[name];
                let current = &current[name];
                if is_secret(field) {
                    let was_set = marker_id(applied).is_some_and(|id| id != UNSET);
                    let has_hash = name == PASSWORD && fields.get(PASSWORD_HASH).is_some_and(Value::is_string);
                    if was_set && applied == current && !has_hash {
                        fields.entry(name).or_insert_with(|| cleared.clone());
                    }
                } else if let Some(inner) = fields.get_mut(name) {
                    clear_dropped(field, inner, applied, current, cleared);
                } else if field["default"].is_object() {
                    // An omitted struct would keep its secrets.
                    let mut inner = json!({});
                    clear_dropped(field, &mut inner, applied, current, cleared);
                    if inner.as_object().is_some_and(|members| !members.is_empty()) {
                        fields.insert(name.clone(), inner);
                    }
                }
            }
        }
        _ => {}
    }
}

/// Replaces the secrets and hashes in a request or an export with markers.
fn conceal(kind: Kind, spec: &mut Value, hash: HashSecret<'_>) -> Result<(), Problem> {
    let Value::Object(fields) = spec else { return Ok(()) };
    fields.remove(PASSWORD_STATE);
    if let Some(Value::String(stored)) = fields.remove(PASSWORD_HASH) {
        // This digest stays the same when a login replaces an imported hash.
        let id = hex::encode(&argosy_auth::password::digest(&stored)[..12]);
        fields.insert(PASSWORD.to_owned(), marker(&id));
    }
    for name in [TOKENS, field!(api_token::Input, secret_hash)] {
        if let Some(value) = fields.get_mut(name) {
            let is_unset = value.is_null() || value.as_array().is_some_and(Vec::is_empty);
            *value = if is_unset {
                marker(UNSET)
            } else {
                marker(&digest(value))
            };
        }
    }
    conceal_secrets(input_schema(kind), spec, hash)
}

fn conceal_secrets(schema: &Value, value: &mut Value, hash: HashSecret<'_>) -> Result<(), Problem> {
    let schema = variant(schema, value);
    if marker_id(value).is_some() {
        return Ok(());
    }
    if is_secret(schema) {
        *value = match &*value {
            Value::Null => marker(UNSET),
            Value::String(plaintext) => marker(&hash(plaintext)?),
            sealed => marker(&sealed[field!(Secret, version)].to_string()),
        };
    } else if let Value::Array(items) = value {
        for item in items {
            conceal_secrets(&schema["items"], item, hash)?;
        }
    } else if let Value::Object(fields) = value {
        for (name, inner) in fields {
            conceal_secrets(member(schema, name).unwrap_or(&Value::Null), inner, hash)?;
        }
    }
    Ok(())
}

/// Writes out the default values, and removes nulls and read-only fields.
pub fn with_defaults(schema: &Value, value: Value) -> Value {
    let schema = variant(schema, &value);
    match value {
        Value::Array(items) => items
            .into_iter()
            .map(|item| with_defaults(&schema["items"], item))
            .collect(),
        Value::Object(mut fields) if !fields.contains_key(MARKER) => {
            for (name, field) in properties(schema).filter(|(_, field)| !is_secret(field)) {
                fields.entry(name).or_insert_with(|| field["default"].clone());
            }

            let mut complete = Map::new();
            for (name, inner) in fields {
                if let Some(field) = member(schema, &name)
                    && field["readOnly"] != true
                    && !inner.is_null()
                    && (!is_secret(field) || marker_id(&inner).is_some())
                {
                    complete.insert(name, with_defaults(field, inner));
                }
            }
            Value::Object(complete)
        }
        other => other,
    }
}

/// Gives `to` exactly the markers of `from`.
fn copy_markers(from: &Value, to: &mut Value) {
    match to {
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                copy_markers(&from[index], item);
            }
        }
        Value::Object(fields) => {
            fields.retain(|_, inner| marker_id(inner).is_none());
            for (name, inner) in fields.iter_mut() {
                copy_markers(&from[name], inner);
            }
            for (name, inner) in from.as_object().into_iter().flatten() {
                if marker_id(inner).is_some() {
                    fields.insert(name.clone(), inner.clone());
                }
            }
        }
        _ => {}
    }
}

/// Adds each marker of `stored` to `pairs`, with the one at its place in `wanted` if that differs.
pub fn pair_markers(stored: &Value, wanted: &Value, pairs: &mut BTreeMap<String, String>) {
    if let Some(id) = marker_id(stored) {
        let other = marker_id(wanted).filter(|other| *other != id && id != UNSET);
        pairs.extend(other.map(|other| (id.to_owned(), other.to_owned())));
    } else if let Value::Array(items) = stored {
        for (index, item) in items.iter().enumerate() {
            pair_markers(item, &wanted[index], pairs);
        }
    } else if let Value::Object(fields) = stored {
        for (name, inner) in fields {
            pair_markers(inner, &wanted[name], pairs);
        }
    }
}

/// Replaces each marker for which `replace` returns a value.
fn replace_markers(value: &mut Value, replace: &dyn Fn(&str) -> Option<Value>) {
    if let Some(new) = marker_id(value).and_then(replace) {
        *value = new;
    } else if let Value::Array(items) = value {
        items.iter_mut().for_each(|item| replace_markers(item, replace));
    } else if let Value::Object(fields) = value {
        fields.values_mut().for_each(|inner| replace_markers(inner, replace));
    }
}

/// Gives each stored secret that came from a file the marker that it had there. `pairs` is from [`pair_markers`].
pub fn recognize(stored: &mut Value, pairs: &BTreeMap<String, String>) {
    replace_markers(stored, &|id| Some(marker(pairs.get(id)?)));
}

/// Returns `value` with only whether each secret is set.
pub fn redacted(value: &Value) -> Value {
    let mut value = value.clone();
    replace_markers(&mut value, &|id| {
        Some(if id == UNSET { Value::Null } else { json!("(secret)") })
    });
    value
}

/// Returns `merged` without its markers. The secrets that change, or whose receiver changes, are taken from `input`.
fn reveal(schema: &Value, merged: &Value, current: &Value, input: &Value) -> Value {
    let schema = variant(schema, merged);
    match merged {
        Value::Array(items) => {
            // A changed list with secrets is that of the file.
            let current = if merged == current { current } else { &Value::Null };
            let items = items.iter().enumerate();
            items
                .map(|(index, item)| reveal(&schema["items"], item, &current[index], &input[index]))
                .collect()
        }
        Value::Object(fields) => {
            let changes = |name: &str| merged[name] != current[name];
            let mut request = Map::new();
            for (name, inner) in fields {
                if marker_id(inner).is_none() {
                    let field = member(schema, name).unwrap_or(&Value::Null);
                    request.insert(name.clone(), reveal(field, inner, &current[name], &input[name]));
                } else if changes(name) || endpoint_fields(schema, name).into_iter().any(changes) {
                    let related: &[&str] = if name == PASSWORD {
                        &[PASSWORD_HASH, PASSWORD_STATE, KEEP_CREDENTIALS]
                    } else {
                        &[]
                    };
                    for given in related.iter().copied().chain([name.as_str()]) {
                        request.extend(input.get(given).map(|secret| (given.to_owned(), secret.clone())));
                    }
                }
            }
            Value::Object(request)
        }
        other => other.clone(),
    }
}
