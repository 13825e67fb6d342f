use argosy_model::catalog::{Authority, CertificateKey, ClientCertificates, IssuedCertificate, Object, TlsVersion};
use argosy_model::clock::UnixMillis;
use argosy_model::x509;
use argosy_model::x509::testing::{anchor, crl_revoking, issue, issuer};
use rcgen::{CertificateParams, KeyPair, SerialNumber};
use rustls::client::{Resumption, Tls12Resumption};
use rustls::{ClientConfig, HandshakeKind, RootCertStore};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use zeroize::Zeroizing;

use super::*;

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn object<T>(text: &str, revision: u64, spec: T) -> Arc<Object<T>> {
    Arc::new(Object {
        name: name(text),
        spec,
        revision,
        id: Default::default(),
        changed_by: String::new(),
        changed_at: UnixMillis(0),
    })
}

/// Returns a self-signed certificate. Its key is stored in plain text, because unsealing is a no-op in these tests.
fn certificate(names: &[&str]) -> Certificate {
    let key = KeyPair::generate().unwrap();
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let signed = CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
    Certificate {
        issued: Some(IssuedCertificate {
            chain: vec![x509::Certificate::parse(signed.der()).unwrap()],
            key: CertificateKey {
                public: Vec::new(),
                private: Secret::new(key.serialize_pem().into_bytes()),
            },
        }),
        ..Certificate::default()
    }
}

fn der(certificate: &Certificate) -> Vec<u8> {
    certificate.issued.as_ref().unwrap().chain[0].der().to_vec()
}

fn new_cache() -> TlsConfigCache {
    let unseal: UnsealFn = Arc::new(|_, sealed| Box::pin(async move { Ok(Zeroizing::new(sealed)) }));
    let secret: SharedSecret = Arc::new(|context| Some(Zeroizing::new(argosy_util::crypto::sha256(context))));
    TlsConfigCache::new(unseal, secret, Clock::system())
}

fn view(tls: TlsSettings, certificates: &[(&str, u64, &Certificate)]) -> View {
    let mut view = View::default();
    let mut service = Service::ftp(ServiceKind::FtpsImplicit, 990);
    service.tls = tls;
    view.services.insert(name("ftps"), object("ftps", 1, service));
    for (text, revision, certificate) in certificates {
        let object = object(text, *revision, (*certificate).clone());
        view.certificates.insert(name(text), object);
    }
    view
}

fn settings(certificates: &[&str]) -> TlsSettings {
    TlsSettings {
        certificates: certificates.iter().map(|text| name(text).into()).collect(),
        ..TlsSettings::default()
    }
}

/// Connects `client` to a server that uses `source`. Returns the server's certificate and whether the session was
/// resumed.
async fn connect(client: &Arc<ClientConfig>, server_name: &str, source: &TlsSource) -> Result<(Vec<u8>, bool), String> {
    let (client_io, server_io) = tokio::io::duplex(64 * 1024);
    let acceptor = tokio_rustls::TlsAcceptor::from(source().map_err(|error| error.to_string())?);
    let server = tokio::spawn(async move {
        let mut stream = acceptor.accept(server_io).await?;
        stream.write_all(b"!").await?;
        stream.shutdown().await
    });
    let connector = tokio_rustls::TlsConnector::from(client.clone());
    let name = ServerName::try_from(server_name.to_owned()).unwrap();
    let to_message = |error: std::io::Error| error.to_string();
    let mut stream = connector.connect(name, client_io).await.map_err(to_message)?;
    let mut byte = [0];
    stream.read_exact(&mut byte).await.map_err(to_message)?;
    let connection = stream.get_ref().1;
    let presented = connection.peer_certificates().unwrap()[0].to_vec();
    let resumed = connection.handshake_kind() == Some(HandshakeKind::Resumed);
    // Read to the end, because session tickets arrive after the handshake.
    let _ = stream.read_to_end(&mut Vec::new()).await;
    server.await.unwrap().map_err(to_message)?;
    Ok((presented, resumed))
}

