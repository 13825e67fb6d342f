//! Converts a service's SSH algorithm settings into russh's preference lists.
//!
//! The supported names and the policies are defined in `argosy_model::ssh_algorithms`.

use std::borrow::Cow;

use argosy_model::catalog::SshSettings;
use argosy_model::ssh_algorithms::{AlgorithmList, can_sign_with, enabled_algorithms};
use russh::client::GexParams;
use russh::kex::dh::groups::{DH_GROUP14, DH_GROUP15, DH_GROUP16, DhGroup};
use russh::keys::Algorithm;
use russh::{Preferred, cipher, compression, kex, mac};

/// Pseudo-algorithms that are always offered: extension negotiation, and strict key exchange (which prevents the
/// Terrapin attack).
const KEX_EXTENSIONS: [kex::Name; 2] = [
    kex::EXTENSION_SUPPORT_AS_SERVER,
    kex::EXTENSION_OPENSSH_STRICT_KEX_AS_SERVER,
];

/// The algorithms that a service offers.
#[derive(Debug, Clone)]
pub struct OfferedAlgorithms {
    /// The preference lists in russh's format.
    pub preferred: Preferred,
    signatures: Vec<Algorithm>,
}

impl OfferedAlgorithms {
    /// Resolves `settings` for a service whose host keys have the algorithms `host_keys`.
    pub fn new(settings: &SshSettings, host_keys: &[Algorithm]) -> Self {
        let enabled = |list| -> Vec<Algorithm> {
            let names = enabled_algorithms(settings, list);
            names.into_iter().filter_map(|name| Algorithm::new(name).ok()).collect()
        };

        let signatures = enabled(AlgorithmList::Signatures);
        let mut keys = enabled(AlgorithmList::HostKeys);

        // russh uses one list for both the host key algorithms and the signature algorithms advertised for user keys.
        // Add each user algorithm to it, unless that would let a host key sign with an algorithm that the settings
        // forbid.
        for signature in &signatures {
            let can_sign = |host_key: &Algorithm| can_sign_with(host_key.as_str(), signature.as_str());
            if !keys.contains(signature) && !host_keys.iter().any(can_sign) {
                keys.push(signature.clone());
            }
        }

        let kex = enabled_algorithms(settings, AlgorithmList::KeyExchanges).into_iter();
        let cipher = enabled_algorithms(settings, AlgorithmList::Ciphers).into_iter();
        let mac = enabled_algorithms(settings, AlgorithmList::Macs).into_iter();

        Self {
            preferred: Preferred {
                kex: kex
                    .filter_map(|name| kex::Name::try_from(name).ok())
                    .chain(KEX_EXTENSIONS)
                    .collect(),
                key: Cow::Owned(keys),
                host_key_certificates: Cow::Borrowed(&[]),
                cipher: cipher.filter_map(|name| cipher::Name::try_from(name).ok()).collect(),
                mac: mac.filter_map(|name| mac::Name::try_from(name).ok()).collect(),
                compression: Cow::Borrowed(&[compression::NONE]),
            },
            signatures,
        }
    }

    /// Returns `true` if a user may sign with `algorithm`.
    pub fn allows_user_signature(&self, algorithm: &Algorithm) -> bool {
        self.signatures.contains(algorithm)
    }
}

