//! Reads YAML, and thereby JSON, within limits.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_saphyr::{
    DuplicateKeyPolicy, Error, MergeKeyPolicy, NonFiniteFloatPolicy, Options, Spanned, UserMessageFormatter,
};

use crate::error::CliError;

/// How deep lists and mappings may be nested.
const MAX_DEPTH: usize = 64;
/// How many values all aliases together may stand for.
const MAX_ALIASED_VALUES: usize = 1_000_000;
/// How much text they may stand for.
const MAX_ALIASED_BYTES: usize = 64 << 20;

fn options(text: &str) -> Options {
    // What is written out is limited by the size of the file.
    let written_values = 2 * text.len();

    // This preset reads scalars by the rules of YAML 1.2, so that `no` and `0123` remain text.
    serde_saphyr::serde_yaml! {
        duplicate_keys: DuplicateKeyPolicy::Error,
        merge_keys: MergeKeyPolicy::Merge,
        non_finite_float_policy: NonFiniteFloatPolicy::Reject,
        with_snippet: false,
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: MAX_ALIASED_VALUES },
        budget: serde_saphyr::budget! {
            max_depth: MAX_DEPTH,
            max_events: written_values + MAX_ALIASED_VALUES,
            max_nodes: written_values + MAX_ALIASED_VALUES,
            max_total_scalar_bytes: text.len() + MAX_ALIASED_BYTES,
            max_aliases: MAX_ALIASED_VALUES,
            max_anchors: MAX_ALIASED_VALUES,
            max_merge_keys: MAX_ALIASED_VALUES,
            max_documents: written_values + 1,
            enforce_alias_anchor_ratio: false,
        },
    }
}

/// Returns the documents of `text`.
///
/// # Errors
/// Fails for a repeated key, and beyond the limits above. The error has the line, but quotes no value.
pub(crate) fn parse(text: &str) -> Result<Vec<Value>, CliError> {
    serde_saphyr::from_multiple_with_options(text, options(text)).map_err(|error| {
        let reason = error.render_with_formatter(&UserMessageFormatter);
        let failure = CliError::failed(format!("invalid JSON or YAML: {reason}"));
        match advice(text, &error) {
            Some(hint) => failure.with_hint(hint),
            None => failure,
        }
    })
}

/// Says what to write instead.
fn advice(text: &str, error: &Error) -> Option<&'static str> {
    let number = usize::try_from(error.location()?.line()).ok()?;
    let line = text.lines().nth(number.checked_sub(1)?)?;

    match error {
        Error::DuplicateMappingKey { .. } => Some("join the two values, or start the next object with `---` or `-`"),
        _ if line.trim_start_matches(' ').starts_with('\t') => Some("indent with spaces, not with tabs"),
        Error::UnknownAnchor { .. } => Some("put a value that starts with `*` in quotes, such as '*/5 * * * *'"),
        Error::ExternalMessage { .. } => Some(
            "check the indentation, and put a value in single quotes if it has `: ` or a backslash, or starts with a sign \
             such as `{` or `@`",
        ),
        _ => None,
    }
}

/// A value whose parts know where they are written.
enum Located {
    Text(String),
    List(Vec<Spanned<Self>>),
    Map(Vec<(String, Spanned<Self>)>),
}

struct LocatedVisitor;

impl<'de> Deserialize<'de> for Located {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(LocatedVisitor)
    }
}

