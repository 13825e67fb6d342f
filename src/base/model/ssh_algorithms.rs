//! Supported SSH algorithms, the named policies, and validation of a service's algorithm settings.
//!
//! This module handles only names. russh implements the algorithms, and the SSH server offers them. These can never be
//! enabled: `none`, 3DES, RC4, MD5, Diffie-Hellman groups below 2048 bits, and DSA host keys. DSA user keys require
//! `legacy_dsa`. SHA-1 and CBC require the policy `legacy`.
//!
//! | Policy | Key exchange | Ciphers | MACs | Host keys |
//! |---|---|---|---|---|
//! | `modern` | ML-KEM with X25519 | AEAD | encrypt-then-MAC | Ed25519, RSA |
//! | `standard` | adds X25519 and P-256 | adds AES-CTR | adds encrypt-and-MAC | adds ECDSA |
//! | `compatible` | adds P-384, P-521 and finite-field DH | as above | as above | as above |
//! | `legacy` | adds DH with SHA-1 | adds AES-CBC | adds HMAC with SHA-1 | adds RSA with SHA-1, also for user keys |
//! | `fips-names` | NIST curves and finite-field DH | AES | HMAC with SHA-2 | ECDSA, RSA |
//!
//! Finite-field Diffie-Hellman costs the server many times more than the client (CVE-2002-20001), so the default
//! policy does not offer it. The post-quantum exchange on a NIST curve (`mlkem768nistp256-sha256`) is not offered,
//! because OpenSSH does not support it.

use std::collections::BTreeSet;

use argosy_util::error::{Explain, Message, explained};

use crate::catalog::{SshPolicy, SshSettings};

/// An SSH algorithm that cannot be offered. The message follows a field name.
#[explained]
#[derive(Debug, thiserror::Error)]
enum AlgorithmError {
    #[error("contains `{0}`, which is always enabled")]
    #[hint("remove it")]
    AlwaysOn(String),
    #[error("contains `{0}`, which is too weak")]
    #[hint("set `legacy_dsa` if a partner supports only DSA")]
    Dsa(String),
    #[error("contains `{0}`, which is too weak")]
    #[hint("set the policy `legacy` if a partner supports nothing else")]
    Legacy(String),
    #[error("contains `{name}`, which is too weak")]
    #[hint("supported algorithms: {known}")]
    Weak { name: String, known: String },
    #[error("contains `{name}`, which is unknown")]
    #[hint("supported algorithms: {known}")]
    Unknown { name: String, known: String },
}

/// Maximum length of the name of an algorithm (RFC 4251, section 6).
const MAX_NAME_CHARS: usize = 64;
/// The SSH name of the DSA algorithm.
pub const DSA: &str = "ssh-dss";
/// The SSH name of RSA signatures with SHA-1.
const RSA_SHA1: &str = "ssh-rsa";

/// One of the algorithm lists in [`SshSettings`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlgorithmList {
    /// Key exchange methods.
    KeyExchanges,
    /// Ciphers.
    Ciphers,
    /// Message authentication codes.
    Macs,
    /// Signature algorithms for host keys.
    HostKeys,
    /// Signature algorithms for user keys.
    Signatures,
}

/// An invalid algorithm setting of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SshSettingsError {
    /// The name of the invalid field in the service's `ssh` object.
    pub field: &'static str,
    /// The problem and how to fix it, as a clause that follows the field name.
    pub reason: Message,
}

const KEY_EXCHANGES: &[&str] = &[
    "mlkem768x25519-sha256",
    "curve25519-sha256",
    "curve25519-sha256@libssh.org",
    "ecdh-sha2-nistp256",
    "ecdh-sha2-nistp384",
    "ecdh-sha2-nistp521",
    "diffie-hellman-group16-sha512",
    "diffie-hellman-group18-sha512",
    "diffie-hellman-group-exchange-sha256",
    "diffie-hellman-group14-sha256",
    "diffie-hellman-group14-sha1",
    "diffie-hellman-group-exchange-sha1",
];