fn client(trusted: &[Vec<u8>], client_cert: Option<(&CertificateDer<'static>, &KeyPair)>) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for der in trusted {
        roots.add(der.clone().into()).unwrap();
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    Arc::new(match client_cert {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
            builder.with_client_auth_cert(vec![certificate.clone()], key).unwrap()
        }
    })
}

#[tokio::test]
async fn presents_newest_certificate_and_rebuilds_only_on_change() {
    let first = certificate(&["a.example"]);
    let second = certificate(&["a.example"]);
    let other = certificate(&["b.example"]);
    let client = client(&[der(&first), der(&second), der(&other)], None);
    let mut node = new_cache();
    let source = node.source(&name("ftps"));
    assert!(source().unwrap_err().to_string().contains("no certificate"));
    let tls = settings(&["a", "b"]);
    let before = view(tls.clone(), &[("a", 1, &first), ("b", 1, &other)]);
    assert_eq!(node.pass(&before).await, BTreeMap::new());
    let config = source().unwrap();
    node.pass(&before).await;
    assert!(
        Arc::ptr_eq(&config, &source().unwrap()),
        "an unchanged configuration was rebuilt"
    );
    assert_eq!(
        connect(&client, "a.example", &source).await.unwrap(),
        (der(&first), false)
    );
    assert_eq!(connect(&client, "b.example", &source).await.unwrap().0, der(&other));

    let after = view(tls, &[("a", 2, &second), ("b", 1, &other)]);
    assert_eq!(node.pass(&after).await, BTreeMap::new());
    let presented = connect(&without_cached_sessions(&client), "a.example", &source)
        .await
        .unwrap();
    assert_eq!(presented, (der(&second), false));

    let without_certificates = view(settings(&[]), &[]);
    assert!(node.pass(&without_certificates).await["service/ftps"].contains("certificate"));
    assert!(source().is_err(), "a removed certificate is still presented");
}

/// Returns a copy of `client` with an empty session cache.
fn without_cached_sessions(client: &Arc<ClientConfig>) -> Arc<ClientConfig> {
    let mut fresh = ClientConfig::clone(client);
    fresh.resumption = Resumption::in_memory_sessions(8);
    Arc::new(fresh)
}

/// A service that requires client certificates from a CA, and a client whose certificate has serial number 7.
struct MutualTlsFixture {
    issuer: x509::testing::Issuer,
    server_cert: Certificate,
    client_cert: x509::testing::CertificateWithKey,
}

impl MutualTlsFixture {
    fn new() -> Self {
        let issuer = issuer("Partners");
        let client_cert = issue(&issuer, "alice", |params| {
            params.serial_number = Some(SerialNumber::from(7));
            params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
        });
        Self {
            issuer,
            server_cert: certificate(&["a.example"]),
            client_cert,
        }
    }

    fn client(&self) -> Arc<ClientConfig> {
        let client_cert = self.client_cert.certificate.der().to_vec().into();
        client(&[der(&self.server_cert)], Some((&client_cert, &self.client_cert.key)))
    }

    /// Returns a view that allows TLS up to `version`, with a CRL that has the number `revision` and lists the serial
    /// numbers `revoked`.
    fn view(&self, version: TlsVersion, revision: u64, revoked: &[u64]) -> View {
        let tls = TlsSettings {
            max_version: version,
            client_certificates: ClientCertificates::Required,
            authorities: vec![name("partners").into()],
            ..settings(&["a"])
        };
        let mut view = view(tls, &[("a", 1, &self.server_cert)]);
        let crls = vec![crl_revoking(&self.issuer, revision, revoked)];
        let authority = Authority::tls_client(vec![anchor(&self.issuer)], crls);
        view.authorities
            .insert(name("partners"), object("partners", revision, authority));
        view
    }
}

/// Reconciles every node with `view` and asserts that nothing failed.
async fn pass(nodes: &mut [TlsConfigCache], view: &View) {
    for node in nodes {
        assert_eq!(node.pass(view).await, BTreeMap::new());
    }
}

