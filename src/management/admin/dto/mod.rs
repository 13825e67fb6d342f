//! Converts between the JSON of the admin API and the catalog's resources.
//!
//! The conversion is driven by each kind's schema, so most kinds need no code here. A kind whose input needs
//! cryptography (hashing a password, generating a key) or whose output has computed fields adds an [`Extension`].

mod action;
pub(crate) mod comparable;
mod credentials;
mod kinds;
mod rotation;
mod secrecy;
mod secrets;
pub(crate) mod validate;

use std::cell::Cell;
use std::sync::LazyLock;

use argosy_api::kinds::{Extended, input_fields, input_schema};
use argosy_api::{Problem, ProblemCode, objects};
use argosy_model::catalog::{ANY, FieldError, Kind, Object, ObjectKey, Registered, Secret, Spec, TenantSet, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::schema::{is_filter_list, omit_defaults, properties, retain};
use argosy_node::NodeHandle;
use argosy_util::error::{Explain, Message};
use serde::Serialize;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

pub use self::action::Action;
pub use self::rotation::Pinned;
pub use self::secrecy::Secrecy;
pub(crate) use self::secrets::endpoint_fields;
pub use self::secrets::{MovedSecret, moved_secret};
use super::limits;
use super::request::list_query::{FilterType, ListQuery, Page};

/// The context needed to parse a spec.
pub struct ParseContext<'a> {
    /// The current state. Secrets that a request omits are taken from here.
    pub view: &'a View,
    /// Seals secrets.
    pub node: &'a NodeHandle,
    /// The current time.
    pub now: UnixMillis,
    /// The time at which new CAs, CRLs and host certificates must be valid. `None` accepts expired ones, as in an old
    /// export.
    pub valid_at: Option<UnixMillis>,
    /// The number of passwords hashed and keys generated so far; at most [`limits::MAX_HASHES_PER_CHANGE`].
    pub hashes: Cell<usize>,
    /// Whether the caller is an owner, and so may import hashes.
    pub owner: bool,
    /// The tenants to which the caller is limited. An object that names none keeps its own, or gets the only one.
    pub tenants: Option<&'a TenantSet>,
    /// Whether a service in the same change accepts DSA user keys.
    pub legacy_dsa: bool,
    /// Whether the spec comes from a file, which may have a password that was revoked since.
    pub is_replay: bool,
}

impl<'a> ParseContext<'a> {
    /// Creates a context for a caller who is not an owner.
    pub fn new(view: &'a View, node: &'a NodeHandle, now: UnixMillis) -> Self {
        Self {
            view,
            node,
            now,
            valid_at: Some(now),
            hashes: Cell::new(0),
            owner: false,
            tenants: None,
            legacy_dsa: false,
            is_replay: false,
        }
    }

    /// Counts one expensive operation, and fails if there are too many.
    fn count_expensive(&self) -> Result<(), Problem> {
        self.hashes.set(self.hashes.get() + 1);
        if self.hashes.get() > limits::MAX_HASHES_PER_CHANGE {
            let detail = format!(
                "one change may contain at most {} passwords to hash and keys to generate",
                limits::MAX_HASHES_PER_CHANGE
            );
            return Err(Problem::new(ProblemCode::TooLarge, detail).with_hint("split it into smaller changes"));
        }
        Ok(())
    }

    /// Seals a secret of the object `key`.
    fn seal(&self, key: &ObjectKey, plaintext: &[u8]) -> Result<Secret, Problem> {
        let sealed = self.node.seal(&Secret::context(key.kind, &key.name), plaintext);
        sealed.map(Secret::new).map_err(|error| {
            let detail = format!("failed to encrypt a secret of {key}; nothing was changed: {error}");
            Problem::failed(detail)
        })
    }
}

/// A parsed and validated spec.
pub struct ParsedSpec {
    /// The spec.
    pub spec: Spec,
    /// A generated secret, which is returned to the caller once.
    pub secret: Option<Zeroizing<String>>,
    /// Whether something was taken from the current object, so that the change must be conditional on its revision.
    pub uses_current: bool,
}

/// The state of parsing one spec.
struct Request<'a> {
    key: &'a ObjectKey,
    /// The path of the spec in the request body.
    path: &'a str,
    context: &'a ParseContext<'a>,
    /// The validated JSON, without the fields of the extension's input.
    fields: Value,
    /// See [`ParsedSpec::secret`].
    secret: Option<Zeroizing<String>>,
    /// See [`ParsedSpec::uses_current`].
    uses_current: bool,
}

