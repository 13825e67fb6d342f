//! The formats of stored password hashes: Argosy's own, and those imported from other products.
//!
//! A hash is parsed and its cost is checked when it is imported, and again before each verification.

use std::num::NonZeroU32;

use HashImportError::{Malformed, Unsupported};
use argon2::password_hash::PasswordVerifier;
use argosy_model::catalog::PasswordHash;
use argosy_util::error::explained;
use aws_lc_rs::pbkdf2;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

use super::limits::{
    HASH_LANES, HASH_MEMORY_KIB, HASH_PASSES, MAX_ARGON2_LANES, MAX_ARGON2_WORK_KIB, MAX_BCRYPT_COST, MAX_HASH_BYTES,
    MAX_HASH_MEMORY_KIB, MAX_PBKDF2_ROUNDS, MAX_SHA_CRYPT_PASSWORD_BYTES, MAX_SHA_CRYPT_ROUNDS, MIN_HASH_OUTPUT_BYTES,
};

/// An unacceptable password hash. The message follows a field name and never contains the hash.
#[explained]
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum HashImportError {
    #[error("is not a bcrypt, SHA-crypt, PBKDF2, yescrypt, Argon2i or Argon2id hash")]
    #[hint("set a new password instead")]
    Unsupported,
    #[error("is an incomplete or malformed password hash")]
    #[hint("check that it was copied completely")]
    Malformed,
    #[error("is too costly to verify ({what} is {value}, over the limit of {max})")]
    #[hint("set a new password instead")]
    TooCostly { what: &'static str, value: u64, max: u32 },
}

/// Validates a password hash and its cost, and returns the form to store.
///
/// PBKDF2 is accepted in the layouts of passlib (which SFTPPlus uses) and of SFTPGo. They use the same prefixes for
/// different salt encodings, and are distinguished by the padding of the last field.
pub fn import_hash(text: &str) -> Result<PasswordHash, HashImportError> {
    let stored = match Format::parse(text)? {
        Format::Pbkdf2(hash) => {
            let salt = STANDARD.encode(&hash.salt);
            let output = STANDARD.encode(&hash.output);
            format!("$pbkdf2-b64salt-{}${}${salt}${output}", hash.digest, hash.rounds)
        }
        _ => text.to_owned(),
    };
    // Encoding the salt makes it longer.
    Format::parse(&stored)?;
    Ok(PasswordHash(stored))
}

/// Returns the algorithm of an imported hash, or `None` if `hash` is what Argosy computes for a new password.
pub fn imported_algorithm(hash: &str) -> Option<&'static str> {
    if hash.starts_with(&format!(
        "$argon2id$v=19$m={HASH_MEMORY_KIB},t={HASH_PASSES},p={HASH_LANES}$"
    )) {
        return None;
    }
    Some(match Format::parse(hash).ok()? {
        Format::Argon2(_) => "argon2",
        Format::Bcrypt => "bcrypt",
        Format::ShaCrypt => "sha-crypt",
        Format::Yescrypt => "yescrypt",
        Format::Pbkdf2(_) => "pbkdf2",
    })
}

/// Returns `true` if `password` matches `hash`. A hash that [`import_hash`] rejects never matches.
pub fn matches(password: &[u8], hash: &str) -> bool {
    match Format::parse(hash) {
        Ok(Format::Argon2(parsed)) => argon2::Argon2::default().verify_password(password, &*parsed).is_ok(),
        Ok(Format::Bcrypt) => bcrypt::verify(password, hash).unwrap_or(false),
        Ok(Format::ShaCrypt) => {
            password.len() <= MAX_SHA_CRYPT_PASSWORD_BYTES
                && sha_crypt::ShaCrypt::default().verify_password(password, hash).is_ok()
        }
        Ok(Format::Yescrypt) => yescrypt::Yescrypt::default().verify_password(password, hash).is_ok(),
        Ok(Format::Pbkdf2(hash)) => {
            pbkdf2::verify(hash.algorithm, hash.rounds, &hash.salt, password, &hash.output).is_ok()
        }
        Err(_) => false,
    }
}

