//! The event reference. Doc comments do not exist at run time, so it is read from the source of `argosy-events`.

use regex::Regex;

use super::{code_list, repository_path, table};

const INTRODUCTION: &str = "\
# Events

Each node writes events to its journal, one JSON object per line.

## Common fields

Every event has these fields:

| Field | Meaning |
|---|---|
| `id` | Identifies the event for ever: the ID of its journal and its sequence number. |
| `time` | The node's local time with its UTC offset (RFC 3339). |
| `node` | The node that recorded the event. |
| `number`, `event` | The type of event. |
| `severity` | `info`, `warning`, `error` or `critical`: that of the type or of the reason code, whichever is higher. |
| `outcome` | `success`, `denied`, `error` or `aborted`. It follows from the reason code. |
| `reason_code` | One of the [reason codes](#reason-codes). Match on this field, not on `reason`. |
| `prev_hash`, `hash` | The links of the journal's hash chain. |

These fields have the same meaning in every event that has them, and are omitted where they do not apply:

| Field | Meaning |
|---|---|
| `reason` | A human-readable explanation. Its wording may change. |
| `peer` | The client's address and port. Behind a load balancer, it is taken from the PROXY header. |
| `tenant` | The [tenant](../how-to/tenants.md) of the account, transfer or other object that the event is about. |
| `partner`, `partner_id` | The [partner](partners.md#what-counts-for-a-partner) that the event belongs to, and its ID. |
| `related_partners` | The `name`, `id` and `role` (`sender`, `recipient` or `other`) of the partners on a file's route, or of several that one change affects. |
| `account` | The account that a client used. |
| `tenant_id`, `account_id`, `object_id` | The IDs of the tenant, the account, and the transfer or other object. Unlike names, they are never reused. |
| `groups` | The account's direct and inherited groups at the time of the event. |
| `actor` | Who made a change or an admin API request: an administrator, a local user or an account. |
| `token` | The name of the API token that the administrator used. |
| `local_user` | The operating system user, for the local socket and for commands on a stopped node. These have no `peer`. |
| `protocol` | The client's protocol, `admin` for the admin API, or `offline` for a command on a stopped node. |
| `service`, `session` | The service that the client connected to, and the ID of its session. |

If a path is not valid UTF-8, a field such as `path_hex` has its exact bytes. Failed logins, rejected connections and denied
admin API requests are rate limited; the `reason` of the next such event says how many were not recorded. Health checks and
requests for metrics record no event.

## Event types

";

/// Returns the groups of every match of `pattern`.
fn find_all<const N: usize>(pattern: &str, text: &str) -> Vec<[String; N]> {
    let regex = Regex::new(pattern).unwrap();
    let groups = |found: regex::Captures<'_>| {
        std::array::from_fn(|index| found.get(index + 1).map_or("", |group| group.as_str()).to_owned())
    };
    regex.captures_iter(text).map(groups).collect()
}

/// Matches the doc comments and attributes before a variant or field.
const PREAMBLE: &str = r"((?: *(?:///|#\[).*\n)*)";

/// Returns the attributes and the body of a struct or enum.
fn definition(source: &str, name: &str) -> [String; 2] {
    let pattern = format!(r"{PREAMBLE}pub (?:struct|enum) {name} \{{\n((?s:.*?))\n\}}");
    find_all(&pattern, source).remove(0)
}

fn doc(preamble: &str) -> String {
    let lines = find_all::<1>("/// (.*)", preamble).into_iter().map(|[line]| line);
    lines.collect::<Vec<_>>().join(" ")
}

/// Returns the JSON name and the doc comment of each field in `body`, with flattened fields expanded.
fn fields(source: &str, body: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let pattern = format!("{PREAMBLE} *(?:pub )?([a-z_0-9]+): ([^,\n]+)");
    for [preamble, name, type_name] in find_all::<3>(&pattern, body) {
        if preamble.contains("serde(skip)") {
            continue;
        } else if type_name == "EventOutcome" {
            found.push(("reason".to_owned(), String::new()));
            continue;
        } else if preamble.contains("serde(flatten)") {
            let [_, body] = definition(
                source,
                type_name
                    .trim_start_matches("Box<")
                    .trim_start_matches("Option<")
                    .trim_end_matches('>'),
            );
            found.extend(fields(source, &body));
            continue;
        }
        let renamed = find_all(r#"rename = "(\w+)""#, &preamble).pop();
        found.push((renamed.map_or(name, |[name]| name), doc(&preamble)));
    }
    found
}

/// Returns the documented fields, each after `separator`.
fn notes(fields: &[(String, String)], separator: &str) -> String {
    let documented = fields.iter().filter(|(_, doc)| !doc.is_empty());
    documented
        .map(|(name, doc)| format!("{separator}`{name}`: {doc}"))
        .collect()
}

fn names(fields: &[(String, String)]) -> String {
    code_list(fields.iter().map(|(name, _)| name))
}

fn reason_codes(source: &str) -> String {
    let pattern = format!(r#"{PREAMBLE} *\w+ = \("(.*)", (\w+), (\w+)\),"#);
    let rows = find_all::<4>(&pattern, source)
        .into_iter()
        .map(|[preamble, name, outcome, severity]| {
            [
                format!("`{name}`"),
                outcome.to_lowercase(),
                severity.to_lowercase(),
                doc(&preamble),
            ]
        });
    table(["Code", "Outcome", "Severity", "Meaning"], rows)
}

pub fn page() -> String {
    let read = |file: &str| std::fs::read_to_string(repository_path("src/base/events").join(file)).unwrap();
    let source = [
        "event.rs",
        "file.rs",
        "request.rs",
        "tracking.rs",
        "transfer.rs",
        "../model/catalog/command.rs",
    ]
    .map(read)
    .concat();
    let pattern = r#"((?: *///.*\n)+) *#\[event\((\d+), "([a-z0-9-]+)"(?:, (\w+))?.*\n(?: *#\[sentence.*\n)? *\w+(?:,| \{([^}]*)\})"#;
    let mut events = find_all::<5>(pattern, &source);
    assert_eq!(events.len(), argosy_events::EVENT_NAMES.len());
    events.sort_by_key(|[_, number, ..]| number.parse::<u32>().unwrap());
    let rows = events.into_iter().map(|[preamble, number, name, severity, body]| {
        let fields = fields(&source, &body);
        // File operations share one severity and one set of fields.
        let (severity, names) = match severity.as_str() {
            "" => (
                "info".to_owned(),
                "[file operation](#fields-of-file-operations)".to_owned(),
            ),
            _ => (severity.to_lowercase(), names(&fields)),
        };
        [
            format!("`{name}`"),
            number,
            severity,
            doc(&preamble) + &notes(&fields, "<br>"),
            names,
        ]
    });
    let [_, operation] = definition(&source, "FileOperation");
    let operation = fields(&source, &operation);
    format!(
        "{INTRODUCTION}{}\n## Fields of file operations\n\n{}.\n{}\n\n## Reason codes\n\n{}",
        table(["Event", "Number", "Severity", "Meaning", "Fields"], rows),
        names(&operation),
        notes(&operation, "\n- "),
        reason_codes(&read("reason.rs")),
    )
}
