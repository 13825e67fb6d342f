//! Tests of the example commands in the help texts.

use super::*;

/// Returns the `after_help` text of every command.
fn help_texts() -> Vec<String> {
    let root = command_tree();
    let commands = argosy_cli::help::descendants(&root).into_iter();
    commands
        .filter_map(|command| command.get_after_help().map(ToString::to_string))
        .collect()
}

/// Extracts the indented `argosy` commands from `text`, joining continuation lines and dropping trailing explanations.
fn extract_commands(text: &str) -> Vec<String> {
    let joined = text.replace("\\\n", "\\");
    let lines = joined.lines().filter(|line| line.starts_with("  "));
    let lines = lines.map(|line| line.split('\\').map(str::trim).collect::<Vec<_>>().join(" "));
    let commands = lines.map(|line| line.split("  ").next().unwrap_or_default().to_owned());
    commands.filter(|line| line.starts_with("argosy ")).collect()
}

/// Splits a line into arguments like a shell, stopping at the first redirection or pipe.
fn split_args(line: &str) -> Vec<String> {
    let mut args = vec![String::new()];
    let mut quote = None;
    for character in line.chars() {
        match character {
            '\'' | '"' if quote.is_none() => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            '<' | '>' | '|' if quote.is_none() => break,
            ' ' if quote.is_none() => args.push(String::new()),
            other => args.last_mut().unwrap().push(other),
        }
    }
    args.retain(|arg| !arg.is_empty());
    args
}

#[test]
fn documented_commands_parse() {
    let examples = extract_commands(&help_texts().join("\n"));
    assert!(examples.len() > 50, "too few examples found: {examples:?}");
    // `...` is a placeholder for a value that the user supplies.
    for line in examples.iter().filter(|line| !line.contains("...")) {
        if let Err(error) = Cli::try_parse_from(split_args(line)) {
            assert!(!error.use_stderr(), "{line}: {error}");
        }
    }
}

#[test]
fn every_leaf_command_has_an_example() {
    let root = command_tree();
    for command in argosy_cli::help::descendants(&root) {
        let name = argosy_cli::help::full_name(command);
        let examples = extract_commands(&command.get_after_help().unwrap().to_string());
        let is_own = |line: &String| format!("{line} ").starts_with(&format!("{name} "));
        assert!(
            command.has_subcommands() || examples.iter().any(is_own),
            "{name} has no example"
        );
    }
}

#[test]
fn every_written_example_is_shown() {
    let shown = help_texts().join("\n");
    for line in include_str!("../../management/cli/help/examples.txt").lines() {
        assert!(shown.contains(line), "no command shows `{line}`");
    }
}

#[test]
fn examples_write_tokens_to_private_files() {
    let texts = help_texts();
    let token_examples: Vec<_> = texts.iter().filter(|text| text.contains("> anna.token")).collect();
    assert!(!token_examples.is_empty());
    assert!(
        token_examples.iter().all(|text| text.contains("umask 077")),
        "{token_examples:?}"
    );
}
