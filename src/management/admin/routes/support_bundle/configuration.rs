//! The cluster's configuration in a bundle.
//!
//! Administrators also put credentials into URLs, headers, scripts and descriptions. So a string is omitted unless its
//! format or its field is listed here, and a new field is safe by default.

use argosy_model::catalog::{ANY, Kind, View};
use argosy_model::schema::{member, variant};
use serde_json::{Map, Value, json};

use super::filter::{NEUTRAL_FORMATS, TextFilter, is_enum_value};
use crate::dto;

const MAX_OBJECTS_PER_KIND: usize = 1000;
const OMITTED: &str = "(omitted)";

/// Kinds that are only counted. A ban can name what a client sent as its user name, which may be a password.
const COUNTED_KINDS: &[Kind] = &[Kind::Ban, Kind::JoinToken];

/// Fields whose values identify nothing, besides those with a neutral format.
const NEUTRAL_FIELDS: &[&str] = &[
    "algorithm",
    "cipher_suites",
    "ciphers",
    "cron",
    "dates",
    "events",
    "exclude_events",
    "host_key_algorithms",
    "key_exchanges",
    "macs",
    "passive_ports",
    "protocols",
    "signature_algorithms",
];
/// Formats and fields whose values are names, paths or patterns.
const NAME_FORMATS: &[&str] = &["byte-regex", "email", "glob", "name", "name-pattern", "network", "path"];
const NAME_FIELDS: &[&str] = &[
    "base_dn",
    "bucket",
    "common_name",
    "container",
    "exclude",
    "files_allowed",
    "files_denied",
    "from",
    "glob",
    "group_base_dn",
    "include",
    "marker",
    "names",
    "path",
    "prefix",
    "regex",
    "region",
    "rename",
    "root",
    "temporary_name",
    "temporary_names",
    "to",
];
/// Fields whose values are hosts or URLs, besides those with the format `http-url`.
const SERVER_FIELDS: &[&str] = &[
    "address",
    "admin_endpoints",
    "endpoint",
    "host",
    "node_endpoints",
    "passive_address",
    "proxy",
    "public_host",
    "servers",
    "service_address",
    "url",
];

/// Returns the number and the objects of each kind, without default values, and adds their names to `filter`.
pub(super) fn describe(view: &View, filter: &mut TextFilter) -> Value {
    for kind in Kind::ALL.into_iter().filter(|kind| !COUNTED_KINDS.contains(kind)) {
        for name in view.objects(kind).names(None) {
            filter.add_name(kind.as_str(), name);
        }
    }

    let mut kinds = Map::new();
    for kind in Kind::ALL {
        let store = view.objects(kind);
        let limit = if COUNTED_KINDS.contains(&kind) {
            0
        } else {
            MAX_OBJECTS_PER_KIND
        };

        let mut objects = Map::new();
        for object in store.names(None).take(limit).filter_map(|name| store.object(name)) {
            let spec = allowed_part(kind.schema(), "", &dto::spec_without_defaults(&object.spec), filter);
            objects.insert(filter.identifier(object.name.as_str()), spec);
        }
        kinds.insert(
            kind.to_string(),
            json!({ "count": store.names(None).count(), "objects": objects }),
        );
    }

    Value::Object(kinds)
}

/// Returns what a bundle may contain of `value`, which is the value of `field` or an entry of it.
pub(super) fn allowed_part(schema: &Value, field: &str, value: &Value, filter: &mut TextFilter) -> Value {
    let schema = variant(schema, value);
    match value {
        Value::Null | Value::Bool(_) => value.clone(),
        Value::Array(items) => items
            .iter()
            .map(|item| allowed_part(&schema["items"], field, item, filter))
            .collect(),
        _ if schema.is_null() || schema["x-secret"] == true => OMITTED.into(),
        Value::Number(_) => value.clone(),
        Value::String(text) if text.is_empty() || text == ANY || is_enum_value(schema, value) => value.clone(),
        Value::String(text) => allowed_text(schema["format"].as_str().unwrap_or_default(), field, text, filter).into(),
        Value::Object(members) => {
            let mut allowed = Map::new();
            for (name, inner) in members {
                let inner_schema = member(schema, name).unwrap_or(&Value::Null);
                if schema["properties"].is_object() {
                    allowed.insert(name.clone(), allowed_part(inner_schema, name, inner, filter));
                } else {
                    // An administrator chose this key, so it must not count as the name of a field.
                    allowed.insert(
                        filter.identifier(name),
                        allowed_part(inner_schema, field, inner, filter),
                    );
                }
            }
            Value::Object(allowed)
        }
    }
}

fn allowed_text(format: &str, field: &str, text: &str, filter: &mut TextFilter) -> String {
    if format == "http-url" || SERVER_FIELDS.contains(&field) {
        server_of(text, filter)
    } else if NEUTRAL_FORMATS.contains(&format) || NEUTRAL_FIELDS.contains(&field) {
        filter.allow(text);
        text.to_owned()
    } else if NAME_FORMATS.contains(&format) || NAME_FIELDS.contains(&field) {
        filter.identifier(text)
    } else {
        OMITTED.to_owned()
    }
}

/// Returns the scheme, host and port of a URL or an address.
fn server_of(url: &str, filter: &mut TextFilter) -> String {
    // A password can contain any delimiter, so the start of the host is not certain.
    if url.contains('@') {
        return OMITTED.to_owned();
    }
    let scheme = url.bytes().take_while(u8::is_ascii_alphanumeric).count();
    let start = if url[scheme..].starts_with("://") {
        scheme + 3
    } else {
        0
    };
    let end = url[start..]
        .find(['/', '\\', '?', '#', ';'])
        .map_or(url.len(), |length| start + length);
    let server = filter.identifier(&url[..end]);
    match &url[end..] {
        "" | "/" => server,
        _ => format!("{server}/{OMITTED}"),
    }
}