#[tokio::test]
async fn ticket_resumes_on_other_node_until_trust_changes() {
    let fixture = MutualTlsFixture::new();
    let client = fixture.client();
    let mut nodes = [new_cache(), new_cache()];
    let sources = nodes.each_ref().map(|node| node.source(&name("ftps")));
    pass(&mut nodes, &fixture.view(TlsVersion::V13, 1, &[])).await;
    assert!(!connect(&client, "a.example", &sources[0]).await.unwrap().1);
    for source in &sources {
        assert!(
            connect(&client, "a.example", source).await.unwrap().1,
            "the session was not resumed"
        );
    }
    // A new CRL that does not revoke this client still forces one full handshake.
    pass(&mut nodes, &fixture.view(TlsVersion::V13, 2, &[8])).await;
    assert!(
        !connect(&client, "a.example", &sources[1]).await.unwrap().1,
        "the session was resumed after the CRL changed"
    );
    assert!(connect(&client, "a.example", &sources[0]).await.unwrap().1);
    pass(&mut nodes, &fixture.view(TlsVersion::V13, 3, &[7, 8])).await;
    for source in &sources {
        let result = connect(&client, "a.example", source).await;
        assert!(result.is_err(), "a revoked certificate was accepted: {result:?}");
    }
}

/// Without tickets, sessions are stored in the node's own cache, which a new configuration inherits.
#[tokio::test]
async fn session_id_resumes_until_trust_changes() {
    let fixture = MutualTlsFixture::new();
    let mut client = ClientConfig::clone(&fixture.client());
    client.resumption = Resumption::in_memory_sessions(8).tls12_resumption(Tls12Resumption::SessionIdOnly);
    let client = Arc::new(client);
    let mut nodes = [new_cache()];
    let source = nodes[0].source(&name("ftps"));
    let mut view = fixture.view(TlsVersion::V12, 1, &[]);
    pass(&mut nodes, &view).await;
    assert!(!connect(&client, "a.example", &source).await.unwrap().1);
    assert!(
        connect(&client, "a.example", &source).await.unwrap().1,
        "the session was not resumed"
    );
    // A new configuration with the same CAs and CRLs.
    view.certificates
        .insert(name("a"), object("a", 2, fixture.server_cert.clone()));
    let config = source().unwrap();
    pass(&mut nodes, &view).await;
    assert!(
        !Arc::ptr_eq(&config, &source().unwrap()),
        "the configuration was not rebuilt"
    );
    assert!(
        connect(&client, "a.example", &source).await.unwrap().1,
        "the session was not resumed with the new configuration"
    );
    pass(&mut nodes, &fixture.view(TlsVersion::V12, 2, &[8])).await;
    assert!(
        !connect(&client, "a.example", &source).await.unwrap().1,
        "the session was resumed after the CRL changed"
    );
    assert!(connect(&client, "a.example", &source).await.unwrap().1);
    pass(&mut nodes, &fixture.view(TlsVersion::V12, 3, &[7, 8])).await;
    let result = connect(&client, "a.example", &source).await;
    assert!(result.is_err(), "a revoked certificate was accepted: {result:?}");
}

#[tokio::test]
async fn ftp_port_rejects_http_alpn() {
    let server_cert = certificate(&["a.example"]);
    let mut nodes = [new_cache()];
    let source = nodes[0].source(&name("ftps"));
    pass(&mut nodes, &view(settings(&["a"]), &[("a", 1, &server_cert)])).await;
    for (offered, is_accepted) in [
        (&[][..], true),
        (&["x-filezilla-ftp", "ftp"], true),
        (&["ftp-data"], true),
        (&["h2", "http/1.1"], false),
        (&["http/1.1"], false),
    ] {
        let mut client = ClientConfig::clone(&client(&[der(&server_cert)], None));
        client.alpn_protocols = offered.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        let result = connect(&Arc::new(client), "a.example", &source).await;
        assert_eq!(result.is_ok(), is_accepted, "{offered:?}: {result:?}");
    }
}
