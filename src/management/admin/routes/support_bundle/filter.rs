//! Keeps or replaces each text in a bundle according to the [`Class`] of its field.
//!
//! Errors quote scripts, servers and clients, so the look of a text never shows that it is safe. Free text is kept only if
//! it equals something that the bundle contains anyway, such as the name of an object. Any other text is replaced as a
//! whole by a numbered placeholder, the same in all files.

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::IpAddr;
use std::sync::LazyLock;

use argosy_model::catalog::Kind;
use argosy_model::schema::{member, variant};
use argosy_util::text::replace_hidden;
use ipnet::IpNet;
use serde_json::{Map, Value};

use super::fields::{self, Class, Classify};

/// Formats of a schema whose values identify nothing.
pub(super) const NEUTRAL_FORMATS: &[&str] = &["date-time", "duration", "size", "time-zone"];
/// The parts of subjects and URLs that identify nothing, besides the kinds of objects.
const NEUTRAL_PARTS: &[&str] = &["http", "https", "job", "ldap", "ldaps", "node", "socks5"];
/// The characters between the parts of a path, a pattern or a URL.
const SEPARATORS: [char; 4] = ['/', '*', '[', ']'];

/// The highest error number of Linux, `EHWPOISON`.
const MAX_ERRNO: i32 = 133;
/// The description of each error of the operating system.
static OS_ERRORS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let errors = (1..=MAX_ERRNO).map(io::Error::from_raw_os_error);
    errors.map(|error| error.to_string()).collect()
});

/// The state of filtering one bundle.
pub(super) struct TextFilter {
    anonymize: bool,
    allowed: HashSet<String>,
    placeholders: HashMap<String, String>,
}

impl TextFilter {
    pub fn new(anonymize: bool) -> Self {
        let mut allowed = HashSet::from([String::new()]);
        allowed.extend(Kind::ALL.map(|kind| kind.to_string()));
        allowed.extend(NEUTRAL_PARTS.iter().copied().map(str::to_owned));
        Self {
            anonymize,
            allowed,
            placeholders: HashMap::new(),
        }
    }

    /// Keeps `text` wherever it is a whole value, unless it is also a name that is replaced.
    pub fn allow(&mut self, text: &str) {
        let is_replaced = self.anonymize && self.placeholders.contains_key(text);
        if !is_replaced {
            self.allowed.insert(text.to_owned());
        }
    }

    /// Adds the name of an object, which an anonymized bundle replaces by a placeholder that shows its kind.
    pub fn add_name(&mut self, kind: &str, name: &str) {
        if self.anonymize {
            self.allowed.remove(name);
            self.placeholder(kind, name);
        } else {
            self.allow(name);
        }
    }

    /// Filters a name, path or address that is known not to be a secret. An anonymized bundle keeps its structure.
    pub fn identifier(&mut self, text: &str) -> String {
        if !self.anonymize {
            self.allow(text);
            return text.to_owned();
        }
        if let Some(placeholder) = self.placeholders.get(text) {
            return placeholder.clone();
        }
        if let Ok(network) = text.parse::<IpNet>() {
            return format!("{}/{}", self.address(network.addr()), network.prefix_len());
        }

        let mut filtered = String::new();
        for piece in text.split_inclusive(SEPARATORS) {
            let part = piece.trim_end_matches(SEPARATORS);
            filtered += &self.part_with_port(part);
            filtered += &piece[part.len()..];
        }
        filtered
    }

    /// Anonymizes a part of an identifier, except for the port after a host and the colon after a scheme.
    fn part_with_port(&mut self, part: &str) -> String {
        if part.parse::<IpAddr>().is_err()
            && let Some((host, port)) = part.rsplit_once(':')
            && (port.is_empty() || port.parse::<u16>().is_ok())
        {
            return format!("{}:{port}", self.part(host));
        }
        self.part(part)
    }

    fn part(&mut self, part: &str) -> String {
        match part.parse() {
            Ok(address) => self.address(address),
            Err(_) if self.allowed.contains(part) => part.to_owned(),
            Err(_) => self.placeholder("name", part),
        }
    }

    fn address(&mut self, address: IpAddr) -> String {
        if address.is_unspecified() {
            return address.to_string();
        }
        self.placeholder("address", &address.to_canonical().to_string())
    }

    /// Filters text that can contain anything.
    ///
    /// If the text quotes an error of the operating system, that follows the placeholder. It is taken from
    /// [`OS_ERRORS`], so nothing is copied from the text.
    pub fn text(&mut self, text: &str) -> String {
        if self.allowed.contains(text) {
            return text.to_owned();
        }
        let placeholder = self.placeholder("text", text);
        match OS_ERRORS.iter().find(|description| text.contains(description.as_str())) {
            Some(description) => format!("{placeholder}: {description}"),
            None => placeholder,
        }
    }

