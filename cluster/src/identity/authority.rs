//! The cluster CA, node keys, certificate signing requests (CSRs) and node certificates.
//!
//! Members authenticate each other by the public keys in the membership. The CA vouches for nodes only to those that
//! do not know the membership: joining nodes and clients of the admin port. Certificates effectively never expire;
//! access ends when a node is removed or when a key is rotated.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_ED25519,
    PublicKeyData,
};
use rustls_pki_types::{CertificateDer, CertificateSigningRequestDer, PrivatePkcs8KeyDer};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};
use zeroize::Zeroizing;

use super::{ClusterId, fingerprint, limits, sha256};
use crate::{NodeError, NodeId};

/// A certificate that does not identify a node of the cluster.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum NodeCertificateError {
    #[error("not a certificate: {0}")]
    Parse(#[source] x509_parser::nom::Err<x509_parser::error::X509Error>),
    #[error("invalid subject alternative name: {0}")]
    InvalidName(#[source] x509_parser::error::X509Error),
    #[error("the certificate has no subject alternative name")]
    NoName,
    #[error("subject alternative name {0:?} does not identify a cluster node")]
    NotNodeName(String),
    #[error("expected one DNS name, found {0} subject alternative names")]
    NameCount(usize),
    #[error("the peer presented no certificate")]
    Missing,
    #[error("the certificate belongs to cluster {found}, not {expected}")]
    OtherCluster { found: ClusterId, expected: ClusterId },
}

/// First and last year of the validity period. The range is wide so that a wrong clock cannot lock a node out; a
/// machine whose clock was reset starts in 1970.
const VALID_YEARS: (i32, i32) = (1970, 2200);

/// A node's private key (PKCS #8, ECDSA P-256).
pub(crate) struct NodeKey {
    key_pair: KeyPair,
}

impl NodeKey {
    /// Generates a key using the system RNG.
    pub(crate) fn generate() -> Result<Self, NodeError> {
        let key_pair =
            KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|e| rcgen_error("generate the node key", e))?;
        Ok(Self { key_pair })
    }

    /// Restores a stored key.
    pub(crate) fn restore(pkcs8: &PrivatePkcs8KeyDer<'_>) -> Result<Self, NodeError> {
        let key_pair = KeyPair::from_pkcs8_der_and_sign_algo(pkcs8, &PKCS_ECDSA_P256_SHA256)
            .map_err(|e| rcgen_error("read the node key", e))?;
        Ok(Self { key_pair })
    }

    /// Returns the [`fingerprint`] of every certificate for this key.
    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        sha256(&self.key_pair.subject_public_key_info())
    }

    /// Returns the private key as PKCS #8 DER.
    pub(crate) fn to_pkcs8(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.key_pair.serialize_der())
    }

    /// Creates a DER-encoded CSR, which does not contain the private key.
    pub(crate) fn create_csr(&self) -> Result<Vec<u8>, NodeError> {
        let csr = CertificateParams::default()
            .serialize_request(&self.key_pair)
            .map_err(|e| rcgen_error("create the certificate signing request", e))?;
        Ok(csr.der().to_vec())
    }
}

/// The cluster CA, which signs node certificates. Only voters have its private key.
///
/// The key is Ed25519, whose signatures are deterministic. Signing the same CSR again, even on another voter, produces
/// the same certificate, so a joining node can safely retry after a lost response.
pub(crate) struct CertificateAuthority {
    certificate: CertificateDer<'static>,
    key_pair: KeyPair,
}

impl CertificateAuthority {
    /// Generates the CA of a new cluster.
    pub(crate) fn generate(cluster: ClusterId) -> Result<Self, NodeError> {
        Self::self_signed(ca_params(cluster, 1))
    }