impl Request<'_> {
    /// Reports an invalid field. `reason` is a clause that follows the field's path.
    fn invalid(&self, field: &str, reason: impl Explain) -> Problem {
        Problem::invalid(&join(self.path, field), reason)
    }

    fn not_found(&self) -> Problem {
        Problem::not_found(self.key.kind, &self.key.name)
    }

    /// Seals the secrets in the remaining fields, deserializes them and validates the result.
    fn parse_spec(&mut self) -> Result<Spec, Problem> {
        let key = self.key;
        let context = self.context;
        if api(key.kind).has_secrets {
            let current = context.view.object(key).map(|object| object.spec.to_value());
            let seal = |plaintext: &[u8]| context.seal(key, plaintext);
            let current = current.unwrap_or_default();
            secrets::seal_all(key.kind.schema(), &mut self.fields, &current, self.path, &seal)?;
            self.uses_current = true;
        }
        let parsed = key.kind.deserialize_spec(&self.fields);
        let mut spec = parsed.map_err(|error| self.malformed(error.path(), error.inner()))?;
        spec.validate()
            .map_err(|FieldError { path, reason }| self.invalid(&path, reason))?;
        Ok(spec)
    }

    /// Like [`parse_spec`](Self::parse_spec), for an extension that knows the type.
    fn parse<T: Registered>(&mut self) -> Result<T, Problem> {
        let spec = T::from_spec(&self.parse_spec()?).cloned();
        spec.ok_or_else(|| Problem::internal("an extension was used for the wrong kind"))
    }

    fn malformed(&self, path: &serde_path_to_error::Path, error: &serde_json::Error) -> Problem {
        let reason = format!("is not acceptable: {error}");
        match path.iter().next() {
            Some(_) => self.invalid(&path.to_string(), reason),
            None => Problem::invalid(self.path, reason),
        }
    }
}

/// One object as an export lists it.
pub struct Export {
    /// Whether credentials are included.
    pub with_credentials: bool,
    /// The spec, in which secrets are still sealed. `None` if the whole object is omitted.
    pub spec: Option<Value>,
    /// Descriptions of what is omitted.
    pub omitted: Vec<String>,
}

impl Export {
    pub(crate) fn set(&mut self, field: &str, value: impl Serialize) {
        if let Some(spec) = &mut self.spec {
            spec[field] = json!(value);
        }
    }

    fn remove(&mut self, field: &str) {
        if let Some(Value::Object(spec)) = &mut self.spec {
            spec.remove(field);
        }
    }

    fn omit_object(&mut self, reason: &str) {
        self.spec = None;
        self.omitted.push(format!("everything: {reason}"));
    }
}

