//! Converts the intermediate model to a file for `argosy apply`.

use std::collections::{BTreeMap, BTreeSet};

use argosy_admin::dto;
use argosy_api::field;
use argosy_api::kinds::account;
use argosy_api::onboarding::Answers;
use argosy_cli::DEFAULT_DATA_DIR;
use argosy_model::catalog::limits::{MAX_GRANTS, MAX_MEMBERSHIPS, MAX_NETWORKS};
use argosy_model::catalog::{Account as AccountSpec, Kind, MountFields, Operations, RequiredAuth};
use argosy_model::ids::{Name, skeleton};
use argosy_model::path::VirtualPath;
use ipnet::IpNet;
use serde_json::{Value, json};

use super::Options;
use super::homes;
use super::model::{Account, Effect, Finding, Import, Password, printable};
use super::partners::Partners;
use super::rules::{Grants, Paths, Rule};

/// The objects of an import, and its report.
pub struct Converted {
    /// In an order in which each object follows those that it refers to.
    pub objects: Vec<Value>,
    /// The folders that `apply` creates for each account.
    pub folders: BTreeMap<String, BTreeSet<VirtualPath>>,
    /// The route that each account then gets.
    pub routes: BTreeMap<String, Answers>,
    pub findings: Vec<Finding>,
    /// The result for each account, in the order of the source.
    pub accounts: Vec<AccountResult>,
}

/// What has become of one account of the source.
pub struct AccountResult {
    pub row: usize,
    pub name: String,
    pub is_created: bool,
    /// Its part of [`Converted::findings`].
    pub findings: Vec<Finding>,
}

/// The setting in the note about an account that cannot log in.
pub const CREDENTIALS: &str = "credentials";

/// Converts `import`. The names of its host keys start with `source`.
pub fn convert(mut import: Import, source: &str, options: &Options) -> Converted {
    hash_passwords(&mut import.accounts);
    convert_without_hashing(import, source, options)
}