/// AES-128-GCM comes first because it is the fastest secure cipher on CPUs with AES instructions.
const CIPHERS: &[&str] = &[
    "aes128-gcm@openssh.com",
    "aes256-gcm@openssh.com",
    "chacha20-poly1305@openssh.com",
    "aes256-ctr",
    "aes192-ctr",
    "aes128-ctr",
    "aes256-cbc",
    "aes192-cbc",
    "aes128-cbc",
];

const MACS: &[&str] = &[
    "hmac-sha2-256-etm@openssh.com",
    "hmac-sha2-512-etm@openssh.com",
    "hmac-sha2-256",
    "hmac-sha2-512",
    "hmac-sha1-etm@openssh.com",
    "hmac-sha1",
];

const HOST_KEYS: &[&str] = &[
    "ssh-ed25519",
    "rsa-sha2-512",
    "rsa-sha2-256",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    RSA_SHA1,
];

const SIGNATURES: &[&str] = &[
    "ssh-ed25519",
    "rsa-sha2-512",
    "rsa-sha2-256",
    "sk-ssh-ed25519@openssh.com",
    "sk-ecdsa-sha2-nistp256@openssh.com",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    RSA_SHA1,
];

impl AlgorithmList {
    /// All algorithm lists.
    pub const ALL: [Self; 5] = [
        Self::KeyExchanges,
        Self::Ciphers,
        Self::Macs,
        Self::HostKeys,
        Self::Signatures,
    ];

    /// Returns the name of this list's field in [`SshSettings`].
    pub fn field(self) -> &'static str {
        match self {
            Self::KeyExchanges => "key_exchanges",
            Self::Ciphers => "ciphers",
            Self::Macs => "macs",
            Self::HostKeys => "host_key_algorithms",
            Self::Signatures => "signature_algorithms",
        }
    }

    /// Returns the supported algorithms in order of preference.
    pub fn supported(self) -> &'static [&'static str] {
        match self {
            Self::KeyExchanges => KEY_EXCHANGES,
            Self::Ciphers => CIPHERS,
            Self::Macs => MACS,
            Self::HostKeys => HOST_KEYS,
            Self::Signatures => SIGNATURES,
        }
    }

    /// Returns the supported algorithms that use SHA-1 or CBC, in order of preference.
    pub fn legacy(self) -> impl Iterator<Item = &'static str> {
        self.supported().iter().copied().filter(|name| is_legacy(name))
    }

    /// Returns the algorithms that `settings` lists explicitly.
    fn configured(self, settings: &SshSettings) -> &[String] {
        match self {
            Self::KeyExchanges => &settings.key_exchanges,
            Self::Ciphers => &settings.ciphers,
            Self::Macs => &settings.macs,
            Self::HostKeys => &settings.host_key_algorithms,
            Self::Signatures => &settings.signature_algorithms,
        }
    }

    /// Returns `true` if `policy` includes the algorithm `name` in this list.
    fn in_policy(self, policy: SshPolicy, name: &str) -> bool {
        use SshPolicy::{Compatible, FipsNames, Legacy, Modern, Standard};
        if is_legacy(name) {
            return policy == Legacy;
        }
        let rsa = name.starts_with("rsa-");
        let nist = name.contains("nistp");
        match (self, policy) {
            (_, Compatible | Legacy) | (Self::Signatures, Modern | Standard) => true,
            (Self::Signatures | Self::HostKeys, FipsNames) => rsa || nist && !name.starts_with("sk-"),
            (Self::HostKeys, Modern) => rsa || name == "ssh-ed25519",
            (Self::HostKeys, Standard) => true,
            (Self::KeyExchanges, Modern) => name == KEY_EXCHANGES[0],
            (Self::KeyExchanges, Standard) => name.contains("25519") || name == "ecdh-sha2-nistp256",
            (Self::KeyExchanges, FipsNames) => nist || name.starts_with("diffie-hellman"),
            (Self::Ciphers, Modern) => !name.ends_with("-ctr"),
            (Self::Ciphers, Standard) => true,
            (Self::Ciphers, FipsNames) => name.starts_with("aes"),
            (Self::Macs, Modern) => name.contains("-etm"),
            (Self::Macs, Standard | FipsNames) => true,
        }
    }
}

/// Returns `true` if the algorithm `name` uses SHA-1 or CBC.
fn is_legacy(name: &str) -> bool {
    name == RSA_SHA1 || name.contains("-sha1") || name.ends_with("-cbc")
}