/// A list filter that the schema cannot express: its name, the values that it accepts, and the test.
type CustomFilter<T> = (&'static str, FilterType, fn(&T, &str) -> bool);

/// The name of a credential and, if it is set, bytes that change when it does.
type Credential<'a> = (&'static str, Option<&'a [u8]>);

/// Hand-written parts of a kind's API.
trait Extension: Extended {
    /// Additional list filters.
    const FILTERS: &'static [CustomFilter<Self>] = &[];

    /// Builds the resource from a request.
    fn build(input: Self::Input, request: &mut Request<'_>) -> Result<Self, Problem>;

    /// Computes the additional fields of a response.
    fn output(&self) -> Self::Output;

    /// Adjusts the exported form, for example by adding or omitting credentials.
    fn export(&self, _export: &mut Export) {}

    /// Names the credentials, each with bytes that change when it does. `None` means the [`Secret`] fields.
    fn credentials(&self) -> Option<Vec<Credential<'_>>> {
        None
    }
}

/// Tests a spec against the value of a filter.
type FilterTest = Box<dyn Fn(&Spec, &str) -> bool + Send + Sync>;

struct Filter {
    name: &'static str,
    value_type: FilterType,
    test: FilterTest,
}

/// The credentials of a spec by name, each with bytes that change when it does.
type Credentials = Vec<(String, Vec<u8>)>;

/// Everything that the API knows about one kind, with the extension's types erased.
struct KindApi {
    has_secrets: bool,
    filters: Vec<Filter>,
    build: fn(Value, &mut Request<'_>) -> Result<Spec, Problem>,
    computed: fn(&Spec) -> Value,
    export: fn(&Spec, &mut Export),
    credentials: fn(&Spec) -> Option<Credentials>,
}

impl KindApi {
    fn plain(kind: Kind) -> Self {
        Self {
            has_secrets: secrets::has_any(kind.schema()),
            filters: derived_filters(kind),
            build: |_, request| request.parse_spec(),
            computed: |_| Value::Null,
            export: |_, _| {},
            credentials: |_| None,
        }
    }

    fn extended<T: Extension>() -> Self {
        let mut api = Self::plain(T::KIND);
        api.filters
            .extend(T::FILTERS.iter().map(|&(name, value_type, test)| Filter {
                name,
                value_type,
                test: Box::new(move |spec, value| T::from_spec(spec).is_some_and(|spec| test(spec, value))),
            }));
        Self {
            build: |input, request| {
                let input = serde_path_to_error::deserialize(input);
                let input = input.map_err(|error| request.malformed(error.path(), error.inner()))?;
                T::build(input, request).map(Into::into)
            },
            computed: |spec| json!(T::from_spec(spec).map(T::output)),
            export: |spec, export| {
                if let Some(spec) = T::from_spec(spec) {
                    spec.export(export);
                }
            },
            credentials: |spec| {
                let named = T::from_spec(spec)?.credentials()?.into_iter();
                let set = named.filter_map(|(name, bytes)| Some((name.to_owned(), bytes?.to_vec())));
                Some(set.collect())
            },
            ..api
        }
    }
}

fn api(kind: Kind) -> &'static KindApi {
    static APIS: [std::sync::OnceLock<KindApi>; Kind::ALL.len()] = [const { std::sync::OnceLock::new() }; _];
    APIS[kind as usize].get_or_init(|| kinds::api(kind))
}

/// Returns a filter for each top-level field with `x-filter`, and one for each kind that `kind` refers to.
fn derived_filters(kind: Kind) -> Vec<Filter> {
    static FILTER_NAMES: LazyLock<[String; Kind::ALL.len()]> =
        LazyLock::new(|| Kind::ALL.map(|kind| kind.as_str().replace('-', "_")));
    let marked = properties(kind.schema()).filter(|(_, field)| field["x-filter"] == true);
    let by_field = marked.map(|(name, field)| Filter {
        name: name.as_str(),
        value_type: match field["enum"].as_array() {
            // Leaked once per kind.
            Some(values) => FilterType::Enum(values.iter().filter_map(Value::as_str).collect::<Vec<_>>().leak()),
            None if field["type"] == "boolean" => FilterType::Bool,
            None => FilterType::Text,
        },
        test: Box::new(move |spec, filter_value| match &spec.to_value()[name] {
            Value::Null => false,
            Value::String(text) => text == filter_value,
            other => filter_value
                .parse::<Value>()
                .is_ok_and(|filter_value| filter_value == *other),
        }),
    });

    let by_reference = kind.referenced_kinds().iter().map(|&target| Filter {
        name: &FILTER_NAMES[target as usize],
        value_type: FilterType::Text,
        test: Box::new(move |spec, filter_value| {
            let mut references = spec.references().into_iter();
            references.any(|key| key.kind == target && key.name.as_str() == filter_value)
        }),
    });

    let mut filters: Vec<_> = by_field.collect();
    for filter in by_reference {
        if filters.iter().all(|other| other.name != filter.name) {
            filters.push(filter);
        }
    }
    filters
}

/// Appends a field to a dotted path.
pub(crate) fn join(path: &str, field: &str) -> String {
    match path {
        "" => field.to_owned(),
        _ => format!("{path}.{field}"),
    }
}

/// Returns the names of the kind's list filters, and the values that each accepts.
pub fn filters(kind: Kind) -> Vec<(&'static str, FilterType)> {
    api(kind)
        .filters
        .iter()
        .map(|filter| (filter.name, filter.value_type))
        .collect()
}

/// Checks `spec` against the input schema of `kind`, which needs no cluster.
pub fn check_input(kind: Kind, mut spec: Value) -> Result<(), Problem> {
    validate::check(input_schema(kind), &mut spec, "spec")
}

/// Returns what the patterns in a spec or a patch count in the budget of a tenant.
pub(crate) fn pattern_bytes(kind: Kind, spec: &Value) -> usize {
    validate::pattern_bytes(input_schema(kind), spec)
}

/// Parses and validates the spec of the object `key`. `path` is the location of `spec` in the request body.
pub fn build(key: &ObjectKey, spec: Value, path: &str, context: &ParseContext<'_>) -> Result<ParsedSpec, Problem> {
    if key.kind.is_rotatable() {
        return rotation::edit(key, spec, path, context);
    }
    build_plain(key, spec, path, context)
}

/// Like [`build`], without regard for a rotation.
fn build_plain(
    key: &ObjectKey,
    mut spec: Value,
    path: &str,
    context: &ParseContext<'_>,
) -> Result<ParsedSpec, Problem> {
    let api = api(key.kind);

    if let Some(name) = key.kind.metadata().singleton.filter(|name| *name != key.name.as_str()) {
        let reason = format!("must be `{name}`, the only {} object", key.kind);
        return Err(Problem::invalid("name", reason));
    }

    // The flags of allow lists and filters name objects of these kinds, and could not tell one from `any`.
    let is_listed_by_flags = matches!(
        key.kind,
        Kind::Account
            | Kind::Group
            | Kind::IdentityProvider
            | Kind::Partner
            | Kind::Service
            | Kind::Tenant
            | Kind::Transfer
    );
    if is_listed_by_flags && key.name.as_str() == ANY {
        let reason = Message::hinted(
            format!("must not be `{ANY}`, which stands for every {}", key.kind),
            "choose another name",
        );
        return Err(Problem::invalid("name", reason));
    }

    if key.kind == Kind::StorageKey {
        return Err(Problem::invalid(
            "kind",
            "cannot be applied, because the cluster generates storage keys",
        ));
    }

    validate::check(input_schema(key.kind), &mut spec, path)?;

    // A filter that is `any` is stored as its default, the empty list.
    retain(input_schema(key.kind), &mut spec, &|field, value| {
        !(field.is_some_and(is_filter_list) && *value == ANY)
    });

    let defaults = key.kind.dependent_defaults(&spec);
    fill_defaults(&mut spec, defaults);

    if let Some(tenants) = context.tenants
        && key.kind.schema()["properties"]["tenant"].is_object()
    {
        let only = if tenants.len() == 1 {
            tenants.first().cloned()
        } else {
            None
        };
        fill_defaults(&mut spec, json!({ "tenant": context.view.tenant_of(key).or(only) }));
        // The catalog would reject it too, but only after checks that trust an object without a tenant.
        if spec["tenant"].is_null() {
            return Err(Problem::invalid("tenant", "must be one of your tenants"));
        }
    }

    let mut input = Map::new();
    if let Value::Object(fields) = &mut spec {
        input.extend(
            input_fields(key.kind)
                .iter()
                .filter_map(|name| fields.remove_entry(name)),
        );
    }

    let mut request = Request {
        key,
        path,
        context,
        fields: spec,
        secret: None,
        uses_current: false,
    };
    let spec = (api.build)(input.into(), &mut request)?;

    if api.has_secrets
        && let Some(current) = context.view.object(key)
        && let Some(MovedSecret { secret, endpoint }) = moved_secret(&current.spec, &spec)
    {
        let reason = format!("must be given again or removed, because `{endpoint}` changes");
        return Err(request.invalid(&secret, reason));
    }

    let Request {
        secret, uses_current, ..
    } = request;
    Ok(ParsedSpec {
        spec,
        secret,
        uses_current,
    })
}

/// Adds the members of `defaults` that `value` lacks, at any depth.
fn fill_defaults(value: &mut Value, defaults: Value) {
    match defaults {
        Value::Object(defaults) => {
            for (name, default) in defaults {
                fill_defaults(&mut value[name], default);
            }
        }
        default if value.is_null() => *value = default,
        _ => {}
    }
}

/// Returns the fields that the schema describes, with secrets still sealed, and the computed fields. `value` is
/// `spec` as JSON.
fn visible_fields(spec: &Spec, mut value: Value) -> Value {
    retain(spec.kind().schema(), &mut value, &|schema, _| schema.is_some());
    if let (Value::Object(fields), Value::Object(computed)) = (&mut value, (api(spec.kind()).computed)(spec)) {
        fields.extend(computed);
    }
    value
}

/// Returns a spec in response form, with every field except secrets and hashes.
pub fn spec_to_json(spec: &Spec) -> Value {
    stored_to_json(spec, spec.to_value())
}

/// Like [`spec_to_json`], for a caller that already has the result of [`Spec::to_value`].
pub(crate) fn stored_to_json(spec: &Spec, stored: Value) -> Value {
    let mut value = visible_fields(spec, stored);
    if api(spec.kind()).has_secrets {
        secrets::redact(spec.kind().schema(), &mut value);
    }
    value
}

/// Like [`spec_to_json`], without the fields that have their default value.
pub fn spec_without_defaults(spec: &Spec) -> Value {
    let mut value = spec_to_json(spec);
    omit_defaults(spec.kind().schema(), &mut value);
    value
}

/// Returns an object in response form.
pub fn describe(object: &Object<Spec>) -> objects::Object {
    objects::Object {
        kind: object.spec.kind(),
        name: object.name.clone(),
        revision: object.revision,
        changed_by: Some(object.changed_by.to_string()),
        changed_at: Some(object.changed_at),
        managed_by: None,
        spec: spec_to_json(&object.spec),
        status: None,
    }
}

/// Returns a spec in the form of a request, without the fields that have their default value.
pub fn export(spec: &Spec, with_credentials: bool) -> Export {
    let kind = spec.kind();
    let mut value = visible_fields(spec, spec.to_value());

    let omitted = if with_credentials {
        Vec::new()
    } else {
        Secret::find_all(&value)
            .iter()
            .map(|(pointer, _)| field_name(pointer))
            .collect()
    };

    retain(input_schema(kind), &mut value, &|schema, _| {
        schema.is_some_and(|schema| schema["readOnly"] != true && (with_credentials || schema["x-secret"] != true))
    });

    let complete = value.clone();
    argosy_api::kinds::omit_implied(kind, &mut value);
    omit_dependent_defaults(&mut value, &complete, &kind.dependent_defaults(&complete));
    if with_credentials {
        secrets::mark_unset(kind.schema(), &mut value);
    }

    let mut export = Export {
        with_credentials,
        spec: Some(value),
        omitted,
    };
    (api(kind).export)(spec, &mut export);

    if rotation::is_in_progress(spec) {
        export
            .omitted
            .push("the other key of its rotation, which only a backup contains".to_owned());
    }

    export
}

/// Makes `value` contain exactly those fields of `defaults` that have another value in `complete`.
fn omit_dependent_defaults(value: &mut Value, complete: &Value, defaults: &Value) {
    let (Value::Object(fields), Value::Object(defaults)) = (value, defaults) else {
        return;
    };
    for (name, default) in defaults {
        let mut field = complete[name].clone();
        if default.is_object() {
            field = fields.remove(name).unwrap_or_else(|| json!({}));
            omit_dependent_defaults(&mut field, &complete[name], default);
        }
        if field == *default || field == json!({}) {
            fields.remove(name)
        } else {
            fields.insert(name.clone(), field)
        };
    }
}

/// Converts a JSON pointer to the dotted form that messages use.
pub(super) fn field_name(pointer: &str) -> String {
    pointer.trim_start_matches('/').replace('/', ".")
}

/// Names the credentials of a spec, each with bytes that change when it does. The bytes must never be disclosed.
pub fn credentials(spec: &Spec) -> Vec<(String, Vec<u8>)> {
    (api(spec.kind()).credentials)(spec).unwrap_or_else(|| {
        let secrets = spec.secrets().into_iter();
        let versions = secrets.map(|(pointer, secret)| (field_name(&pointer), secret.version.to_be_bytes().to_vec()));
        versions.collect()
    })
}

/// Returns one page of the objects of `kind` that match `selection`.
pub fn page(view: &View, kind: Kind, selection: &ListQuery) -> Page {
    let matches = |object: &Object<Spec>| {
        selection.filters.iter().all(|(name, value)| {
            let filter = api(kind).filters.iter().find(|filter| filter.name == name);
            filter.is_some_and(|filter| (filter.test)(&object.spec, value))
        })
    };

    let objects = view.objects(kind);
    let mut page = Page::default();
    let mut last = None;

    let tenant = selection
        .filters
        .iter()
        .find(|(name, _)| name == "tenant" && kind.metadata().allows_tenant);
    let names = match tenant.and_then(|(_, tenant)| Name::parse(tenant).ok()) {
        Some(tenant) => {
            let mut own = objects.names_in(&[tenant].into());
            own.retain(|name| selection.after.as_ref().is_none_or(|after| *name > after.as_str()));
            Box::new(own.into_iter())
        }
        None => objects.names(selection.after.as_ref()),
    };

    for (examined, name) in names.enumerate() {
        if page.objects.len() == selection.limit || examined == limits::MAX_SCANNED_OBJECTS {
            page.next = last.and_then(|name| Name::parse(name).ok());
            break;
        }
        last = Some(name);
        if selection.matches_name(name) {
            page.objects
                .extend(objects.object(name).filter(matches).as_ref().map(describe));
        }
    }

    page
}

#[cfg(test)]
mod tests;
