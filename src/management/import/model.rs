//! The intermediate model that every source produces.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::Path;

use argosy_api::onboarding::Answers;
use argosy_auth::totp::TotpSecret;
use argosy_cli::input;
use argosy_crypto::host_key::KeyPair;
use argosy_model::catalog::limits::{MAX_KEYS, MAX_TEXT_BYTES};
use argosy_model::catalog::{AuthorizedKey, CredentialKind, Network, Quota, RequiredAuth, TotpAlgorithm};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use ipnet::IpNet;
use serde::Serialize;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::partners::PartnerDetails;
use super::rules::Rule;

/// What happened to a setting that could not be mapped exactly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Effect {
    /// Applying the file creates a storage that the administrator did not name.
    NewStorage,
    /// The setting may restrict access, so the account is imported disabled.
    Disabled,
    /// The account has less access than before.
    Narrowed,
    /// The setting or object is not imported.
    Skipped,
    /// Something that the administrator should know or do.
    Note,
}

/// One line of the report. It never contains a secret.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    pub effect: Effect,
    /// The name of the setting in the source.
    pub setting: String,
    /// The problem, and what to do about it.
    pub advice: String,
    /// Such as `account ann`.
    pub object: String,
}

/// Everything that was read from a source.
#[derive(Default)]
pub struct Import {
    pub accounts: Vec<Account>,
    /// The groups to create, with their descriptions. Their settings are part of each account, because the sources
    /// combine the settings of groups by other rules than Argosy does.
    pub groups: BTreeMap<String, String>,
    pub host_keys: Vec<KeyPair>,
    /// The answers about the route of every account.
    pub route: Answers,
    pub findings: Vec<Finding>,
}

impl Import {
    pub fn report(&mut self, effect: Effect, object: impl Display, setting: &str, advice: impl Display) {
        self.findings.push(Finding {
            effect,
            setting: setting.to_owned(),
            advice: advice.to_string(),
            object: object.to_string(),
        });
    }

    /// Adds the private key `pem`. `origin` names it in the report.
    pub fn add_host_key(&mut self, origin: &str, pem: &str) {
        match argosy_crypto::host_key::import_host_key(pem, None) {
            Ok(key) if self.host_keys.iter().any(|known| known.public == key.public) => {}
            Ok(key) => self.host_keys.push(key),
            Err(error) => self.report(Effect::Skipped, origin, "host key", format!("the key {error}")),
        }
    }

    pub fn add_host_key_file(&mut self, path: &Path) {
        let origin = path.display().to_string();
        match input::read_text(path).map(Zeroizing::new) {
            Ok(pem) => self.add_host_key(&origin, &pem),
            Err(_) => self.report(
                Effect::Skipped,
                origin,
                "host key",
                "cannot be read; pass a copy with --host-key-file",
            ),
        }
    }
}

/// A password as the source stores it.
pub enum Password {
    Plain(Zeroizing<String>),
    /// A hash in a format that Argosy verifies.
    Hash(String),
}

/// An account with its effective settings.
#[derive(Default)]
pub struct Account {
    pub name: String,
    /// The number of its row, if the source is a CSV file.
    pub row: usize,
    /// The source has disabled the account.
    pub disabled: bool,
    pub partner: PartnerDetails,
    /// The answers about its route.
    pub route: Answers,
    pub description: String,
    pub email: String,
    pub expires_at: Option<UnixMillis>,
    pub password: Option<Password>,
    pub keys: Vec<AuthorizedKey>,
    /// The spec of a `totp` object.
    pub totp: Option<Value>,
    pub required_auth: RequiredAuth,
    pub locked_credentials: Vec<CredentialKind>,
    pub groups: BTreeSet<String>,
    /// The networks from which the account may log in. `None` allows all.
    pub networks: Option<Vec<IpNet>>,
    /// The directory on the old server for each virtual path, including `/`. `None` is a folder that is not local.
    pub folders: BTreeMap<String, Option<String>>,
    /// The folders to create in the home.
    pub new_folders: BTreeSet<VirtualPath>,
    /// The quota of the folder at each virtual path.
    pub quotas: BTreeMap<String, Quota>,
    /// The first rule that covers a path and an operation decides. The default is to deny.
    pub rules: Vec<Rule>,
    /// The source names no permissions, so a folder that the import chooses gets its own.
    pub has_default_rules: bool,
    /// Fields of the spec that need no conversion.
    pub fields: Map<String, Value>,
    pub findings: Vec<Finding>,
}

impl Account {
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    pub fn report(&mut self, effect: Effect, setting: &str, advice: impl Display) {
        self.findings.push(Finding {
            effect,
            setting: setting.to_owned(),
            advice: advice.to_string(),
            object: format!("account {}", self.name),
        });
    }

