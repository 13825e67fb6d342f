//! Checks the README's table of bugs found by the harness. Each row must name where the bug was observed and its
//! regression tests, and all of these must exist.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

use std::path::Path;

use argosy_chaos::sim::Scenario;
use argosy_chaos_live::Nemesis;
use clap::ValueEnum;

const README: &str = include_str!("../../README.md");

/// Appends all Rust source files under `folder` to `text`.
fn read_sources(folder: &Path, text: &mut String) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            read_sources(&path, text);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            *text += &std::fs::read_to_string(path).unwrap();
        }
    }
}

/// Returns `true` if `reference` names an existing simulated or live scenario, or a test module.
fn reference_exists(reference: &str, text: &str) -> bool {
    let Some((level, args)) = reference.split_once(" --scenario ") else {
        let module = reference.rsplit("::").next().unwrap();
        return text.contains(&format!("mod {module};"));
    };
    let name = args.split(' ').next().unwrap();
    match level {
        "sim" => Scenario::from_str(name, false).is_ok(),
        "cluster" => Nemesis::from_str(name, false).is_ok(),
        _ => false,
    }
}

/// Returns the code spans in a Markdown table cell.
fn code_spans(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

#[test]
fn found_bugs_reference_existing_scenarios_and_tests() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut text = String::new();
    for folder in ["src", "cluster/src", "chaos"] {
        read_sources(&root.join(folder), &mut text);
    }
    let section = README.split("\n## ").find(|section| section.starts_with("Bugs found"));
    let rows = section.unwrap().lines().filter(|line| line.starts_with("| "));
    let mut row_count = 0;
    for row in rows.skip(1) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').collect();
        let [_, observed_in, _, regression_tests] = cells[..] else {
            panic!("expected four cells: {row}");
        };
        let references = code_spans(observed_in);
        assert!(
            !references.is_empty(),
            "row does not name where the bug was observed: {row}"
        );
        for reference in references {
            assert!(
                reference_exists(reference, &text),
                "scenario or module `{reference}` does not exist"
            );
        }
        let mentions_seed = observed_in.contains(" --seed ") || observed_in.contains("no seed");
        assert!(mentions_seed, "row must give a seed or contain \"no seed\": {row}");
        let tests = code_spans(regression_tests);
        assert!(!tests.is_empty(), "row names no regression test: {row}");
        for test in tests {
            assert!(text.contains(&format!("fn {test}()")), "test `{test}` does not exist");
        }
        row_count += 1;
    }
    assert!(row_count > 0, "the table was not found");
}
