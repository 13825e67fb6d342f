//! Reads the `server.ini` of SFTPPlus.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use argosy_cli::error::CliError;
use argosy_cli::input;
use argosy_model::catalog::{CredentialKind, Operation, Operations};
use argosy_model::path::VirtualPath;
use serde_json::json;

use super::model::{Account, AddressRule, Effect, Import, is_listed, items, may_restrict, parse_bool};
use super::rules::{Dialect, Paths, Rule, glob_to_regex, literal_ends};
use super::{read_source, sftpplus_server, under};
use crate::limits::MAX_IMPORTED_KEY_FILES;

/// The start of a PEM block.
const BEGIN: &str = "-----BEGIN";
const HOST_KEY_OPTIONS: [&str; 6] = [
    "ssh_server_keys",
    "ssh_host_keys",
    "ssh_host_private_keys",
    "rsa_private_key",
    "ecdsa_private_key",
    "dsa_private_key",
];
/// The options of accounts and groups that are converted, or that make no difference.
const HANDLED: &str = "email expire_datetime required_credentials ssh_authorized_keys_content ssh_authorized_keys_path \
    source_ip_filter home_folder_path virtual_folders permissions default_permissions path_permissions file_write_size \
    allow_own_password_change last_password_update password_lifetime disable_on_inactivity lock_in_home_folder \
    create_home_folder create_home_folder_owner create_home_folder_group home_folder_structure";
/// The options that are converted only for accounts.
const ACCOUNT_ONLY: &str = "group password multi_factor_authentication";
/// The options of every component.
const COMMON: &str = "uuid name type enabled description created changed cluster_activation";
/// Options that do not restrict access. They are reported, but do not disable the account.
const NOT_RESTRICTING: &str = "allow_certificate_authentication allow_password_recovery ssh_hostbased_auth ssh_delete_delay \
    password_history external_groups_association ldap_association home_folder_delete_on_expire as2_*";

/// The options of one section.
#[derive(Default)]
pub struct Section(BTreeMap<String, String>);

impl Section {
    /// Returns the value of an option, unless it is empty, `Disabled` or `None`.
    pub fn get(&self, option: &str) -> Option<&str> {
        let value = self.0.get(option)?.trim();
        (!["", "disabled", "none"].contains(&value.to_lowercase().as_str())).then_some(value)
    }

    /// Returns whether an option is missing or set to `Inherit`.
    fn inherits(&self, option: &str) -> bool {
        self.0
            .get(option)
            .is_none_or(|value| value.trim().eq_ignore_ascii_case("inherit"))
    }

    fn own(&self, option: &str) -> Option<&str> {
        if self.inherits(option) {
            return None;
        }
        self.get(option)
    }

    /// Returns the options that may restrict access, other than those in the list `known`.
    pub fn unknown_options(&self, known: &str) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .filter(|(option, value)| !self.inherits(option) && may_restrict(option, value.trim()))
            .map(|(option, _)| option.as_str())
            .filter(move |option| !is_listed(COMMON, option) && !is_listed(known, option))
    }

    /// Returns the items of a list.
    pub fn list(&self, option: &str) -> impl Iterator<Item = &str> {
        items(self.get(option).unwrap_or_default(), &[',', '\n'])
    }

    /// Returns the IDs of an account's groups.
    pub fn group_ids(&self) -> impl Iterator<Item = &str> {
        items(self.get("group").unwrap_or("DEFAULT_GROUP"), &[',', '\n'])
    }

    /// Returns whether a switch is explicitly off.
    pub fn is_off(&self, option: &str) -> bool {
        self.get(option).and_then(parse_bool) == Some(false)
    }

    fn is_enabled(&self) -> bool {
        self.0
            .get("enabled")
            .is_none_or(|value| parse_bool(value.trim()) == Some(true))
    }
}

