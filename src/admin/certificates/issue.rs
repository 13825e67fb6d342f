//! Makes keys, self-signed certificates and requests for signed ones.

use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_model::x509::Certificate;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, RsaKeySize,
    SanType,
};
use zeroize::Zeroizing;

use super::{Pair, TlsKeyError};

/// A failure to generate a key, certificate or signing request. The message follows a field name.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum IssueError {
    #[error("must be one of `{}`", ALGORITHMS.join("`, `"))]
    UnknownAlgorithm,
    #[error("could not be made: {0}")]
    GenerateKey(#[source] rcgen::Error),
    #[error("names `{0}`, which is no DNS name (write it in ASCII)")]
    InvalidDnsName(String),
    #[error("cannot be made: {0}")]
    Sign(#[from] rcgen::Error),
    #[error(transparent)]
    Certificate(#[from] argosy_model::x509::X509ParseError),
}

/// The keys that are made, the default first.
pub const ALGORITHMS: [&str; 5] = ["ecdsa-p256", "ecdsa-p384", "ed25519", "rsa-3072", "rsa-4096"];

/// Whom a certificate is for.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
pub struct Wanted {
    /// The names by which clients reach the service: DNS names (a `*` may stand for the first label) and IP addresses.
    #[schemars(length(min = 1, max = super::limits::NAMES_MAX))]
    pub names: Vec<String>,
    /// `CN`; `None`: the first of `names` that is short enough for one.
    #[schemars(length(min = 1, max = 64))]
    pub common_name: Option<String>,
    /// `O`.
    #[schemars(length(min = 1, max = 64))]
    pub organization: Option<String>,
    /// `OU`.
    #[schemars(length(min = 1, max = 64))]
    pub organizational_unit: Option<String>,
    /// `L`.
    #[schemars(length(min = 1, max = 128))]
    pub locality: Option<String>,
    /// `ST`.
    #[schemars(length(min = 1, max = 128))]
    pub state: Option<String>,
    /// `C`, two letters.
    pub country: Option<String>,
}

/// A new key, made by rcgen.
pub struct NewKey(KeyPair);

/// Makes a key; `algorithm` is one of [`ALGORITHMS`]. RSA takes about a second.
pub fn generate(algorithm: &str) -> Result<NewKey, IssueError> {
    let pair = match algorithm {
        "ecdsa-p256" => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256),
        "ecdsa-p384" => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384),
        "ed25519" => KeyPair::generate_for(&rcgen::PKCS_ED25519),
        "rsa-3072" => KeyPair::generate_rsa_for(&rcgen::PKCS_RSA_SHA256, RsaKeySize::_3072),
        "rsa-4096" => KeyPair::generate_rsa_for(&rcgen::PKCS_RSA_SHA256, RsaKeySize::_4096),
        _ => return Err(IssueError::UnknownAlgorithm),
    };
    pair.map(NewKey).map_err(IssueError::GenerateKey)
}

impl NewKey {
    /// The pair, to be kept.
    pub fn pair(&self) -> Result<Pair, TlsKeyError> {
        let private = Zeroizing::new(self.0.serialize_pem());
        super::import_private(&private)
    }

    /// A certificate that only those trust who were told of it, in force from `now` for so many days.
    pub fn self_signed(&self, wanted: &Wanted, days: u32, now: UnixMillis) -> Result<Certificate, IssueError> {
        let mut params = params(wanted)?;
        let second = |millis: i64| Duration::from_secs(u64::try_from(millis / 1000).unwrap_or_default());
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        // Whoever signs has a name.
        if params.distinguished_name.iter().next().is_none() {
            params.distinguished_name.push(DnType::CommonName, "Argosy");
        }
        // Clients' clocks differ.
        params.not_before = epoch + second(now.0 - super::limits::AHEAD_MILLIS_MAX);
        params.not_after = epoch + second(now.0) + Duration::from_secs(u64::from(days) * 24 * 3600);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let made = params.self_signed(&self.0)?;
        Ok(Certificate::read(made.der())?)
    }

    /// A request (PKCS#10 in DER) that an authority can sign.
    pub fn request(&self, wanted: &Wanted) -> Result<Vec<u8>, IssueError> {
        let mut params = params(wanted)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let made = params.serialize_request(&self.0)?;
        Ok(made.der().to_vec())
    }
}

fn params(wanted: &Wanted) -> Result<CertificateParams, IssueError> {
    let mut params = CertificateParams::new(Vec::<String>::new())?;
    for name in &wanted.names {
        let name = match name.parse() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => {
                let ascii = name.as_str().try_into();
                SanType::DnsName(ascii.map_err(|_| IssueError::InvalidDnsName(name.clone()))?)
            }
        };
        params.subject_alt_names.push(name);
    }
    let mut subject = DistinguishedName::new();
    let parts = [
        (DnType::CountryName, &wanted.country),
        (DnType::StateOrProvinceName, &wanted.state),
        (DnType::LocalityName, &wanted.locality),
        (DnType::OrganizationName, &wanted.organization),
        (DnType::OrganizationalUnitName, &wanted.organizational_unit),
    ];
    for (kind, value) in parts {
        if let Some(value) = value {
            subject.push(kind, value.as_str());
        }
    }
    // Authorities refuse a longer one; the names that count are the alternative ones.
    let short = |name: &&String| name.len() <= super::limits::COMMON_NAME_BYTES_MAX;
    if let Some(name) = wanted.common_name.as_ref().or_else(|| wanted.names.iter().find(short)) {
        subject.push(DnType::CommonName, name.as_str());
    }
    params.distinguished_name = subject;
    Ok(params)
}
