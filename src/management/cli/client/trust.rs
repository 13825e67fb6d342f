//! Server verification. A server is trusted if its certificate is signed by a CA that is given as a file or pinned by
//! fingerprint. The system trust store is used only with `--ca system`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore, SignatureScheme, WantsVerifier,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::error::CliError;
use crate::input;
use crate::parse::ValueError;

/// Tells the user where to find the CA certificate.
const CA_HINT: &str = "the CA certificate is DATA/cluster/ca.crt on any node";

/// The SHA-256 hash of a DER certificate, displayed as `sha256:` and 64 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// Computes the fingerprint of `certificate`.
    pub fn of(certificate: &CertificateDer<'_>) -> Self {
        Self(argosy_util::crypto::sha256(certificate))
    }

    /// Parses `sha256:` followed by 64 hexadecimal digits, optionally separated by colons as in OpenSSL's output.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix("sha256:")?.replace(':', "");
        hex::FromHex::from_hex(digits).ok().map(Self)
    }
}

impl std::fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "sha256:{}", hex::encode(self.0))
    }
}

/// Returns the fingerprint of the first certificate in a PEM file.
pub fn fingerprint_of_file(path: &Path) -> Result<Fingerprint, rustls_pki_types::pem::Error> {
    let certificate = CertificateDer::from_pem_file(path)?;
    Ok(Fingerprint::of(&certificate))
}

/// A [`TrustSource`] whose file, if any, has been read.
pub enum TrustAnchor {
    /// The path and content of a PEM file with CA certificates.
    Pem(PathBuf, Vec<u8>),
    /// The CAs of the operating system.
    System,
    /// The fingerprint of one certificate.
    Pin(Fingerprint),
}

/// The value of `--ca`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrustSource {
    /// A PEM file with CA certificates.
    File(PathBuf),
    /// The CAs of the operating system.
    System,
    /// The fingerprint of a CA certificate or of a server's own certificate.
    Pin(Fingerprint),
}

impl TrustSource {
    /// Parses `system`, a file path or a `sha256:...` fingerprint.
    pub fn parse(text: &str) -> Result<Self, ValueError> {
        if text == "system" {
            return Ok(Self::System);
        }
        if !text.starts_with("sha256:") {
            return Ok(Self::File(PathBuf::from(text)));
        }
        Fingerprint::parse(text)
            .map(Self::Pin)
            .ok_or(ValueError::Expected("`sha256:` and 64 hexadecimal digits"))
    }

    /// Reads the CA file, if any. Call this only once, because the file may be a pipe.
    pub fn read(&self) -> Result<TrustAnchor, CliError> {
        match self {
            Self::File(path) => {
                let pem = input::read_certificates(path).map_err(|error| error.with_hint(CA_HINT))?;
                Ok(TrustAnchor::Pem(path.clone(), pem.into_bytes()))
            }
            Self::System => Ok(TrustAnchor::System),
            Self::Pin(pin) => Ok(TrustAnchor::Pin(*pin)),
        }
    }
}

impl TrustAnchor {
    /// Builds a TLS configuration that trusts only this anchor.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, CliError> {
        let roots = match self {
            Self::Pem(path, pem) => parse_roots(path, pem)?,
            Self::System => system_roots()?,
            Self::Pin(pin) => return PinnedVerifier::new(VerifyMode::Pin(*pin)).into_config(),
        };
        Ok(Arc::new(builder()?.with_root_certificates(roots).with_no_client_auth()))
    }
}

fn builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, CliError> {
    ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| CliError::failed("failed to configure TLS").with_source(error))
}

/// Loads the CAs of the operating system, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR` if they are set.
fn system_roots() -> Result<RootCertStore, CliError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        let message = "this system has no trusted CAs; install the package ca-certificates, or use --ca FILE";
        return Err(CliError::failed(message));
    }
    Ok(roots)
}

/// Parses the CA certificates in `pem`, which was read from `path`.
fn parse_roots(path: &Path, pem: &[u8]) -> Result<RootCertStore, CliError> {
    let failed = |reason: String| {
        let path = path.display();
        CliError::failed(format!("invalid CA file {path}: {reason}")).with_hint(CA_HINT)
    };
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        let certificate = certificate.map_err(|error| failed(error.to_string()))?;
        roots.add(certificate).map_err(|error| failed(error.to_string()))?;
    }
    if roots.is_empty() {
        return Err(failed("no PEM certificate found".to_owned()));
    }
    Ok(roots)
}