/// Like [`convert`], but keeps passwords in plain text. The result must not be written to a file.
pub fn convert_without_hashing(mut import: Import, source: &str, options: &Options) -> Converted {
    let mut objects = Vec::new();
    let mut add = |kind: Kind, name: &str, spec: Value| {
        objects.push(json!({ "kind": kind.as_str(), "name": name, "spec": spec }))
    };
    let accounts = std::mem::take(&mut import.accounts);

    let mut storages = options.storages.clone();
    for storage in new_storages(&accounts, &options.storages) {
        let advice =
            "every node must see this directory and be able to write to it; the systemd unit hides /home and /root";
        import.report(
            Effect::NewStorage,
            format!("storage {}", storage.name),
            &storage.directory,
            advice,
        );
        add(
            Kind::Storage,
            storage.name.as_str(),
            json!({ "root": storage.directory }),
        );
        storages.push(storage);
    }

    let mut flags = String::new();
    for (index, key) in import.host_keys.iter().enumerate() {
        let name = format!("{source}-{}", index + 1);
        flags += &format!(" --host-key {name}");
        add(Kind::HostKey, &name, json!({ "private_key": key.private.as_str() }));
    }
    if !flags.is_empty() {
        let advice = format!("present the old keys with `argosy service set sftp{flags}`");
        import.report(Effect::Note, "server", "host keys", advice);
    } else if source != "csv" {
        let advice = "none found, so clients will warn about a changed key; pass the private keys with --host-key-file";
        import.report(Effect::Skipped, "server", "host keys", advice);
    }

    for (name, description) in std::mem::take(&mut import.groups) {
        match Name::parse(&name) {
            Ok(_) => add(Kind::Group, &name, json!({ "description": printable(&description) })),
            Err(error) => import.report(Effect::Skipped, format!("group {name}"), "name", error),
        }
    }

    let mut names = BTreeSet::new();
    let mut folders = BTreeMap::new();
    let mut routes = BTreeMap::new();
    let mut partners = Partners::default();
    let mut results = Vec::new();
    for mut account in accounts {
        account.complete_route(&import.route);
        let has_route = account.route.our_account.is_some() || account.route.our_server.is_some();
        if options.partners || has_route {
            account.use_own_partner();
        }
        let lacks_home = !account.folders.contains_key("/");
        let mut spec = account_spec(&mut account, &storages, &options.accept);
        let totp = account
            .totp
            .take()
            .map(|spec| (format!("account:{}", account.name), spec));
        let problem = match Name::parse(&account.name) {
            Err(error) => Some(error.to_string()),
            Ok(name) if !names.insert(skeleton(name.as_str())) => {
                Some("an earlier account has the same name, or one that looks the same".to_owned())
            }
            Ok(_) if totp.as_ref().is_some_and(|(name, _)| Name::parse(name).is_err()) => {
                Some("the name is too long for a second factor".to_owned())
            }
            Ok(_) => dto::check_input(Kind::Account, spec.clone())
                .err()
                .map(|problem| problem.detail),
        };
        let problem = problem.or_else(|| partners.add(&mut account, &mut spec).err().map(|error| error.detail));
        let is_created = problem.is_none();
        match problem {
            Some(problem) => account.report(Effect::Skipped, "account", format!("{problem}; create it by hand")),
            None => {
                if lacks_home {
                    add_partner_home(&mut account, options, &mut spec);
                }
                if !account.new_folders.is_empty() && !spec[field!(AccountSpec, home)].is_null() {
                    folders.insert(account.name.clone(), std::mem::take(&mut account.new_folders));
                }
                if has_route && spec[field!(AccountSpec, enabled)] != false {
                    routes.insert(account.name.clone(), account.route.clone());
                } else if has_route {
                    let advice = "is left out, because the account is disabled; use `argosy partner connect` later";
                    account.report(Effect::Skipped, "route", advice);
                } else if account.route.upload_folder.is_some() || account.route.download_folder.is_some() {
                    account.report(
                        Effect::Skipped,
                        "route",
                        "needs an account or a server of ours; name one",
                    );
                }
                add(Kind::Account, &account.name, spec);
                if let Some((name, spec)) = totp {
                    add(Kind::Totp, &name, spec);
                }
            }
        }

        import.findings.extend_from_slice(&account.findings);
        results.push(AccountResult {
            row: account.row,
            name: account.name,
            is_created,
            findings: account.findings,
        });
    }

    let mut objects_in_order = partners.into_objects();
    objects_in_order.append(&mut objects);
    homes::complete(&mut objects_in_order, options, &mut import);

    import.findings.sort();
    import.findings.dedup();
    Converted {
        objects: objects_in_order,
        folders,
        routes,
        findings: import.findings,
        accounts: results,
    }
}

/// Gives an account whose source names no home the one that the wizard would give it.
fn add_partner_home(account: &mut Account, options: &Options, spec: &mut Value) {
    let Some(partner) = spec[field!(AccountSpec, partner)]
        .as_str()
        .and_then(|name| Name::parse(name).ok())
    else {
        return;
    };

    let has_tenant = !spec[field!(AccountSpec, tenant)].is_null();
    match homes::partner_home(&partner, has_tenant, &account.route, options) {
        Ok(mut home) => {
            if !account.has_default_rules {
                home[field!(MountFields, grants)] = json!(Grants::new(&account.rules).within(&VirtualPath::root()));
            }
            spec[field!(AccountSpec, home)] = home;
        }
        Err(problem) => account.report(Effect::Narrowed, "home", format!("{}; give it one", problem.detail)),
    }
}

/// Hashes plain-text passwords on all cores.
fn hash_passwords(accounts: &mut [Account]) {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let chunk_size = accounts.len().div_ceil(threads).max(1);
    std::thread::scope(|scope| {
        for chunk in accounts.chunks_mut(chunk_size) {
            scope.spawn(move || {
                for account in chunk {
                    let Some(Password::Plain(text)) = &account.password else {
                        continue;
                    };
                    match argosy_auth::hash_password(text) {
                        Ok(hash) => account.password = Some(Password::Hash(hash.0)),
                        Err(error) => {
                            account.password = None;
                            account.report(Effect::Narrowed, "password", format!("{error}; set a new one"));
                        }
                    }
                }
            });
        }
    });
}

