//! Checks that the `argosy` commands in the README and in `docs/` parse, and that those named in any text exist.

use std::path::{Path, PathBuf};

use clap::Parser;
use clap::error::{ContextKind, ErrorKind};
use regex::bytes::{Regex, RegexBuilder};

use crate::Cli;

/// The languages of code blocks that contain commands.
const SHELLS: [&str; 5] = ["", "sh", "bash", "shell", "console"];

/// Returns the files with one of `extensions` below the `paths` of the repository.
fn find_files(paths: &[&str], extensions: &[&str]) -> Vec<PathBuf> {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let mut pending = Vec::from_iter(paths.iter().map(|path| root.join(path)));
    let mut files = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if extensions
            .iter()
            .any(|wanted| path.extension().is_some_and(|found| found == *wanted))
        {
            files.push(path);
        }
    }
    // The CLI reference is generated from the help texts, and contains usage lines.
    files.retain(|path| !path.ends_with("reference/cli.md") && !path.starts_with(root.join("docs/reference/cli")));
    files
}

fn ascii_regex(pattern: &str) -> Regex {
    RegexBuilder::new(pattern).unicode(false).build().unwrap()
}

/// Returns the arguments of each `argosy` command in the fenced shell blocks of `page`.
fn extract_commands(page: &str) -> Vec<Vec<String>> {
    // A comment, a redirection, an operator, or a word with its quoted parts.
    let token = r#"#.*|[0-9]?[<>]+&? *[^\s;|)]+|(?<end>[|;&()\n])|(?<word>('[^']*'|"[^"]*"|[^\s|;&()<>'"])+)"#;
    let token = ascii_regex(token);
    // What may precede the program: a prompt, a keyword, a variable or a wrapper.
    let prefix = ascii_regex(r"^((\$|!|if|then|do|until|while|exec|env|xargs|sudo( -u \S+)?|\w+=\S*) )*$");
    let mut commands = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        let (language, code) = block.split_once('\n').unwrap_or_default();
        if !SHELLS.contains(&language) {
            continue;
        }
        let mut words = Vec::new();
        for token in token.captures_iter((code.replace("\\\n", " ") + "\n").as_bytes()) {
            words.extend(
                token
                    .name("word")
                    .map(|word| String::from_utf8_lossy(word.as_bytes()).replace(['\'', '"'], "")),
            );
            if token.name("end").is_none() {
                continue;
            }
            let words = std::mem::take(&mut words);
            let start = (0..words.len()).find(|index| {
                let before: String = words[..*index].iter().flat_map(|word| [word.as_str(), " "]).collect();
                words[*index].rsplit('/').next() == Some("argosy") && prefix.is_match(before.as_bytes())
            });
            if let Some(start) = start {
                let appended = (words[0] == "xargs").then(|| "name".to_owned());
                commands.push(words[start..].iter().cloned().chain(appended).collect());
            }
        }
    }
    commands
}

/// Returns whether `error` only concerns a value that the reader supplies, such as `$revision` or `PORT`.
fn is_placeholder(error: &clap::Error) -> bool {
    let value = error.get(ContextKind::InvalidValue).map(ToString::to_string);
    let is_variable = |value: String| {
        value.contains('$') || value.contains("...") || value.chars().all(|c| c.is_ascii_uppercase() || c == '_')
    };
    error.kind() == ErrorKind::ValueValidation && value.is_some_and(is_variable)
}

#[test]
fn commands_in_documentation_parse() {
    let mut count = 0;
    let mut errors = Vec::new();
    for page in find_files(&["README.md", "docs"], &["md"]) {
        for command in extract_commands(&std::fs::read_to_string(&page).unwrap()) {
            count += 1;
            let error = Cli::try_parse_from(&command).err();
            if let Some(error) = error.filter(|error| error.use_stderr() && !is_placeholder(error)) {
                errors.push(format!("{}: {}\n{error}", page.display(), command.join(" ")));
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(count > 40, "only {count} commands were found");
}

#[test]
fn commands_in_messages_and_prose_exist() {
    let root = super::command_tree();
    // The words can continue on the next line of a string, a comment or a paragraph.
    let mention = ascii_regex(r"(?:`|<code>)argosy((?:(?:\s|\\\n|//[/!])+[a-z][a-z0-9-]*)+)");
    let mut count = 0;
    let mut errors = Vec::new();
    let paths = [
        "README.md",
        "CONTRIBUTING.md",
        "ansible",
        "cluster",
        "docs",
        "packaging/prometheus",
        "src",
    ];
    for file in find_files(&paths, &["html", "md", "py", "rs", "txt", "yml"]) {
        for found in mention.captures_iter(&std::fs::read(&file).unwrap()) {
            count += 1;
            let words = String::from_utf8_lossy(&found[1]).replace(['\\', '/', '!'], " ");
            let command = words.split_whitespace().try_fold(&root, |command, word| {
                if command.is_subcommand_required_set() {
                    command.find_subcommand(word)
                } else {
                    Some(command)
                }
            });
            if command.is_none() {
                errors.push(format!("{}: argosy{words}", file.display()));
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(count > 300, "only {count} commands were found");
}

#[test]
fn commands_are_extracted_from_shell_syntax() {
    let page = "argosy prose\n```text\nargosy output\n```\n```sh\n\
        echo x | sudo -u argosy argosy a \\\n  'b c' 2> log & # argosy comment\n\
        n=$(./argosy d | jq .); chown argosy file\n\
        until A=1 argosy e > /dev/null 2>&1; do :; done\n```\n";
    let commands: Vec<_> = extract_commands(page).iter().map(|words| words.join(",")).collect();
    assert_eq!(commands, ["argosy,a,b c", "./argosy,d", "argosy,e"]);
}
