//! The event reference. Doc comments do not exist at run time, so it is read from the source of the `Event` enum.

use regex::Regex;

use super::{code_list, repository_path, table};

const INTRODUCTION: &str = "\
# Events

Each node writes events to its journal, one JSON object per line. Every line has the fields `id`, `time`, `node`, `number`
and `event`, followed by the fields listed here. `outcome` is `success`, `denied` or `error`, and `reason` accompanies the
last two. If a path is not valid UTF-8, `path_hex` or `target_hex` has its exact bytes.

";

/// Returns the groups of every match of `pattern`.
fn find_all<const N: usize>(pattern: &str, text: &str) -> Vec<[String; N]> {
    let regex = Regex::new(pattern).unwrap();
    let groups = |found: regex::Captures<'_>| {
        std::array::from_fn(|index| found.get(index + 1).map_or("", |group| group.as_str()).to_owned())
    };
    regex.captures_iter(text).map(groups).collect()
}

/// Returns the first group of the first match of `pattern`.
fn find(pattern: &str, text: &str) -> Option<String> {
    find_all::<1>(pattern, text).into_iter().next().map(|[group]| group)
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
        let undocumented = |[key]: [String; 1]| (key, String::new());
        if preamble.contains("rename = \"event\"") {
            continue;
        } else if preamble.contains("serde(flatten)") {
            let [attributes, body] = definition(source, &type_name);
            found.extend(
                find_all::<1>("(?:tag|content) = \"([a-z_]+)\"", &attributes)
                    .into_iter()
                    .map(undocumented),
            );
            found.extend(fields(source, &body));
            continue;
        } else if let Some(function) = find("flatten, serialize_with = \"json::([a-z_]+)\"", &preamble) {
            let body = find(&format!(r"fn {function}<((?s:.*?))\n\}}"), source).unwrap();
            let keys = find_all::<1>(r#"\("([a-z_]+)","#, &body).into_iter();
            found.extend(keys.filter(|[key]| *key != name).map(undocumented));
        }
        found.push((name, doc(&preamble)));
    }
    found
}

fn row(name: &str, number: &str, meaning: &str, fields: &[(String, String)]) -> (u32, [String; 4]) {
    assert!(!meaning.is_empty(), "event {name} has no doc comment");
    let documented = fields.iter().filter(|(_, doc)| !doc.is_empty());
    let notes: String = documented.map(|(name, doc)| format!("<br>`{name}`: {doc}")).collect();
    let names = code_list(fields.iter().map(|(name, _)| name));
    let cells = [
        format!("`{name}`"),
        number.to_owned(),
        meaning.to_owned() + &notes,
        names,
    ];
    (number.parse().unwrap(), cells)
}

pub fn page() -> String {
    let read = |file: &str| std::fs::read_to_string(repository_path("src/events").join(file)).unwrap();
    let source = read("lib.rs") + &read("json.rs");
    let ([_, events], mut rows) = (definition(&source, "Event"), Vec::new());
    for [variant, number] in find_all::<2>(r"Self::([A-Za-z]+)(?: \{ \.\. \})? => ([0-9]+),", &source) {
        let pattern = format!(r"(?m)^{PREAMBLE}    {variant}(?:,| \{{([^}}]*)\}})");
        let [preamble, body] = find_all::<2>(&pattern, &events).remove(0);
        let words = find_all::<1>("([A-Z][a-z]*)", &variant).into_iter();
        let name = words.map(|[word]| word.to_lowercase()).collect::<Vec<_>>().join("-");
        rows.push(row(&name, &number, &doc(&preamble), &fields(&source, &body)));
    }
    // Every variant except `FileOperation` has a number of its own.
    assert_eq!(rows.len() + 1, find_all::<1>("(?m)^    ([A-Z])", &events).len());

    let [_, verbs] = definition(&source, "FileVerb");
    for [preamble, variant, number] in find_all::<3>(&format!("{PREAMBLE} *([A-Za-z]+) = ([0-9]+),"), &verbs) {
        let name = find(&format!("FileVerb::{variant} => \"(.*)\""), &source).unwrap();
        let mut row = row(&name, &number, &doc(&preamble), &[]);
        row.1[3] = "[file operation](#fields-of-file-operations)".to_owned();
        rows.push(row);
    }
    rows.sort();
    let rows = rows.into_iter().map(|(_, cells)| cells);
    let [_, operation] = definition(&source, "FileOperation");
    let (_, [.., notes, names]) = row("file operation", "0", ".", &fields(&source, &operation));
    format!(
        "{INTRODUCTION}{}\n## Fields of file operations\n\n{names}{}\n",
        table(["Event", "Number", "Meaning", "Fields"], rows),
        notes.replacen("<br>", "\n<br>", 1).replace("<br>", "\n- "),
    )
}