/// Returns the enabled algorithms of `list`: those configured explicitly, or the policy's if there are none. Skips
/// unknown names, which the admin API rejects.
pub fn enabled_algorithms(settings: &SshSettings, list: AlgorithmList) -> Vec<&'static str> {
    let configured = list.configured(settings);
    let supported = list.supported().iter().copied();
    let mut names: Vec<&'static str> = if configured.is_empty() {
        supported.filter(|name| list.in_policy(settings.policy, name)).collect()
    } else {
        let find = |configured: &String| list.supported().iter().copied().find(|name| name == configured);
        configured.iter().filter_map(find).collect()
    };
    if list == AlgorithmList::Signatures && settings.legacy_dsa {
        names.push(DSA);
    }
    names
}

/// Returns `true` if a host key of type `algorithm` (see [`crate::catalog::HostKey::algorithm`]) can create
/// signatures of type `name`.
pub fn can_sign_with(algorithm: &str, name: &str) -> bool {
    let is_rsa = |text: &str| text.starts_with("rsa-") || text == RSA_SHA1;
    algorithm == name || is_rsa(algorithm) && is_rsa(name)
}

/// Returns `true` if `settings` enables a signature algorithm for host keys of type `algorithm`.
pub fn allows_host_key(settings: &SshSettings, algorithm: &str) -> bool {
    let offered = enabled_algorithms(settings, AlgorithmList::HostKeys);
    offered.iter().any(|name| can_sign_with(algorithm, name))
}

/// Validates a service's algorithm settings. `host_keys` lists the algorithms of the service's host keys.
///
/// # Errors
/// Rejects unknown, weak and duplicate algorithms, and settings under which none of the host keys can be used.
pub fn check(settings: &SshSettings, host_keys: &[&str]) -> Result<(), SshSettingsError> {
    for list in AlgorithmList::ALL {
        let invalid = |reason| SshSettingsError {
            field: list.field(),
            reason,
        };

        let mut seen = BTreeSet::new();
        for name in list.configured(settings) {
            check_algorithm(list, name, settings).map_err(|error| invalid(error.explain()))?;
            if !seen.insert(name) {
                return Err(invalid(Message::hinted(
                    format!("contains `{name}` twice"),
                    "list each algorithm once, in order of preference",
                )));
            }
        }
    }

    let offered = enabled_algorithms(settings, AlgorithmList::HostKeys);
    if !host_keys.is_empty() && !host_keys.iter().any(|host_key| allows_host_key(settings, host_key)) {
        let source = if settings.host_key_algorithms.is_empty() {
            format!("the policy `{}` allows", policy_name(settings.policy))
        } else {
            "it lists".to_owned()
        };
        return Err(SshSettingsError {
            field: AlgorithmList::HostKeys.field(),
            reason: Message::hinted(
                format!(
                    "matches no host key: {source} {}, but the service's host keys are {}",
                    offered.join(", "),
                    host_keys.join(", ")
                ),
                "create a suitable key with `argosy service host-key create NAME --algorithm ecdsa-nistp256` (or \
                 `ed25519`, `rsa-3072`) and add it to `host_keys`",
            ),
        });
    }

    check_rsa_overlap(settings, host_keys)
}

/// Checks that the host key list and the user key list have an RSA signature algorithm in common. Clients learn the
/// accepted RSA algorithms for both from a single list.
fn check_rsa_overlap(settings: &SshSettings, host_keys: &[&str]) -> Result<(), SshSettingsError> {
    let rsa = |list| {
        let mut names = enabled_algorithms(settings, list);
        names.retain(|name| can_sign_with(RSA_SHA1, name));
        names
    };

    let hosts = rsa(AlgorithmList::HostKeys);
    let users = rsa(AlgorithmList::Signatures);
    let offers_rsa_host_key =
        host_keys.iter().any(|host_key| can_sign_with(host_key, "rsa-sha2-512")) && !hosts.is_empty();
    if offers_rsa_host_key && !users.is_empty() && !users.iter().any(|name| hosts.contains(name)) {
        return Err(SshSettingsError {
            field: AlgorithmList::Signatures.field(),
            reason: Message::hinted(
                format!(
                    "allows {} for RSA, but host keys sign with {}",
                    users.join(", "),
                    hosts.join(", ")
                ),
                "the two lists must share one algorithm",
            ),
        });
    }

    Ok(())
}

