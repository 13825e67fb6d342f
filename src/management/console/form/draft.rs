//! Applies the fields of a submitted form to a draft: the spec as the form showed it, which never contains a secret.
//!
//! A value changes only if its control differs from what the form showed, so saving loses nothing that a control
//! cannot represent. The name of a control is the dotted path of its value, such as `spec.destinations.0.path`.

use jiff::tz::TimeZone;
use std::collections::BTreeMap;

use argosy_model::catalog::{ANY, Grant};
use argosy_model::schema::{is_allow_list, is_filter_list, member, properties, tag, variant};
use serde_json::{Map, Value, json};

/// The longest list of choices that is shown as checkboxes. The list of all kinds must fit.
const MAX_CHECKBOXES: usize = 32;

/// The way in which a value is edited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    /// A value that can be set, replaced or removed, but not read.
    Secret,
    /// A boolean.
    Checkbox,
    /// One of several constants.
    Select,
    /// A string or number.
    Text,
    /// A list with one entry per line.
    Lines,
    /// A list of constants.
    Checkboxes,
    /// A list in which each entry has its own controls.
    Rows,
    /// Named entries.
    Map,
    /// A struct.
    Group,
    /// One of several structs or scalars.
    Union,
}

impl Control {
    /// Returns the control for values of `schema`.
    pub fn of(schema: &Value) -> Self {
        let items = &schema["items"];
        match schema["type"].as_str() {
            _ if schema["x-secret"] == true => Self::Secret,
            _ if schema["anyOf"].is_array() => Self::Union,
            _ if schema["enum"].is_array() => Self::Select,
            Some("boolean") if schema["x-optional"] == true => Self::Select,
            Some("boolean") => Self::Checkbox,
            Some("object") if schema["additionalProperties"].is_object() => Self::Map,
            Some("object") => Self::Group,
            Some("array") => match Self::of(items) {
                Self::Select if choices(items).len() <= MAX_CHECKBOXES => Self::Checkboxes,
                Self::Text if items["x-ref"].is_null() && schema["x-verbatim"] != true => Self::Lines,
                _ => Self::Rows,
            },
            _ => Self::Text,
        }
    }
}

/// Returns whether `schema` is a list or struct that can be absent, and so has a checkbox `PATH.$on`.
pub fn has_switch(schema: &Value) -> bool {
    schema["x-optional"] == true && !matches!(Control::of(schema), Control::Secret | Control::Select | Control::Text)
}

/// Returns the constants of a [`Control::Select`].
pub fn choices(schema: &Value) -> Vec<&str> {
    match schema["enum"].as_array() {
        Some(values) => values.iter().filter_map(Value::as_str).collect(),
        None => vec!["true", "false"],
    }
}

/// Returns the alternatives of a union by name: the tag, the first required field, or the format of a string.
pub fn alternatives(schema: &Value) -> Vec<(&str, &Value)> {
    let mut named: Vec<(&str, &Value)> = Vec::new();
    for variant in schema["anyOf"].as_array().into_iter().flatten() {
        let name = alternative_name(variant).filter(|name| named.iter().all(|(earlier, _)| earlier != name));
        named.extend(name.map(|name| (name, variant)));
    }
    named
}

/// Returns the name of one alternative of a union, if it can be chosen.
pub fn alternative_name(variant: &Value) -> Option<&str> {
    let untagged = || variant["required"][0].as_str().or(variant["format"].as_str());
    tag(variant).map(|(_, name)| name).or_else(untagged)
}

/// Returns the name of the control that chooses among the alternatives of the union at `path`.
pub fn selector(schema: &Value, path: &str) -> String {
    format!("{path}.{}", tag(&schema["anyOf"][0]).map_or("$type", |(name, _)| name))
}

/// Returns the text that the control of a scalar or a list of scalars shows. A text field shows its default only as a
/// placeholder.
pub fn shown_text(schema: &Value, value: &Value) -> String {
    let shows_default = value.is_null() && Control::of(schema) != Control::Text;
    plain_text(if shows_default { &schema["default"] } else { value })
}

/// Returns a value without the quotes and brackets of JSON. The entries of a list are on separate lines.
pub fn plain_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => normalize_line_breaks(text),
        Value::Array(items) => items.iter().map(plain_text).collect::<Vec<_>>().join("\n"),
        other => other.to_string(),
    }
}