enum Format {
    Argon2(Box<argon2::PasswordHash>),
    Bcrypt,
    ShaCrypt,
    Yescrypt,
    Pbkdf2(Pbkdf2Hash),
}

impl Format {
    fn parse(text: &str) -> Result<Self, HashImportError> {
        if text.len() > MAX_HASH_BYTES {
            return Err(Malformed);
        }
        let fields: Vec<&str> = text.split('$').collect();
        let ["", id, fields @ ..] = fields.as_slice() else {
            return Err(Unsupported);
        };
        match *id {
            "argon2i" | "argon2id" => parse_argon2(text),
            "2a" | "2b" | "2y" => {
                let cost = text.parse::<bcrypt::HashParts>().map_err(|_| Malformed)?.get_cost();
                require(cost >= 4)?;
                check_cost("the bcrypt cost", cost.into(), MAX_BCRYPT_COST).map(|()| Self::Bcrypt)
            }
            "5" => parse_sha_crypt(text, fields, 43),
            "6" => parse_sha_crypt(text, fields, 86),
            "y" => parse_yescrypt(fields),
            _ => Pbkdf2Hash::parse(id, fields).map(Self::Pbkdf2),
        }
    }
}

fn parse_argon2(text: &str) -> Result<Format, HashImportError> {
    let parsed = argon2::PasswordHash::new(text).map_err(|_| Malformed)?;
    let params = argon2::Params::try_from(&parsed).map_err(|_| Malformed)?;
    require(parsed.salt.is_some() && parsed.hash.is_some() && parsed.version.is_some())?;
    let memory = u64::from(params.m_cost());
    check_cost("the memory in KiB", memory, MAX_HASH_MEMORY_KIB)?;
    let work = memory * u64::from(params.t_cost());
    check_cost("the memory in KiB times the passes", work, MAX_ARGON2_WORK_KIB)?;
    check_cost("the number of lanes", params.p_cost().into(), MAX_ARGON2_LANES)?;
    Ok(Format::Argon2(Box::new(parsed)))
}

fn parse_sha_crypt(text: &str, fields: &[&str], output_chars: usize) -> Result<Format, HashImportError> {
    let (salt, output) = match fields {
        [salt, output] => (salt, output),
        [rounds, salt, output] => {
            let rounds = rounds
                .strip_prefix("rounds=")
                .and_then(|rounds| rounds.parse::<u64>().ok());
            let rounds = rounds.ok_or(Malformed)?;
            require(rounds >= u64::from(sha_crypt::Params::ROUNDS_MIN))?;
            check_cost("the number of rounds", rounds, MAX_SHA_CRYPT_ROUNDS)?;
            (salt, output)
        }
        _ => return Err(Malformed),
    };
    require(!salt.starts_with("rounds=") && sha_crypt::PasswordHashRef::new(text).is_ok())?;
    require(output.len() == output_chars && is_crypt_base64(output)).map(|()| Format::ShaCrypt)
}

fn parse_yescrypt(fields: &[&str]) -> Result<Format, HashImportError> {
    let [params, salt, output] = fields else {
        return Err(Malformed);
    };
    // libxcrypt writes three characters: the flavor, N and r. More would be factors that multiply the time.
    require(params.len() == 3 && is_crypt_base64(salt) && output.len() == 43 && is_crypt_base64(output))?;
    let params: yescrypt::Params = params.parse().map_err(|_| Malformed)?;
    let memory = params.n().saturating_mul(params.r().into()) / 8;
    check_cost("the memory in KiB", memory, MAX_HASH_MEMORY_KIB).map(|()| Format::Yescrypt)
}

struct Pbkdf2Hash {
    digest: &'static str,
    algorithm: pbkdf2::Algorithm,
    rounds: NonZeroU32,
    salt: Vec<u8>,
    output: Vec<u8>,
}