    /// Disables the account because of a setting that the importer does not know.
    pub fn unsupported(&mut self, setting: &str) {
        let advice = "has no equivalent in an account and may restrict access; check what it does";
        self.report(Effect::Disabled, setting, advice);
    }

    /// Disables the account because of a value that the importer does not know. `value` must not be a secret.
    pub fn unknown_value(&mut self, setting: &str, value: impl Display) {
        let advice = format!("the value `{value}` is unknown and may restrict access; check what it does");
        self.report(Effect::Disabled, setting, advice);
    }

    pub fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.fields.insert(field.to_owned(), value.into());
    }

    /// Takes the answers about its route from `defaults`, where the source has none.
    pub fn complete_route(&mut self, defaults: &Answers) {
        let own = std::mem::replace(&mut self.route, defaults.clone());
        if own.our_account.is_some() || own.our_server.is_some() {
            if defaults.our_account.is_some() && own.our_account != defaults.our_account || own.our_account.is_none() {
                self.route.our_keys.clear();
            }
            self.route.our_account = own.our_account;
            self.route.our_server = own.our_server;
        }

        self.route.upload_folder = own.upload_folder.or(self.route.upload_folder.take());
        self.route.download_folder = own.download_folder.or(self.route.download_folder.take());
    }

    pub fn set_start_folder(&mut self, path: &VirtualPath) {
        if !path.is_root() {
            self.set("start_folder", json!(path));
        }
    }

    pub fn set_plain_password(&mut self, password: &str) {
        self.password = Some(Password::Plain(Zeroizing::new(password.to_owned())));
    }

    /// Sets the second factor from a base32 secret or an `otpauth://` URI.
    pub fn set_totp(&mut self, setting: &str, text: &str) {
        self.totp = totp_spec(text);
        if self.totp.is_none() {
            let advice =
                "the secret is unreadable, or not for 6 digits and 30 seconds; run `argosy account totp enroll`";
            self.report(Effect::Disabled, setting, advice);
        }
    }

    pub fn set_hash(&mut self, hash: &str) {
        match argosy_auth::import_hash(hash) {
            Ok(hash) => self.password = Some(Password::Hash(hash.0)),
            Err(error) => self.report(Effect::Narrowed, "password", format!("the hash {error}")),
        }
    }

    /// Sets the credentials that a login needs, from those that the source accepts: alone, or both together.
    pub fn set_methods(&mut self, setting: &str, password: bool, key: bool, both: bool) {
        self.required_auth = match (password, key) {
            (true, true) => RequiredAuth::Any,
            (true, false) => RequiredAuth::Password,
            (false, true) => RequiredAuth::Key,
            (false, false) => RequiredAuth::PasswordAndKey,
        };
        if !(password || key || both) {
            self.report(
                Effect::Disabled,
                setting,
                "allows no login with a password or an SSH key",
            );
        }
    }

    /// Sets the expiry from an ISO 8601 date or time. Without an offset, it is in the time zone of this machine.
    pub fn set_expiry(&mut self, setting: &str, text: &str) {
        self.expires_at = parse_time(text);
        if self.expires_at.is_none() {
            self.report(
                Effect::Disabled,
                setting,
                "is not a date or time such as 2027-01-31; correct it",
            );
        }
    }

    /// Adds the public keys in `text`.
    pub fn add_keys(&mut self, setting: &str, text: &str, expires_at: Option<UnixMillis>) {
        let entries = match argosy_crypto::keys::split_public_keys(text) {
            Ok(entries) => entries,
            Err(error) => return self.report(Effect::Narrowed, setting, format!("keys are left out: {error}")),
        };
        for entry in entries {
            match argosy_crypto::keys::parse_user_key(&entry, false) {
                Ok((key, _)) if self.keys.iter().any(|known| known.key == key) => {}
                Ok(_) if self.keys.len() == MAX_KEYS => {
                    self.report(
                        Effect::Narrowed,
                        setting,
                        format!("only the first {MAX_KEYS} keys are kept"),
                    );
                }
                Ok((key, comment)) => self.keys.push(AuthorizedKey {
                    key,
                    comment: printable(&comment),
                    expires_at,
                }),
                Err(error) => self.report(Effect::Narrowed, setting, format!("a key is left out: {error}")),
            }
        }
    }

    /// Limits logins to the addresses that `filter` allows, in addition to earlier limits.
    pub fn restrict_networks(&mut self, filter: &[AddressRule]) {
        let allowed = allowed_networks(filter);
        let overlap = |left: &IpNet, right: &IpNet| {
            if left.contains(right) {
                Some(*right)
            } else {
                right.contains(left).then_some(*left)
            }
        };
        self.networks = Some(match &self.networks {
            None => allowed,
            Some(current) => {
                let pairs = current
                    .iter()
                    .flat_map(|left| allowed.iter().map(move |right| (left, right)));
                pairs.filter_map(|(left, right)| overlap(left, right)).collect()
            }
        });
    }

    /// Parses an entry of an address filter. An invalid entry matches nothing, and an invalid denial disables the
    /// account.
    pub fn address_rule(&mut self, setting: &str, allow: bool, text: &str) -> Option<AddressRule> {
        let network = text.parse::<Network>().ok();
        if network.is_none() {
            let effect = if allow { Effect::Narrowed } else { Effect::Disabled };
            self.report(
                effect,
                setting,
                format!("`{text}` is not an IP address or network; replace it with one"),
            );
        }
        network.map(|network| AddressRule {
            allow,
            network: network.trunc(),
        })
    }
}

