//! Tells whether the file of a private key is encrypted, and whether the work that it asks for is within our limits.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use der::asn1::AnyRef;
use der::{Decode, SliceReader};
use pkcs5::EncryptionScheme;
use russh::keys::PrivateKey;
use russh::keys::ssh_key::Kdf;

/// Maximum number of bcrypt rounds. `ssh-keygen` uses 24 by default, and guides recommend 100.
const MAX_ROUNDS: u32 = 256;
/// Maximum number of PBKDF2 iterations.
const MAX_ITERATIONS: u32 = 1_000_000;
/// The limits of Argon2 in a file of PuTTY, which uses 8192 KiB and about 20 passes by default.
const ARGON2_LIMITS: [(&str, u32); 3] = [
    ("Argon2-Memory:", 65_536),
    ("Argon2-Passes:", 256),
    ("Argon2-Parallelism:", 8),
];

/// How a private key is protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protection {
    /// It is not encrypted, or it is no key.
    None,
    Passphrase,
    TooCostly,
}

impl Protection {
    pub(crate) fn of(file: &str) -> Self {
        let is_affordable = if file.trim_start().starts_with("PuTTY-User-Key-File-") {
            if file.lines().any(|line| line.trim() == "Encryption: none") {
                return Self::None;
            }
            file.lines().all(is_within_argon2_limits)
        } else if file.contains("Proc-Type: 4,ENCRYPTED") {
            // It derives its key with a single hash, unless the file has another key too.
            file.matches("-----BEGIN").count() == 1
        } else if file.contains("BEGIN ENCRYPTED PRIVATE KEY") {
            pbkdf2_iterations(file).is_some_and(|count| count <= MAX_ITERATIONS)
        } else {
            let key = content(file).and_then(|bytes| PrivateKey::from_bytes(&bytes).ok());
            match key.as_ref().map(PrivateKey::kdf) {
                Some(Kdf::Bcrypt { rounds, .. }) => *rounds <= MAX_ROUNDS,
                _ => return Self::None,
            }
        };

        if is_affordable {
            Self::Passphrase
        } else {
            Self::TooCostly
        }
    }
}

fn is_within_argon2_limits(line: &str) -> bool {
    ARGON2_LIMITS.iter().all(|(name, max)| {
        let value = line.strip_prefix(name);
        value.is_none_or(|value| value.trim().parse().is_ok_and(|value: u32| value <= *max))
    })
}

/// Decodes a file with one PEM section.
fn content(file: &str) -> Option<Vec<u8>> {
    let lines = file.lines().map(str::trim).filter(|line| !line.starts_with("-----"));
    BASE64_STANDARD.decode(lines.collect::<String>()).ok()
}

/// Reads the count from an `EncryptedPrivateKeyInfo` (RFC 5958, section 3).
fn pbkdf2_iterations(file: &str) -> Option<u32> {
    let bytes = content(file)?;
    let mut fields = SliceReader::new(AnyRef::from_der(&bytes).ok()?.value()).ok()?;
    let scheme = EncryptionScheme::decode(&mut fields).ok()?;
    Some(scheme.pbes2()?.kdf.pbkdf2()?.iteration_count)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use crate::host_key::{HostKeyImportError, import_host_key};

    fn generate(options: &str) -> String {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new("ssh-keygen");
        command
            .args(["-q", "-f", "key", "-N", "a phrase"])
            .args(options.split(' '));
        assert!(command.current_dir(folder.path()).status().unwrap().success());
        std::fs::read_to_string(folder.path().join("key")).unwrap()
    }

    #[test]
    #[ignore = "needs ssh-keygen"]
    fn key_with_a_passphrase_is_imported_in_each_format() {
        for options in ["-t ed25519 -a 2", "-t rsa -b 2048 -m PEM", "-t ecdsa -m PKCS8"] {
            let file = generate(options);
            let pair = import_host_key(&file.replace('\n', "\r\n"), Some("a phrase")).unwrap();
            assert_eq!(
                import_host_key(&pair.private, Some("unused")).unwrap().public,
                pair.public
            );

            assert!(matches!(
                import_host_key(&file, None),
                Err(HostKeyImportError::Encrypted)
            ));
            assert!(matches!(
                import_host_key(&file, Some("wrong")),
                Err(HostKeyImportError::Undecryptable)
            ));
        }
    }

    #[test]
    fn costly_derivation_is_refused() {
        let file = "PuTTY-User-Key-File-3: ssh-ed25519\nEncryption: aes256-cbc\nArgon2-Memory: 4000000\n";
        assert!(matches!(
            import_host_key(file, Some("x")),
            Err(HostKeyImportError::TooCostly)
        ));
    }
}