impl<'de> Visitor<'de> for LocatedVisitor {
    type Value = Located;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any value")
    }

    fn visit_str<E>(self, text: &str) -> Result<Located, E> {
        Ok(Located::Text(text.to_owned()))
    }

    fn visit_unit<E>(self) -> Result<Located, E> {
        Ok(Located::Text(String::new()))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Located, E> {
        Ok(Located::Text(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Located, E> {
        Ok(Located::Text(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Located, E> {
        Ok(Located::Text(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Located, E> {
        Ok(Located::Text(value.to_string()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Located, A::Error> {
        let items = std::iter::from_fn(|| items.next_element().transpose());
        items.collect::<Result<_, _>>().map(Located::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Located, A::Error> {
        let entries = std::iter::from_fn(|| entries.next_entry().transpose());
        entries.collect::<Result<_, _>>().map(Located::Map)
    }
}

impl Located {
    /// Returns the field with this name, or the item with this index.
    fn part(&self, step: &str) -> Option<&Spanned<Self>> {
        match self {
            Self::Text(_) => None,
            Self::List(items) => items.get(step.parse::<usize>().ok()?),
            Self::Map(fields) => fields.iter().find(|(name, _)| name == step).map(|(_, value)| value),
        }
    }

    fn find_object(&self, kind: &str, name: &str) -> Option<&Self> {
        let has = |field, wanted: &str| matches!(self.part(field), Some(Spanned { value: Self::Text(text), .. }) if text == wanted);

        match self {
            Self::List(items) => items.iter().find_map(|item| item.value.find_object(kind, name)),
            _ if has("kind", kind) && has("name", name) => Some(self),
            _ => self.part("objects")?.value.find_object(kind, name),
        }
    }
}

/// Returns the line in which `text` has the field `path` of an object, or as much of that path as it has.
pub(crate) fn line_of(text: &str, kind: &str, name: &str, path: &str) -> Option<u64> {
    let documents: Vec<Located> = serde_saphyr::from_multiple_with_options(text, options(text)).ok()?;
    let object = documents.iter().find_map(|document| document.find_object(kind, name))?;

    let mut steps = path.split(['.', '[', ']']).filter(|step| !step.is_empty());
    let parts = std::iter::successors(object.part(steps.next()?), |outer| outer.value.part(steps.next()?));
    Some(parts.last()?.referenced.line())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn repeated_key_is_refused_with_its_line() {
        let cases = [
            ("spec:\n  grants: [{deny: [all]}]\n  grants: []\n", "grants", 3),
            ("kind: account\nname: a\nkind: account\nname: b\n", "kind", 3),
            ("- name: a\n  spec: {}\n  name: b\n", "name", 3),
            ("{\"a\": {\"b\": 1,\n \"\\u0062\": 2}}", "b", 2),
        ];
        for (text, key, line) in cases {
            let message = parse(text).unwrap_err().message;
            assert!(message.contains(&format!("`{key}`")), "{message}");
            assert!(message.contains(&format!("line {line}")), "{message}");
        }
    }

    #[test]
    fn slips_get_their_line_and_advice() {
        for (slip, advice) in [
            ("  cron: */5 * * * *", "starts with `*` in quotes"),
            ("\tenabled: true", "not with tabs"),
            ("  path: \"C:\\data\"", "single quotes"),
            ("  name: {name}.done", "single quotes"),
        ] {
            let error = parse(&format!("spec:\n{slip}\n")).unwrap_err();
            assert!(error.message.contains("line 2"), "{slip}: {error}");
            assert!(error.hint.unwrap_or_default().contains(advice), "{slip}");
        }
    }

    #[test]
    fn aliases_and_nesting_are_limited() {
        let mut doubling = "a0: &a0 [x, x]\n".to_owned();
        for level in 1..40 {
            doubling += &format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1);
        }
        let long_text = format!("a: &a {}\nb: [{}]", "x".repeat(100_000), "*a,".repeat(30_000));

        for text in [doubling, long_text, "[".repeat(200_000), "- ".repeat(200_000)] {
            assert!(parse(&text).is_err(), "{}", &text[..40]);
        }

        let merged = parse("- &base {a: 1, b: 2}\n- {<<: *base, b: 3}").unwrap();
        assert_eq!(merged, [json!([{"a": 1, "b": 2}, {"a": 1, "b": 3}])]);
    }

    #[test]
    fn scalars_have_the_types_of_yaml_1_2() {
        let parsed = parse("[no, 0123, 1_000, 18:00, 12, true, ~, '12']").unwrap();
        assert_eq!(parsed, [json!(["no", "0123", "1_000", "18:00", 12, true, null, "12"])]);
    }

    #[test]
    fn document_round_trips() {
        let texts = "a: b|a #b|a:|it's|'|\"|- a|*.exe|{a}| a|a |a\nb|a\n|a\n\n|\na| a\nb|a \nb|a\n\n  b\n|a\r\nb|a\tb|\
                     \\\u{1b}\"|a\u{85}b|a\u{2028}b|\u{feff}a|Z\u{fc}rich \u{1f600}|a\n---\n# b\n";
        for text in texts.split('|') {
            let nested = json!([[text, [], {}], { text: text, "list": [{ "a": null, "b": { "c": text } }] }, -1, true]);
            for value in [json!(text), json!({ "objects": nested }), nested] {
                let yaml = argosy_api::yaml::to_string(&value);
                assert_eq!(parse(&yaml).unwrap(), [value], "{yaml}");
            }
        }
    }
}