/// Adds the sections of the file at `path`. Its options replace those that `sections` has.
fn parse_ini(path: &Path, sections: &mut BTreeMap<String, Section>) -> Result<(), CliError> {
    let text = read_source(path)?;

    let mut section = None;
    let mut option = None;
    let mut seen = std::collections::BTreeSet::new();
    for (index, line) in text.lines().enumerate() {
        let content = line.trim();
        if content.is_empty() || content.starts_with([';', '#']) {
            continue;
        }

        let is_continuation = line.starts_with([' ', '\t']) && option.is_some();
        if let Some(name) = content.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'))
            && !is_continuation
        {
            section = Some(name);
            option = None;
            sections.entry(name.to_owned()).or_default();
            continue;
        }

        let invalid = || {
            CliError::failed(format!(
                "{}, line {}: expected `[section]` or `option = value`",
                path.display(),
                index + 1
            ))
        };

        let options = &mut section.and_then(|name| sections.get_mut(name)).ok_or_else(invalid)?.0;
        let continued = if is_continuation { option.as_ref() } else { None };
        if let Some(value) = continued.and_then(|name| options.get_mut(name)) {
            *value += &format!("\n{content}");
            continue;
        }

        let (name, value) = content.split_once(['=', ':']).ok_or_else(invalid)?;
        let name = name.trim().to_lowercase();
        if !seen.insert((section, name.clone())) {
            let place = format!("{}, line {}", path.display(), index + 1);
            return Err(CliError::failed(format!("{place}: the option `{name}` is repeated")).with_hint("remove one"));
        }
        options.insert(name.clone(), value.trim().to_owned());
        option = Some(name);
    }

    Ok(())
}

pub fn read(path: &Path, root: &Path) -> Result<Import, CliError> {
    let mut sections = BTreeMap::new();
    parse_ini(path, &mut sections)?;
    let overrides = path.with_file_name("server.override.ini");
    if overrides.exists() {
        parse_ini(&overrides, &mut sections)?;
    }
    // Relative paths start at the installation, which contains `configuration/server.ini`.
    let installation = path.with_file_name("..");
    let resolve = |file: &str| {
        if file.starts_with('/') {
            under(root, file)
        } else {
            installation.join(file.replace('\\', "/"))
        }
    };

    let mut import = Import::default();
    add_external_vaults(&mut import, &mut sections, &resolve);
    let server = sftpplus_server::Server::new(&sections);
    for (id, section) in &sections {
        let kind = id.split('/').next().unwrap_or(id);
        let name = section.get("name").unwrap_or(id);
        match kind {
            "accounts" => {
                let mut account = account(section, &sections, &resolve);
                server.restrict(&mut account, section);
                import.accounts.push(account);
            }
            "groups" => {
                _ = import.groups.insert(
                    name.to_owned(),
                    section.get("description").unwrap_or_default().to_owned(),
                )
            }
            _ if !section.is_enabled() => {}
            "authentications" if matches!(section.get("type"), Some("application" | "deny-username")) => {}
            "vault-items" if section.get("type") == Some("ssh-private") => {
                let advice = "a private SSH key is imported only if the server or a service uses it as a host key";
                import.report(Effect::Note, name, kind, advice);
            }
            "server" | "services" => {
                let mut others = Vec::new();
                for option in section.0.keys().map(String::as_str) {
                    let value = section.get(option).unwrap_or_default();
                    // A service uses private SSH keys only as host keys. The vault also has keys for other servers.
                    let has_vault_key = option.contains("key")
                        && items(value, &[',', '\n']).any(|id| vault_key(&sections, id).is_some());
                    if has_vault_key || HOST_KEY_OPTIONS.contains(&option) {
                        add_host_keys(&mut import, &format!("{option} of {name}"), value, &sections, &resolve);
                    } else {
                        others.push(option);
                    }
                }
                let advice = format!("configure the settings and services by hand: {}", others.join(", "));
                import.report(Effect::Skipped, name, kind, advice);
            }
            _ => import.report(
                Effect::Skipped,
                name,
                kind,
                "only accounts, groups and host keys are imported; recreate what you need",
            ),
        }
    }
    Ok(import)
}

/// Adds the vault items of the files that `external_vault_file` names.
fn add_external_vaults(
    import: &mut Import,
    sections: &mut BTreeMap<String, Section>,
    resolve: &dyn Fn(&str) -> PathBuf,
) {
    const OPTION: &str = "external_vault_file";
    let mut external = BTreeMap::new();
    for file in sections.values().filter_map(|section| section.get(OPTION)) {
        if let Err(error) = parse_ini(&resolve(file), &mut external) {
            import.report(Effect::Skipped, file, OPTION, error);
        }
    }
    sections.extend(external.into_iter().filter(|(id, _)| id.starts_with("vault-items/")));
}