fn check_algorithm(list: AlgorithmList, name: &str, settings: &SshSettings) -> Result<(), AlgorithmError> {
    let is_supported = list.supported().contains(&name);
    if is_supported && is_legacy(name) && settings.policy != SshPolicy::Legacy {
        return Err(AlgorithmError::Legacy(name.to_owned()));
    }
    if is_supported || name == DSA && list == AlgorithmList::Signatures && settings.legacy_dsa {
        return Ok(());
    }

    let sanitized = String::from_iter(name.escape_debug().take(MAX_NAME_CHARS));
    if ["ext-info-", "kex-strict-"]
        .iter()
        .any(|prefix| name.starts_with(prefix))
    {
        return Err(AlgorithmError::AlwaysOn(sanitized));
    }
    if name == DSA && list == AlgorithmList::Signatures {
        return Err(AlgorithmError::Dsa(sanitized));
    }

    let weak = ["none", "clear", DSA, RSA_SHA1].contains(&name)
        || [
            "3des",
            "arcfour",
            "-cbc",
            "sha1",
            "md5",
            "group1-",
            "blowfish",
            "cast128",
            "ssh-rsa-cert",
        ]
        .iter()
        .any(|part| name.contains(part));
    let name = sanitized;
    let known = list.supported().join(", ");
    Err(if weak {
        AlgorithmError::Weak { name, known }
    } else {
        AlgorithmError::Unknown { name, known }
    })
}