    /// The number is a counter, because a hash would let a reader test guesses.
    fn placeholder(&mut self, kind: &str, text: &str) -> String {
        let number = self.placeholders.len() + 1;
        let entry = self.placeholders.entry(text.to_owned());
        entry.or_insert_with(|| format!("{kind}#{number}")).clone()
    }

    fn string(&mut self, class: Class, text: &str) -> String {
        match class {
            Class::Code => text.to_owned(),
            Class::Identifier => self.identifier(text),
            Class::Text => self.text(text),
        }
    }

    /// Filters the value of a field that has no schema. Numbers and booleans are kept.
    fn value(&mut self, class: Class, value: &Value) -> Value {
        match value {
            Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
            Value::String(text) => self.string(class, text).into(),
            Value::Array(items) => items.iter().map(|item| self.value(class, item)).collect(),
            Value::Object(_) => self.text(&value.to_string()).into(),
        }
    }

    /// Filters the values of an object whose keys are constants of the program.
    pub fn object(&mut self, object: &Value, classify: Classify) -> Value {
        let mut filtered = Map::new();
        for (name, value) in members(object) {
            filtered.insert(name.clone(), self.value(classify(name), value));
        }
        Value::Object(filtered)
    }

    /// Filters every key and string in `value` that `schema` does not fix.
    ///
    /// `classify` receives the path of a field, such as `nodes.storages.state`, which has no indexes and no keys of maps.
    pub fn response(&mut self, schema: &Value, value: &Value, classify: Classify) -> Value {
        self.response_part(schema, "", value, classify)
    }

    fn response_part(&mut self, schema: &Value, path: &str, value: &Value, classify: Classify) -> Value {
        let schema = variant(schema, value);
        let format = schema["format"].as_str().unwrap_or_default();
        match value {
            Value::String(_) if is_enum_value(schema, value) || NEUTRAL_FORMATS.contains(&format) => value.clone(),
            Value::Array(items) => items
                .iter()
                .map(|item| self.response_part(&schema["items"], path, item, classify))
                .collect(),
            Value::Object(members) => {
                let mut filtered = Map::new();
                for (name, inner) in members {
                    let inner_schema = member(schema, name).unwrap_or(&Value::Null);
                    if schema["properties"].get(name).is_some() {
                        let path = format!("{path}.{name}");
                        filtered.insert(name.clone(), self.response_part(inner_schema, &path, inner, classify));
                    } else {
                        filtered.insert(self.text(name), self.response_part(inner_schema, path, inner, classify));
                    }
                }
                Value::Object(filtered)
            }
            _ => self.value(classify(path.trim_start_matches('.')), value),
        }
    }

    /// Filters the values of labels in the Prometheus text format.
    pub fn metrics(&mut self, metrics: &str) -> String {
        let mut filtered = String::new();
        for line in metrics.lines() {
            let mut rest = line;
            while !line.starts_with('#')
                && let Some((before, after)) = rest.split_once("=\"")
            {
                let label = before.rsplit(['{', ',']).next().unwrap_or_default();
                let (value, tail) = split_at_closing_quote(after);
                let value = self.string(fields::metric_label(label), value);
                filtered += &format!("{before}=\"{value}\"");
                rest = tail;
            }
            filtered += rest;
            filtered.push('\n');
        }
        filtered
    }

    /// Formats a record of [`NodePart::log`](super::NodePart::log) as one line.
    pub fn log_record(&mut self, record: &str) -> String {
        let record: Value = serde_json::from_str(record).unwrap_or_default();
        let [time, level, source] = ["time", "level", "source"].map(|name| record[name].as_str().unwrap_or_default());
        let mut line = format!("{time} {level} ");

        for span in record["spans"].as_array().into_iter().flatten() {
            let span_name = span["name"].as_str().unwrap_or_default();
            let mut pairs = Vec::new();
            for (name, value) in members(&span["fields"]) {
                let class = fields::own_log(&format!("{span_name}.{name}"));
                pairs.push(format!("{name}={}", self.value(class, value)));
            }
            line += &format!("{span_name}{{{}}}: ", pairs.join(" "));
        }

        let classify: Classify = if record["is_own"] == true {
            fields::own_log
        } else {
            fields::library_log
        };
        let values = self.object(&record["fields"], classify);
        line += &format!("{source}: {}", values["message"].as_str().unwrap_or_default());
        for (name, value) in members(&values).filter(|(name, _)| *name != "message") {
            line += &format!(" {name}={value}");
        }

        replace_hidden(&line, |hidden| hidden.escape_default().collect()) + "\n"
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Returns whether `schema` lists `value` as one of its constants.
pub(super) fn is_enum_value(schema: &Value, value: &Value) -> bool {
    schema["const"] == *value || schema["enum"].as_array().is_some_and(|values| values.contains(value))
}

/// Returns the text before and after the first quote that no backslash escapes.
fn split_at_closing_quote(text: &str) -> (&str, &str) {
    let mut is_escaped = false;
    for (index, character) in text.char_indices() {
        if character == '"' && !is_escaped {
            return (&text[..index], &text[index + 1..]);
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    (text, "")
}