impl Pbkdf2Hash {
    fn parse(id: &str, fields: &[&str]) -> Result<Self, HashImportError> {
        let variant = id.strip_prefix("pbkdf2").ok_or(Unsupported)?;
        let encoded_salt = variant.strip_prefix("-b64salt");
        let (digest, algorithm, block_bytes) = match encoded_salt.unwrap_or(variant) {
            "" | "-sha1" => ("sha1", pbkdf2::PBKDF2_HMAC_SHA1, 20_usize),
            "-sha256" => ("sha256", pbkdf2::PBKDF2_HMAC_SHA256, 32),
            "-sha512" => ("sha512", pbkdf2::PBKDF2_HMAC_SHA512, 64),
            _ => return Err(Unsupported),
        };

        let [rounds, salt, output] = fields else {
            return Err(Malformed);
        };

        let padded = |text: &str| STANDARD.decode(text).map_err(|_| Malformed);
        let passlib = |text: &str| STANDARD_NO_PAD.decode(text.replace('.', "+")).map_err(|_| Malformed);
        let (salt, output) = match passlib(output) {
            _ if encoded_salt.is_some() => (padded(salt)?, padded(output)?),
            // passlib's output is one block without padding. SFTPGo's layout would pad an output of that length.
            Ok(output) if output.len() == block_bytes => (passlib(salt)?, output),
            _ => (salt.as_bytes().to_vec(), padded(output)?),
        };
        require(!salt.is_empty() && output.len() >= MIN_HASH_OUTPUT_BYTES)?;

        let rounds: NonZeroU32 = rounds.parse().map_err(|_| Malformed)?;
        let work = u64::from(rounds.get()) * output.len().div_ceil(block_bytes) as u64;
        check_cost("the number of rounds", work, MAX_PBKDF2_ROUNDS)?;

        Ok(Self {
            digest,
            algorithm,
            rounds,
            salt,
            output,
        })
    }
}

fn is_crypt_base64(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"./".contains(&byte))
}

fn require(is_well_formed: bool) -> Result<(), HashImportError> {
    is_well_formed.then_some(()).ok_or(Malformed)
}

