//! Tests that help texts are accurate and consistent.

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
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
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
