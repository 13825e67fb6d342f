//! A TLS client that reports the server's certificate and session resumption, and a test CA that issues and revokes
//! client certificates.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa, KeyIdMethod,
    KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, HandshakeKind, SignatureScheme};

use super::limits;

/// Server name (SNI) that the test client sends.
pub const SERVER_NAME: &str = "files.example.org";

/// Client for services with implicit TLS. Caches sessions, so that later connections can resume them.
pub struct TlsClient {
    config: Arc<ClientConfig>,
    /// Bytes to send after the handshake. Empty if the server speaks first.
    request: &'static [u8],
}

/// A TLS stream. The handshake happens on the first read or write.
pub type TlsStream = rustls::StreamOwned<rustls::ClientConnection, TcpStream>;

/// Result of one probe connection.
#[derive(Debug)]
pub struct TlsProbe {
    /// SHA-256 fingerprint of the server's certificate, in hexadecimal.
    pub fingerprint: String,
    /// Whether an earlier session was resumed.
    pub resumed: bool,
    /// First line that the server sent.
    pub greeting: String,
}

impl TlsClient {
    /// Creates a client without a client certificate.
    pub fn new() -> Self {
        Self::from_config(config().with_no_client_auth())
    }

    /// Creates a client that presents `authenticate_client_certificate`.
    pub fn with_certificate(client_certificate: &ClientCertificate) -> Self {
        let chain = vec![client_certificate.certificate.clone()];
        let key = PrivatePkcs8KeyDer::from(client_certificate.key.serialize_der()).into();
        Self::from_config(config().with_client_auth_cert(chain, key).unwrap())
    }

    fn from_config(config: ClientConfig) -> Self {
        Self {
            config: Arc::new(config),
            request: b"",
        }
    }

    /// Adapts the client to a service of `kind`. For HTTPS, the client must send a request first.
    pub fn for_service(mut self, kind: &str) -> Self {
        if kind == "https" {
            self.request = b"GET /sign-in HTTP/1.1\r\nHost: files.example.org\r\n\r\n";
        }
        self
    }

    /// Wraps `socket` in TLS, for tests that keep the connection open.
    pub fn wrap(&self, socket: TcpStream) -> TlsStream {
        let name = ServerName::try_from(SERVER_NAME).unwrap();
        let connection = rustls::ClientConnection::new(self.config.clone(), name).unwrap();
        socket.set_read_timeout(Some(limits::LINE)).unwrap();
        rustls::StreamOwned::new(connection, socket)
    }

    /// Connects, completes the handshake and reads the server's first line.
    ///
    /// # Errors
    /// Returns the reason if the connection fails or closes before that.
    pub fn probe(&self, address: SocketAddr) -> Result<TlsProbe, String> {
        let describe = |error: std::io::Error| error.to_string();
        let mut stream = self.wrap(TcpStream::connect_timeout(&address, limits::LINE).map_err(describe)?);
        stream.write_all(self.request).map_err(describe)?;
        let mut greeting = Vec::new();
        while !greeting.ends_with(b"\n") {
            let mut byte = [0];
            if stream.read(&mut byte).map_err(describe)? == 0 {
                return Err("the connection was closed".to_owned());
            }
            greeting.push(byte[0]);
        }
        let certificate = stream.conn.peer_certificates().and_then(<[_]>::first);
        let probe = TlsProbe {
            fingerprint: hex::encode(argosy_util::crypto::sha256(
                certificate.ok_or("the server presented no certificate")?,
            )),
            resumed: stream.conn.handshake_kind() == Some(HandshakeKind::Resumed),
            greeting: String::from_utf8_lossy(&greeting).trim().to_owned(),
        };
        stream.conn.send_close_notify();
        let _ = stream.flush();
        Ok(probe)
    }
}

fn config() -> rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate))
}

/// Accepts any server certificate. The tests check its fingerprint themselves.
#[derive(Debug)]
struct AcceptAnyCertificate;

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        rustls::crypto::aws_lc_rs::default_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// A client certificate and its private key.
pub struct ClientCertificate {
    /// DER-encoded certificate.
    pub certificate: CertificateDer<'static>,
    /// Private key.
    pub key: KeyPair,
    serial: SerialNumber,
}

impl ClientCertificate {
    /// Returns the SHA-256 fingerprint of the certificate, in hexadecimal.
    pub fn fingerprint(&self) -> String {
        hex::encode(argosy_util::crypto::sha256(&self.certificate))
    }
}

/// A certificate authority that issues client certificates.
pub struct TestCa(CertifiedIssuer<'static, KeyPair>);

impl TestCa {
    /// Generates a self-signed CA with the common name `name`.
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Returns the CA certificate in PEM format.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a client certificate with the common name `name`.
    pub fn issue(&self, name: &str, serial: u64) -> ClientCertificate {
        let key = KeyPair::generate().unwrap();
        let serial = SerialNumber::from(serial);
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(serial.clone());
        params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        ClientCertificate {
            certificate: params.signed_by(&key, &self.0).unwrap().der().clone(),
            key,
            serial,
        }
    }

    /// Issues a certificate for the DNS name or IP address `host`, as `server.crt` and `server.key` in `folder`.
    pub fn write_server_certificate(&self, host: &str, folder: &std::path::Path) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        // Python verifies strictly, and refuses a certificate without it.
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, &self.0).unwrap();
        std::fs::write(folder.join("server.crt"), certificate.pem()).unwrap();
        std::fs::write(folder.join("server.key"), key.serialize_pem()).unwrap();
    }

    /// Returns a PEM-encoded CRL with the CRL number `number` that lists `revoked`.
    pub fn crl(&self, number: u64, revoked: &[&ClientCertificate]) -> String {
        let to_entry = |certificate: &&ClientCertificate| RevokedCertParams {
            serial_number: certificate.serial.clone(),
            revocation_time: date_time_ymd(2026, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2026, 1, 1),
            next_update: date_time_ymd(4000, 1, 1),
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(to_entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.0).unwrap().pem().unwrap()
    }
}
