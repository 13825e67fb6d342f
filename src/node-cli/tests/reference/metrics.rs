//! The metric reference. A node omits metrics that have no series yet, so the definitions are read from the source.

use std::path::Path;

use regex::Regex;

use super::{repository_path, table};

const INTRODUCTION: &str = "\
# Metrics

Every node serves these metrics at `/metrics` on its admin port, in the Prometheus text format. A metric with labels
appears once it has a series. See [Monitoring](../operations/monitoring.md) for health checks.

";

/// Returns the Rust code in and below `path`, without tests.
fn product_code(path: &Path) -> String {
    if path.file_stem().is_some_and(|stem| stem == "tests") {
        String::new()
    } else if path.is_dir() {
        let entries = std::fs::read_dir(path).unwrap();
        entries.map(|entry| product_code(&entry.unwrap().path())).collect()
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let text = std::fs::read_to_string(path).unwrap();
        text.split("\nmod tests {").next().unwrap().to_owned()
    } else {
        String::new()
    }
}

pub fn page() -> String {
    let code = product_code(&repository_path("src"));
    let string_continuation = Regex::new(r"\\\n *").unwrap();
    let code = string_continuation.replace_all(&code, "");

    let call = r#"\.(gauge|counter|histogram)(?:_vec)?\([ \n]*"#;
    let arguments = r#""((?:argosy|process)_[a-z_0-9]+)",[ \n]*"([^"]+)"(?:,[ \n]*&?\[([^\]]*)\])?"#;
    let definition = Regex::new(&format!("{call}{arguments}")).unwrap();
    let label = Regex::new(r#""([a-z_]+)"|\(([a-z_]+),"#).unwrap();
    let label_name = |found: regex::Captures<'_>| match found.get(1) {
        Some(name) => format!("`{}`", name.as_str()),
        None => format!("named after the object's {}", &found[2]),
    };
    let row = |found: regex::Captures<'_>| {
        let labels = label.captures_iter(found.get(4).map_or("", |labels| labels.as_str()));
        let labels = labels.map(label_name).collect::<Vec<_>>().join(", ");
        [
            format!("`{}`", &found[2]),
            found[1].to_owned(),
            labels,
            found[3].to_owned(),
        ]
    };
    let mut rows: Vec<_> = definition.captures_iter(&code).map(row).collect();
    rows.sort();
    rows.dedup();
    // The default value of a field, such as the name of a table, is not a metric.
    let code = code.replace("#[default(\"", "");
    for found in Regex::new(r#""(argosy_[a-z_0-9]*[a-z0-9])""#)
        .unwrap()
        .captures_iter(&code)
    {
        let is_listed = rows.iter().any(|[name, ..]| name.trim_matches('`') == &found[1]);
        assert!(is_listed, "define {} with literal name, help and labels", &found[1]);
    }
    INTRODUCTION.to_owned() + &table(["Metric", "Type", "Labels", "Description"], rows)
}