fn normalize_line_breaks(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// The fields of a submitted form or a query string.
#[derive(Default)]
pub struct Submission {
    fields: BTreeMap<String, Vec<String>>,
    /// The zone of times without an offset. Otherwise the API takes them for UTC.
    zone: Option<TimeZone>,
}

impl FromIterator<(String, String)> for Submission {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(pairs: I) -> Self {
        let mut fields = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in pairs {
            fields.entry(name).or_default().push(normalize_line_breaks(&value));
        }
        Self { fields, zone: None }
    }
}

impl Submission {
    /// Reads dates and times without an offset in `zone`.
    pub fn in_zone(mut self, zone: &TimeZone) -> Self {
        self.zone = Some(zone.clone());
        self
    }

    fn parse(&self, schema: &Value, text: &str) -> Value {
        let is_local = schema["format"] == "date-time" && text.trim().parse::<jiff::Timestamp>().is_err();
        let zone = if is_local { self.zone.as_ref() } else { None };
        match zone.and_then(|zone| crate::zone::parse(zone, text.trim()).ok()) {
            Some(time) => time.to_string().into(),
            None => parse(schema, text),
        }
    }

    /// Returns the last value of a field. A checkbox follows a hidden field with its unchecked value.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.fields.get(name)?.last().map(String::as_str)
    }

    /// Returns whether there is a field at or below `path`.
    fn contains(&self, path: &str) -> bool {
        let prefix = format!("{path}.");
        let mut following = self.fields.range(prefix.clone()..);
        self.fields.contains_key(path) || following.next().is_some_and(|(name, _)| name.starts_with(&prefix))
    }

    /// Returns `draft` with the submitted changes, except those to secrets. The fields `add`, `remove` and `up` name a
    /// list to extend, and an entry to remove or move.
    pub fn apply(&self, schema: &Value, draft: &Value) -> Value {
        self.update(schema, draft.clone(), "spec", false)
    }

    /// Returns the spec to send to the API: `draft` with all submitted changes, and without blank fields.
    pub fn to_spec(&self, schema: &Value, draft: &Value) -> Value {
        let mut spec = self.update(schema, draft.clone(), "spec", true);
        remove_blanks(schema, &mut spec);
        spec
    }

    fn update(&self, schema: &Value, mut value: Value, path: &str, with_secrets: bool) -> Value {
        // Only the checkbox `PATH.$any` turns a list into `any`; removing the entries does not.
        if is_allow_list(schema) {
            let was_any = !value.is_array();
            let checked = self.get(&format!("{path}.$any")).map(|checked| checked == "true");
            // The API asks for a decision about such a list.
            let is_blank = self.get(path).is_none_or(|text| text.trim().is_empty());
            if schema["x-explicit"] == true && value.is_null() && checked != Some(true) && is_blank {
                return Value::Null;
            }
            if checked.unwrap_or_else(|| was_any && !self.contains(path)) {
                return if checked.is_some() { ANY.into() } else { value };
            }
            if was_any {
                value = json!([]);
            }
        }

        if is_filter_list(schema) {
            let checked = self.get(&format!("{path}.$any")).map(|checked| checked == "true");
            if checked.unwrap_or(value == ANY) {
                return ANY.into();
            }
            if value == ANY {
                value = json!([]);
            }
        }

        if has_switch(schema) {
            let is_on = self.get(&format!("{path}.$on")).map(|on| on == "true");
            if !is_on.unwrap_or_else(|| !value.is_null() || self.contains(path)) {
                return Value::Null;
            }
        }

        match Control::of(schema) {
            Control::Secret => match self.get(path).filter(|text| with_secrets && !text.is_empty()) {
                Some(text) => text.into(),
                None => Value::Null,
            },
            control @ (Control::Checkbox | Control::Select | Control::Text) => {
                let changed = self.get(path).filter(|text| *text != shown_text(schema, &value));
                // A field of the same name in another alternative of a union can have other choices.
                let is_valid =
                    |text: &&str| control != Control::Select || text.is_empty() || choices(schema).contains(text);
                changed.filter(is_valid).map_or(value, |text| self.parse(schema, text))
            }
            Control::Lines | Control::Checkboxes => self.update_lines(schema, value, path),
            Control::Rows => {
                let list = [&value, &schema["default"]].into_iter().find_map(Value::as_array);
                let mut items = match self.fields.get(path) {
                    Some(texts) => texts.iter().map(|text| parse(&schema["items"], text)).collect(),
                    None => list.cloned().unwrap_or_default(),
                };
                while self.contains(&format!("{path}.{}", items.len())) {
                    items.push(Value::Null);
                }
                let update = |item, path: &str| self.update(&schema["items"], item, path, with_secrets);
                self.update_entries(items, path, update).into()
            }
            Control::Map => {
                let update = |(key, item): (String, Value), path: &str| {
                    let key = self
                        .get(&format!("{path}.$key"))
                        .map_or(key, |key| key.trim().to_owned());
                    (
                        key,
                        self.update(&schema["additionalProperties"], item, path, with_secrets),
                    )
                };
                let entries = into_fields(value).into_iter().collect();
                Map::from_iter(self.update_entries(entries, path, update)).into()
            }
            Control::Group => {
                // A new home gets the grant that the CLI writes, unless the form has one.
                let is_bare_home = path == "spec.home"
                    && value.is_null()
                    && !self.contains("spec.home.grants")
                    && self.get("add") != Some("spec.home.grants");
                let mut fields = into_fields(value);
                fields.extend(is_bare_home.then(|| ("grants".to_owned(), json!([Grant::full_access()]))));

                let is_editable = |field: &Value| field["x-hidden"] != true && field["const"].is_null();
                for (name, field) in properties(schema).filter(|(_, field)| is_editable(field)) {
                    let path = format!("{path}.{name}");
                    let value = self.update(field, fields.remove(name).unwrap_or_default(), &path, with_secrets);
                    // The API keeps a secret that is omitted, and removes one that is null.
                    if !value.is_null() || (with_secrets && self.get(&format!("{path}.$remove")) == Some("true")) {
                        fields.insert(name.clone(), value);
                    }
                }
                fields.into()
            }
            Control::Union => {
                let (chosen, value) = self.choose(schema, value, path);
                chosen.map_or(Value::Null, |chosen| self.update(chosen, value, path, with_secrets))
            }
        }
    }

    fn update_lines(&self, schema: &Value, value: Value, path: &str) -> Value {
        let lines = self
            .fields
            .get(path)
            .into_iter()
            .flatten()
            .flat_map(|text| text.lines());
        let lines: Vec<_> = lines.filter(|line| !line.trim().is_empty()).collect();
        let shown = shown_text(schema, &value);
        let is_unchanged = match Control::of(schema) {
            Control::Lines => shown.lines().eq(lines.iter().copied()),
            _ => shown.lines().count() == lines.len() && shown.lines().all(|line| lines.contains(&line)),
        };
        let must_be_list = value.is_null() && has_switch(schema);
        if must_be_list || (self.fields.contains_key(path) && !is_unchanged) {
            lines.iter().map(|line| parse(&schema["items"], line)).collect()
        } else {
            value
        }
    }

    fn update_entries<T: Default>(&self, mut entries: Vec<T>, path: &str, update: impl Fn(T, &str) -> T) -> Vec<T> {
        if self.get("add") == Some(path) {
            entries.push(T::default());
        }
        let update = |(index, entry)| update(entry, &format!("{path}.{index}"));
        let mut entries: Vec<_> = entries.into_iter().enumerate().map(update).collect();
        let count = entries.len();
        let index_of = |action| {
            let index = self.get(action)?.strip_prefix(path)?.strip_prefix('.')?;
            index.parse::<usize>().ok().filter(|index| *index < count)
        };
        if let Some(index) = index_of("remove") {
            entries.remove(index);
        } else if let Some(index @ 1..) = index_of("up") {
            entries.swap(index - 1, index);
        }
        entries
    }

    /// Returns the chosen alternative of a union, and `value` or, if the choice has changed, a new value for it.
    fn choose<'s>(&self, schema: &'s Value, value: Value, path: &str) -> (Option<&'s Value>, Value) {
        let current = Some(variant(schema, &value)).filter(|current| !std::ptr::eq(*current, schema));
        let alternatives = alternatives(schema);
        let submitted = self.get(&selector(schema, path));
        let wanted = alternatives.iter().find(|(name, _)| Some(*name) == submitted);
        if current.is_some_and(|current| wanted.is_none_or(|(name, _)| alternative_name(current) == Some(name))) {
            return (current, value);
        }
        let Some(&(name, chosen)) = wanted.or(alternatives.first()) else {
            return (None, value);
        };
        if chosen["type"] != "object" {
            return (Some(chosen), json!(""));
        }
        let mut fields = into_fields(value);
        fields.retain(|name, _| schema["properties"].get(name).is_some());
        match tag(chosen) {
            Some((field, _)) => fields.insert(field.to_owned(), name.into()),
            None => fields.insert(name.to_owned(), json!("")),
        };
        (Some(chosen), fields.into())
    }
}

