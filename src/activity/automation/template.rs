//! Jinja templates that render one event, with every value escaped for the format of the output.
//!
//! A template cannot turn the escaping off. A field that an event lacks is empty, or `null` in JSON.

use std::io;
use std::sync::Arc;

use argosy_model::catalog::FieldError;
use argosy_util::error::explained;
use argosy_util::percent;
use minijinja::value::{Serde, ValueKind};
use minijinja::{AutoEscape, Environment, Error, ErrorKind, HtmlEscape, UndefinedBehavior, Value};
use parking_lot::Mutex;
use serde_json::{Map, json};

/// The work that one rendering may do. It also limits the rendering's memory to about 64 times as many bytes.
const MAX_FUEL: u64 = 50_000;
/// Maximum size of the output for one event.
const MAX_OUTPUT_BYTES: usize = 128 * 1024;
/// The variable that holds the entire event.
const ALL_FIELDS: &str = "fields";
const NAME: &str = "template";

/// An event as a JSON object.
pub type EventFields = Map<String, serde_json::Value>;

/// The format of a template's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Escaping {
    /// Within quotes a value is escaped as part of the string. Elsewhere it is written as a JSON value.
    Json,
    /// Values are percent-encoded, for forms and HTTP headers.
    Percent,
    /// Values are escaped for the text and the quoted attributes of HTML and XML.
    Markup,
    /// Control characters in values are replaced, so that a value cannot start a line.
    Text,
}

/// Why a template is invalid or cannot be rendered. The message is a clause that follows the name of the field.
#[explained]
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum TemplateError {
    #[error("is not a valid template: {0}")]
    Invalid(#[from] Error),
    #[error("uses the unknown variable `{0}`")]
    #[hint(
        "use {known}, or `fields.NAME` for any other field of an event",
        known = full_sample().keys().map(String::as_str).collect::<Vec<_>>().join(", ")
    )]
    UnknownVariable(String),
    #[error("fails for an event that lacks a field")]
    #[hint("give a default, as in `size | default(0)`: {0}")]
    NeedsDefault(Error),
    #[error("produces more than {MAX_OUTPUT_BYTES} bytes")]
    TooLarge,
    #[error("does not produce valid JSON: {0}")]
    InvalidJson(#[from] serde_json::Error),
}

/// A compiled template.
pub struct Template {
    environment: Environment<'static>,
    escaping: Escaping,
    /// Updated by the writer of the output, and read by the formatter of values.
    position: Arc<Mutex<JsonPosition>>,
}

impl Template {
    /// Compiles the template in the field `field` of a spec, and tries it on events with and without optional fields.
    pub fn parse(field: &str, source: &str, escaping: Escaping) -> Result<Self, FieldError> {
        Self::compile(source, escaping).map_err(|error| FieldError::new(field, error))
    }

    fn compile(source: &str, escaping: Escaping) -> Result<Self, TemplateError> {
        let position = Arc::new(Mutex::new(JsonPosition::Outside));
        let mut environment = environment(escaping, position.clone());
        environment.add_template_owned(NAME, source.to_owned())?;
        let sample = full_sample();
        let is_known = |name: &String| {
            sample.contains_key(name) || name == ALL_FIELDS || environment.globals().any(|(global, _)| global == name)
        };
        let variables = environment.get_template(NAME)?.undeclared_variables(false);
        if let Some(unknown) = variables.into_iter().filter(|name| !is_known(name)).min() {
            return Err(TemplateError::UnknownVariable(unknown));
        }
        let mut template = Self {
            environment,
            escaping,
            position,
        };
        template.render(&sample)?;
        match template.render(&minimal_sample()) {
            Err(TemplateError::Invalid(error)) => Err(TemplateError::NeedsDefault(error)),
            result => result.map(|_| template),
        }
    }

