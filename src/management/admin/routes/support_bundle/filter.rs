//! Decides which words of a text a bundle may contain.
//!
//! Errors quote scripts, servers and clients, so no list of secrets could be complete. Instead, a word is kept only if it
//! is in the vocabulary of Argosy's own messages, or is a quantity or a time. Unless the bundle is anonymized, addresses and
//! the names in the configuration are kept too. Each other word gets a numbered placeholder, the same in all files.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::LazyLock;

use argosy_model::schema::{member, variant};
use argosy_util::text::replace_hidden;
use serde_json::{Map, Value};

/// Words in lower case. A test adds those of new messages.
pub(super) static VOCABULARY: LazyLock<HashSet<&str>> =
    LazyLock::new(|| include_str!("vocabulary.txt").lines().collect());

/// The longest number that is kept, which is enough for a port. A longer one may be a one-time code or a customer number.
const MAX_DIGITS: usize = 5;
const UNITS: &str = "% ns µs ms s m h d B KiB MiB GiB TiB";

/// The state of filtering one bundle.
#[derive(Default)]
pub(super) struct TextFilter {
    anonymize: bool,
    allowed: HashSet<String>,
    placeholders: HashMap<String, String>,
}

impl TextFilter {
    pub fn new(anonymize: bool) -> Self {
        Self {
            anonymize,
            ..Self::default()
        }
    }

    /// Returns whether `word` is in the vocabulary, or is an identifier or the name of a file of Argosy made of such words.
    pub fn is_vocabulary(word: &str) -> bool {
        let stem = word.strip_suffix(".md").or(word.strip_suffix(".toml")).unwrap_or(word);
        stem.split(['-', '_'])
            .all(|part| part.is_empty() || is_listed(part) || is_camel_case(part))
    }

    /// Keeps the words of `text` wherever they occur.
    pub fn allow(&mut self, text: &str) {
        self.allowed.extend(words(text).map(str::to_owned));
    }

    /// Adds the name of an object. An anonymized bundle replaces it even if it is a number or in the vocabulary.
    pub fn add_name(&mut self, kind: &str, name: &str) {
        if !self.anonymize {
            self.allow(name);
            return;
        }
        for word in words(name) {
            self.placeholder(kind, word);
        }
    }

    /// Filters a name, path or address that is known not to be a secret.
    pub fn identifier(&mut self, text: &str) -> String {
        if self.anonymize {
            return self.text(text);
        }
        self.allow(text);
        text.to_owned()
    }

    /// Filters text that can contain anything.
    pub fn text(&mut self, text: &str) -> String {
        let mut filtered = String::new();
        for piece in text.split_inclusive(is_separator) {
            let token = piece.trim_end_matches(is_separator);
            // An IPv6 address can end with a colon.
            let token = if token.parse::<IpAddr>().is_ok() {
                token
            } else {
                token.trim_end_matches(['.', ':'])
            };
            if token.parse::<IpAddr>().is_ok() || is_time(token) {
                filtered += &self.word(token);
            } else {
                filtered += &self.words_with_colons(token);
            }
            filtered += &piece[token.len()..];
        }
        filtered
    }

    fn words_with_colons(&mut self, token: &str) -> String {
        // This is a fingerprint or a part of an address, whose groups can look like numbers or words.
        if token.matches(':').count() > 1
            && token
                .bytes()
                .all(|byte| byte.is_ascii_hexdigit() || b":%".contains(&byte))
        {
            return self.placeholder("word", token);
        }
        let parts: Vec<_> = token.split(':').map(|word| self.word(word)).collect();
        parts.join(":")
    }

    fn word(&mut self, word: &str) -> String {
        let placeholder = self.placeholders.get(word);
        let is_replaced_name = self.anonymize && placeholder.is_some();
        if self.allowed.contains(word) && !is_replaced_name {
            return word.to_owned();
        }
        if let Some(placeholder) = placeholder {
            return placeholder.clone();
        }
        match word.parse::<IpAddr>() {
            Ok(address) if self.anonymize && !address.is_unspecified() => {
                self.placeholder("address", &address.to_canonical().to_string())
            }
            Ok(_) => word.to_owned(),
            Err(_) if Self::is_vocabulary(word) || is_quantity(word) || is_time(word) => word.to_owned(),
            Err(_) => self.placeholder("word", word),
        }
    }

    /// The number is a counter, because a hash would let a reader test guesses.
    fn placeholder(&mut self, kind: &str, word: &str) -> String {
        let number = self.placeholders.len() + 1;
        let entry = self.placeholders.entry(word.to_owned());
        entry.or_insert_with(|| format!("{kind}#{number}")).clone()
    }

