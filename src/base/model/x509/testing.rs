//! Generates CAs, certificates and CRLs for tests. Keys are random and timestamps are fixed.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DistinguishedName, DnType,
    IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
};

use super::{Certificate, RevocationList};

/// A certificate authority.
pub type Issuer = CertifiedIssuer<'static, KeyPair>;

/// A certificate with its key.
pub struct CertificateWithKey {
    /// The parsed certificate.
    pub certificate: Certificate,
    /// The certificate's key pair.
    pub key: KeyPair,
}

fn ca_params(name: &str) -> CertificateParams {
    let mut params = params(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Returns the parameters of a certificate for `CN=name` with serial number 1, valid from 2020 to 2090.
pub fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(SerialNumber::from(1));
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2090, 1, 1);
    params
}

/// Creates a self-signed root CA.
pub fn issuer(name: &str) -> Issuer {
    CertifiedIssuer::self_signed(ca_params(name), KeyPair::generate().unwrap()).unwrap()
}

/// Creates an intermediate CA that `parent` signs.
pub fn intermediate_issuer(parent: &Issuer, name: &str) -> Issuer {
    CertifiedIssuer::signed_by(ca_params(name), KeyPair::generate().unwrap(), parent).unwrap()
}

/// Has `parent` sign another certificate for the key of `issuer`, with the subject `CN=name`. It expires on 1 January
/// of `expiry_year`.
pub fn cross_sign(issuer: &Issuer, name: &str, parent: &Issuer, expiry_year: i32) -> Certificate {
    let mut params = ca_params(name);
    params.not_after = date_time_ymd(expiry_year, 1, 1);
    Certificate::parse(params.signed_by(issuer.key(), parent).unwrap().der()).unwrap()
}

/// Returns the CA's own certificate.
pub fn anchor(issuer: &Issuer) -> Certificate {
    Certificate::parse(issuer.der()).unwrap()
}

/// Issues a certificate for `CN=name`. `customize` can change its parameters before it is signed.
pub fn issue(issuer: &Issuer, name: &str, customize: impl FnOnce(&mut CertificateParams)) -> CertificateWithKey {
    let mut params = params(name);
    customize(&mut params);
    let key = KeyPair::generate().unwrap();
    let signed = params.signed_by(&key, issuer).unwrap();
    CertificateWithKey {
        certificate: Certificate::parse(signed.der()).unwrap(),
        key,
    }
}

/// Creates a CRL with this number that revokes `serials`. It is issued in 2024, and its next update is in 2090.
pub fn crl_revoking(issuer: &Issuer, number: u64, serials: &[u64]) -> RevocationList {
    crl_revoking_until(issuer, number, serials, 2090)
}

/// Like [`crl_revoking`], but with the next update on 1 January of `next_update_year`.
pub fn crl_revoking_until(issuer: &Issuer, number: u64, serials: &[u64], next_update_year: i32) -> RevocationList {
    let revoked = |serial: &u64| RevokedCertParams {
        serial_number: SerialNumber::from(*serial),
        revocation_time: date_time_ymd(2024, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2024, 1, 1),
        next_update: date_time_ymd(next_update_year, 1, 1),
        crl_number: number.into(),
        issuing_distribution_point: None,
        revoked_certs: serials.iter().map(revoked).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    RevocationList::parse(params.signed_by(issuer).unwrap().der()).unwrap()
}