/// Returns the PEM text or the path of the private SSH key in the vault item `id`.
fn vault_key<'a>(sections: &'a BTreeMap<String, Section>, id: &str) -> Option<&'a str> {
    let item = sections.get(&format!("vault-items/{id}"))?;
    let content = item.get("content")?;
    if item.get("type") != Some("ssh-private") {
        return None;
    }
    // Other content must not be taken for a path, which the report would show.
    content
        .strip_prefix("external-file:")
        .map(str::trim)
        .or(content.contains(BEGIN).then_some(content))
}

/// Adds the keys in `value`, which has either PEM blocks, or paths and IDs of vault items.
fn add_host_keys(
    import: &mut Import,
    origin: &str,
    value: &str,
    sections: &BTreeMap<String, Section>,
    resolve: &dyn Fn(&str) -> PathBuf,
) {
    let texts = if value.contains(BEGIN) {
        vec![value.to_owned()]
    } else {
        let read = |item: &str| {
            let item = vault_key(sections, item).unwrap_or(item);
            if item.contains(BEGIN) {
                return Some(item.to_owned());
            }

            let path = resolve(item);
            input::read_text(&path)
                .inspect_err(|_| import.add_host_key_file(&path))
                .ok()
        };
        items(value, &[',', '\n']).filter_map(read).collect()
    };

    for text in texts {
        if text.contains(BEGIN) {
            text.split(BEGIN)
                .skip(1)
                .for_each(|block| import.add_host_key(origin, &format!("{BEGIN}{block}")))
        } else {
            import.add_host_key(origin, &text)
        }
    }
}

fn account(section: &Section, sections: &BTreeMap<String, Section>, resolve: &dyn Fn(&str) -> PathBuf) -> Account {
    let mut account = Account::new(section.get("name").unwrap_or_default());
    let mut groups = Vec::new();
    for id in section.group_ids() {
        let key = format!("groups/{id}");
        match sections.get(&key) {
            Some(group) => {
                account.groups.insert(group.get("name").unwrap_or(&key).to_owned());
                groups.push(group);
            }
            None => account.report(Effect::Disabled, "group", format!("the group `{id}` does not exist")),
        }
    }
    let no_group = Section::default();
    let primary = groups.first().copied().unwrap_or(&no_group);
    let inherited = |option: &str| section.own(option).or(primary.own(option));
    account.disabled = !section.is_enabled() || !groups.iter().all(|group| group.is_enabled());
    account.description = section.get("description").unwrap_or_default().to_owned();
    account.email = section.get("email").unwrap_or_default().to_owned();
    if let Some(text) = inherited("expire_datetime") {
        account.set_expiry("expire_datetime", text);
    }
    match inherited("file_write_size").map(str::parse::<u64>) {
        None | Some(Ok(0)) => {}
        Some(Ok(bytes)) => account.set("restrictions", json!({ "max_upload_size": bytes.to_string() })),
        Some(Err(_)) => account.unsupported("file_write_size"),
    }

    match section.own("password") {
        _ if section.get("type").is_some_and(|kind| kind != "application") => {
            let advice = "the operating system checked the password and file permissions; use `argosy import openssh`";
            account.report(Effect::Disabled, "type", advice);
        }
        Some(hash) if hash.starts_with('$') => account.set_hash(hash),
        Some(password) => account.set_plain_password(password),
        None => {}
    }
    if let Some(uri) = section.own("multi_factor_authentication") {
        account.set_totp("multi_factor_authentication", uri);
    }
    let required = inherited("required_credentials").unwrap_or("any").to_lowercase();
    let required: BTreeSet<_> = items(&required, &[',']).collect();
    let is = |names: &[&str]| required.iter().eq(names);
    let password = is(&["any"]) || is(&["password"]);
    let key = is(&["any"]) || is(&["ssh-key"]);
    account.set_methods("required_credentials", password, key, is(&["password", "ssh-key"]));
    account.locked_credentials = vec![CredentialKind::Keys, CredentialKind::Tokens];
    if inherited("allow_own_password_change").and_then(parse_bool) != Some(true) {
        account.locked_credentials.push(CredentialKind::Password);
    }
    add_keys(&mut account, section, primary, resolve);
    add_networks(&mut account, section, &groups);
    add_folders(&mut account, section, &groups);
    add_new_folders(&mut account, section, &groups);
    let has = |option: &str| {
        groups
            .iter()
            .chain([&section])
            .any(|source| source.get(option).is_some())
    };
    if has("default_permissions") || has("path_permissions") {
        add_split_permissions(&mut account, section, &groups);
    } else {
        add_permissions(&mut account, section, &groups);
    }

    for option in ["password_lifetime", "disable_on_inactivity"] {
        if inherited(option).is_some_and(|value| may_restrict(option, value)) {
            account.report(
                Effect::Disabled,
                option,
                "set this limit for all accounts with `argosy settings set`",
            );
        }
    }
    check_options(&mut account, section, ACCOUNT_ONLY);
    for group in groups {
        check_options(&mut account, group, "");
        if let Some(kind) = group.get("type").filter(|kind| *kind != "group") {
            account.unknown_value("type", kind);
        }
    }
    account
}

