//! Reads an SFTPGo backup.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use argosy_cli::error::CliError;
use argosy_model::catalog::{CredentialKind, Operation, Operations, Quota};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_model::units::ByteSize;
use argosy_util::crypto::sha256;
use aws_lc_rs::hkdf;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use salsa20::cipher::{KeyInit, KeyIvInit, StreamCipher};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::model::{Account, AddressRule, Effect, Import, is_listed, is_permission_switch};
use super::rules::{Dialect, Paths, Rule, escape, glob_to_regex, literal_ends};

/// From this version of the backup format on, an allowed network overrides a denied one.
const ALLOW_OVERRIDES_DENY_SINCE: u32 = 16;
const PRIMARY_GROUP: u8 = 1;
const SECONDARY_GROUP: u8 = 2;
/// A group that contributes no settings.
const MEMBERSHIP_GROUP: u8 = 3;
/// Counters, timestamps and options of SFTPGo's own operation.
const IRRELEVANT: &str = "id created_at updated_at last_login first_download first_upload last_password_change \
    last_quota_update used_quota_size used_quota_files used_upload_data_transfer used_download_data_transfer \
    has_password expires_in disable_fs_checks external_auth_cache_time user_type default_shares_expiration \
    max_shares_expiration custom1 custom_placeholders";
/// Settings that do not restrict access. They are reported, but do not disable the account.
const NOT_RESTRICTING: &str = "uid gid role additional_info additional_emails tls_username tls_certs \
    recovery_codes oidc_custom_fields password_strength password_policy";
/// Fields of groups, folders and roles that only describe them.
const BOOKKEEPING: &str = "id name description created_at updated_at users groups admins role used_quota_size \
    used_quota_files last_quota_update";
/// The parts of a backup that are not imported.
const OTHER_PARTS: &str = "admins api_keys shares event_actions event_rules roles ip_lists configs";
/// The fields of a file system that the local provider does not use.
const OTHER_PROVIDERS: &str =
    "s3config gcsconfig azblobconfig cryptconfig sftpconfig ftpconfig httpconfig redacted-secret";
const LOGIN_METHODS: &str = "publickey password password-over-SSH keyboard-interactive publickey+password \
    publickey+keyboard-interactive TLSCertificate TLSCertificate+password";
const PERMISSIONS: &str = "list download upload overwrite delete delete_files delete_dirs create_dirs rename \
    rename_files rename_dirs create_symlinks chmod chown chtimes copy";
