//! Secrets, one-time codes and recovery codes. Nothing here has state.

use argosy_model::catalog::tables::totp_usage::RecoveryCodeHash;
use argosy_model::catalog::{TotpAlgorithm, TotpId, TotpOwner};
use argosy_model::clock::UnixMillis;
use argosy_util::crypto::{RandomError, random, sha256};
use argosy_util::error::Explain;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::limits::{RECOVERY_CODES, TOTP_SECRET_BYTES};

/// The number of digits of a one-time code.
const CODE_DIGITS: usize = 6;
/// The length of a recovery code: four groups of four base32 characters, separated by hyphens.
const RECOVERY_CODE_CHARS: usize = 19;

/// An unacceptable secret. The message follows a field name.
#[derive(Debug, thiserror::Error)]
#[error("must be 16 to 205 base32 characters (A to Z and 2 to 7)")]
pub struct InvalidSecret;

impl Explain for InvalidSecret {}

/// The secret that an authenticator app shares with the server. It is serialized in the clear.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TotpSecret(totp_rs::Secret);

impl TotpSecret {
    /// Generates a secret of 160 bits.
    pub fn generate() -> Result<Self, RandomError> {
        Ok(Self(random::<20>()?.into()))
    }

    /// Parses base32 in either case, with or without spaces and padding.
    pub fn parse(text: &str) -> Result<Self, InvalidSecret> {
        let mut text = Zeroizing::new(text.to_ascii_uppercase());
        text.retain(|character| !character.is_whitespace() && character != '=');
        let secret = totp_rs::Secret::try_from_base32(text.as_str()).ok();
        let secret = secret.filter(|secret| TOTP_SECRET_BYTES.contains(&secret.as_bytes().len()));
        secret.map(Self).ok_or(InvalidSecret)
    }

    /// Returns the secret in base32.
    pub fn to_base32(&self) -> Zeroizing<String> {
        Zeroizing::new(self.0.to_base32())
    }

    /// Returns the ID of the secret.
    pub fn id(&self) -> TotpId {
        let mut id = [0; 8];
        id.copy_from_slice(&sha256(self.to_base32().as_bytes())[..8]);
        TotpId(id)
    }

    /// Returns the `otpauth` URI from which an app adds the secret.
    pub fn uri(&self, owner: &TotpOwner) -> Zeroizing<String> {
        let suffix = if owner.is_administrator { " (administrator)" } else { "" };
        // A colon would separate the issuer from the name.
        let label = format!("{}{suffix}", owner.name).replace(':', "_");
        let builder = self.builder(TotpAlgorithm::Sha1).with_issuer(Some("Argosy"));
        let generator = builder.with_account_name(label).build_noncompliant();
        Zeroizing::new(generator.to_url().unwrap_or_default())
    }

    /// Returns the code that an app shows at `time`, for SHA-1.
    pub fn code_at(&self, time: UnixMillis) -> String {
        let generator = self.builder(TotpAlgorithm::Sha1).build_noncompliant();
        generator.generate(seconds(time)).to_string()
    }

    /// Returns the time step of `code` if it is the current, the previous or the next code.
    pub(super) fn step_of(&self, algorithm: TotpAlgorithm, code: &str, now: UnixMillis) -> Option<u64> {
        let generator = self.builder(algorithm).build_noncompliant();
        generator.check(&code.replace(' ', ""), seconds(now))
    }

    fn builder(&self, algorithm: TotpAlgorithm) -> totp_rs::Builder {
        let builder = totp_rs::Builder::new().with_secret(self.0.clone());
        builder.with_algorithm(match algorithm {
            TotpAlgorithm::Sha1 => totp_rs::Algorithm::SHA1,
            TotpAlgorithm::Sha256 => totp_rs::Algorithm::SHA256,
            TotpAlgorithm::Sha512 => totp_rs::Algorithm::SHA512,
        })
    }
}

impl TryFrom<String> for TotpSecret {
    type Error = InvalidSecret;

    fn try_from(text: String) -> Result<Self, InvalidSecret> {
        Self::parse(&Zeroizing::new(text))
    }
}

impl From<TotpSecret> for String {
    fn from(secret: TotpSecret) -> Self {
        secret.0.to_base32()
    }
}

fn seconds(time: UnixMillis) -> u64 {
    u64::try_from(time.0 / 1000).unwrap_or(0)
}

/// A new set of recovery codes, which can be shown only once.
pub struct RecoveryCodes(pub Zeroizing<Vec<String>>);

impl RecoveryCodes {
    /// Generates the codes.
    pub fn generate() -> Result<Self, RandomError> {
        let mut codes = Zeroizing::new(Vec::new());
        for _ in 0..RECOVERY_CODES {
            let secret = TotpSecret(random::<10>()?.into());
            let text = Zeroizing::new(secret.to_base32().to_ascii_lowercase());
            codes.push([0, 4, 8, 12].map(|start| &text[start..start + 4]).join("-"));
        }
        Ok(Self(codes))
    }

    /// Returns the hashes to store.
    pub fn hashes(&self) -> Vec<RecoveryCodeHash> {
        self.0.iter().filter_map(|code| recovery_hash(code)).collect()
    }
}

/// Returns the hash of `text` if it has the form of a recovery code.
pub(super) fn recovery_hash(text: &str) -> Option<RecoveryCodeHash> {
    let is_expected = |(index, byte): (usize, u8)| match index % 5 {
        4 => byte == b'-',
        _ => byte.is_ascii_alphanumeric(),
    };
    let is_code = text.len() == RECOVERY_CODE_CHARS && text.bytes().enumerate().all(is_expected);
    is_code.then(|| RecoveryCodeHash(sha256(Zeroizing::new(text.to_ascii_lowercase()).as_bytes())))
}

/// Splits `text` into a password and the one-time code or recovery code at its end, if there is one.
pub fn split_suffix(text: &str) -> Option<(&str, &str)> {
    let split = |length: usize| text.split_at_checked(text.len().checked_sub(length)?);
    let recovery = split(RECOVERY_CODE_CHARS).filter(|(_, code)| recovery_hash(code).is_some());
    recovery.or_else(|| split(CODE_DIGITS).filter(|(_, code)| code.bytes().all(|byte| byte.is_ascii_digit())))
}
