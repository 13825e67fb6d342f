//! Finds the restrictions that SFTPPlus has outside its accounts and groups.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Account, AddressRule, Effect, is_listed};
use super::sftpplus::{Section, address_filter};

/// The kinds of sections that are converted elsewhere, or that do not decide what an account can do.
const OTHER_KINDS: &str = "accounts groups administrators roles event-handlers resources locations transfers databases \
    vault-items cluster-nodes cluster-pools log";
/// The authentication methods that do not apply to the accounts of the file, or only ban addresses after failures.
const OTHER_METHODS: &str =
    "os http ldap radius local-file anonymous entra-id azure-ad google-identity okta* ip-time-ban";
/// The options of the server and of services that concern their own operation, and not what an account can do.
const SERVER_OPTIONS: &str = "account umask product_key execute_at_startup authentications manager_authentications proxy \
    password_minimum_* password_character_requirements password_history password_hashing_scheme blocking_filesystem \
    failover_interval external_vault_file security_policy protocol address port debug idle_* proxy_protocol* \
    maximum_concurrent_connections ssl_* tls_* rsa_* dsa_* ecdsa_* ssh_host_* ssh_server_keys ssh_cipher_list \
    ssh_window_size ssh_maximum_packet_size sftp scp primes dh_prime_size banner before_login_message \
    keyboard_interactive_message ignore_create_permissions passive_* active_source_port ftps_* \
    enable_password_authentication enable_ssl_certificate_authentication ignore_ascii_data_type ascii_data_type_as_default \
    languages ui_version allow_password_recovery base_url login_footnotes theme_path public_* as2_* api_* triggers \
    metadata_fields announce_session_authentication headers accepted_origins client_forwarded_header";
const POLICY_OPTIONS: &str = "deny_usernames deny_administrators source_ip_filter source_ip_ban_after_count \
    source_ip_ban_interval";

/// What applies to every account. An imported account can use every service, so it must pass the checks of all.
#[derive(Default)]
pub struct Server<'a> {
    /// Options and kinds of sections that may restrict access.
    unknown: BTreeSet<&'a str>,
    /// The authentication methods of the type `application`, including disabled ones.
    methods: Vec<&'a Section>,
    policies: Vec<&'a Section>,
    /// The setting that denies each lower-case name.
    denied_names: BTreeMap<String, &'static str>,
}

impl<'a> Server<'a> {
    pub fn new(sections: &'a BTreeMap<String, Section>) -> Self {
        let mut server = Self::default();
        let mut policies = BTreeSet::from(["DEFAULT-SECURITY-POLICY"]);

        for (id, section) in sections {
            let kind = id.split('/').next().unwrap_or(id);
            let variant = section.get("type").or(section.get("protocol")).unwrap_or(id);
            match (kind, variant) {
                ("authentications", "application") => server.methods.push(section),
                _ if section.is_off("enabled") || is_listed(OTHER_KINDS, kind) => {}
                ("security-policies", _) | ("services", "manager" | "monitor" | "http-redirect") => {}
                ("server" | "services", _) => {
                    server.unknown.extend(section.unknown_options(SERVER_OPTIONS));
                    policies.extend(section.get("security_policy"));
                    if section.is_off("enable_password_authentication") {
                        server.unknown.insert("enable_password_authentication");
                    }
                    // The service then requires a client certificate.
                    if section.get("ssl_certificate_authority").is_some() {
                        server.unknown.insert("ssl_certificate_authority");
                    }
                }
                ("authentications", "deny-username") => {
                    server
                        .unknown
                        .extend(section.unknown_options("usernames administrators"));
                    server.deny(section.list("usernames"), "deny-username");
                }
                ("authentications", _) if is_listed(OTHER_METHODS, variant) => {}
                ("authentications", _) => _ = server.unknown.insert(variant),
                _ => _ = server.unknown.insert(kind),
            }
        }

        for policy in policies
            .iter()
            .filter_map(|id| sections.get(&format!("security-policies/{id}")))
        {
            server.unknown.extend(policy.unknown_options(POLICY_OPTIONS));
            server.deny(policy.list("deny_usernames"), "deny_usernames");
            server.policies.push(policy);
        }

        server
    }

    fn deny(&mut self, names: impl Iterator<Item = &'a str>, setting: &'static str) {
        self.denied_names
            .extend(names.map(|name| (name.to_lowercase(), setting)));
    }

    /// Applies the restrictions to the account that `section` defines.
    pub fn restrict(&self, account: &mut Account, section: &Section) {
        for setting in &self.unknown {
            account.unsupported(setting);
        }

        if let Some(setting) = self.denied_names.get(&account.name.to_lowercase()) {
            account.report(Effect::Disabled, setting, "the server denies this name");
        }

        for policy in &self.policies {
            let mut filter = address_filter(account, policy);
            if filter.iter().any(|rule| !rule.allow) {
                // Unlike an account, a policy allows the addresses that no rule matches.
                filter.extend(AddressRule::everywhere(true));
                account.restrict_networks(&filter);
            }
        }

        if !self.methods.is_empty() && self.methods.iter().all(|method| method.is_off("enabled")) {
            account.report(
                Effect::Disabled,
                "authentications",
                "no method for application accounts is enabled",
            );
        }

        for method in self.methods.iter().filter(|method| !method.is_off("enabled")) {
            for option in method.unknown_options("allowed_groups strict_group_access continue_on_reject") {
                account.unsupported(option);
            }

            let is_allowed = |id: &str| method.list("allowed_groups").any(|allowed| allowed == id);
            let is_strict = method.get("strict_group_access").is_some() && !method.is_off("strict_group_access");
            let passes = if is_strict {
                section.group_ids().all(is_allowed)
            } else {
                section.group_ids().any(is_allowed)
            };

            if method.get("allowed_groups").is_some() && !passes {
                let advice = "an authentication method rejects groups of the account; list the groups of each service";
                account.report(Effect::Disabled, "allowed_groups", advice);
            }
        }
    }
}