    /// Renders the template for one event.
    pub fn render(&mut self, event: &EventFields) -> Result<String, TemplateError> {
        let mut variables = event.clone();
        variables.retain(|_, value| !value.is_null());
        variables.insert(ALL_FIELDS.to_owned(), variables.clone().into());
        *self.position.lock() = JsonPosition::Outside;
        let mut output = LimitedOutput {
            bytes: Vec::new(),
            position: self.position.clone(),
            is_full: false,
        };
        let template = self.environment.get_template(NAME)?;
        let result = template
            .render_captured_to(Value::from(Serde(&variables)), &mut output)
            .map(drop);
        if output.is_full {
            return Err(TemplateError::TooLarge);
        }
        result?;
        if self.escaping == Escaping::Json {
            serde_json::from_slice::<serde::de::IgnoredAny>(&output.bytes)?;
        }
        Ok(String::from_utf8_lossy(&output.bytes).into_owned())
    }
}

fn environment(escaping: Escaping, position: Arc<Mutex<JsonPosition>>) -> Environment<'static> {
    let mut environment = Environment::new();
    environment.set_fuel(Some(MAX_FUEL));
    environment.set_undefined_behavior(UndefinedBehavior::Chainable);
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    environment.set_formatter(move |output, _, value| {
        let position = *position.lock();
        Ok(output.write_str(&escape(value, escaping, position)?)?)
    });

    environment.remove_filter("safe");

    // These would escape a second time.
    let redundant: &[&str] = match escaping {
        Escaping::Json => &["tojson"],
        Escaping::Markup => &["escape", "e"],
        Escaping::Percent | Escaping::Text => &[],
    };
    for name in redundant {
        environment.add_filter(*name, |value: Value| value);
    }

    environment.add_filter("basename", |path: Value| {
        let name = path.as_str().and_then(|path| path.rsplit('/').next());
        name.map_or(Value::UNDEFINED, Value::from)
    });
    environment.add_filter("dirname", |path: Value| {
        match path.as_str().and_then(|path| path.rsplit_once('/')) {
            Some(("", _)) => Value::from("/"),
            Some((folder, _)) => Value::from(folder),
            None => Value::UNDEFINED,
        }
    });

    environment
}

fn escape(value: &Value, escaping: Escaping, position: JsonPosition) -> Result<String, Error> {
    let invalid = |detail: &'static str| Error::new(ErrorKind::InvalidOperation, detail);
    let to_json = |value: &Value| serde_json::to_string(value).map_err(|_| invalid("the value has no JSON form"));
    let text = match (value.as_str(), value.kind()) {
        (Some(text), _) => text.to_owned(),
        (_, ValueKind::Undefined | ValueKind::None) => String::new(),
        _ => to_json(value)?,
    };
    // U+2028 and U+2029 separate lines, and XML forbids U+FFFE and U+FFFF.
    let is_unsafe = |c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{fffe}' | '\u{ffff}');
    Ok(match (escaping, position) {
        (Escaping::Json, JsonPosition::Outside) => to_json(value)?,
        (Escaping::Json, JsonPosition::InString) => {
            let quoted = json!(text).to_string();
            quoted[1..quoted.len() - 1].to_owned()
        }
        (Escaping::Json, JsonPosition::AfterBackslash) => {
            return Err(invalid("a backslash before a value must be doubled"));
        }
        (Escaping::Percent, _) => percent::encode_readable(&text),
        (Escaping::Markup, _) => HtmlEscape(&text.replace(is_unsafe, "\u{fffd}")).to_string(),
        (Escaping::Text, _) => text.replace(is_unsafe, "\u{fffd}"),
    })
}

/// Where the output ends, if it is JSON.
#[derive(Clone, Copy)]
enum JsonPosition {
    Outside,
    InString,
    AfterBackslash,
}

struct LimitedOutput {
    bytes: Vec<u8>,
    position: Arc<Mutex<JsonPosition>>,
    is_full: bool,
}