fn check_cost(what: &'static str, value: u64, max: u32) -> Result<(), HashImportError> {
    if value > u64::from(max) {
        return Err(HashImportError::TooCostly { what, value, max });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashes of `pässword`: from mkpasswd, from passlib, from Python's hashlib in SFTPGo's layouts, and from argon2-cffi.
    const HASHES: &str = "\
bcrypt $2b$05$68yZrKC.Jw0s6wHNyskXIO19N3LHraphkUWe6otbGTSWyVNSI4MOu
bcrypt $2y$05$68yZrKC.Jw0s6wHNyskXIO19N3LHraphkUWe6otbGTSWyVNSI4MOu
bcrypt $2a$05$PyvVhJwM0rJviAZYBhBGGOtsv6bOZfKI0DUzo9ZmA46LesHBF9lPa
sha-crypt $5$hwPKhTL2Gaks7wft$Yu9W8bvYu5RIZzceHfxdNnXHcgNBvD0PMLK8zufGfj9
sha-crypt $6$GCsbdzUnuoQHsDEN$CFd2Tk.ezhEPMvLiUUuvTpu922N2KWEqgDsZP49xyFQNhZhtXvfIKFM2YJGhwoySvcoIVWg71G4i7XzvLs2wZ.
yescrypt $y$j75$gv6XZ3IgPAH3VtLX7lTit1$2vaPT12sPn1sWCqdvJ0gVZJaClHKi3xJay8CU.4gyX3
sha-crypt $6$rounds=1000$JO1UBf5hc9dG0uj.$R9XjXaWLJDcYq.ttOfnMyOeeAi0kS7m0//tkoOVpmvoS/CwzOUOM.665EsFqoskpxBoyzlt40ugo7uB54Qau5/
pbkdf2 $pbkdf2$1000$....MDEyMzQ1Njc4OWFiYw$T3Sa5kCKrFc81KvEBKHKK4eL8mk
pbkdf2 $pbkdf2-sha256$1000$....MDEyMzQ1Njc4OWFiYw$CapVfWrBYRFV55VkLEW3Dnl8fGGxBGWO9EZK.c/YCPU
pbkdf2 $pbkdf2-sha512$1000$....MDEyMzQ1Njc4OWFiYw$XIP.7qsEvcQaCgUuInP/HnBN9KvpGiFVVnoQje/YunEjhSi3SSSLg0jJm2CEsyPvO3vBg3ZuxHHSrFtOQfQshQ
pbkdf2 $pbkdf2-sha1$1000$E86a9YMX3zC7$cpOTmO+uikQi9VD8qNhFWBaLE0g=
pbkdf2 $pbkdf2-sha256$1000$E86a9YMX3zC7$vBnMoRkC+943lcWLt6tRhzgO9xopbC64xEib1aWMcZY=
pbkdf2 $pbkdf2-sha512$1000$E86a9YMX3zC7$UD7PGSZpXReNd0p+kkKBICL0n0ImRiJ9M/XU2Bv67iDfbDAuyr6qOgdzv2Yx+0sVwh9cRfp6wufQfbe4GWgYRw==
pbkdf2 $pbkdf2-b64salt-sha256$1000$++++MDEyMzQ1Njc4OWFiYw==$CapVfWrBYRFV55VkLEW3Dnl8fGGxBGWO9EZK+c/YCPU=
argon2 $argon2i$v=19$m=64,t=1,p=2$sfsPRZMg5Qx+Abve9pvfKQ$27jXSfxVrg/ZL1FzqXUv2/rv4XbT4uofaK0cbP3j1DQ
argon2 $argon2id$v=19$m=64,t=1,p=2$fr+IQDFUOWxevaSLwCWuZg$Moxi6W0rLkYkW+bxl5imDnkVbGmbZ1EOesho8XoR+vM";

    #[test]
    fn verifies_hashes_of_other_tools() {
        for (algorithm, text) in HASHES.lines().filter_map(|line| line.split_once(' ')) {
            let stored = import_hash(text).expect(text);
            assert_eq!(import_hash(&stored.0).unwrap(), stored, "{text}");
            assert_eq!(imported_algorithm(&stored.0), Some(algorithm));
            assert!(matches("pässword".as_bytes(), &stored.0), "{text}");
            assert!(!matches(b"password", &stored.0), "{text}");
            let without_output = &text[..=text.rfind('$').unwrap()];
            assert_eq!(import_hash(without_output), Err(Malformed), "{text}");
        }
        for text in ["", "secret", "!", "$1$abc$def", "$2x$05$a", "$argon2d$v=19$", "{MD5}00"] {
            assert_eq!(import_hash(text), Err(Unsupported), "{text}");
        }
    }

    #[test]
    fn accepts_usual_costs_and_rejects_absurd_ones() {
        for (cost, usual, absurd) in [
            ("$2b$05$", "$2b$12$", "$2b$31$"),
            ("rounds=1000$", "rounds=656000$", "rounds=999999999$"),
            ("$j75$", "$j9T$", "$jFT$"),
            ("sha256$1000$", "sha256$600000$", "sha256$4000000000$"),
            ("m=64,t=1,p=2", "m=102400,t=2,p=8", "m=4194304,t=1,p=1"),
            ("m=64,t=1,p=2", "m=65536,t=4,p=1", "m=65536,t=4000000000,p=1"),
        ] {
            let line = HASHES.lines().find(|line| line.contains(cost)).unwrap();
            let text = line.split_once(' ').unwrap().1;
            assert!(import_hash(&text.replace(cost, usual)).is_ok(), "{usual}");
            let costly = text.replace(cost, absurd);
            assert!(
                matches!(import_hash(&costly), Err(HashImportError::TooCostly { .. })),
                "{absurd}"
            );
            assert!(!matches("pässword".as_bytes(), &costly));
        }
    }
}
