//! What the README and the help texts show to be typed.

use super::*;

/// The texts below the help of each command.
fn help_texts() -> Vec<String> {
    fn gather(command: &clap::Command, texts: &mut Vec<String>) {
        texts.extend(command.get_after_help().map(ToString::to_string));
        command.get_subcommands().for_each(|within| gather(within, texts));
    }
    let (mut root, mut texts) = (Cli::command(), Vec::new());
    root.build();
    gather(&root, &mut texts);
    texts
}

/// The indented lines of a text that begin with this program, each with those that it goes on in, and without what
/// explains it.
fn commands(text: &str) -> Vec<String> {
    let whole = text.replace("\\\n", "\\");
    let lines = whole.lines().filter(|line| line.starts_with("  "));
    let lines = lines.map(|line| line.split('\\').map(str::trim).collect::<Vec<_>>().join(" "));
    let typed = lines.map(|line| line.split("  ").next().unwrap_or_default().to_owned());
    typed.filter(|line| line.starts_with("argosy ")).collect()
}

/// A line's words as a shell has them, up to where its input or output goes elsewhere.
fn words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for character in line.chars() {
        match character {
            '\'' | '"' if quote.is_none() => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            '<' | '>' | '|' if quote.is_none() => break,
            ' ' if quote.is_none() => words.push(String::new()),
            other => words.last_mut().unwrap().push(other),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

#[test]
fn every_command_that_is_shown_is_one_that_is_taken() {
    let readme = include_str!("../../../README.md");
    for (text, least) in [(readme.to_owned(), 20), (help_texts().join("\n"), 50)] {
        let shown = commands(&text);
        assert!(shown.len() > least, "only {shown:?} are found");
        // Dots stand for what only the reader knows.
        for line in shown.iter().filter(|line| !line.contains("...")) {
            if let Err(error) = Cli::try_parse_from(words(line)) {
                assert!(!error.use_stderr(), "{line}: {error}");
            }
        }
    }
}

#[test]
fn no_example_leaves_a_token_where_others_can_read_it() {
    let texts = help_texts();
    let writing: Vec<_> = texts.iter().filter(|text| text.contains("> anna.token")).collect();
    assert!(!writing.is_empty());
    assert!(writing.iter().all(|text| text.contains("umask 077")), "{writing:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_key_that_is_made_to_be_announced_is_shown_by_no_service_before_it_is_named() {
    let served = Served::new().await;
    let shown = |service: &str| {
        let view = served.node.cluster.view();
        let keys = view.services.get(service).unwrap().spec.host_keys.clone();
        keys.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    served.run("host-key create main", 0);
    served.run("service create sftp --port 2022", 0);
    served.run("host-key create next", 0);
    served.run("host-key show next", 0);
    served.run("service create second --port 2023", 0);
    assert_eq!([shown("sftp"), shown("second")], [["main"]; 2]);
    served.run("service set sftp --host-key next", 0);
    assert_eq!(shown("sftp"), ["next"]);
    // The others do not agree.
    served.run("service create third --port 2024", 2);
}