/// Reports the options of an account or a group that are neither converted nor in the list `known`.
fn check_options(account: &mut Account, source: &Section, known: &str) {
    for option in source
        .unknown_options(HANDLED)
        .filter(|option| !is_listed(known, option))
    {
        if !is_listed(NOT_RESTRICTING, option) {
            account.unsupported(option);
        } else if !source.is_off(option) {
            account.report(
                Effect::Skipped,
                option,
                "is not converted, and does not restrict access",
            );
        }
    }
    for option in [
        "enabled",
        "allow_own_password_change",
        "lock_in_home_folder",
        "create_home_folder",
    ] {
        if let Some(value) = source.own(option).filter(|value| parse_bool(value).is_none()) {
            account.unknown_value(option, value);
        }
    }
}

/// Parses the `source_ip_filter` of a section.
pub fn address_filter(account: &mut Account, source: &Section) -> Vec<AddressRule> {
    const OPTION: &str = "source_ip_filter";
    let parse = |entry: &str| match entry.to_lowercase().split_once(char::is_whitespace) {
        None => account.address_rule(OPTION, true, entry),
        Some((action, network)) => {
            if !matches!(action, "allow" | "deny") {
                account.unknown_value(OPTION, action);
            }
            account.address_rule(OPTION, action == "allow", network.trim())
        }
    };
    source.list(OPTION).filter_map(parse).collect()
}

/// Replaces `${USER}` with the name, in which SFTPPlus replaces the characters that a file name cannot have.
fn expand(text: &str, account: &Account) -> String {
    text.replace(
        "${USER}",
        &account
            .name
            .replace(['\\', '/', ':', '*', '?', '"', '<', '>', '|'], "."),
    )
}

/// Expands a path of a group. The name is appended unless the path has a placeholder.
fn expand_group_path(path: &str, account: &Account) -> String {
    match path.strip_prefix("${SHARED}") {
        Some(shared) => expand(shared, account),
        None if path.contains("${") => expand(path, account),
        None => expand(&format!("{path}/${{USER}}"), account),
    }
}

fn add_keys(account: &mut Account, section: &Section, primary: &Section, resolve: &dyn Fn(&str) -> PathBuf) {
    const CONTENT: &str = "ssh_authorized_keys_content";
    const PATH: &str = "ssh_authorized_keys_path";

    account.add_keys(CONTENT, section.own(CONTENT).unwrap_or_default(), None);

    let path = match (section.own(PATH), primary.own(PATH)) {
        (Some(path), _) => expand(path, account),
        (None, Some(_)) if !section.0.contains_key(PATH) => {
            return account.report(
                Effect::Note,
                PATH,
                "the group's keys are not used; set the option to `Inherit` to import them",
            );
        }
        (None, Some(path)) if section.inherits(PATH) => expand_group_path(path, account),
        _ => return,
    };

    let path = resolve(&path);
    let mut files = match path.read_dir() {
        Ok(entries) => entries
            .flatten()
            .take(MAX_IMPORTED_KEY_FILES)
            .map(|entry| entry.path())
            .collect(),
        Err(_) => vec![path],
    };
    files.sort();

    for file in files {
        match file.is_file().then(|| input::read_text(&file).ok()).flatten() {
            Some(text) => account.add_keys(PATH, &text, None),
            None => account.report(
                Effect::Narrowed,
                PATH,
                format!("cannot read {}; check --root", file.display()),
            ),
        }
    }
}