/// Builds a TLS configuration that accepts any server. Use it only to fetch a certificate for pinning.
///
/// The returned cell receives the fingerprint of the last certificate in the server's chain: the CA's if the server
/// sent it, otherwise the server's own.
pub fn first_use_config() -> Result<(Arc<ClientConfig>, Arc<std::sync::OnceLock<Fingerprint>>), CliError> {
    let recorded = Arc::new(std::sync::OnceLock::new());
    let verifier = PinnedVerifier::new(VerifyMode::Record(recorded.clone()));
    Ok((verifier.into_config()?, recorded))
}

#[derive(Debug)]
enum VerifyMode {
    Pin(Fingerprint),
    Record(Arc<std::sync::OnceLock<Fingerprint>>),
}

/// Accepts a server whose chain includes the pinned certificate and is valid up to it.
#[derive(Debug)]
struct PinnedVerifier {
    mode: VerifyMode,
    algorithms: WebPkiSupportedAlgorithms,
    provider: Arc<CryptoProvider>,
}

impl PinnedVerifier {
    fn new(mode: VerifyMode) -> Self {
        let provider = Arc::new(default_provider());
        Self {
            mode,
            algorithms: provider.signature_verification_algorithms,
            provider,
        }
    }

    fn into_config(self) -> Result<Arc<ClientConfig>, CliError> {
        let builder = builder()?.dangerous().with_custom_certificate_verifier(Arc::new(self));
        Ok(Arc::new(builder.with_no_client_auth()))
    }
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let pin = match &self.mode {
            VerifyMode::Pin(pin) => *pin,
            VerifyMode::Record(recorded) => {
                let _ = recorded.set(Fingerprint::of(intermediates.last().unwrap_or(end_entity)));
                return Ok(ServerCertVerified::assertion());
            }
        };

        if Fingerprint::of(end_entity) == pin {
            // The server's own certificate is pinned, so its name and issuer need no checks.
            return Ok(ServerCertVerified::assertion());
        }

        let unknown_issuer = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let pinned = intermediates
            .iter()
            .find(|certificate| Fingerprint::of(certificate) == pin);
        let mut roots = RootCertStore::empty();
        roots.add(pinned.ok_or(unknown_issuer)?.clone().into_owned())?;

        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), self.provider.clone())
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_fingerprint_with_or_without_colons() {
        let plain = format!("sha256:{}", "0a".repeat(32));
        let colons = format!("sha256:{}", vec!["0A"; 32].join(":"));
        assert_eq!(Fingerprint::parse(&plain), Fingerprint::parse(&colons));
        assert_eq!(Fingerprint::parse(&colons).unwrap().to_string(), plain);
        for text in ["", "sha256:", "sha256:zz", &plain[..70], &"0a".repeat(32)] {
            assert_eq!(Fingerprint::parse(text), None, "{text}");
        }
        assert!(TrustSource::parse("sha256:1").is_err());
        assert_eq!(
            TrustSource::parse("ca.crt").ok(),
            Some(TrustSource::File("ca.crt".into()))
        );
    }

    /// Returns whether a verifier pinned to `pin` accepts `chain` for the server `name`.
    fn accepts(pin: Fingerprint, chain: &[CertificateDer<'static>], name: &str) -> bool {
        let name = ServerName::try_from(name.to_owned()).unwrap();
        PinnedVerifier::new(VerifyMode::Pin(pin))
            .verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now())
            .is_ok()
    }

    #[test]
    fn pinned_ca_accepts_only_its_servers_by_name() {
        let authority = |name: &str| {
            let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
            params.distinguished_name.push(rcgen::DnType::CommonName, name);
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            let key = rcgen::KeyPair::generate().unwrap();
            let certificate = params.self_signed(&key).unwrap().der().clone();
            (certificate, rcgen::Issuer::new(params, key))
        };
        let server = |issuer: &rcgen::Issuer<'_, rcgen::KeyPair>| {
            let key = rcgen::KeyPair::generate().unwrap();
            let params = rcgen::CertificateParams::new(vec!["node.example".to_owned()]).unwrap();
            params.signed_by(&key, issuer).unwrap().der().clone()
        };
        let (ours, our_issuer) = authority("ours");
        let (theirs, their_issuer) = authority("theirs");
        let good = server(&our_issuer);
        let bad = server(&their_issuer);
        let pin = Fingerprint::of(&ours);
        assert!(accepts(pin, &[good.clone(), ours.clone()], "node.example"));
        assert!(!accepts(pin, &[good.clone(), ours.clone()], "other.example"));
        // The chain includes the pinned CA, but that CA did not sign the server certificate.
        assert!(!accepts(pin, &[bad.clone(), ours.clone()], "node.example"));
        assert!(!accepts(pin, &[bad, theirs], "node.example"));
        assert!(!accepts(pin, std::slice::from_ref(&good), "node.example"));
        assert!(accepts(Fingerprint::of(&good), &[good], "any.example"));
    }
}
