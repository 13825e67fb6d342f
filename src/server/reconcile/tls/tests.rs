use argosy_model::catalog::{Authority, CertificateKey, ClientCertificates, Issued, Object, TlsVersion};
use argosy_model::clock::UnixMillis;
use argosy_model::x509;
use argosy_model::x509::testing::{anchor, issued, issuer, revoking};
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
        changed_by: String::new(),
        changed_at: UnixMillis(0),
    })
}

/// What is sealed here is what it is.
fn certificate(names: &[&str]) -> Certificate {
    let key = KeyPair::generate().unwrap();
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let made = CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
    Certificate {
        issued: Some(Issued {
            chain: vec![x509::Certificate::read(made.der()).unwrap()],
            key: CertificateKey {
                public: Vec::new(),
                private: Secret::new(key.serialize_pem().into_bytes()),
            },
        }),
        requested: None,
        created_at: UnixMillis(0),
    }
}

fn der(certificate: &Certificate) -> Vec<u8> {
    certificate.issued.as_ref().unwrap().chain[0].der().to_vec()
}

fn handshakes() -> Handshakes {
    let unseal: Unseal = Arc::new(|_, sealed| Box::pin(async move { Ok(Zeroizing::new(sealed)) }));
    let secret: SharedSecret = Arc::new(|context| Some(Zeroizing::new(x509::sha256(context))));
    Handshakes::new(unseal, secret, Clock::system())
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

/// Connects a client with a service's configuration; gives the certificate that was shown, and whether it resumed.
async fn visit(client: &Arc<ClientConfig>, asked: &str, source: &TlsSource) -> Result<(Vec<u8>, bool), String> {
    let (here, there) = tokio::io::duplex(64 * 1024);
    let acceptor = tokio_rustls::TlsAcceptor::from(source().map_err(|error| error.to_string())?);
    let serving = tokio::spawn(async move {
        let mut stream = acceptor.accept(there).await?;
        stream.write_all(b"!").await?;
        stream.shutdown().await
    });
    let connector = tokio_rustls::TlsConnector::from(client.clone());
    let name = ServerName::try_from(asked.to_owned()).unwrap();
    let told = |error: std::io::Error| error.to_string();
    let mut stream = connector.connect(name, here).await.map_err(told)?;
    let mut byte = [0];
    stream.read_exact(&mut byte).await.map_err(told)?;
    let connection = stream.get_ref().1;
    let shown = connection.peer_certificates().unwrap()[0].to_vec();
    let resumed = connection.handshake_kind() == Some(HandshakeKind::Resumed);
    // To its end: tickets come behind the handshake.
    let _ = stream.read_to_end(&mut Vec::new()).await;
    serving.await.unwrap().map_err(told)?;
    Ok((shown, resumed))
}

fn client(trusted: &[Vec<u8>], own: Option<(&CertificateDer<'static>, &KeyPair)>) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for der in trusted {
        roots.add(der.clone().into()).unwrap();
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    Arc::new(match own {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
            builder.with_client_auth_cert(vec![certificate.clone()], key).unwrap()
        }
    })
}

#[tokio::test]
async fn the_next_handshake_shows_the_newest_certificate_and_what_did_not_change_is_not_built_again() {
    let (first, second, other) = (
        certificate(&["a.example"]),
        certificate(&["a.example"]),
        certificate(&["b.example"]),
    );
    let client = client(&[der(&first), der(&second), der(&other)], None);
    let mut node = handshakes();
    let source = node.source(&name("ftps"));
    assert!(source().unwrap_err().to_string().contains("no certificate"));
    let tls = settings(&["a", "b"]);
    let before = view(tls.clone(), &[("a", 1, &first), ("b", 1, &other)]);
    assert_eq!(node.pass(&before).await, BTreeMap::new());
    let config = source().unwrap();
    node.pass(&before).await;
    assert!(Arc::ptr_eq(&config, &source().unwrap()), "built again for nothing");
    assert_eq!(
        visit(&client, "a.example", &source).await.unwrap(),
        (der(&first), false)
    );
    assert_eq!(visit(&client, "b.example", &source).await.unwrap().0, der(&other));

    let after = view(tls, &[("a", 2, &second), ("b", 1, &other)]);
    assert_eq!(node.pass(&after).await, BTreeMap::new());
    let shown = visit(&client_like(&client), "a.example", &source).await.unwrap();
    assert_eq!(shown, (der(&second), false));

    let none = view(settings(&[]), &[]);
    assert!(node.pass(&none).await["service/ftps"].contains("certificate"));
    assert!(source().is_err(), "what is not named any more is still shown");
}

/// The same trust without what was learnt.
fn client_like(client: &Arc<ClientConfig>) -> Arc<ClientConfig> {
    let mut fresh = ClientConfig::clone(client);
    fresh.resumption = Resumption::in_memory_sessions(8);
    Arc::new(fresh)
}

/// A service that asks for certificates of an authority, and one who has such a certificate, with the serial number 7.
struct Partners {
    issuer: x509::testing::Issuer,
    shown: Certificate,
    own: x509::testing::Made,
}

impl Partners {
    fn new() -> Self {
        let issuer = issuer("Partners");
        let own = issued(&issuer, "alice", |params| {
            params.serial_number = Some(SerialNumber::from(7));
            params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
        });
        Self {
            issuer,
            shown: certificate(&["a.example"]),
            own,
        }
    }

    fn client(&self) -> Arc<ClientConfig> {
        let own = self.own.certificate.der().to_vec().into();
        client(&[der(&self.shown)], Some((&own, &self.own.key)))
    }

    /// With TLS up to `version`; the revocation list has the number `revision` and these serial numbers.
    fn view(&self, version: TlsVersion, revision: u64, revoked: &[u64]) -> View {
        let tls = TlsSettings {
            max_version: version,
            client_certificates: ClientCertificates::Required,
            authorities: vec![name("partners").into()],
            ..settings(&["a"])
        };
        let mut view = view(tls, &[("a", 1, &self.shown)]);
        let lists = vec![revoking(&self.issuer, revision, revoked)];
        let authority = Authority::tls_client(vec![anchor(&self.issuer)], lists);
        view.authorities
            .insert(name("partners"), object("partners", revision, authority));
        view
    }
}

/// All of them have seen the view, and nothing failed.
async fn pass(nodes: &mut [Handshakes], view: &View) {
    for node in nodes {
        assert_eq!(node.pass(view).await, BTreeMap::new());
    }
}

#[tokio::test]
async fn a_session_resumes_on_another_node_until_anything_of_the_trust_changes() {
    let partners = Partners::new();
    let client = partners.client();
    let mut nodes = [handshakes(), handshakes()];
    let sources = nodes.each_ref().map(|node| node.source(&name("ftps")));
    pass(&mut nodes, &partners.view(TlsVersion::V13, 1, &[])).await;
    assert!(!visit(&client, "a.example", &sources[0]).await.unwrap().1);
    for source in &sources {
        assert!(
            visit(&client, "a.example", source).await.unwrap().1,
            "it did not resume"
        );
    }
    // Another list that revokes nothing of his: he has to show his certificate again, once.
    pass(&mut nodes, &partners.view(TlsVersion::V13, 2, &[8])).await;
    assert!(
        !visit(&client, "a.example", &sources[1]).await.unwrap().1,
        "resumed from a former trust"
    );
    assert!(visit(&client, "a.example", &sources[0]).await.unwrap().1);
    pass(&mut nodes, &partners.view(TlsVersion::V13, 3, &[7, 8])).await;
    for source in &sources {
        let refused = visit(&client, "a.example", source).await;
        assert!(refused.is_err(), "a revoked certificate lets in: {refused:?}");
    }
}

/// Such sessions lie in the node's own store, which a new configuration takes over: tickets have no part in it.
#[tokio::test]
async fn a_session_without_tickets_resumes_until_anything_of_the_trust_changes() {
    let partners = Partners::new();
    let mut client = ClientConfig::clone(&partners.client());
    client.resumption = Resumption::in_memory_sessions(8).tls12_resumption(Tls12Resumption::SessionIdOnly);
    let client = Arc::new(client);
    let mut nodes = [handshakes()];
    let source = nodes[0].source(&name("ftps"));
    let mut view = partners.view(TlsVersion::V12, 1, &[]);
    pass(&mut nodes, &view).await;
    assert!(!visit(&client, "a.example", &source).await.unwrap().1);
    assert!(
        visit(&client, "a.example", &source).await.unwrap().1,
        "it did not resume"
    );
    // A new configuration that trusts the same.
    view.certificates
        .insert(name("a"), object("a", 2, partners.shown.clone()));
    let config = source().unwrap();
    pass(&mut nodes, &view).await;
    assert!(!Arc::ptr_eq(&config, &source().unwrap()), "nothing was built");
    assert!(
        visit(&client, "a.example", &source).await.unwrap().1,
        "it did not resume with the next configuration"
    );
    pass(&mut nodes, &partners.view(TlsVersion::V12, 2, &[8])).await;
    assert!(
        !visit(&client, "a.example", &source).await.unwrap().1,
        "resumed from a former trust"
    );
    assert!(visit(&client, "a.example", &source).await.unwrap().1);
    pass(&mut nodes, &partners.view(TlsVersion::V12, 3, &[7, 8])).await;
    let refused = visit(&client, "a.example", &source).await;
    assert!(refused.is_err(), "a revoked certificate lets in: {refused:?}");
}

#[tokio::test]
async fn a_browser_that_is_led_to_a_port_of_ftp_gets_no_handshake() {
    let shown = certificate(&["a.example"]);
    let mut nodes = [handshakes()];
    let source = nodes[0].source(&name("ftps"));
    pass(&mut nodes, &view(settings(&["a"]), &[("a", 1, &shown)])).await;
    for (offered, is_taken) in [
        (&[][..], true),
        (&["x-filezilla-ftp", "ftp"], true),
        (&["ftp-data"], true),
        (&["h2", "http/1.1"], false),
        (&["http/1.1"], false),
    ] {
        let mut client = ClientConfig::clone(&client(&[der(&shown)], None));
        client.alpn_protocols = offered.iter().map(|one| one.as_bytes().to_vec()).collect();
        let visited = visit(&Arc::new(client), "a.example", &source).await;
        assert_eq!(visited.is_ok(), is_taken, "{offered:?}: {visited:?}");
    }
}
