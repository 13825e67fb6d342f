//! The reference of the command line: an index, and a page for each top-level command.

use argosy_cli::help;
use clap::Command;

use super::table;

/// Width of the help screens, in columns.
const WIDTH: usize = 110;

/// Returns the index, which groups the commands as `argosy --help` does.
pub fn index(root: &Command) -> String {
    let mut page = "# Command line\n\nEach page has the output of `--help` for a command and its subcommands. \
                    `argosy generate man DIR` writes man pages.\n"
        .to_owned();
    for group in help::subcommands(root).chunk_by(|(left, _), (right, _)| left == right) {
        let (heading, _) = group[0];
        let rows = group.iter().map(|(_, command)| {
            let name = command.get_name();
            [
                format!("[`{name}`](cli/{name}.md)"),
                command.get_about().unwrap().to_string(),
            ]
        });
        page += &format!("\n## {heading}\n\n{}", table(["Command", "Purpose"], rows));
    }
    let screen = screen(root);
    let lists_commands = |paragraph: &str| help::SUBJECTS.iter().any(|(heading, _)| paragraph.starts_with(heading));
    let rest: Vec<_> = screen
        .split("\n\n")
        .filter(|paragraph| !lists_commands(paragraph))
        .collect();
    format!("{page}\n## Global options\n\n```text\n{}\n```\n", rest.join("\n\n"))
}

/// Returns the page of a top-level command.
pub fn page(top: &Command) -> String {
    let mut page = String::new();
    for command in help::descendants(top) {
        let name = help::full_name(command);
        let level = "#".repeat(name.matches(' ').count());
        page += &format!("{level} {name}\n\n```text\n{}\n```\n\n", screen(command));
    }
    page + "See also the [global options](../cli.md#global-options).\n"
}

/// Returns a help screen without its last paragraph, which only points to other screens.
fn screen(command: &Command) -> String {
    let screen = help::render(command, WIDTH);
    let (text, _) = screen.rsplit_once("\n\n").unwrap();
    text.to_owned()
}