/// Returns `theirs` with the changes that lead from `base` to `mine`. A list counts as one value.
pub fn merge(base: &Value, mine: &Value, theirs: &Value) -> Value {
    match (mine, theirs) {
        _ if mine == base => theirs.clone(),
        (Value::Object(own), Value::Object(other)) => {
            let names = own.keys().chain(other.keys());
            let merged = names.map(|name| (name.clone(), merge(&base[name], &mine[name], &theirs[name])));
            Value::Object(merged.filter(|(_, value)| !value.is_null()).collect())
        }
        _ => mine.clone(),
    }
}

fn into_fields(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

/// Converts the text of a control. Text that does not have the expected type stays a string, which the API rejects.
fn parse(schema: &Value, text: &str) -> Value {
    match schema["type"].as_str() {
        Some("integer" | "number" | "boolean") => {
            let parsed = text
                .parse()
                .ok()
                .filter(|value: &Value| value.is_number() || value.is_boolean());
            parsed.unwrap_or_else(|| text.trim().into())
        }
        _ if text.contains('\n') => text.into(),
        _ => text.trim().into(),
    }
}

/// Removes blank fields, so that they get their defaults, and blank entries of lists and maps.
fn remove_blanks(schema: &Value, value: &mut Value) {
    let schema = variant(schema, value);
    match value {
        Value::Array(items) => {
            items.retain(|item| !item.is_null() && item != "");
            items.iter_mut().for_each(|item| remove_blanks(&schema["items"], item));
        }
        Value::Object(fields) => fields.retain(|name, value| {
            let field = member(schema, name).unwrap_or(&Value::Null);
            remove_blanks(field, value);
            if Control::of(schema) == Control::Map {
                *value = if value.is_null() { json!("") } else { value.take() };
                return !name.is_empty();
            }
            if *value == "" && field["x-keep"] == true {
                *value = Value::Null;
            }
            *value != ""
        }),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::Kind;

    use super::*;
    use crate::form::layout;

    /// Submits `query` to the form of `draft`, and returns the new draft and the spec for the API.
    fn submit(kind: Kind, draft: &Value, query: &str) -> (Value, Value) {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let form: Submission = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let schema = layout::schema(kind, kind.schema(), draft);
        (form.apply(&schema, draft), form.to_spec(&schema, draft))
    }

    #[test]
    fn submitted_fields_change_the_spec() {
        let steps = json!({ "steps": [{ "type": "unzip", "max_ratio": 1 }, { "type": "unzip" }] });
        let sftp = json!({ "type": "sftp", "host": "h", "port": 2222, "read_only": true });
        let script = json!({ "source": "a\r\nb", "environment": { "A.B": "1" } });
        let empty = json!({});
        #[rustfmt::skip]
        let cases = [
            (Kind::Transfer, &steps, "remove=spec.steps.0", "/steps", json!([{ "type": "unzip" }])),
            (Kind::Transfer, &steps, "up=spec.steps.1&spec.steps.0.max_ratio=9", "/steps/1/max_ratio", json!(9)),
            (Kind::Transfer, &steps, "remove=spec.steps.7&up=spec.steps.0", "/steps", steps["steps"].clone()),
            (Kind::Transfer, &steps, "add=spec.steps", "/steps/2", json!({ "type": "scan" })),
            (Kind::Transfer, &empty, "spec.source.include=*.a&spec.source.include=*.b", "/source/include", json!(["*.a", "*.b"])),
            (Kind::Transfer, &empty, "spec.source.include=/^a,b$/", "/source/include", json!(["/^a,b$/"])),
            (Kind::Transfer, &empty, "spec.archive.path=/old", "/archive", json!({ "path": "/old" })),
            (Kind::Transfer, &empty, "spec.archive.$on=false&spec.archive.path=/old", "/archive", Value::Null),
            (Kind::Storage, &sftp, "spec.type=s3&spec.host=h", "", json!({ "type": "s3", "read_only": true, "tls": {}, "node_endpoints": {}, "garage": {}, "encryption": {} })),
            (Kind::Storage, &sftp, "spec.port=", "/port", Value::Null),
            (Kind::Storage, &sftp, "spec.required=false&spec.required=true", "/required", json!(true)),
            (Kind::Storage, &sftp, "spec.host_keys= a\r\n\r\nb", "/host_keys", json!(["a", "b"])),
            (Kind::Script, &script, "spec.source=a\nb", "/source", json!("a\r\nb")),
            (Kind::Script, &script, "spec.environment.0.$key=C&spec.environment.0=", "/environment", json!({ "C": "" })),
            (Kind::Group, &empty, "spec.grants.0.allow=&spec.grants.0.allow=read", "/grants", json!([{ "allow": ["read"] }])),
        ];
        for (kind, draft, query, pointer, expected) in cases {
            let (_, spec) = submit(kind, draft, query);
            assert_eq!(spec.pointer(pointer).unwrap_or(&Value::Null), &expected, "{query}");
        }
    }

    #[test]
    fn only_the_checkbox_lifts_an_allow_list() {
        let listed = json!({ "allowed_networks": ["::1"], "accounts": ["a"] });
        let unset = json!({});
        #[rustfmt::skip]
        let cases = [
            (&listed, "spec.allowed_networks.$any=false&spec.allowed_networks=", "allowed_networks", json!([])),
            (&listed, "spec.accounts.$any=false&remove=spec.accounts.0", "accounts", json!([])),
            (&listed, "spec.accounts.$any=false&spec.accounts.0=", "accounts", json!([])),
            (&listed, "spec.accounts.$any=false&spec.accounts.$any=true&spec.accounts.0=a", "accounts", json!("any")),
            (&listed, "", "accounts", json!(["a"])),
            (&unset, "spec.allowed_networks.$any=false", "allowed_networks", json!([])),
            (&unset, "spec.allowed_networks=::1", "allowed_networks", json!(["::1"])),
            (&unset, "spec.accounts.$any=true", "accounts", json!("any")),
            (&unset, "", "accounts", Value::Null),
        ];
        for (draft, query, field, expected) in cases {
            let (_, spec) = submit(Kind::Service, draft, query);
            assert_eq!(spec[field], expected, "{query}");
        }
    }

    #[test]
    fn only_the_checkbox_lifts_a_filter() {
        for (before, query, expected) in [
            (json!(["a"]), "spec.include.$any=false&spec.include=", json!([])),
            (json!(["a"]), "spec.include.$any=true&spec.include=a", json!("any")),
            (json!("any"), "spec.include.$any=false", json!([])),
            (json!([]), "spec.include=a", json!(["a"])),
        ] {
            let (_, spec) = submit(Kind::ExpectedFile, &json!({ "include": before }), query);
            assert_eq!(spec["include"], expected, "{query}");
        }
    }

    #[test]
    fn merge_keeps_the_changes_of_both() {
        let base = json!({ "a": 1, "group": { "b": 1, "c": 1 }, "removed": 1, "dropped": 1, "list": [1] });
        let mine = json!({ "a": 2, "group": { "b": 2, "c": 1 }, "dropped": 1, "list": [1] });
        let theirs = json!({ "a": 3, "group": { "b": 1, "c": 3 }, "removed": 1, "added": 3, "list": [] });
        let expected = json!({ "a": 2, "group": { "b": 2, "c": 3 }, "added": 3, "list": [] });
        assert_eq!(merge(&base, &mine, &theirs), expected);
    }

    #[test]
    fn secrets_reach_the_api_but_not_the_draft() {
        for (query, expected) in [
            ("spec.password= new ", Some(json!(" new "))),
            ("spec.password=", None),
            ("spec.password=&spec.password.$remove=true", Some(Value::Null)),
        ] {
            let (draft, spec) = submit(Kind::SmtpServer, &json!({}), query);
            assert_eq!((draft.get("password"), spec.get("password")), (None, expected.as_ref()));
        }
    }
}