fn policy_name(policy: SshPolicy) -> &'static str {
    match policy {
        SshPolicy::Modern => "modern",
        SshPolicy::Standard => "standard",
        SshPolicy::Compatible => "compatible",
        SshPolicy::Legacy => "legacy",
        SshPolicy::FipsNames => "fips-names",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(policy: SshPolicy) -> SshSettings {
        SshSettings {
            policy,
            ..SshSettings::default()
        }
    }

    fn settings_with(list: AlgorithmList, names: &[&str]) -> SshSettings {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let mut settings = SshSettings::default();
        match list {
            AlgorithmList::KeyExchanges => settings.key_exchanges = names,
            AlgorithmList::Ciphers => settings.ciphers = names,
            AlgorithmList::Macs => settings.macs = names,
            AlgorithmList::HostKeys => settings.host_key_algorithms = names,
            AlgorithmList::Signatures => settings.signature_algorithms = names,
        }
        settings
    }

    #[test]
    fn policies_select_expected_algorithms() {
        for name in [
            SshPolicy::Modern,
            SshPolicy::Standard,
            SshPolicy::Compatible,
            SshPolicy::Legacy,
            SshPolicy::FipsNames,
        ] {
            for list in AlgorithmList::ALL {
                let enabled = enabled_algorithms(&policy(name), list);
                assert!(!enabled.is_empty(), "{name:?} {list:?}");
                assert!(list.legacy().next().is_some(), "{list:?}");
                for weak in list.legacy() {
                    assert_eq!(enabled.contains(&weak), name == SshPolicy::Legacy, "{name:?} {weak}");
                }
            }
        }
        let modern = policy(SshPolicy::Modern);
        assert_eq!(
            enabled_algorithms(&modern, AlgorithmList::KeyExchanges),
            ["mlkem768x25519-sha256"]
        );
        assert!(
            enabled_algorithms(&modern, AlgorithmList::Ciphers)
                .iter()
                .all(|name| !name.ends_with("ctr"))
        );
        let fips = policy(SshPolicy::FipsNames);
        assert!(
            !enabled_algorithms(&fips, AlgorithmList::KeyExchanges)
                .iter()
                .any(|name| name.contains("25519"))
        );
        assert!(!enabled_algorithms(&fips, AlgorithmList::HostKeys).contains(&"ssh-ed25519"));
        let standard = policy(SshPolicy::Standard);
        assert_eq!(
            enabled_algorithms(&standard, AlgorithmList::KeyExchanges),
            [
                "mlkem768x25519-sha256",
                "curve25519-sha256",
                "curve25519-sha256@libssh.org",
                "ecdh-sha2-nistp256"
            ]
        );
        assert!(!enabled_algorithms(&standard, AlgorithmList::Signatures).contains(&DSA));
    }

    #[test]
    fn rejects_weak_unknown_and_duplicate_algorithms() {
        for (list, names, expected) in [
            (
                AlgorithmList::KeyExchanges,
                &["diffie-hellman-group1-sha1"][..],
                "too weak",
            ),
            (
                AlgorithmList::KeyExchanges,
                &["diffie-hellman-group14-sha1"],
                "too weak",
            ),
            (AlgorithmList::KeyExchanges, &["none"], "too weak"),
            (
                AlgorithmList::KeyExchanges,
                &["sntrup761x25519-sha512"],
                "unknown; supported algorithms: mlkem",
            ),
            (
                AlgorithmList::KeyExchanges,
                &["kex-strict-s-v00@openssh.com"],
                "always enabled",
            ),
            (AlgorithmList::KeyExchanges, &[""], "is unknown"),
            (AlgorithmList::Ciphers, &["3des-cbc"], "too weak"),
            (AlgorithmList::Ciphers, &["arcfour"], "too weak"),
            (
                AlgorithmList::Ciphers,
                &["aes256-gcm@openssh.com", "aes256-gcm@openssh.com"],
                "twice",
            ),
            (AlgorithmList::Ciphers, &["aes128-cbc"], "policy `legacy`"),
            (AlgorithmList::Macs, &["hmac-sha1"], "policy `legacy`"),
            (AlgorithmList::HostKeys, &["ssh-rsa"], "policy `legacy`"),
            (AlgorithmList::HostKeys, &["ssh-dss"], "too weak"),
            (AlgorithmList::Signatures, &["ssh-rsa"], "policy `legacy`"),
            (AlgorithmList::Signatures, &["ssh-dss"], "legacy_dsa"),
        ] {
            let error = check(&settings_with(list, names), &["ssh-ed25519"]).unwrap_err();
            assert_eq!(error.field, list.field());
            assert!(
                error.reason.to_string().contains(expected),
                "{names:?}: {}",
                error.reason
            );
        }
        let mut legacy = settings_with(AlgorithmList::Signatures, &["ssh-dss", "rsa-sha2-512"]);
        legacy.legacy_dsa = true;
        assert_eq!(check(&legacy, &["ssh-ed25519"]), Ok(()));
        legacy.policy = SshPolicy::Legacy;
        legacy.signature_algorithms = vec![RSA_SHA1.to_owned()];
        assert_eq!(check(&legacy, &["ssh-rsa"]), Ok(()));
    }

    #[test]
    fn rejects_settings_without_usable_host_key() {
        let error = check(&policy(SshPolicy::FipsNames), &["ssh-ed25519"]).unwrap_err();
        assert!(
            error.reason.to_string().contains("`fips-names` allows rsa-sha2-512"),
            "{}",
            error.reason
        );
        assert!(error.reason.to_string().contains("ecdsa-nistp256"));
        for suitable in ["ecdsa-sha2-nistp256", "rsa-sha2-512"] {
            assert_eq!(check(&policy(SshPolicy::FipsNames), &["ssh-ed25519", suitable]), Ok(()));
        }
        let only = settings_with(AlgorithmList::HostKeys, &["rsa-sha2-256"]);
        assert!(check(&only, &["ssh-ed25519"]).is_err());
        assert_eq!(check(&only, &["rsa-sha2-512"]), Ok(()));
    }

    #[test]
    fn rejects_disjoint_rsa_signature_lists() {
        let mut settings = settings_with(AlgorithmList::HostKeys, &["rsa-sha2-512"]);
        settings.signature_algorithms = vec!["rsa-sha2-256".to_owned()];
        assert!(
            check(&settings, &["rsa-sha2-512"])
                .unwrap_err()
                .reason
                .to_string()
                .contains("share one")
        );
        settings.signature_algorithms.push("rsa-sha2-512".to_owned());
        assert_eq!(check(&settings, &["rsa-sha2-512"]), Ok(()));
    }
}
