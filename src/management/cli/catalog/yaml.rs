//! Reads YAML, and thereby JSON, within limits.

use serde_json::Value;
use serde_saphyr::{DuplicateKeyPolicy, Error, MergeKeyPolicy, NonFiniteFloatPolicy, UserMessageFormatter};

use crate::error::CliError;

/// How deep lists and mappings may be nested.
const MAX_DEPTH: usize = 64;
/// How many values all aliases together may stand for.
const MAX_ALIASED_VALUES: usize = 1_000_000;
/// How much text they may stand for.
const MAX_ALIASED_BYTES: usize = 64 << 20;

/// Returns the documents of `text`.
///
/// # Errors
/// Fails for a repeated key, and beyond the limits above. The error has the line, but quotes no value.
pub(crate) fn parse(text: &str) -> Result<Vec<Value>, CliError> {
    // What is written out is limited by the size of the file.
    let written_values = 2 * text.len();

    // This preset reads scalars by the rules of YAML 1.2, so that `no` and `0123` remain text.
    let options = serde_saphyr::serde_yaml! {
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
    };

    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let reason = error.render_with_formatter(&UserMessageFormatter);
        let failure = CliError::failed(format!("invalid JSON or YAML: {reason}"));
        match error {
            Error::DuplicateMappingKey { .. } => {
                failure.with_hint("join the two values, or start the next object with `---` or `-`")
            }
            _ => failure,
        }
    })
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
