//! What the state machine stores of the encoding of a command.

use argosy_state_machine::{ApplyContext, StateMachine};

use crate::Catalog;

/// Another release may order fields differently or write a default. Re-encoding would then give each release its own
/// state hash.
#[test]
fn apply_stores_foreign_encoding_unchanged() {
    let foreign = r#"{"root":"/srv","durability":"strict"}"#;
    let head = r#"{"command":{"actor":{"root":{"node":"n"}},"at":"2027-01-01T00:00:00Z","transaction":{}}"#;
    let put = |spec: &str| {
        format!(
            r#"{}{head},"puts":[{{"kind":"storage","name":"s","spec":{spec}}}]}}"#,
            '\x01'
        )
    };
    let mut catalog = Catalog::default();
    let mut occurrences = |revision, spec: &str| {
        let context = ApplyContext {
            revision,
            feature_level: 1,
        };
        let applied = catalog.apply(context, &Catalog::decode_command(put(spec).as_bytes()).unwrap());
        let rows = applied.changes.into_iter().filter_map(|change| change.value);
        rows.filter(|row| String::from_utf8_lossy(row).contains(foreign))
            .count()
    };
    assert_eq!(
        occurrences(1, foreign),
        2,
        "expected the spec in the object row and the history row"
    );
    assert_eq!(
        occurrences(2, r#"{"root":"/other"}"#),
        1,
        "expected the spec as the previous version in the history row"
    );
    let newer = put(r#"{"root":"/srv","added_later":true}"#);
    assert!(
        Catalog::decode_command(newer.as_bytes()).is_err(),
        "an unknown field was silently dropped"
    );
}