    /// Generates the next CA. Also returns its cross-certificate: the new name and key, signed by this CA.
    pub(crate) fn successor(&self, cluster: ClusterId) -> Result<(Self, CertificateDer<'static>), NodeError> {
        let mut params = ca_params(cluster, ca_generation(&self.certificate).saturating_add(1));
        let next = Self::self_signed(params.clone())?;
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&self.certificate, &self.key_pair)
            .map_err(|e| rcgen_error("read the CA certificate", e))?;
        let cross_certificate = params
            .signed_by(&next.key_pair, &issuer)
            .map_err(|e| rcgen_error("sign the new CA certificate", e))?;
        Ok((next, cross_certificate.der().clone()))
    }

    fn self_signed(params: CertificateParams) -> Result<Self, NodeError> {
        let key_pair = KeyPair::generate_for(&PKCS_ED25519).map_err(|e| rcgen_error("generate the CA key", e))?;
        let certificate = params
            .self_signed(&key_pair)
            .map_err(|e| rcgen_error("create the CA certificate", e))?;
        Ok(Self {
            certificate: certificate.der().clone(),
            key_pair,
        })
    }

    /// Restores the CA from its certificate and stored key.
    pub(crate) fn restore(certificate: CertificateDer<'static>, pkcs8: &[u8]) -> Result<Self, NodeError> {
        let key_pair = KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(pkcs8), &PKCS_ED25519)
            .map_err(|e| rcgen_error("read the CA key", e))?;
        if fingerprint(&certificate) != sha256(&key_pair.subject_public_key_info()) {
            return Err(NodeError::new("the CA key does not match the CA certificate"));
        }
        Ok(Self { certificate, key_pair })
    }

    pub(crate) fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// Returns the private key as PKCS #8 DER.
    pub(crate) fn to_pkcs8(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.key_pair.serialize_der())
    }

    /// Issues a certificate and a new key for a client-facing server. The certificate names hosts and addresses but
    /// never a node, so it cannot authenticate a peer connection.
    pub(crate) fn issue_server(
        &self,
        names: Vec<String>,
    ) -> Result<(CertificateDer<'static>, PrivatePkcs8KeyDer<'static>), NodeError> {
        let key_pair =
            KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|e| rcgen_error("generate the server key", e))?;
        let mut params = params_for_subject("Argosy server".to_owned());
        params.subject_alt_names = CertificateParams::new(names)
            .map_err(|e| rcgen_error("set the names of the server certificate", e))?
            .subject_alt_names;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&self.certificate, &self.key_pair)
            .map_err(|e| rcgen_error("read the CA certificate", e))?;
        let certificate = params
            .signed_by(&key_pair, &issuer)
            .map_err(|e| rcgen_error("sign the server certificate", e))?;
        Ok((
            certificate.der().clone(),
            PrivatePkcs8KeyDer::from(key_pair.serialize_der()),
        ))
    }
}

fn ca_params(cluster: ClusterId, generation: u32) -> CertificateParams {
    let mut params = params_for_subject(format!("Argosy cluster {cluster} CA {generation}"));
    params.serial_number = Some(u64::from(generation).into());
    // The one intermediate certificate is the cross-certificate of the next CA.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    params
}

/// Returns the generation of a cluster CA, which is its serial number: 1 for the first CA, and one more after each
/// rotation. Returns 0 for any other certificate.
pub(crate) fn ca_generation(certificate: &[u8]) -> u32 {
    let parsed = X509Certificate::from_der(certificate).ok();
    let serial = parsed.and_then(|(_, parsed)| u32::try_from(&parsed.serial).ok());
    serial.unwrap_or(0)
}

/// Issues the certificate of `node` from a CSR. Only the public key is used; all other contents of the CSR are ignored.
pub(crate) fn sign_csr(
    ca: &CertificateAuthority,
    cluster: ClusterId,
    node: NodeId,
    csr: &[u8],
) -> Result<CertificateDer<'static>, NodeError> {
    if csr.len() > limits::MAX_CSR_BYTES {
        return Err(NodeError::new(format!(
            "the certificate signing request of {} bytes exceeds the limit of {} bytes",
            csr.len(),
            limits::MAX_CSR_BYTES
        )));
    }

    let csr = CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(csr))
        .map_err(|e| rcgen_error("parse the certificate signing request", e))?;
    let name = dns_name(cluster, node);
    let mut params = params_for_subject(name.clone());
    params.subject_alt_names = CertificateParams::new(vec![name])
        .map_err(|e| rcgen_error("set the name of the node certificate", e))?
        .subject_alt_names;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;

    let issuer = Issuer::from_ca_cert_der(&ca.certificate, &ca.key_pair)
        .map_err(|e| rcgen_error("read the CA certificate", e))?;
    let certificate = params
        .signed_by(&csr.public_key, &issuer)
        .map_err(|e| rcgen_error("sign the node certificate", e))?;
    Ok(certificate.der().clone())
}

/// Returns the cluster and node that a certificate identifies. Does not verify the signature.
pub(crate) fn node_of_certificate(
    certificate: &CertificateDer<'_>,
) -> Result<(ClusterId, NodeId), NodeCertificateError> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(NodeCertificateError::Parse)?;
    let names = parsed
        .subject_alternative_name()
        .map_err(NodeCertificateError::InvalidName)?
        .ok_or(NodeCertificateError::NoName)?;
    match names.value.general_names.as_slice() {
        [GeneralName::DNSName(name)] => {
            parse_dns_name(name).ok_or_else(|| NodeCertificateError::NotNodeName((*name).to_owned()))
        }
        others => Err(NodeCertificateError::NameCount(others.len())),
    }
}

/// Returns the TLS server name of a node.
pub(crate) fn server_name(
    cluster: ClusterId,
    node: NodeId,
) -> Result<rustls_pki_types::ServerName<'static>, rustls_pki_types::InvalidDnsNameError> {
    rustls_pki_types::ServerName::try_from(dns_name(cluster, node))
}

