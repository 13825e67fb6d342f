//! Tests that help texts are accurate and consistent.

use argosy_cli::help::{SUBJECTS, descendants, full_name, misplaced_command, screen};

use super::*;

/// Calls `visit` for `command` and all of its descendants. `path` is the full name of `command`.
fn walk(command: &clap::Command, path: &str, visit: &mut dyn FnMut(&str, &clap::Command)) {
    visit(path, command);
    for subcommand in command
        .get_subcommands()
        .filter(|subcommand| subcommand.get_name() != "help")
    {
        walk(subcommand, &format!("{path} {}", subcommand.get_name()), visit);
    }
}

#[test]
fn password_length_is_documented_in_characters() {
    let mut root = Cli::command();
    root.build();
    let settings = root.find_subcommand("settings").unwrap();
    let set = settings.find_subcommand("set").unwrap();
    let mut options = set.get_arguments();
    let length = options.find(|option| option.get_long() == Some("password-min-length"));
    let help = length.unwrap().get_help().unwrap().to_string();
    assert!(help.contains("in characters"), "{help}");
    let violations = argosy_auth::password_policy::violations(
        &argosy_model::catalog::PasswordRules::default(),
        "\u{e9}\u{fc}",
        "alice",
    );
    assert!(violations[0].contains("2 characters"), "{violations:?}");
}

#[test]
fn set_help_mentions_that_lists_are_replaced() {
    let mut root = Cli::command();
    root.build();
    let mut lists = 0;
    walk(&root, "argosy", &mut |path: &str, command: &clap::Command| {
        let help = |option: &clap::Arg| option.get_help().map(ToString::to_string).unwrap_or_default();
        let repeated = command
            .get_arguments()
            .any(|option| help(option).contains("can be repeated"));
        if command.get_name() == "set" && repeated {
            lists += 1;
            let about = command.get_long_about().map(ToString::to_string).unwrap_or_default();
            assert!(about.to_lowercase().contains("replace"), "{path}: {about}");
        }
    });
    assert!(lists >= 5, "only {lists} `set` commands have repeatable flags");
}

#[test]
fn remove_and_delete_are_aliases() {
    let mut root = Cli::command();
    root.build();
    let mut count = 0;
    walk(&root, "argosy", &mut |path: &str, command: &clap::Command| {
        let found = ["remove", "delete"].map(|verb| command.find_subcommand(verb).is_some());
        assert_eq!(found[0], found[1], "{path}");
        count += usize::from(found[0]);
    });
    assert!(count > 15, "only {count} commands have `remove` and `delete`");
}

#[test]
fn summaries_are_one_imperative_line() {
    let root = command_tree();
    for command in &descendants(&root)[1..] {
        let summary = command.get_about().unwrap().to_string();
        let verb = summary.split(' ').next().unwrap();
        let is_third_person = verb.ends_with('s') && !verb.ends_with("ss");
        let is_imperative =
            verb.starts_with(char::is_uppercase) && !is_third_person && !["A", "An", "The"].contains(&verb);
        assert!(
            is_imperative && summary.len() <= 80,
            "{}: {summary}",
            full_name(command)
        );
    }
}

#[test]
fn headings_list_existing_commands() {
    let root = command_tree();
    for name in SUBJECTS.iter().flat_map(|(_, names)| names.split_whitespace()) {
        assert!(root.find_subcommand(name).is_some(), "{name}");
    }
}

#[test]
fn has_few_top_level_commands() {
    let count = command_tree().get_subcommands().count();
    assert!(
        count <= 41,
        "{count} top-level commands; put the new one below an existing one"
    );
}

fn arguments(line: &str) -> Vec<OsString> {
    line.split(' ').map(OsString::from).collect()
}

#[test]
fn misplaced_command_names_the_right_one() {
    for (words, expected) in [
        (&["host-key", "list"][..], Some("use `argosy service host-key`")),
        (&["-o", "json", "api-tokens"], Some("use `argosy administrator token`")),
        (&["rollback", "7"], Some("use `argosy history rollback`")),
        (&["list"], None),
        (&["group", "rollback"], None),
    ] {
        let arguments = arguments(&format!("argosy {}", words.join(" ")));
        let error = Cli::try_parse_from(&arguments).unwrap_err();
        let hint = misplaced_command(Cli::command(), &arguments, &error).and_then(|error| error.hint);
        assert_eq!(hint.as_deref(), expected, "{words:?}");
    }
}

#[test]
fn help_shows_the_flags_of_one_type() {
    for (line, shown, hidden) in [
        (
            "storage create --type s3",
            "type bucket access-key-id endpoint read-only",
            "root container",
        ),
        ("storage create", "type root reserve read-only", "bucket"),
        ("storage set files", "type read-only", "root bucket"),
        (
            "service create --type=https",
            "port certificate webdav banner",
            "host-key passive-network",
        ),
        (
            "service set s --type ftp",
            "port passive-network",
            "host-key brand-name",
        ),
        ("event-handler create --type email", "event subject max-attempts", "url"),
        ("identity-provider create", "type home-storage", "base-dn"),
    ] {
        let text = screen(Cli::command(), &arguments(&format!("argosy {line} --help")));
        let position = |flag: &str| text.find(&format!("\n  --{flag} "));
        let positions = Vec::from_iter(shown.split(' ').map(position));
        assert!(positions[0].is_some() && positions.is_sorted(), "{line}: {text}");
        assert!(hidden.split(' ').all(|flag| position(flag).is_none()), "{line}: {text}");
        assert!(text.contains("--type TYPE --help"), "{line}: {text}");
    }
}

#[test]
fn shows_screen_of_named_command() {
    for (line, usage) in [
        ("argosy --help", "argosy [OPTIONS] <COMMAND>"),
        (
            "argosy --profile node -o json account add status -h",
            "argosy account create ",
        ),
        ("argosy help account key", "argosy account key "),
    ] {
        let text = screen(Cli::command(), &arguments(line));
        assert!(text.contains(&format!("Usage: {usage}")), "{line}: {text}");
        assert_eq!(text.contains("Global options:"), line == "argosy --help");
    }
}

#[test]
fn destructive_and_password_flags_are_uniform() {
    let root = command_tree();
    for command in descendants(&root) {
        let has = |flag: &str| command.get_arguments().any(|arg| arg.get_long() == Some(flag));
        let name = full_name(command);
        assert!(
            has("yes") || !["delete", "remove"].contains(&command.get_name()),
            "{name}"
        );
        assert_eq!(has("password"), has("password-stdin"), "{name}");
    }
}

#[test]
fn writes_man_pages() {
    let dir = tempfile::tempdir().unwrap();
    execute_line(&format!("argosy generate man {}/man1", dir.path().display()), 0);
    let page = std::fs::read_to_string(dir.path().join("man1/argosy-account-key-add.1")).unwrap();
    assert!(page.contains("argosy account key add alice"), "{page}");
}
