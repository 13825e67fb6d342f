//! Generates `docs/reference` from the definitions of the commands, resources, events and metrics.

mod cli;
mod events;
mod metrics;
mod resources;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const UPDATE_COMMAND: &str = "ARGOSY_UPDATE_DOCS=1 cargo test --workspace -- reference_is_current";

fn repository_path(path: &str) -> PathBuf {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")).join(path)
}

/// Formats a Markdown table.
fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| {
        let cells = cells.map(|cell| cell.replace('|', "\\|").replace("\n\n", " ").replace('\n', " "));
        format!("| {} |\n", cells.join(" | "))
    };
    let rows: String = rows.into_iter().map(line).collect();
    format!("{}|{}\n{rows}", line(header.map(str::to_owned)), "---|".repeat(N))
}

/// Formats names as a comma-separated list of code spans.
fn code_list(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    let spans: Vec<_> = names.into_iter().map(|name| format!("`{name}`")).collect();
    spans.join(", ")
}

/// Returns the text of each generated page by its path.
fn pages() -> BTreeMap<PathBuf, String> {
    let path = |name: &str| repository_path(&format!("docs/reference/{name}.md"));
    let root = super::command_tree();
    let mut pages = BTreeMap::from([
        (path("cli"), cli::index(&root)),
        (path("resources"), resources::page()),
        (path("events"), events::page()),
        (path("metrics"), metrics::page()),
    ]);
    for command in root.get_subcommands() {
        pages.insert(path(&format!("cli/{}", command.get_name())), cli::page(command));
    }
    pages
}

#[test]
fn reference_is_current() {
    let is_update = std::env::var_os("ARGOSY_UPDATE_DOCS").is_some();
    let pages = pages();
    for (path, page) in &pages {
        let page = format!("<!-- Generated; do not edit. Update with: {UPDATE_COMMAND} -->\n\n{page}");
        if is_update {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, &page).unwrap();
        }
        let is_current = std::fs::read_to_string(path).is_ok_and(|text| text == page);
        assert!(is_current, "{} is stale; run `{UPDATE_COMMAND}`", path.display());
    }
    for entry in std::fs::read_dir(repository_path("docs/reference/cli")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "md") && !pages.contains_key(&path) {
            assert!(is_update, "{} has no command; run `{UPDATE_COMMAND}`", path.display());
            std::fs::remove_file(path).unwrap();
        }
    }
}