fn dns_name(cluster: ClusterId, node: NodeId) -> String {
    format!("node-{node}.{cluster}.argosy")
}

fn parse_dns_name(name: &str) -> Option<(ClusterId, NodeId)> {
    let (node, cluster) = name.strip_prefix("node-")?.strip_suffix(".argosy")?.split_once('.')?;
    let found = (cluster.parse().ok()?, NodeId(node.parse().ok()?));
    (dns_name(found.0, found.1) == name).then_some(found)
}

fn params_for_subject(name: String) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = rcgen::date_time_ymd(VALID_YEARS.0, 1, 1);
    params.not_after = rcgen::date_time_ymd(VALID_YEARS.1, 1, 1);
    params
}

fn rcgen_error(action: &str, error: rcgen::Error) -> NodeError {
    NodeError::new(format!("failed to {action}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId([7; 16]);

    #[test]
    fn certificate_identifies_cluster_and_node() {
        let ca = CertificateAuthority::generate(CLUSTER).unwrap();
        let csr = NodeKey::generate().unwrap().create_csr().unwrap();
        let certificate = sign_csr(&ca, CLUSTER, NodeId(42), &csr).unwrap();
        assert_eq!(node_of_certificate(&certificate).unwrap(), (CLUSTER, NodeId(42)));
    }

    #[test]
    fn certificates_are_valid_from_unix_epoch() {
        let ca = CertificateAuthority::generate(CLUSTER).unwrap();
        let csr = NodeKey::generate().unwrap().create_csr().unwrap();
        let node = sign_csr(&ca, CLUSTER, NodeId(1), &csr).unwrap();
        for certificate in [&node, ca.certificate()] {
            let (_, parsed) = X509Certificate::from_der(certificate).unwrap();
            assert_eq!(parsed.validity().not_before.timestamp(), 0);
        }
    }

    #[test]
    fn restored_ca_can_sign() {
        let original = CertificateAuthority::generate(CLUSTER).unwrap();
        let restored = CertificateAuthority::restore(original.certificate().clone(), &original.to_pkcs8()).unwrap();
        let csr = NodeKey::generate().unwrap().create_csr().unwrap();
        assert!(sign_csr(&restored, CLUSTER, NodeId(1), &csr).is_ok());
    }

    #[test]
    fn rotation_raises_generation_and_keeps_node_fingerprint() {
        let first = CertificateAuthority::generate(CLUSTER).unwrap();
        let (second, _) = first.successor(CLUSTER).unwrap();
        let key = NodeKey::generate().unwrap();
        for (ca, generation) in [(&first, 1), (&second, 2)] {
            assert_eq!(ca_generation(ca.certificate()), generation);
            let certificate = sign_csr(ca, CLUSTER, NodeId(1), &key.create_csr().unwrap()).unwrap();
            assert_eq!(fingerprint(&certificate), key.fingerprint());
        }
        assert!(CertificateAuthority::restore(second.certificate().clone(), &first.to_pkcs8()).is_err());
    }

    #[test]
    fn signing_is_deterministic() {
        let original = CertificateAuthority::generate(CLUSTER).unwrap();
        let other = CertificateAuthority::restore(original.certificate().clone(), &original.to_pkcs8()).unwrap();
        let csr = NodeKey::generate().unwrap().create_csr().unwrap();
        let first = sign_csr(&original, CLUSTER, NodeId(1), &csr).unwrap();
        assert_eq!(sign_csr(&other, CLUSTER, NodeId(1), &csr).unwrap(), first);
    }

    #[test]
    fn rejects_corrupt_or_oversized_csr() {
        let ca = CertificateAuthority::generate(CLUSTER).unwrap();
        let mut csr = NodeKey::generate().unwrap().create_csr().unwrap();
        let last = csr.len() - 1;
        csr[last] ^= 1;
        assert!(sign_csr(&ca, CLUSTER, NodeId(1), &csr).is_err());
        assert!(sign_csr(&ca, CLUSTER, NodeId(1), &vec![0; limits::MAX_CSR_BYTES + 1]).is_err());
    }

    #[test]
    fn accepts_only_canonical_node_names() {
        let check = |name: String, expected: Option<(ClusterId, NodeId)>| {
            assert_eq!(parse_dns_name(&name), expected, "{name}");
        };
        check(format!("node-1.{CLUSTER}.argosy"), Some((CLUSTER, NodeId(1))));
        check(format!("node-01.{CLUSTER}.argosy"), None);
        check(format!("node-+1.{CLUSTER}.argosy"), None);
        check(format!("node-1.{CLUSTER}"), None);
        check(format!("node-1.{CLUSTER}.argosy.example"), None);
        check("node-1.abc.argosy".into(), None);
    }
}