fn account_spec(account: &mut Account, storages: &[StorageRoot], accepted: &[String]) -> Value {
    let mut spec = Value::Object(std::mem::take(&mut account.fields));
    match &account.password {
        Some(Password::Hash(hash)) => spec[field!(account::Input, password_hash)] = json!(hash),
        Some(Password::Plain(text)) => spec[field!(account::Input, password)] = json!(text.as_str()),
        // Explicit, because `apply` would keep the password of an account that it replaces.
        None => spec[field!(account::Input, password)] = Value::Null,
    }
    if account.password.is_none() && account.keys.is_empty() {
        account.report(Effect::Note, CREDENTIALS, "has no password and no key; set one");
    }
    if !account.email.is_empty() {
        match dto::check_input(Kind::Account, json!({ "email": account.email })) {
            Ok(()) => spec[field!(AccountSpec, email)] = json!(account.email),
            Err(_) => account.report(Effect::Skipped, "email", "is not a valid address; set another one"),
        }
    }
    if let Some(networks) = account.networks.take() {
        let mut networks = IpNet::aggregate(&networks);
        if networks.is_empty() {
            account.report(
                Effect::Disabled,
                "networks",
                "no address may log in; set --allowed-network",
            );
        } else if networks.len() > MAX_NETWORKS {
            networks.truncate(MAX_NETWORKS);
            let advice = format!("only the first {MAX_NETWORKS} allowed networks are kept; use bans for denials");
            account.report(Effect::Narrowed, "networks", advice);
        }
        spec[field!(AccountSpec, allowed_networks)] = json!(networks);
    }
    account.groups.retain(|group| Name::parse(group).is_ok());
    if account.groups.len() > MAX_MEMBERSHIPS {
        account.report(
            Effect::Skipped,
            "groups",
            format!("only the first {MAX_MEMBERSHIPS} are kept"),
        );
    }
    add_folders(account, storages, &mut spec);

    for finding in &mut account.findings {
        if finding.effect == Effect::Disabled && accepted.contains(&finding.setting) {
            finding.effect = Effect::Skipped;
            finding.advice = "accepted with --accept".to_owned();
        }
    }
    let is_disabled = account
        .findings
        .iter()
        .any(|finding| finding.effect == Effect::Disabled);
    spec[field!(AccountSpec, enabled)] = json!(!account.disabled && !is_disabled);
    spec[field!(AccountSpec, description)] = json!(printable(&account.description));
    spec[field!(AccountSpec, expires_at)] = json!(account.expires_at);
    spec[field!(account::Input, keys)] = json!(account.keys);
    spec[field!(AccountSpec, groups)] = json!(account.groups.iter().take(MAX_MEMBERSHIPS).collect::<Vec<_>>());
    spec[field!(AccountSpec, locked_credentials)] = json!(account.locked_credentials);
    spec[field!(AccountSpec, required_auth)] =
        json!(Some(account.required_auth).filter(|auth| *auth != RequiredAuth::Any));
    if let Some(fields) = spec.as_object_mut() {
        let is_default = |value: &Value| value.is_null() || *value == json!([]) || *value == json!("");
        // An empty allow list allows nothing, whereas an omitted one allows everything.
        let is_allow_list =
            |name: &str| argosy_model::schema::is_allow_list(&Kind::Account.schema()["properties"][name]);
        fields.retain(|name, value| name == "password" || is_allow_list(name) || !is_default(value));
    }
    spec
}