/// The values of `web_client` that do not limit the account's access to files.
const WEB_CLIENT_FEATURES: &str = "tls-cert-change-disabled mfa-disabled api-key-auth-change-disabled \
    info-change-disabled password-reset-disabled shares-disabled shares-without-password-disabled \
    shares-require-email-auth wopi-disabled";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Dump {
    version: u32,
    users: Vec<User>,
    groups: Vec<Group>,
    folders: Vec<Folder>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct User {
    username: String,
    status: i64,
    email: String,
    description: String,
    expiration_date: i64,
    password: String,
    public_keys: Vec<String>,
    groups: Vec<Membership>,
    virtual_folders: Vec<Folder>,
    #[serde(flatten)]
    settings: Settings,
}

#[derive(Deserialize)]
struct Membership {
    name: String,
    #[serde(rename = "type")]
    kind: u8,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Group {
    name: String,
    description: String,
    user_settings: Settings,
    virtual_folders: Vec<Folder>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Folder {
    name: String,
    mapped_path: String,
    virtual_path: String,
    /// The part of the folder that is mounted at `virtual_path`.
    subpath: String,
    /// The parts of the folder that are mounted below `virtual_path`, each under its own path.
    exposed_subpaths: Vec<String>,
    quota_size: i64,
    quota_files: i64,
    filesystem: Filesystem,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Filesystem {
    /// 0 is the local file system.
    provider: u8,
    osconfig: Map<String, Value>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// The settings of a user or a group.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Settings {
    home_dir: String,
    filesystem: Filesystem,
    permissions: BTreeMap<String, Vec<String>>,
    max_sessions: u64,
    quota_size: i64,
    quota_files: i64,
    upload_bandwidth: u64,
    download_bandwidth: u64,
    filters: Filters,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Filters {
    allowed_ip: Vec<String>,
    denied_ip: Vec<String>,
    denied_login_methods: Vec<String>,
    web_client: Vec<String>,
    file_patterns: Vec<FilePatterns>,
    access_time: Vec<AccessTime>,
    start_directory: String,
    max_upload_file_size: u64,
    require_password_change: bool,
    allow_api_key_auth: bool,
    totp_config: Totp,
    hooks: Map<String, Value>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FilePatterns {
    path: String,
    allowed_patterns: Vec<String>,
    denied_patterns: Vec<String>,
    deny_policy: u8,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AccessTime {
    /// 0 is Sunday.
    day_of_week: usize,
    from: String,
    to: String,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Totp {
    enabled: bool,
    secret: Secret,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Secret {
    status: String,
    payload: String,
    key: String,
    additional_data: String,
    #[serde(flatten)]
    other: Map<String, Value>,
}

pub fn read(text: &str) -> Result<Import, CliError> {
    let invalid = |reason: String| CliError::failed(format!("this is not an SFTPGo backup: {reason}"));
    argosy_util::json::check_keys(text.as_bytes()).map_err(|error| invalid(error.to_string()))?;
    let mut value: Value = serde_json::from_str(text).map_err(|error| invalid(error.to_string()))?;
    if !value.is_object() {
        return Err(invalid("it is not a JSON object".to_owned()).with_hint("use the output of `/api/v2/dumpdata`"));
    }
    remove_nulls(&mut value);

    // The message of the error could quote a secret.
    let dump: Dump = serde_path_to_error::deserialize(value)
        .map_err(|error| invalid(format!("`{}` has the wrong type", error.path())))?;
    let mut import = Import::default();

    for (name, _) in dump.other.iter().filter(|(_, value)| is_set(value)) {
        import.report(
            Effect::Skipped,
            "server",
            name,
            "only users, groups and folders are imported; recreate what you need",
        );
    }
    let advice = "is not part of a backup; check it for hooks, plugins and limits that restrict logins or file access";
    import.report(Effect::Note, "server", "sftpgo.json", advice);

    let server = check_server(&dump);
    let groups: BTreeMap<_, _> = dump.groups.iter().map(|group| (group.name.as_str(), group)).collect();
    let folders: BTreeMap<_, _> = dump
        .folders
        .iter()
        .map(|folder| (folder.name.as_str(), folder))
        .collect();
    import.groups = dump
        .groups
        .iter()
        .map(|group| (group.name.clone(), group.description.clone()))
        .collect();
    for user in &dump.users {
        let mut account = Account::new(&user.username);

        let mut layers = vec![Layer {
            settings: &user.settings,
            folders: &user.virtual_folders,
            kind: 0,
        }];

        for membership in &user.groups {
            let Some(group) = groups.get(membership.name.as_str()) else {
                account.report(Effect::Disabled, "groups", "a group is missing; make a complete backup");
                continue;
            };

            account.groups.insert(group.name.clone());
            check_fields(&mut account, "groups.", &membership.other, "");
            check_fields(&mut account, "groups.", &group.other, BOOKKEEPING);

            if !(PRIMARY_GROUP..=MEMBERSHIP_GROUP).contains(&membership.kind) {
                account.unknown_value("groups.type", membership.kind);
                continue;
            }

            layers.push(Layer {
                settings: &group.user_settings,
                folders: &group.virtual_folders,
                kind: membership.kind,
            });
        }

        layers.retain(|layer| layer.kind <= SECONDARY_GROUP);
        layers.sort_by_key(|layer| layer.kind);

        add_identity(&mut account, user);
        add_filters(&mut account, &layers, dump.version);
        add_limits(&mut account, &layers);
        add_folders(&mut account, &layers, &folders);
        add_start_folder(&mut account, &layers);
        add_permissions(&mut account, &layers);

        for layer in &layers {
            check_settings(&mut account, layer.settings);
        }
        for role in dump
            .entries("roles")
            .filter(|role| role.get("name") == user.settings.other.get("role"))
        {
            check_fields(&mut account, "roles.", role, BOOKKEEPING);
        }

        for finding in &server.findings {
            account.report(finding.effect, &finding.setting, &finding.advice);
        }

        import.accounts.push(account);
    }

    Ok(import)
}

impl Dump {
    /// Returns the objects in a part that is not imported.
    fn entries(&self, part: &str) -> impl Iterator<Item = &Map<String, Value>> {
        self.other
            .get(part)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_object)
    }
}

/// Returns an account that has only the findings that apply to every user.
fn check_server(dump: &Dump) -> Account {
    let mut account = Account::default();
    check_fields(&mut account, "", &dump.other, OTHER_PARTS);

    for entry in dump.entries("ip_lists") {
        check_fields(
            &mut account,
            "ip_lists.",
            entry,
            "ipornet description type mode protocols created_at updated_at",
        );

        // Mode 1 exempts addresses from the defender (type 2) or from rate limits (type 3).
        let number = |field: &str| entry.get(field).and_then(Value::as_u64);
        if !matches!(number("type"), Some(2 | 3)) || number("mode") != Some(1) {
            let advice = "the server's lists are not imported; set --allowed-network on the services, and create bans";
            account.report(Effect::Disabled, "ip_lists", advice);
        }
    }

    for rule in dump
        .entries("event_rules")
        .filter(|rule| rule.get("status").is_none_or(is_set))
    {
        let events = rule
            .get("conditions")
            .and_then(|conditions| conditions["fs_events"].as_array());
        if events
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .any(|event| event.starts_with("pre-"))
        {
            let advice = "a rule for a `pre-` event can refuse file operations; check what it does";
            account.report(Effect::Disabled, "event_rules", advice);
        }
    }

    account.findings.sort();
    account.findings.dedup();
    account
}

/// Disables the account for each of `fields` that is not in the list `known` and may restrict access.
fn check_fields(account: &mut Account, prefix: &str, fields: &Map<String, Value>, known: &str) {
    for (name, value) in fields {
        if may_restrict(name, value) && !is_listed(known, name) {
            account.unsupported(&format!("{prefix}{name}"));
        }
    }
}

fn may_restrict(name: &str, value: &Value) -> bool {
    match value {
        // `enabled` turns off the feature that it is in.
        Value::Object(map) => {
            is_set(value)
                || map
                    .iter()
                    .any(|(name, value)| name != "enabled" && may_restrict(name, value))
        }
        _ => is_set(value) || value.is_boolean() && is_permission_switch(name),
    }
}

fn check_filesystem(account: &mut Account, filesystem: &Filesystem) {
    if filesystem.provider == 0 {
        check_fields(account, "filesystem.", &filesystem.other, OTHER_PROVIDERS);
        check_fields(
            account,
            "osconfig.",
            &filesystem.osconfig,
            "read_buffer_size write_buffer_size",
        );
    }
}

/// Checks the objects and lists within `settings` for unknown fields and values.
fn check_settings(account: &mut Account, settings: &Settings) {
    check_filesystem(account, &settings.filesystem);

    let filters = &settings.filters;
    check_fields(
        account,
        "hooks.",
        &filters.hooks,
        "external_auth_disabled pre_login_disabled check_password_disabled",
    );
    check_fields(
        account,
        "totp_config.",
        &filters.totp_config.other,
        "config_name protocols",
    );
    check_fields(
        account,
        "totp_config.secret.",
        &filters.totp_config.secret.other,
        "mode",
    );

    for patterns in &filters.file_patterns {
        check_fields(account, "file_patterns.", &patterns.other, "");
    }
    for period in &filters.access_time {
        check_fields(account, "access_time.", &period.other, "");
    }

    for method in &filters.denied_login_methods {
        if !is_listed(LOGIN_METHODS, method) {
            account.unknown_value("denied_login_methods", method);
        }
    }

    for path in settings.permissions.keys().filter(|path| !path.starts_with('/')) {
        account.unknown_value("permissions", path);
    }
    for name in settings.permissions.values().flatten() {
        if name != "*" && !is_listed(PERMISSIONS, name) {
            account.unknown_value("permissions", name);
        }
    }
}

/// Returns the name of the first placeholder in `text`, such as `role` for `%role%`.
fn placeholder(text: &str) -> Option<&str> {
    let (enclosed, _) = text.rsplit_once('%')?;
    enclosed
        .split('%')
        .skip(1)
        .find(|name| name.starts_with(char::is_lowercase) && !name.contains(['/', ' ']))
}

/// The settings of the user (kind 0) or of one of its groups. Earlier layers take precedence, except that the primary
/// group determines the home and the permissions of `/`.
struct Layer<'a> {
    settings: &'a Settings,
    folders: &'a [Folder],
    kind: u8,
}

impl Layer<'_> {
    fn expand(&self, text: &str, account: &Account) -> String {
        match self.kind {
            0 => text.to_owned(),
            _ => text.replace("%username%", &account.name),
        }
    }

    /// Returns the expanded virtual `path`, unless the layer cannot have settings for it.
    fn path(&self, path: &str, account: &mut Account) -> Option<String> {
        let path = format!("/{}", self.expand(path, account).trim_matches('/'));
        if let Some(name) = placeholder(&path) {
            account.unsupported(&format!("%{name}%"));
        }
        (path != "/" || self.kind != SECONDARY_GROUP).then_some(path)
    }
}

/// Go writes empty lists and maps as null.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            map.values_mut().for_each(remove_nulls);
        }
        Value::Array(values) => values.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Object(map) => map.values().any(is_set),
        Value::Array(values) => !values.is_empty(),
        _ => ![json!(0), json!(false), json!(""), json!("None")].contains(value),
    }
}

fn add_identity(account: &mut Account, user: &User) {
    account.disabled = user.status != 1;
    if !matches!(user.status, 0 | 1) {
        account.unknown_value("status", user.status);
    }

    account.email.clone_from(&user.email);
    account.description.clone_from(&user.description);
    account.expires_at = (user.expiration_date > 0).then_some(UnixMillis(user.expiration_date));

    if user.password.starts_with(['$', '{']) {
        account.set_hash(&user.password);
    } else if !user.password.is_empty() && user.password != "[**redacted**]" {
        account.set_plain_password(&user.password);
    }

    for key in &user.public_keys {
        account.add_keys("public_keys", key, None);
    }

    let filters = &user.settings.filters;
    if filters.require_password_change {
        account.set("password_must_change", true);
    }

    if filters.totp_config.enabled {
        let advice = "codes are assumed to use SHA-1, and are required on every protocol";
        account.report(Effect::Note, "totp_config", advice);
        account.set_totp("totp_config", &decrypt(&filters.totp_config.secret).unwrap_or_default());
    }
}

/// Opens a secret that needs no master key. It is a NaCl secret box whose key is derived from the backup itself.
fn decrypt(secret: &Secret) -> Option<String> {
    if secret.status == "Plain" {
        return Some(secret.payload.clone());
    }

    let salt = hex::decode(&secret.key).ok()?;
    let context = secret.additional_data.as_bytes();
    let seed = sha256(&[&salt[..], context, &salt[..]].concat());

    let mut key = [0; 32];
    let info = [context];
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, &salt).extract(&seed);
    extracted.expand(&info, hkdf::HKDF_SHA256).ok()?.fill(&mut key).ok()?;

    let sealed = STANDARD.decode(&secret.payload).ok()?;
    let (nonce, rest) = sealed.split_at_checked(24)?;
    let (tag, ciphertext) = rest.split_at_checked(16)?;

    // The first 32 bytes of the key stream are the key of the authenticator.
    let mut stream = [&[0; 32][..], ciphertext].concat();
    salsa20::XSalsa20::new_from_slices(&key, nonce)
        .ok()?
        .apply_keystream(&mut stream);
    let expected = poly1305::Poly1305::new_from_slice(&stream[..32])
        .ok()?
        .compute_unpadded(ciphertext);
    if expected[..] != *tag {
        return None;
    }

    String::from_utf8(stream.split_off(32)).ok()
}

/// Adds the lists, to which every layer contributes.
fn add_filters(account: &mut Account, layers: &[Layer<'_>], version: u32) {
    let all = |list: fn(&Filters) -> &Vec<String>| -> Vec<&str> {
        layers
            .iter()
            .flat_map(|layer| list(&layer.settings.filters))
            .map(String::as_str)
            .collect()
    };
    let allowed = all(|filters| &filters.allowed_ip);
    let denied = all(|filters| &filters.denied_ip);
    if !allowed.is_empty() || !denied.is_empty() {
        let mut filter = Vec::new();
        filter.extend(
            allowed
                .iter()
                .filter_map(|text| account.address_rule("allowed_ip", true, text)),
        );
        filter.extend(
            denied
                .iter()
                .filter_map(|text| account.address_rule("denied_ip", false, text)),
        );
        filter.sort_by_key(|rule| rule.allow != (version >= ALLOW_OVERRIDES_DENY_SINCE));
        filter.extend(AddressRule::everywhere(allowed.is_empty()));
        account.restrict_networks(&filter);
    }

    let denied = all(|filters| &filters.denied_login_methods);
    let allows = |method: &str| !denied.contains(&method);
    let both = allows("publickey+password") || allows("publickey+keyboard-interactive");
    let password = allows("password") && allows("password-over-SSH");
    account.set_methods("denied_login_methods", password, allows("publickey"), both);
    if allows("password") && !password {
        let advice = "passwords are denied on every protocol, not only on SSH; change --required-auth to allow them";
        account.report(Effect::Narrowed, "denied_login_methods", advice);
    }

    for option in all(|filters| &filters.web_client) {
        match option {
            "password-change-disabled" => account.locked_credentials.push(CredentialKind::Password),
            "publickey-change-disabled" => account.locked_credentials.push(CredentialKind::Keys),
            _ if is_listed(WEB_CLIENT_FEATURES, option) => {
                account.report(Effect::Skipped, "web_client", format!("`{option}` has no equivalent"))
            }
            _ => account.unsupported(option),
        }
    }
    if !layers.iter().any(|layer| layer.settings.filters.allow_api_key_auth) {
        account.locked_credentials.push(CredentialKind::Tokens);
    }

    let others = layers
        .iter()
        .flat_map(|layer| layer.settings.other.iter().chain(&layer.settings.filters.other));
    for (name, _) in others.filter(|(name, value)| may_restrict(name, value)) {
        let advice = match name.as_str() {
            _ if is_listed(IRRELEVANT, name) => continue,
            _ if is_listed(NOT_RESTRICTING, name) => {
                account.report(Effect::Skipped, name, "has no equivalent, and does not restrict access");
                continue;
            }
            "denied_protocols" => {
                "list the groups that may use each service with `argosy service set NAME --account none --group GROUP`"
            }
            "ftp_security" => "offer only FTP services that require TLS",
            "two_factor_protocols" | "2fa_protocols" => {
                "require a second factor with a rule in `mfa.required_for` of the settings"
            }
            "password_expiration" => "use `argosy settings set --password-max-age`",
            _ => {
                account.unsupported(name);
                continue;
            }
        };
        account.report(Effect::Disabled, name, advice);
    }
}

fn add_limits(account: &mut Account, layers: &[Layer<'_>]) {
    let first = |limit: fn(&Settings) -> u64| {
        let primary = layers.iter().filter(|layer| layer.kind <= PRIMARY_GROUP);
        primary.map(|layer| limit(layer.settings)).find(|limit| *limit > 0)
    };
    account.set("max_sessions", first(|settings| settings.max_sessions));

    let mut restrictions = Map::new();
    for (field, limit, unit) in [
        (
            "max_upload_size",
            first(|settings| settings.filters.max_upload_file_size),
            1,
        ),
        ("upload_rate", first(|settings| settings.upload_bandwidth), 1024),
        ("download_rate", first(|settings| settings.download_bandwidth), 1024),
    ] {
        restrictions.extend(limit.map(|limit| (field.to_owned(), json!(limit.saturating_mul(unit).to_string()))));
    }

    for (setting, field) in [
        ("upload_bandwidth", "upload_rate"),
        ("download_bandwidth", "download_rate"),
    ] {
        if restrictions.contains_key(field) {
            let advice = format!(
                "now limits all sessions of the account together; raise `restrictions.{field}` if it transfers in \
                 parallel"
            );
            account.report(Effect::Note, setting, advice);
        }
    }

    let mut hours = Vec::new();
    let periods = Vec::from_iter(layers.iter().flat_map(|layer| &layer.settings.filters.access_time));
    for time in &periods {
        let is_time = |text: &str| text.len() == 5 && text.parse::<jiff::civil::Time>().is_ok();
        match ["sun", "mon", "tue", "wed", "thu", "fri", "sat"].get(time.day_of_week) {
            Some(day) if is_time(&time.from) && is_time(&time.to) && time.from < time.to => {
                let to = if time.to == "23:59" { "24:00" } else { &time.to };
                hours.push(json!({ "days": [day], "from": time.from, "to": to }));
            }
            _ => account.report(
                Effect::Disabled,
                "access_time",
                "has an invalid period; set the hours by hand",
            ),
        }
    }

    if !periods.is_empty() {
        account.report(
            Effect::Note,
            "access_time",
            "is taken as UTC; change the zone if SFTPGo used local time",
        );
        restrictions.insert("hours".to_owned(), hours.into());
    }

    if !restrictions.is_empty() {
        account.set("restrictions", restrictions);
    }
}

/// Converts limits of which only positive ones are set.
fn quota(size: i64, files: i64) -> Quota {
    let [size, files] = [size, files].map(|limit| u64::try_from(limit).ok().filter(|limit| *limit > 0));
    Quota {
        size: size.map(ByteSize),
        files,
    }
}

fn add_folders(account: &mut Account, layers: &[Layer<'_>], definitions: &BTreeMap<&str, &Folder>) {
    let mut home = None;
    let mut is_local = true;
    let primary = layers.iter().filter(|layer| layer.kind <= PRIMARY_GROUP);
    let quotas = primary.map(|layer| quota(layer.settings.quota_size, layer.settings.quota_files));
    let user_quota = quotas.fold(Quota::default(), Quota::or);
    for layer in layers {
        if layer.kind <= PRIMARY_GROUP {
            let directory = layer.expand(&layer.settings.home_dir, account);
            home = Some(directory).filter(|directory| !directory.is_empty()).or(home);
            is_local &= layer.settings.filesystem.provider == 0;
        }
        for folder in layer.folders {
            let definition = definitions.get(folder.name.as_str()).copied().unwrap_or(folder);
            add_virtual_folder(account, layer, folder, definition, user_quota);
        }
    }
    account.quotas.entry("/".to_owned()).or_insert(user_quota);
    let home = home.filter(|home| is_local && placeholder(home).is_none());
    account.folders.entry("/".to_owned()).or_insert(home);
}

/// Mounts the folder `definition`, or the parts of it that `mapping` selects.
fn add_virtual_folder(
    account: &mut Account,
    layer: &Layer<'_>,
    mapping: &Folder,
    definition: &Folder,
    user_quota: Quota,
) {
    for folder in [mapping, definition] {
        check_fields(account, "virtual_folders.", &folder.other, BOOKKEEPING);
        check_filesystem(account, &folder.filesystem);
    }

    let Some(mount) = layer.path(&mapping.virtual_path, account) else {
        return;
    };

    let root = layer.expand(&definition.mapped_path, account);
    let is_usable = definition.filesystem.provider == 0 && !root.is_empty() && placeholder(&root).is_none();
    let is_exposed = !mapping.exposed_subpaths.is_empty();

    // Only a mapping selects parts, and in only one of the two ways.
    let is_ambiguous = is_exposed && !mapping.subpath.is_empty()
        || !definition.subpath.is_empty() && definition.subpath != mapping.subpath
        || !definition.exposed_subpaths.is_empty() && !is_exposed;
    let parts = if is_exposed {
        &mapping.exposed_subpaths[..]
    } else {
        std::slice::from_ref(&mapping.subpath)
    };

    let join = |base: &str, part: &str| match part.trim_matches('/') {
        "" => base.to_owned(),
        part => format!("{}/{part}", base.trim_end_matches('/')),
    };

    for part in parts {
        let part = layer.expand(part, account);
        let path = if is_exposed { join(&mount, &part) } else { mount.clone() };
        if account.folders.contains_key(&path) {
            continue;
        }

        let is_plain = !is_ambiguous && placeholder(&part).is_none() && !part.split('/').any(|name| name == "..");
        if !is_plain {
            let advice = format!("does not name a definite part of the folder at `{mount}`; add the mount by hand");
            account.report(Effect::Disabled, "subpath", advice);
        }

        // -1 makes the folder count towards the user's quota.
        let is_included = mapping.quota_size < 0 && mapping.quota_files < 0;
        let limit = if is_included {
            user_quota
        } else {
            quota(mapping.quota_size, mapping.quota_files)
        };

        if limit.is_set() && (is_included || !part.is_empty()) {
            let owner = if is_included { "home" } else { "whole folder" };
            let advice = format!("`{path}` shared the quota of the {owner}, and now has its own of the same size");
            account.report(Effect::Note, "quota_size", advice);
        }

        account.quotas.insert(path.clone(), limit);
        account
            .folders
            .insert(path, (is_usable && is_plain).then(|| join(&root, &part)));
    }
}

fn add_start_folder(account: &mut Account, layers: &[Layer<'_>]) {
    let start = layers
        .iter()
        .filter(|layer| layer.kind <= PRIMARY_GROUP)
        .map(|layer| layer.expand(&layer.settings.filters.start_directory, account))
        .find(|start| !start.is_empty())
        .unwrap_or_default();
    match VirtualPath::parse(start.as_bytes()) {
        Ok(path) if placeholder(&start).is_none() => account.set_start_folder(&path),
        _ => account.report(
            Effect::Skipped,
            "start_directory",
            "is not a plain path; set --start-folder",
        ),
    }
}

/// Adds the rules. The permissions of the nearest folder apply, and so do the file patterns of the nearest folder.
fn add_permissions(account: &mut Account, layers: &[Layer<'_>]) {
    let mut permissions = BTreeMap::new();
    let mut patterns = BTreeMap::new();
    for layer in layers {
        for (path, names) in &layer.settings.permissions {
            match layer.path(path, account) {
                Some(path) if path == "/" => _ = permissions.insert(path, names),
                Some(path) => _ = permissions.entry(path).or_insert(names),
                None => {}
            }
        }
        for filter in &layer.settings.filters.file_patterns {
            if let Some(path) = layer.path(&filter.path, account) {
                patterns.entry(path).or_insert(filter);
            }
        }
    }

    let any_of = |globs: &[String]| {
        let regexes = globs.iter().map(|glob| glob_to_regex(glob, Dialect::Go, true));
        regexes
            .collect::<Option<Vec<_>>>()
            .map(|regexes| format!("(?:.*/)?(?:{})", regexes.join("|")))
    };
    // Matches the path of an entry relative to its folder.
    let mut entries = Some(".+".to_owned());
    for (path, filter) in &patterns {
        if !filter.denied_patterns.is_empty() {
            let prefix = format!("{}/", path.trim_end_matches('/'));
            let regex = any_of(&filter.denied_patterns).map(|names| escape(&prefix) + &names);
            let paths = regex.and_then(|regex| Paths::matching(&regex, &prefix, ""));
            let rule = Rule::only(&filter.denied_patterns.join(","), paths, Operations::NONE);
            account
                .rules
                .push(rule.deciding(|operation| operation != Operation::List));
        }
        if !filter.allowed_patterns.is_empty() && path == "/" {
            entries = any_of(&filter.allowed_patterns);
        } else if !filter.allowed_patterns.is_empty() {
            let advice = "allowed patterns are imported only for `/`; set --files-allowed, or add grants with globs";
            account.report(Effect::Disabled, "allowed_patterns", advice);
        }
        if filter.deny_policy != 0 {
            account.report(
                Effect::Disabled,
                "deny_policy",
                "denied files cannot be hidden from listings",
            );
        }
        if patterns
            .keys()
            .any(|outer| outer != path && (outer == "/" || path.starts_with(&format!("{outer}/"))))
        {
            let advice = format!("the patterns of enclosing folders also apply in `{path}`; review the grants");
            account.report(Effect::Narrowed, "file_patterns", advice);
        }
    }

    let mut permissions: Vec<_> = permissions.into_iter().collect();
    let has_wildcards = |path: &str| literal_ends(path).0 != path;
    permissions.sort_by_key(|(path, _)| {
        (
            Reverse(path.trim_end_matches('/').matches('/').count()),
            has_wildcards(path),
        )
    });
    for (path, names) in permissions {
        let operations = operations(account, names);
        if !has_wildcards(&path) && entries.as_deref() == Some(".+") {
            account.rules.extend(Rule::folder(&path, operations));
            continue;
        }
        let base = path.trim_end_matches('/');
        let (folder, prefix, listed) = if has_wildcards(base) {
            let folder = glob_to_regex(base, Dialect::Go, false).map(|glob| format!("(?:{glob}|{})", escape(base)));
            let prefix = literal_ends(base).0;
            let listed = folder
                .as_ref()
                .and_then(|folder| Paths::matching(&format!("{folder}(?:/.*)?"), prefix, ""));
            (folder, prefix.to_owned(), listed)
        } else {
            (Some(escape(base)), format!("{base}/"), Paths::below(&path))
        };
        let regex = folder
            .zip(entries.as_ref())
            .map(|(folder, entries)| format!("{folder}/{entries}"));
        let contents = regex.and_then(|regex| Paths::matching(&regex, &prefix, ""));
        account
            .rules
            .extend(Rule::listing_and_entries(&path, [listed, contents], operations));
    }
}

fn operations(account: &mut Account, names: &[String]) -> Operations {
    use Operation::{Append, Delete, List, MakeFolder, Overwrite, Read, RemoveFolder, Rename, SetAttributes, Write};

    let has = |name: &str| names.iter().any(|known| known == name);
    if has("*") {
        return Operations::FULL_ACCESS;
    }

    let mut operations = Vec::new();
    for name in names {
        operations.extend_from_slice(match name.as_str() {
            "list" => &[List],
            "download" => &[Read],
            "upload" => &[Write],
            "overwrite" => &[Overwrite, Append],
            "delete" => &[Delete, RemoveFolder],
            "delete_files" => &[Delete],
            "delete_dirs" => &[RemoveFolder],
            "create_dirs" => &[MakeFolder],
            "rename" | "rename_files" | "rename_dirs" if has("rename") || has("rename_files") && has("rename_dirs") => {
                &[Rename]
            }
            "chmod" | "chtimes" if has("chmod") && has("chtimes") => &[SetAttributes],
            "copy" => &[],
            _ => {
                let advice = format!("`{name}` is left out, because no operation allows only that; review the grants");
                account.report(Effect::Narrowed, "permissions", advice);
                &[]
            }
        });
    }

    operations.into_iter().collect()
}