fn totp_spec(text: &str) -> Option<Value> {
    let mut secret = text;
    let mut algorithm = "sha1".to_owned();
    if let Some(uri) = text.strip_prefix("otpauth://totp/") {
        for (name, value) in uri
            .split_once('?')?
            .1
            .split('&')
            .filter_map(|pair| pair.split_once('='))
        {
            match name {
                "secret" => secret = value.trim_end_matches("%3D"),
                "algorithm" => algorithm = value.to_lowercase(),
                "digits" if value != "6" => return None,
                "period" if value != "30" => return None,
                _ => {}
            }
        }
    }
    let algorithm: TotpAlgorithm = serde_json::from_value(json!(algorithm)).ok()?;
    Some(json!({ "secret": *TotpSecret::parse(secret).ok()?.to_base32(), "algorithm": algorithm }))
}

/// An entry of an address filter. The first entry that contains an address decides, and the default is to deny.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressRule {
    pub allow: bool,
    pub network: IpNet,
}

impl AddressRule {
    /// Returns the entries that match every address.
    pub fn everywhere(allow: bool) -> [Self; 2] {
        [IpNet::V4(Default::default()), IpNet::V6(Default::default())].map(|network| Self { allow, network })
    }
}

/// Returns exactly the addresses that `filter` allows.
fn allowed_networks(filter: &[AddressRule]) -> Vec<IpNet> {
    let mut allowed = Vec::new();
    for rule in filter.iter().rev() {
        if rule.allow {
            allowed.push(rule.network);
            continue;
        }
        let mut pending = std::mem::take(&mut allowed);
        while let Some(network) = pending.pop() {
            match (rule.network.contains(&network), network.contains(&rule.network)) {
                (true, _) => {}
                (false, true) => pending.extend(network.subnets(network.prefix_len() + 1).into_iter().flatten()),
                (false, false) => allowed.push(network),
            }
        }
    }
    allowed.sort();
    allowed.dedup();
    allowed
}

/// Parses an ISO 8601 date or time. Without an offset, it is in the time zone of this machine.
pub fn parse_time(text: &str) -> Option<UnixMillis> {
    let local = || {
        let time: jiff::civil::DateTime = text.parse().ok()?;
        jiff::tz::TimeZone::system().to_timestamp(time).ok()
    };
    let timestamp = text.parse::<jiff::Timestamp>().ok().or_else(local)?;
    Some(UnixMillis(timestamp.as_millisecond()))
}

/// Returns `text` on one line, cut to a length that every description and comment accepts.
pub fn printable(text: &str) -> String {
    let characters = text.trim().chars().take(MAX_TEXT_BYTES / char::MAX.len_utf8());
    characters
        .map(|character| if character.is_control() { ' ' } else { character })
        .collect()
}

/// Splits `text` at `separators`, and returns the trimmed items that are not empty.
pub fn items<'a>(text: &'a str, separators: &'a [char]) -> impl Iterator<Item = &'a str> {
    text.split(separators).map(str::trim).filter(|item| !item.is_empty())
}

/// Parses the usual words for true and false.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "yes" | "true" | "on" | "1" => Some(true),
        "no" | "false" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Returns whether `name` is one of the words of `list`. A word that ends in `*` is a prefix.
pub fn is_listed(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|word| {
        word.strip_suffix('*')
            .map_or(word == name, |prefix| name.starts_with(prefix))
    })
}

/// Returns whether an unknown switch is named like a permission. Only such a switch restricts access when it is off.
pub fn is_permission_switch(name: &str) -> bool {
    let name = name.to_lowercase();
    let is_permission = |word| is_listed("allow* permit* writ* upload* download*", word);
    is_listed("can_* enabled active", &name) || name.split(['_', '-']).any(is_permission)
}

/// Returns whether an unknown setting of a text file may restrict access.
pub fn may_restrict(name: &str, value: &str) -> bool {
    let is_off = parse_bool(value) == Some(false) || is_listed("none disabled", &value.to_lowercase());
    !value.is_empty() && (!is_off || is_permission_switch(name))
}
