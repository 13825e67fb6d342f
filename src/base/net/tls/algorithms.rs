//! Looks up cipher suites and key exchange groups by name, and checks that a selection allows a handshake.

use std::sync::Arc;

use argosy_model::catalog::{TlsSettings, TlsVersion};
use argosy_model::x509::KeyKind;
use argosy_util::error::{Explain, Message};
use argosy_util::text::truncate;
use rustls::crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// An invalid TLS setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSettingError {
    /// The name of the invalid field.
    pub field: &'static str,
    /// A description of the problem, worded to follow the field name.
    pub reason: Message,
}

fn invalid(field: &'static str, reason: impl Explain) -> TlsSettingError {
    let reason = reason.explain();
    TlsSettingError { field, reason }
}

/// Returns all supported cipher suites, most preferred first. All of them use AEAD and ephemeral key exchange.
fn suites() -> &'static [SupportedCipherSuite] {
    aws_lc_rs::DEFAULT_CIPHER_SUITES
}

fn groups() -> &'static [&'static dyn SupportedKxGroup] {
    aws_lc_rs::ALL_KX_GROUPS
}

/// Returns the IANA name of a cipher suite, such as `TLS_AES_256_GCM_SHA384`.
pub fn suite_name(suite: SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    // Unlike IANA, rustls prefixes the TLS 1.3 suites with `TLS13_`.
    name.replace("TLS13_", "TLS_")
}

/// Returns the IANA name of a group, apart from capitalization: `X25519MLKEM768`, `X25519`, `secp256r1`.
pub fn group_name(group: &dyn SupportedKxGroup) -> String {
    group.name().as_str().unwrap_or_default().to_owned()
}

/// Returns the names of all supported cipher suites, most preferred first.
pub fn suite_names() -> Vec<String> {
    suites().iter().map(|suite| suite_name(*suite)).collect()
}

/// Returns the names of all supported key exchange groups, in the order that rustls lists them.
pub fn group_names() -> Vec<String> {
    groups().iter().map(|group| group_name(*group)).collect()
}

/// Returns the protocol versions that `settings` enables.
pub fn versions(settings: &TlsSettings) -> Vec<&'static SupportedProtocolVersion> {
    let all = [
        (TlsVersion::V12, &rustls::version::TLS12),
        (TlsVersion::V13, &rustls::version::TLS13),
    ];
    let enabled = |version: &TlsVersion| (settings.min_version..=settings.max_version).contains(version);
    all.into_iter()
        .filter(|(version, _)| enabled(version))
        .map(|(_, version)| version)
        .collect()
}

/// Builds a crypto provider with the cipher suites and groups in `settings`.
///
/// # Errors
/// Fails if a name is unknown or repeated, or if the selection has nothing for an enabled TLS version or for the
/// certificate key types in `keys`.
pub fn provider(settings: &TlsSettings, keys: &[KeyKind]) -> Result<Arc<CryptoProvider>, TlsSettingError> {
    let versions = versions(settings);
    if versions.is_empty() {
        return Err(invalid("min_version", "must not be newer than `max_version`"));
    }

    let mut provider = aws_lc_rs::default_provider();
    if !settings.cipher_suites.is_empty() {
        provider.cipher_suites = select_by_name("cipher_suites", &settings.cipher_suites, suites(), |suite| {
            suite_name(*suite)
        })?;
    }

    provider.cipher_suites.retain(|suite| {
        versions
            .iter()
            .any(|version| version.version == suite.version().version)
    });

    for version in &versions {
        let matches_version = |suite: &SupportedCipherSuite| suite.version().version == version.version;
        if !provider.cipher_suites.iter().any(matches_version) {
            let version_name = if version.version == rustls::ProtocolVersion::TLSv1_3 {
                "1.3"
            } else {
                "1.2"
            };
            return Err(invalid(
                "cipher_suites",
                Message::hinted(
                    format!("contains no cipher suite for TLS {version_name}"),
                    "add one or disable that version",
                ),
            ));
        }
    }

    if !settings.key_exchanges.is_empty() {
        provider.kx_groups = select_by_name("key_exchanges", &settings.key_exchanges, groups(), |group| {
            group_name(*group)
        })?;
    }

    let supports_tls12 =
        |group: &&'static dyn SupportedKxGroup| group.usable_for_version(rustls::ProtocolVersion::TLSv1_2);
    if settings.min_version == TlsVersion::V12 && !provider.kx_groups.iter().any(supports_tls12) {
        return Err(invalid(
            "key_exchanges",
            Message::hinted(
                "contains no group for TLS 1.2, which does not support post-quantum groups",
                "add `X25519` or set `min_version` to 1.3",
            ),
        ));
    }

    if versions
        .iter()
        .all(|version| version.version == rustls::ProtocolVersion::TLSv1_2)
    {
        check_key_types(&provider, keys)?;
    }

    Ok(Arc::new(provider))
}

/// Checks that a cipher suite matches one of `keys`. Each TLS 1.2 suite requires a specific type of signing key.
fn check_key_types(provider: &CryptoProvider, keys: &[KeyKind]) -> Result<(), TlsSettingError> {
    let has_suite = |kind: &KeyKind| {
        let key_exchange = if matches!(kind, KeyKind::Rsa(_)) {
            "ECDHE_RSA"
        } else {
            "ECDHE_ECDSA"
        };
        provider
            .cipher_suites
            .iter()
            .any(|suite| suite_name(*suite).contains(key_exchange))
    };
    if keys.is_empty() || keys.iter().any(has_suite) {
        Ok(())
    } else {
        Err(invalid(
            "cipher_suites",
            "contains no cipher suite for the keys of the certificates (RSA keys need `..._ECDHE_RSA_...`, \
                 other keys need `..._ECDHE_ECDSA_...`)",
        ))
    }
}

fn select_by_name<T: Copy>(
    field: &'static str,
    names: &[String],
    supported: &[T],
    name_of: impl Fn(&T) -> String,
) -> Result<Vec<T>, TlsSettingError> {
    let mut selected = Vec::new();
    for (index, name) in names.iter().enumerate() {
        if names[..index].contains(name) {
            return Err(invalid(field, format!("contains `{name}` twice")));
        }

        let item = supported.iter().find(|item| name_of(item) == *name);
        let supported_names = || supported.iter().map(&name_of).collect::<Vec<_>>().join(", ");
        let truncated = truncate(name, 64);
        selected.push(*item.ok_or_else(|| {
            invalid(
                field,
                Message::hinted(
                    format!("contains `{truncated}`, which is not offered (legacy algorithms are not supported)"),
                    format!("use one of {}", supported_names()),
                ),
            )
        })?);
    }

    Ok(selected)
}
