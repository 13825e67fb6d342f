//! Tests of the commands and flags that are derived for the registered resource kinds.

use std::collections::BTreeSet;

use argosy_model::catalog::Kind;

use super::*;

fn group(kind: Kind) -> clap::Command {
    let mut root = Cli::command();
    root.build();
    let path = kind.command().split(' ');
    path.fold(&root, |command, name| command.find_subcommand(name).unwrap())
        .clone()
}

/// Returns the names of a command's flags.
fn flags(command: &clap::Command) -> Vec<&str> {
    command.get_arguments().filter_map(clap::Arg::get_long).collect()
}

#[test]
fn every_kind_has_verbs_and_unique_flags() {
    for kind in Kind::ALL {
        let group = group(kind);
        for verb in ["list", "show", "create", "set", "delete"] {
            let expected = match kind.metadata().singleton {
                Some(_) => ["show", "set"].contains(&verb),
                None if kind == Kind::StorageKey => matches!(verb, "list" | "show"),
                None => verb != "set" || kind.metadata().is_declarative,
            };
            assert_eq!(group.find_subcommand(verb).is_some(), expected, "{kind:?} {verb}");
        }
        for verb in group.get_subcommands() {
            let mut unique = BTreeSet::new();
            for flag in flags(verb) {
                assert!(unique.insert(flag), "{kind:?} {verb} has --{flag} twice");
            }
            for arg in verb.get_arguments() {
                let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
                assert!(!help.is_empty(), "{kind:?} {verb} {} has no help", arg.get_id());
            }
        }
    }
}

#[test]
fn disable_requires_enabled_field() {
    for (kind, expected) in [(Kind::Account, true), (Kind::Service, true), (Kind::Storage, false)] {
        assert_eq!(group(kind).find_subcommand("disable").is_some(), expected, "{kind:?}");
    }
}

#[test]
fn builds_commands_only_for_invoked_kind() {
    let mut root = Cli::command();
    root.try_get_matches_from_mut(["argosy", "group", "list"]).unwrap();
    assert!(root.find_subcommand("group").unwrap().has_subcommands());
    assert!(!root.find_subcommand("service").unwrap().has_subcommands());
}

/// Scripts depend on these names, so renaming a field must not change them unnoticed.
#[test]
fn published_flags_keep_their_names() {
    let restrictions = "max-upload-size files-allowed files-denied hours upload-rate download-rate";
    let account = "home-storage home-folder password password-stdin key-file allowed-network max-sessions expires-at \
                   required-auth password-must-change group principal locked-credential";
    let service = "type port host-key address reset-address banner max-sessions \
                   idle-timeout keepalive \
                   max-connections-per-address drain-timeout allowed-network proxy-network account group user-authority \
                   ssh-policy key-exchange cipher mac host-key-algorithm signature-algorithm legacy-dsa \
                   certificate tls-min-version tls-max-version cipher-suite tls-key-exchange \
                   client-certificates tls-authority passive-ports passive-address passive-network active epsv \
                   data-peer require-tls-control require-tls-data allow-missing-close-notify data-idle-timeout \
                   web-client file-api webdav redirect-port hsts header-timeout web-session-lifetime \
                   brand-name";
    let settings = "login-delay max-staleness max-inactivity \
                    password-min-length password-min-entropy password-max-age password-history-count \
                    max-failures-per-address max-failures-per-account ban-duration exempt-network";
    let authority = "type key-file certificate-file crl-file crl-url allow-stale-crl";
    let storage = "root durability keep-partial-uploads list-partial-uploads reserve case-insensitive";
    for (kind, expected) in [
        (Kind::Account, account),
        (Kind::Account, restrictions),
        (Kind::Administrator, "role password password-stdin"),
        (Kind::ApiToken, "administrator expires-at"),
        (Kind::Authority, authority),
        (Kind::Ban, "network account until reason"),
        (Kind::Group, "description group"),
        (Kind::HostKey, "algorithm private-key-file"),
        (Kind::Service, service),
        (Kind::Service, restrictions),
        (Kind::Settings, settings),
        (Kind::Storage, storage),
    ] {
        let group = group(kind);
        let verb = group.find_subcommand("create").or(group.find_subcommand("set"));
        let found = flags(verb.unwrap());
        let missing: Vec<_> = expected.split(' ').filter(|flag| !found.contains(flag)).collect();
        assert!(missing.is_empty(), "{kind:?} lacks {missing:?}; it has {found:?}");
    }
}