impl io::Write for LimitedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        use JsonPosition::{AfterBackslash, InString, Outside};
        if self.bytes.len() + bytes.len() > MAX_OUTPUT_BYTES {
            self.is_full = true;
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let mut position = self.position.lock();
        for byte in bytes {
            *position = match (*position, byte) {
                (Outside, b'"') | (AfterBackslash, _) => InString,
                (InString, b'"') => Outside,
                (InString, b'\\') => AfterBackslash,
                (unchanged, _) => unchanged,
            };
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns an event with only the fields that every event has.
fn minimal_sample() -> EventFields {
    let sample = json!({
        "id": "node-1-0123456789ab-1", "time": "2026-01-01T00:00:00.000+00:00", "node": "node-1", "number": 1,
        "event": "file-arrived", "severity": "info", "outcome": "success", "reason_code": "ok",
    });
    serde_json::from_value(sample).unwrap_or_default()
}

/// Returns an event with every field that is a variable.
fn full_sample() -> EventFields {
    let optional = json!({
        "reason": "text", "peer": "192.0.2.1:50000", "account": "alice", "groups": ["partners"], "actor": "admin",
        "provider": "corp", "protocol": "sftp", "service": "sftp", "session": "1", "path": "/in/a.csv", "target": "/in/b.csv",
        "storage": "files", "storage_path": "/alice/in/a.csv", "size": 1, "bytes": 1, "sha256": "0".repeat(64),
        "tracking_id": "0".repeat(20), "sender": "alice", "partner": "acme",
    });
    let mut sample: EventFields = serde_json::from_value(optional).unwrap_or_default();
    sample.extend(minimal_sample());
    sample
}

#[cfg(test)]
mod tests {
    use super::Escaping::{Json, Markup, Percent, Text};
    use super::*;

    #[test]
    fn values_are_escaped_for_their_context() {
        let event =
            json!({ "path": "/in/a\"&<é\r\n{{ id }}\\", "size": 7, "groups": ["g"], "method": "key", "reason": null });
        for (escaping, source, expected) in [
            (Json, r#"{"a": {{ path }}}"#, r#"{"a": "/in/a\"&<é\r\n{{ id }}\\"}"#),
            (
                Json,
                r#"["\"{{ path | basename }}", {{ size }}]"#,
                r#"["\"a\"&<é\r\n{{ id }}\\", 7]"#,
            ),
            (
                Json,
                r#"[{{ groups | tojson }}, "{{ groups }}"]"#,
                r#"[["g"], "[\"g\"]"]"#,
            ),
            (
                Json,
                r#"[{{ account }}, "{{ reason }}", {{ fields.a.b }}]"#,
                r#"[null, "", null]"#,
            ),
            (
                Json,
                r#""{% autoescape false %}{{ path | e }}{% endautoescape %}""#,
                r#""&#x2f;in&#x2f;a&quot;&amp;&lt;é\r\n{{ id }}\\""#,
            ),
            (
                Percent,
                "f={{ path }}&m={{ fields.method }}",
                "f=/in/a%22%26%3C%C3%A9%0D%0A%7B%7B%20id%20%7D%7D%5C&m=key",
            ),
            (
                Markup,
                "<b>{{ path | basename | e }}</b>",
                "<b>a&quot;&amp;&lt;é\u{fffd}\u{fffd}{{ id }}\\</b>",
            ),
            (
                Text,
                "{{ path | basename }}\n{{ path | dirname }}",
                "a\"&<é\u{fffd}\u{fffd}{{ id }}\\\n/in",
            ),
            (
                Text,
                "{{ account | upper }}{{ target | basename | default('-') }}{{ bytes | default(0) + 1 }}",
                "-1",
            ),
        ] {
            let mut template = Template::compile(source, escaping).unwrap();
            assert_eq!(
                template.render(event.as_object().unwrap()).unwrap(),
                expected,
                "{source}"
            );
        }
    }

    #[test]
    fn rejects_invalid_templates() {
        for (escaping, source, expected) in [
            (Text, "{{ path", "syntax error"),
            (
                Text,
                "{% if size == 5 %}{{ acount }}{% endif %}",
                "unknown variable `acount`",
            ),
            (Text, "{{ path | safe }}", "unknown filter"),
            (Text, "{% include '/etc/passwd' %}", "syntax error"),
            (Text, "{{ size / 1024 }}", "give a default"),
            (
                Text,
                "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}",
                "fuel",
            ),
            (Text, "{{ 'x' * 200000 }}", "produces more than"),
            (Json, r#"{"a": {{ path }}"#, "valid JSON"),
            (Json, r#""C:\{{ path }}""#, "backslash"),
        ] {
            let error = Template::compile(source, escaping).err().unwrap().to_string();
            assert!(error.contains(expected), "{source}: {error}");
        }
    }
}