    /// Applies `filter` to every key and string in `value` that `schema` does not fix.
    pub fn json(&mut self, schema: &Value, value: &Value, filter: fn(&mut Self, &str) -> String) -> Value {
        let schema = variant(schema, value);
        match value {
            Value::String(text) if !is_enum_value(schema, value) => filter(self, text).into(),
            Value::Array(items) => items
                .iter()
                .map(|item| self.json(&schema["items"], item, filter))
                .collect(),
            Value::Object(members) => {
                let mut filtered = Map::new();
                for (name, inner) in members {
                    let is_field = schema["properties"].get(name).is_some();
                    let key = if is_field { name.clone() } else { filter(self, name) };
                    filtered.insert(
                        key,
                        self.json(member(schema, name).unwrap_or(&Value::Null), inner, filter),
                    );
                }
                Value::Object(filtered)
            }
            _ => value.clone(),
        }
    }

    /// Filters the values of labels in the Prometheus text format.
    pub fn metrics(&mut self, metrics: &str) -> String {
        let mut filtered = String::new();
        for line in metrics.lines() {
            let mut rest = line;
            while !line.starts_with('#')
                && let Some((before, after)) = rest.split_once('"')
            {
                let (value, tail) = split_at_closing_quote(after);
                let is_bucket = before.ends_with("{le=") || before.ends_with(",le=");
                let value = if is_bucket { value.to_owned() } else { self.text(value) };
                filtered += &format!("{before}\"{value}\"");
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
        let [time, level, target, spans] =
            ["time", "level", "target", "spans"].map(|name| record[name].as_str().unwrap_or_default());
        let fields = &record["fields"];
        // The path is first, because the other fields can repeat it.
        let path = self.identifier(fields["path"].as_str().unwrap_or_default());
        let message = self.text(fields["message"].as_str().unwrap_or_default());
        let mut line = format!("{time} {level} {}{target}: {message}", self.text(spans));
        for (name, value) in fields.as_object().into_iter().flatten() {
            let value = match name.as_str() {
                "message" => continue,
                "path" => Value::from(path.as_str()),
                "panic_location" => value.clone(),
                _ => self.json(&Value::Null, value, Self::text),
            };
            line += &format!(" {name}={value}");
        }
        replace_hidden(&line, |hidden| hidden.escape_default().collect()) + "\n"
    }
}

/// Returns whether `schema` lists `value` as one of its constants.
pub(super) fn is_enum_value(schema: &Value, value: &Value) -> bool {
    schema["const"] == *value || schema["enum"].as_array().is_some_and(|values| values.contains(value))
}

/// Other punctuation belongs to a word, so that a host, an e-mail address or a password is replaced as a whole.
fn is_separator(character: char) -> bool {
    character.is_whitespace() || "\"'`()[]{}<>,;=/\\*".contains(character)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|character: char| character == ':' || is_separator(character));
    parts
        .map(|part| part.trim_end_matches('.'))
        .filter(|word| !word.is_empty())
}

fn is_listed(word: &str) -> bool {
    VOCABULARY.contains(word.to_ascii_lowercase().as_str())
}

/// Accepts the error codes of libraries and servers, such as `NoSuchBucket`.
fn is_camel_case(mut word: &str) -> bool {
    while let Some(start) = word.rfind(|character: char| character.is_ascii_uppercase()) {
        let (rest, last) = word.split_at(start);
        if last.len() < 2 || !is_listed(last) {
            return false;
        }
        word = rest;
    }
    word.is_empty()
}

/// Accepts short numbers with optional units, such as `-3`, `1.5MiB`, `1h30m` and `0.1.0`.
fn is_quantity(word: &str) -> bool {
    let word = word.strip_prefix('-').unwrap_or(word);
    let is_unit = |part: &str| part.is_empty() || part == "." || UNITS.split(' ').any(|unit| unit == part);
    word.starts_with(|character: char| character.is_ascii_digit())
        && word.bytes().filter(u8::is_ascii_digit).count() <= MAX_DIGITS
        && word.split(|character: char| character.is_ascii_digit()).all(is_unit)
}

/// Accepts a date or a timestamp of RFC 3339.
fn is_time(word: &str) -> bool {
    word.as_bytes().get(4) == Some(&b'-')
        && (word.parse::<jiff::Timestamp>().is_ok() || word.parse::<jiff::civil::Date>().is_ok())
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
