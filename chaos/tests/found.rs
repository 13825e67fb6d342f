//! Every bug that the harness found stays found: the README names where it was seen and the tests that hold it, and all
//! of these are there.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

use std::path::Path;

use argosy_chaos::live::Nemesis;
use argosy_chaos::sim::Scenario;
use clap::ValueEnum;

const README: &str = include_str!("../README.md");

/// All source text below a folder.
fn sources(folder: &Path, text: &mut String) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, text);
        } else if path.extension().is_some_and(|end| end == "rs") {
            *text += &std::fs::read_to_string(path).unwrap();
        }
    }
}

/// Whether there is what these words name: a scenario of either level, or else a module of tests.
fn is_there(words: &str, text: &str) -> bool {
    let Some((level, asked)) = words.split_once(" --scenario ") else {
        let module = words.rsplit("::").next().unwrap();
        return text.contains(&format!("mod {module};"));
    };
    let name = asked.split(' ').next().unwrap();
    match level {
        "sim" => Scenario::from_str(name, false).is_ok(),
        "live" => Nemesis::from_str(name, false).is_ok(),
        _ => false,
    }
}

/// What stands in a cell as code.
fn quoted(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

#[test]
fn each_bug_that_was_found_names_where_it_was_seen_and_tests_that_are_there() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut text = String::new();
    for folder in ["src", "cluster/src", "chaos/src", "chaos/tests"] {
        sources(&root.join(folder), &mut text);
    }
    let section = README.split("\n## ").find(|section| section.starts_with("Found"));
    let rows = section.unwrap().lines().filter(|line| line.starts_with("| "));
    let mut seen = 0;
    for row in rows.skip(1) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').collect();
        let [_, found, _, held] = cells[..] else {
            panic!("not four cells: {row}");
        };
        let places = quoted(found);
        assert!(!places.is_empty(), "nobody knows where this was seen: {row}");
        for place in places {
            assert!(is_there(place, &text), "there is no `{place}`");
        }
        let seed = found.contains(" --seed ") || found.contains("no seed");
        assert!(seed, "neither a seed nor that there is none: {row}");
        let tests = quoted(held);
        assert!(!tests.is_empty(), "nothing holds this: {row}");
        for test in tests {
            assert!(text.contains(&format!("fn {test}()")), "there is no test `{test}`");
        }
        seen += 1;
    }
    assert!(seen > 0, "the table was not found");
}