/// Applies the filters of the account and of all its groups. SFTPPlus leaves out only the groups that deny an address.
fn add_networks(account: &mut Account, section: &Section, groups: &[&Section]) {
    const OPTION: &str = "source_ip_filter";
    for source in groups
        .iter()
        .copied()
        .chain([section])
        .filter(|source| source.own(OPTION).is_some())
    {
        let filter = address_filter(account, source);
        account.restrict_networks(&filter);
    }
    let has_several = groups.len() > 1 || section.own(OPTION).is_some();
    if has_several && groups.iter().any(|group| group.own(OPTION).is_some()) {
        let advice = "an address must pass the filters of the account and of all its groups; review the networks";
        account.report(Effect::Narrowed, OPTION, advice);
    }
}

fn add_folders(account: &mut Account, section: &Section, groups: &[&Section]) {
    const HOME: &str = "home_folder_path";
    const FOLDERS: &str = "virtual_folders";

    let of_group = || groups.first()?.own(HOME).map(|path| expand_group_path(path, account));
    let home = section.own(HOME).map(|path| expand(path, account)).or_else(of_group);
    account
        .folders
        .insert("/".to_owned(), home.filter(|home| !home.contains("${")));
    let own = [section];
    let sources = if section.inherits(FOLDERS) { groups } else { &own[..] };

    for line in sources
        .iter()
        .filter_map(|source| source.own(FOLDERS))
        .flat_map(|text| items(text, &['\n']))
    {
        let line = expand(line, account);
        let Some((path, directory)) = line.split_once(',') else {
            account.report(
                Effect::Narrowed,
                FOLDERS,
                format!("`{line}` is not a virtual path and a directory"),
            );
            continue;
        };

        let directory = Some(directory.trim().to_owned()).filter(|directory| !directory.contains("${"));
        account
            .folders
            .entry(format!("/{}", path.trim().trim_matches('/')))
            .or_insert(directory);
    }
}

/// Adds the folders that SFTPPlus creates at login: those of the account and of all its groups.
fn add_new_folders(account: &mut Account, section: &Section, groups: &[&Section]) {
    const OPTION: &str = "home_folder_structure";
    for source in groups.iter().copied().chain([section]) {
        for line in items(source.own(OPTION).unwrap_or_default(), &['\n']) {
            match VirtualPath::parse(expand(line, account).as_bytes()) {
                Ok(path) => _ = account.new_folders.insert(path),
                Err(error) => account.report(Effect::Skipped, OPTION, format!("`{line}`: {error}")),
            }
        }
    }
}

/// Adds the rules. The first line of `permissions` applies to the paths that no other line matches.
fn add_permissions(account: &mut Account, section: &Section, groups: &[&Section]) {
    const OPTION: &str = "permissions";
    let mut own = items(section.get(OPTION).unwrap_or("inherit"), &['\n']);
    let inherits = own
        .next()
        .is_some_and(|line| line.to_lowercase().starts_with("inherit"));
    if inherits {
        // Depending on the version, these lines apply or are ignored. They only take permissions away here.
        own.for_each(|line| add_path_rules(account, line, false));
    }
    let own = [section];
    let sources = if inherits { groups } else { &own[..] };
    let mut fallback = Operations::NONE;
    for (index, source) in sources.iter().enumerate() {
        let mut lines = items(source.get(OPTION).unwrap_or("allow-full-control"), &['\n']).peekable();
        if let Some(line) = lines.next_if(|line| !line.contains(['/', '*']))
            && index == 0
        {
            fallback = operations(account, line);
        }
        lines.for_each(|line| add_path_rules(account, line, true));
    }
    account.rules.extend(Rule::folder("/", fallback));
}