/// Sets `home` and `mounts`. Each has its own grants, so that they do not apply to mounts that are added later.
fn add_folders(account: &mut Account, storages: &[StorageRoot], spec: &mut Value) {
    let mut located = BTreeMap::new();
    for (path, directory) in std::mem::take(&mut account.folders) {
        let quota = account.quotas.get(&path).copied().unwrap_or_default();
        let location = directory.as_deref().and_then(|directory| locate(storages, directory));
        if let (Ok(path), Some(location)) = (VirtualPath::parse(path.as_bytes()), location) {
            located.entry(path).or_insert((location, quota));
            continue;
        }

        let advice = match directory {
            Some(directory) => format!("`{directory}` cannot be in a storage; map it with --storage NAME=DIR"),
            None => "is not a plain local directory; copy the files to a storage and mount the folder".to_owned(),
        };
        if path == "/" {
            account.report(Effect::Disabled, "home", advice);
        } else {
            account.report(Effect::Narrowed, &format!("folder {path}"), advice);
            // The folder hid whatever the enclosing folder has at this path.
            account
                .rules
                .insert(0, Rule::only(&path, Paths::below(&path), Operations::NONE));
        }
    }

    if account.rules.len() > MAX_GRANTS {
        account.rules.clear();
        let advice = format!("need more than {MAX_GRANTS} grants, so none are imported; add simpler ones");
        account.report(Effect::Disabled, "permissions", advice);
    }

    let grants = Grants::new(&account.rules);
    for loss in &grants.losses {
        account.report(Effect::Narrowed, "permissions", format!("{loss}; review the grants"));
    }

    let mut mounts = Vec::new();
    for (path, ((storage, folder), quota)) in located {
        let mut mount = json!({ "storage": storage, "folder": folder, "grants": grants.within(&path) });
        if let Some(size) = quota.size {
            mount[field!(MountFields, quota_size)] = json!(size);
        }
        if let Some(files) = quota.files {
            mount[field!(MountFields, quota_files)] = json!(files);
        }

        if path.is_root() {
            spec[field!(AccountSpec, home)] = mount;
        } else {
            mount[field!(MountFields, path)] = json!(path);
            mounts.push(mount);
        }
    }

    spec[field!(AccountSpec, mounts)] = json!(mounts);
}

/// A storage, and the directory of the old server whose content is at its root.
#[derive(Debug, Clone)]
pub struct StorageRoot {
    pub name: Name,
    pub directory: String,
}

/// Splits a Unix or Windows path. Returns `None` if it is relative or contains `..`.
fn components(directory: &str) -> Option<Vec<&str>> {
    let is_windows = directory.starts_with(r"\\") || directory.get(1..2) == Some(":");
    let parts = directory.split(|character| character == '/' || is_windows && character == '\\');
    let parts: Vec<_> = parts.filter(|part| !matches!(*part, "" | ".")).collect();
    let is_valid = !parts.contains(&"..") && !directory.contains(char::is_control);
    (is_valid && (is_windows || directory.starts_with('/'))).then_some(parts)
}

/// Returns the innermost storage that contains `directory`, and the folder within it.
fn locate(storages: &[StorageRoot], directory: &str) -> Option<(Name, String)> {
    let parts = components(directory)?;
    let candidates = storages.iter().filter_map(|storage| {
        let folder = parts.strip_prefix(components(&storage.directory)?.as_slice())?;
        Some((storage.name.clone(), format!("/{}", folder.join("/"))))
    });
    candidates.min_by_key(|(_, folder)| folder.len())
}

/// Returns storages for the directories that `given` does not contain: one for each top-level directory, with the
/// common parent as its root. No root contains the default data directory.
fn new_storages(accounts: &[Account], given: &[StorageRoot]) -> Vec<StorageRoot> {
    let data_dir = components(DEFAULT_DATA_DIR).unwrap_or_default();

    let mut roots: BTreeMap<Vec<&str>, Vec<&str>> = BTreeMap::new();
    for directory in accounts.iter().flat_map(|account| account.folders.values()).flatten() {
        let is_needed = directory.starts_with('/') && locate(given, directory).is_none();
        if !is_needed {
            continue;
        }

        let Some(parts) = components(directory) else {
            continue;
        };

        let shared = shared_length(&parts, &data_dir);
        if shared == parts.len() || shared == data_dir.len() || ["proc", "sys", "dev"].contains(&parts[0]) {
            continue;
        }

        let parent = &parts[..(parts.len() - 1).max(shared + 1)];
        let root = roots
            .entry(parts[..=shared].to_vec())
            .or_insert_with(|| parent.to_vec());
        root.truncate(shared_length(root, parent));
    }

    let storage = |root: Vec<&str>| {
        let name = Name::parse(&root.join("-")).ok()?;
        let directory = format!("/{}", root.join("/"));
        Some(StorageRoot { name, directory })
    };

    roots.into_values().filter_map(storage).collect()
}

fn shared_length(left: &[&str], right: &[&str]) -> usize {
    left.iter().zip(right).take_while(|(left, right)| left == right).count()
}
