//! What the help texts say, in the same words everywhere.

use super::*;

/// Looks at every command below `command`, whose words are `words`.
fn each(command: &clap::Command, words: &str, look: &mut dyn FnMut(&str, &clap::Command)) {
    look(words, command);
    for within in command.get_subcommands().filter(|within| within.get_name() != "help") {
        each(within, &format!("{words} {}", within.get_name()), look);
    }
}

#[test]
fn the_length_of_a_password_is_told_in_what_it_is_counted_in() {
    let mut root = Cli::command();
    root.build();
    let settings = root.find_subcommand("settings").unwrap();
    let set = settings.find_subcommand("set").unwrap();
    let mut options = set.get_arguments();
    let length = options.find(|option| option.get_long() == Some("password-min-length"));
    let help = length.unwrap().get_help().unwrap().to_string();
    assert!(help.contains("in characters"), "{help}");
    let complaints = argosy_auth::password_policy::complaints(
        &argosy_model::catalog::PasswordRules::default(),
        "\u{e9}\u{fc}",
        "alice",
    );
    assert!(complaints[0].contains("2 characters"), "{complaints:?}");
}

#[test]
fn whoever_sets_one_of_several_is_told_that_the_others_go() {
    let mut root = Cli::command();
    root.build();
    let mut lists = 0;
    each(&root, "argosy", &mut |words: &str, command: &clap::Command| {
        let help = |option: &clap::Arg| option.get_help().map(ToString::to_string).unwrap_or_default();
        let repeated = command
            .get_arguments()
            .any(|option| help(option).contains("can be repeated"));
        if command.get_name() == "set" && repeated {
            lists += 1;
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            assert!(about.to_lowercase().contains("replace"), "{words}: {about}");
        }
    });
    assert!(lists >= 5, "only {lists} have lists");
}

#[test]
fn what_can_be_removed_can_be_deleted_and_the_other_way_round() {
    let mut root = Cli::command();
    root.build();
    let mut both = 0;
    each(&root, "argosy", &mut |words: &str, command: &clap::Command| {
        let found = ["remove", "delete"].map(|word| command.find_subcommand(word).is_some());
        assert_eq!(found[0], found[1], "{words}");
        both += usize::from(found[0]);
    });
    assert!(both > 15, "only {both} take something away");
}