/// Selects the group for a group exchange (RFC 4419): the smallest that has the preferred size, or else the largest.
///
/// Returns `None` if no group is within the client's limits. russh's own choice can exceed them.
pub fn select_group(request: &GexParams) -> Option<DhGroup> {
    let limits = request.min_group_size()..=request.max_group_size();
    let mut groups = vec![DH_GROUP14, DH_GROUP15, DH_GROUP16];
    groups.retain(|group| limits.contains(&group.bit_size()));

    let preferred = request.preferred_group_size();
    let sufficient = groups.iter().find(|group| group.bit_size() >= preferred);
    sufficient.or(groups.last()).cloned()
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::SshPolicy;
    use russh::keys::{EcdsaCurve, HashAlg};

    use super::*;

    const POLICIES: [SshPolicy; 4] = [
        SshPolicy::Modern,
        SshPolicy::Standard,
        SshPolicy::Compatible,
        SshPolicy::FipsNames,
    ];

    fn settings(policy: SshPolicy) -> SshSettings {
        SshSettings {
            policy,
            ..SshSettings::default()
        }
    }

    #[test]
    fn russh_knows_every_supported_algorithm() {
        let strings = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let all = SshSettings {
            key_exchanges: strings(AlgorithmList::KeyExchanges.supported()),
            ciphers: strings(AlgorithmList::Ciphers.supported()),
            macs: strings(AlgorithmList::Macs.supported()),
            host_key_algorithms: strings(AlgorithmList::HostKeys.supported()),
            signature_algorithms: strings(AlgorithmList::Signatures.supported()),
            legacy_dsa: true,
            policy: SshPolicy::Legacy,
            ..SshSettings::default()
        };
        let offer = OfferedAlgorithms::new(&all, &[]);
        let assert_matches_list = |names: Vec<&str>, list: AlgorithmList| assert_eq!(names, list.supported());
        let kex: Vec<&str> = offer.preferred.kex.iter().map(AsRef::as_ref).collect();
        assert_matches_list(
            kex[..kex.len() - KEX_EXTENSIONS.len()].to_vec(),
            AlgorithmList::KeyExchanges,
        );
        assert_matches_list(
            offer.preferred.cipher.iter().map(AsRef::as_ref).collect(),
            AlgorithmList::Ciphers,
        );
        assert_matches_list(
            offer.preferred.mac.iter().map(AsRef::as_ref).collect(),
            AlgorithmList::Macs,
        );
        assert_eq!(offer.signatures.len(), AlgorithmList::Signatures.supported().len() + 1);
        assert!(!offer.signatures.iter().any(|name| matches!(name, Algorithm::Other(_))));
    }

    #[test]
    fn offers_no_weak_algorithms() {
        for policy in POLICIES {
            let offer = OfferedAlgorithms::new(&settings(policy), &[Algorithm::Ed25519]);
            let preferred = &offer.preferred;
            let kex = preferred.kex.iter().map(AsRef::as_ref);
            let cipher = preferred.cipher.iter().map(AsRef::as_ref);
            let mac = preferred.mac.iter().map(AsRef::as_ref);
            let compression = preferred.compression.iter().map(AsRef::as_ref);
            for name in kex.chain(cipher).chain(mac).chain(compression) {
                let weak = ["sha1", "cbc", "group1-", "zlib", "md5", "clear"];
                assert!(!weak.iter().any(|weak| name.contains(weak)), "{policy:?}: {name}");
            }
            assert!(preferred.kex.contains(&kex::EXTENSION_OPENSSH_STRICT_KEX_AS_SERVER));
            assert!(!offer.allows_user_signature(&Algorithm::Rsa { hash: None }));
            assert!(!offer.allows_user_signature(&Algorithm::Dsa));
            assert!(
                !preferred.key.contains(&Algorithm::Dsa) && !preferred.key.contains(&Algorithm::Rsa { hash: None })
            );
        }
        let mut legacy = settings(SshPolicy::Standard);
        legacy.legacy_dsa = true;
        assert!(OfferedAlgorithms::new(&legacy, &[]).allows_user_signature(&Algorithm::Dsa));
    }

    #[test]
    fn group_exchange_stays_within_the_limits_of_the_client() {
        for (min, preferred, max, expected) in [
            (2048, 2048, 2048, Some(2048)),
            (2048, 3072, 8192, Some(3072)),
            (2048, 8192, 8192, Some(4096)),
            (6144, 8192, 8192, None),
        ] {
            let request = GexParams::new(min, preferred, max).unwrap();
            assert_eq!(select_group(&request).map(|group| group.bit_size()), expected);
        }
    }

    #[test]
    fn legacy_policy_offers_sha1_signatures_last() {
        let sha1 = Algorithm::Rsa { hash: None };
        let offer = OfferedAlgorithms::new(&settings(SshPolicy::Legacy), std::slice::from_ref(&sha1));
        let position = |algorithm: &Algorithm| offer.preferred.key.iter().position(|key| key == algorithm).unwrap();
        let sha2 = Algorithm::Rsa {
            hash: Some(HashAlg::Sha256),
        };
        assert!(position(&sha2) < position(&sha1));
        assert!(offer.allows_user_signature(&sha1));
    }

    #[test]
    fn host_key_never_uses_user_only_algorithm() {
        let rsa = |hash| Algorithm::Rsa { hash: Some(hash) };
        let mut restricted = settings(SshPolicy::Standard);
        restricted.host_key_algorithms = vec!["rsa-sha2-512".to_owned(), "ssh-ed25519".to_owned()];
        let ecdsa = Algorithm::Ecdsa {
            curve: EcdsaCurve::NistP256,
        };
        let host_keys = [Algorithm::Rsa { hash: None }, ecdsa.clone()];
        let offer = OfferedAlgorithms::new(&restricted, &host_keys);
        assert!(offer.preferred.key.contains(&rsa(HashAlg::Sha512)));
        assert!(!offer.preferred.key.contains(&rsa(HashAlg::Sha256)));
        assert!(!offer.preferred.key.contains(&ecdsa));
        assert!(offer.allows_user_signature(&rsa(HashAlg::Sha256)) && offer.allows_user_signature(&ecdsa));
        assert!(
            offer.preferred.key.contains(&Algorithm::SkEd25519),
            "user signature algorithms must be advertised"
        );
    }
}