/// Adds the rules of version 6.1 and later, which split `permissions` into `default_permissions` and `path_permissions`.
fn add_split_permissions(account: &mut Account, section: &Section, groups: &[&Section]) {
    fn unsplit(source: &Section) -> impl Iterator<Item = &str> {
        items(source.get("permissions").unwrap_or_default(), &['\n'])
    }

    fn defaults(source: &Section) -> Option<&str> {
        let names = source.get("default_permissions").or(unsplit(source).next());
        names.filter(|names| !items(names, &[',']).any(|name| name.eq_ignore_ascii_case("inherit")))
    }

    let own = defaults(section);
    let inherited = if own.is_none() || section.inherits("virtual_folders") {
        groups
    } else {
        &[]
    };

    for source in [&section].into_iter().chain(inherited) {
        if source.own("permissions").is_some() && source.get("default_permissions").is_some() {
            account.report(
                Effect::Disabled,
                "permissions",
                "is set together with `default_permissions`; remove one",
            );
        }

        for line in items(source.get("path_permissions").unwrap_or_default(), &['\n']) {
            add_path_rules(account, line, true);
        }
        for line in unsplit(source).skip(1) {
            add_path_rules(account, line, defaults(source).is_some());
        }
    }

    let of_group = groups
        .first()
        .map(|group| defaults(group).unwrap_or("allow-full-control"));
    let fallback = operations(account, own.or(of_group).unwrap_or_default());
    account.rules.extend(Rule::folder("/", fallback));
}

fn add_path_rules(account: &mut Account, line: &str, may_allow: bool) {
    // The expression may contain commas.
    let is_permission = |text: &str| {
        ["allow-", "deny-"]
            .iter()
            .any(|start| text.trim().to_lowercase().starts_with(start))
    };

    let end = line
        .match_indices(',')
        .map(|(index, _)| index)
        .find(|index| is_permission(&line[index + 1..]));
    let (expression, names) = line.split_at(end.or(line.find(',')).unwrap_or(line.len()));
    let operations = operations(account, names);
    let expression = expand(expression.trim(), account);

    // Regular expressions, negations and relative globs have no certain equivalent.
    let globs = if expression.starts_with(['/', '*']) {
        items(&expression, &['|']).collect()
    } else {
        vec![expression.as_str()]
    };

    for glob in globs {
        let (prefix, suffix) = literal_ends(glob);
        let regex = if glob.starts_with(['/', '*']) {
            glob_to_regex(glob, Dialect::Python, true)
        } else {
            None
        };

        let rule = Rule::only(
            glob,
            regex.and_then(|regex| Paths::matching(&regex, prefix, suffix)),
            operations,
        );
        account
            .rules
            .push(rule.deciding(|operation| may_allow || !operations.contains(operation)));
    }
}

fn operations(account: &mut Account, names: &str) -> Operations {
    use Operation::{Append, Delete, List, MakeFolder, Overwrite, Read, RemoveFolder, Rename, SetAttributes, Write};

    let mut operations = Vec::new();
    for name in items(&names.to_lowercase(), &[',']) {
        match name {
            "allow-full-control" => operations.extend(Operations::FULL_ACCESS.iter()),
            "allow-read" => operations.push(Read),
            "allow-list" => operations.push(List),
            "allow-write" => operations.extend([Write, Overwrite, Append]),
            "allow-rename" => operations.push(Rename),
            "allow-create-folder" => operations.push(MakeFolder),
            "allow-delete-file" => operations.push(Delete),
            "allow-delete-folder" => operations.push(RemoveFolder),
            "allow-set-attributes" => operations.push(SetAttributes),
            "deny-full-control" => return Operations::NONE,
            "allow-traverse" => {
                let advice = format!("`{name}` has no equivalent and is left out; review the grants");
                account.report(Effect::Narrowed, "permissions", advice);
            }
            _ => {
                account.unknown_value("permissions", name);
                if name.starts_with("deny") {
                    return Operations::NONE;
                }
            }
        }
    }

    operations.into_iter().collect()
}
