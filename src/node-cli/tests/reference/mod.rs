//! Generates `docs/reference` from the definitions of the commands, resources, events and metrics.

mod events;
mod metrics;
mod resources;

use std::path::{Path, PathBuf};

use argosy_cli::help;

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

fn cli_page() -> String {
    let mut page =
        "# Command line\n\nThe output of `--help` for every command. `argosy generate man DIR` writes man pages.\n"
            .to_owned();
    let root = super::command_tree();
    for command in help::descendants(&root) {
        let name = help::full_name(command);
        let level = if name.matches(' ').count() < 2 { "##" } else { "###" };
        let screen = help::render(command, 110);
        // The last paragraph only points to other help screens.
        let (screen, _) = screen.rsplit_once("\n\n").unwrap();
        page += &format!("\n{level} {name}\n\n```text\n{screen}\n```\n");
    }
    page
}

#[test]
fn reference_is_current() {
    for (name, page) in [
        ("cli", cli_page()),
        ("resources", resources::page()),
        ("events", events::page()),
        ("metrics", metrics::page()),
    ] {
        let path = repository_path(&format!("docs/reference/{name}.md"));
        let page = format!("<!-- Generated; do not edit. Update with: {UPDATE_COMMAND} -->\n\n{page}");
        if std::env::var_os("ARGOSY_UPDATE_DOCS").is_some() {
            std::fs::write(&path, &page).unwrap();
        }
        let is_current = std::fs::read_to_string(&path).is_ok_and(|text| text == page);
        assert!(is_current, "{} is stale; run `{UPDATE_COMMAND}`", path.display());
    }
}
