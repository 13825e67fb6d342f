//! Tests of login with client certificates, including expiry and revocation.

use std::time::{Duration, Instant};

use argosy_model::catalog::{
    Account, Authority, CertificateRule, ClientCertificates, DataPeer, RequiredAuth, ServiceKind, TlsVersion,
};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_model::x509::RevocationList;
use argosy_model::x509::testing::{self, Issuer, anchor, crl_revoking};
use argosy_net::limits::LINGER_TIMEOUT;
use argosy_session::CloseReason;
use rcgen::{SerialNumber, date_time_ymd};
use rustls::AlertDescription;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;

use super::client::{AsyncStream, Client};
use super::fixture::Fixture;

fn issuer() -> Issuer {
    testing::issuer("Partners")
}

/// Issues a certificate for `name` that expires in `expiry_year`, and returns its chain and private key.
fn issue_certificate(
    issuer: &Issuer,
    name: &str,
    serial: u64,
    expiry_year: i32,
) -> (Vec<CertificateDer<'static>>, Vec<u8>) {
    let issued = testing::issue(issuer, name, |params| {
        params.serial_number = Some(SerialNumber::from(serial));
        params.not_after = date_time_ymd(expiry_year, 1, 1);
    });
    (
        vec![issued.certificate.der().to_vec().into()],
        issued.key.serialize_der(),
    )
}

/// Creates a fixture whose service requests client certificates from `issuer`.
fn client_auth_fixture(issuer: &Issuer, mode: ClientCertificates, version: TlsVersion) -> Fixture {
    let fixture = Fixture::new(ServiceKind::Ftps, |service| {
        service.tls.client_certificates = mode;
        service.tls.max_version = version;
        service.tls.authorities = vec![Name::parse("partners").unwrap().into()];
    });
    fixture.update_account(|account| account.certificates = vec![CertificateRule::Subject("CN=alice".to_owned())]);
    trust(&fixture, issuer, Vec::new());
    fixture
}

fn trust(fixture: &Fixture, issuer: &Issuer, crls: Vec<RevocationList>) {
    fixture.put_authority("partners", Authority::tls_client(vec![anchor(issuer)], crls));
    fixture.reload_tls();
}

async fn connect_tls(fixture: &Fixture, connector: &TlsConnector) -> Client {
    let mut client = fixture.client().await;
    client.connector = connector.clone();
    client.auth_tls().await;
    client
}

/// Connects and waits for the first reply over TLS. Returns the TLS alert if the server rejects the client.
async fn try_connect(fixture: &Fixture, connector: &TlsConnector) -> Result<(), AlertDescription> {
    for _ in 0..20 {
        let started = Instant::now();
        match connect_once(fixture, connector).await {
            Ok(result) => return result,
            // The server keeps a rejected connection open only briefly. On a busy machine the client may miss the
            // alert, so retry.
            Err(error) => assert!(
                started.elapsed() >= LINGER_TIMEOUT,
                "the connection failed without a TLS alert: {error}"
            ),
        }
    }
    panic!("every attempt took longer than {LINGER_TIMEOUT:?}");
}

/// Makes one attempt. After its part of the handshake, the client writes twice before it reads anything.
async fn connect_once(fixture: &Fixture, connector: &TlsConnector) -> std::io::Result<Result<(), AlertDescription>> {
    let is_implicit = fixture.view().services.get("ftp").unwrap().spec.kind == ServiceKind::FtpsImplicit;
    let stream: Box<dyn AsyncStream> = if is_implicit {
        Box::new(fixture.connect().await)
    } else {
        let mut client = fixture.client().await;
        assert_eq!(client.code("AUTH TLS").await, 234);
        client.take_stream()
    };
    let host = ServerName::try_from("localhost").unwrap();
    let mut tls = match connector.connect(host, stream).await {
        Ok(tls) => tls,
        Err(error) => return extract_alert(error),
    };
    for _ in 0..2 {
        tls.write_all(b"NOOP\r\n").await?;
        tls.flush().await?;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    match tls.read_u8().await {
        Ok(first) => {
            assert!(matches!(first, b'2' | b'5'), "{first}");
            Ok(Ok(()))
        }
        Err(error) => extract_alert(error),
    }
}

/// Extracts the TLS alert from `error`. Any other error is returned as a connection error.
fn extract_alert(error: std::io::Error) -> std::io::Result<Result<(), AlertDescription>> {
    match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::AlertReceived(alert)) => Ok(Err(*alert)),
        _ => Err(error),
    }
}

fn revalidate_sessions(fixture: &Fixture) -> Vec<Result<(), CloseReason>> {
    let view = fixture.view();
    let now = Clock::system().now();
    let sessions = fixture.registry.list();
    sessions
        .iter()
        .map(|session| argosy_auth::revalidate_session(&view, session, "node-1", now))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn matching_certificate_logs_in_without_password() {
    let issuer = issuer();
    let fixture = client_auth_fixture(&issuer, ClientCertificates::Optional, TlsVersion::V13);
    let alice = fixture.connector_with(Some(issue_certificate(&issuer, "alice", 7, 2090)));
    let mut client = connect_tls(&fixture, &alice).await;
    assert_eq!(client.code("USER alice").await, 232);
    assert_eq!(client.code("TYPE I").await, 200);
    assert_eq!(client.code("PBSZ 0").await, 200);
    assert_eq!(client.code("PROT P").await, 200);
    assert_eq!(client.upload("STOR f", b"content").await, 226);
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    // The certificate does not log in another user, and a client without one needs the password.
    assert_eq!(client.code("REIN").await, 220);
    assert_eq!(client.code("USER nobody").await, 331);
    let mut without_certificate = connect_tls(&fixture, &fixture.connector()).await;
    without_certificate.log_in().await;
    // A certificate that does not match the account falls back to the password.
    let bob = fixture.connector_with(Some(issue_certificate(&issuer, "bob", 8, 2090)));
    connect_tls(&fixture, &bob).await.log_in().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn account_can_require_certificate_and_password() {
    let issuer = issuer();
    let fixture = client_auth_fixture(&issuer, ClientCertificates::Optional, TlsVersion::V13);
    fixture.update_account(|account| account.required_auth = RequiredAuth::PasswordAndKey);
    let alice = fixture.connector_with(Some(issue_certificate(&issuer, "alice", 7, 2090)));
    let mut client = connect_tls(&fixture, &alice).await;
    assert_eq!(client.code("USER alice").await, 331);
    assert_eq!(client.code("PASS wrong").await, 530);
    client.log_in().await;
    let bob = fixture.connector_with(Some(issue_certificate(&issuer, "bob", 8, 2090)));
    for connector in [fixture.connector(), bob] {
        let mut client = connect_tls(&fixture, &connector).await;
        assert_eq!(client.code("USER alice").await, 331);
        assert_eq!(client.code("PASS secret").await, 530);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_missing_or_invalid_certificate_with_specific_alert() {
    for (kind, version) in [
        (ServiceKind::Ftps, TlsVersion::V12),
        (ServiceKind::Ftps, TlsVersion::V13),
        (ServiceKind::FtpsImplicit, TlsVersion::V13),
    ] {
        let trusted = issuer();
        let same_name = issuer();
        let untrusted = testing::issuer("Strangers");
        let fixture = client_auth_fixture(&trusted, ClientCertificates::Required, version);
        fixture.update_service(|service| service.kind = kind);
        trust(&fixture, &trusted, vec![crl_revoking(&trusted, 1, &[10])]);
        let good = fixture.connector_with(Some(issue_certificate(&trusted, "alice", 7, 2090)));
        assert_eq!(try_connect(&fixture, &good).await, Ok(()), "{kind:?} {version:?}");
        for (identity, expected_alert) in [
            (None, AlertDescription::CertificateRequired),
            (
                Some(issue_certificate(&untrusted, "alice", 7, 2090)),
                AlertDescription::UnknownCA,
            ),
            (
                Some(issue_certificate(&same_name, "alice", 7, 2090)),
                AlertDescription::DecryptError,
            ),
            (
                Some(issue_certificate(&trusted, "alice", 9, 2021)),
                AlertDescription::CertificateExpired,
            ),
            (
                Some(issue_certificate(&trusted, "alice", 10, 2090)),
                AlertDescription::CertificateRevoked,
            ),
        ] {
            let result = try_connect(&fixture, &fixture.connector_with(identity)).await;
            assert_eq!(result, Err(expected_alert), "{kind:?} {version:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requiring_certificates_blocks_login_on_open_connections() {
    let issuer = issuer();
    let fixture = client_auth_fixture(&issuer, ClientCertificates::Optional, TlsVersion::V13);
    let mut logged_in = connect_tls(&fixture, &fixture.connector()).await;
    logged_in.log_in().await;
    let mut without_certificate = connect_tls(&fixture, &fixture.connector()).await;
    let bob = fixture.connector_with(Some(issue_certificate(&issuer, "bob", 8, 2090)));
    let mut with_certificate = connect_tls(&fixture, &bob).await;
    fixture.update_service(|service| service.tls.client_certificates = ClientCertificates::Required);
    assert_eq!(
        revalidate_sessions(&fixture),
        [Ok(())],
        "the existing session was revoked"
    );
    assert_eq!(without_certificate.code("USER alice").await, 331);
    assert_eq!(without_certificate.code("PASS secret").await, 530);
    with_certificate.log_in().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_ends_session_and_prevents_resumption() {
    for version in [TlsVersion::V12, TlsVersion::V13] {
        let issuer = issuer();
        let fixture = client_auth_fixture(&issuer, ClientCertificates::Required, version);
        let alice = fixture.connector_with(Some(issue_certificate(&issuer, "alice", 7, 2090)));
        let bob = fixture.connector_with(Some(issue_certificate(&issuer, "bob", 8, 2090)));
        let mut by_certificate = connect_tls(&fixture, &alice).await;
        assert_eq!(by_certificate.code("USER alice").await, 232);
        let mut by_password = connect_tls(&fixture, &bob).await;
        by_password.log_in().await;
        assert_eq!(revalidate_sessions(&fixture), [Ok(()), Ok(())]);

        trust(&fixture, &issuer, vec![crl_revoking(&issuer, 1, &[99])]);
        assert_eq!(
            revalidate_sessions(&fixture),
            [Ok(()), Ok(())],
            "revoking another certificate ended a session"
        );
        assert_eq!(try_connect(&fixture, &alice).await, Ok(()));

        trust(&fixture, &issuer, vec![crl_revoking(&issuer, 2, &[7, 8])]);
        for result in revalidate_sessions(&fixture) {
            let Err(CloseReason::Revoked(reason)) = result else {
                panic!("the session was not revoked")
            };
            assert!(reason.contains("revoked"), "{reason}");
        }
        for connector in [&alice, &bob] {
            let result = try_connect(&fixture, connector).await;
            assert_eq!(result, Err(AlertDescription::CertificateRevoked), "{version:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn config_change_revokes_only_certificate_logins() {
    let issuer = issuer();
    let fixture = client_auth_fixture(&issuer, ClientCertificates::Optional, TlsVersion::V13);
    let bob = fixture.connector_with(Some(issue_certificate(&issuer, "bob", 8, 2090)));
    let mut by_password = connect_tls(&fixture, &bob).await;
    by_password.log_in().await;
    fixture.update_service(|service| service.tls.client_certificates = ClientCertificates::Off);
    assert_eq!(revalidate_sessions(&fixture), [Ok(())]);
    let clear_certificates = |clear_certificates: &mut Account| clear_certificates.certificates.clear();
    fixture.update_account(clear_certificates);
    assert_eq!(revalidate_sessions(&fixture), [Ok(())]);

    let fixture = client_auth_fixture(&issuer, ClientCertificates::Optional, TlsVersion::V13);
    let alice = fixture.connector_with(Some(issue_certificate(&issuer, "alice", 7, 2090)));
    let mut by_certificate = connect_tls(&fixture, &alice).await;
    assert_eq!(by_certificate.code("USER alice").await, 232);
    assert_eq!(revalidate_sessions(&fixture), [Ok(())]);
    fixture.update_account(clear_certificates);
    assert!(matches!(
        revalidate_sessions(&fixture)[..],
        [Err(CloseReason::Revoked(_))]
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_connection_must_present_control_certificate() {
    for version in [TlsVersion::V12, TlsVersion::V13] {
        let issuer = issuer();
        let fixture = client_auth_fixture(&issuer, ClientCertificates::Optional, version);
        fixture.write_file("f", b"content");
        let identity = issue_certificate(&issuer, "alice", 7, 2090);
        let mut client = connect_tls(&fixture, &fixture.connector_with(Some(identity.clone()))).await;
        assert_eq!(client.code("USER alice").await, 232);
        assert_eq!(client.code("PBSZ 0").await, 200);
        assert_eq!(client.code("PROT P").await, 200);
        let other = Some(issue_certificate(&issuer, "bob", 8, 2090));
        for connector in [fixture.connector_with(other), fixture.connector()] {
            client.connector = connector;
            let stream = client.connect_passive().await;
            assert_eq!(client.code("RETR f").await, 150);
            let mut stream = client.wrap_data_stream(stream).await;
            assert_eq!(client.reply().await.0, 522, "{version:?}");
            let mut received = Vec::new();
            let _ = stream.read_to_end(&mut received).await;
            assert_eq!(received, b"", "data was sent to a peer without the certificate");
        }
        // A full handshake with the same certificate is accepted like a resumed session, even after the trust settings
        // change.
        trust(&fixture, &issuer, vec![crl_revoking(&issuer, 1, &[99])]);
        client.connector = fixture.connector_with(Some(identity));
        assert_eq!(
            client.download("RETR f").await,
            (226, b"content".to_vec()),
            "{version:?}"
        );
    }
}

/// A peer at the same address that has the certificate but not the password must not gain access.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_only_login_waives_resumption_requirement() {
    for version in [TlsVersion::V12, TlsVersion::V13] {
        let issuer = issuer();
        let fixture = client_auth_fixture(&issuer, ClientCertificates::Optional, version);
        fixture.update_service(|service| service.ftp.data_peer = DataPeer::Resumed);
        fixture.write_file("f", b"content");
        for (name, serial, certificate_only) in [("alice", 7, true), ("bob", 8, false)] {
            let identity = issue_certificate(&issuer, name, serial, 2090);
            let mut client = connect_tls(&fixture, &fixture.connector_with(Some(identity.clone()))).await;
            if certificate_only {
                assert_eq!(client.code("USER alice").await, 232);
            } else {
                client.log_in().await;
            }
            assert_eq!(client.code("PBSZ 0").await, 200);
            assert_eq!(client.code("PROT P").await, 200);
            // Both methods keep working for a session that started before the trust settings changed.
            trust(&fixture, &issuer, vec![crl_revoking(&issuer, serial, &[99])]);
            let expected = (226, b"content".to_vec());
            assert_eq!(
                client.download("RETR f").await,
                expected,
                "{name} with a resumed session, {version:?}"
            );
            client.connector = fixture.connector_with(Some(identity));
            if certificate_only {
                assert_eq!(
                    client.download("RETR f").await,
                    expected,
                    "{name} with a full handshake, {version:?}"
                );
            } else {
                let _stream = client.start_transfer("RETR f").await;
                assert_eq!(client.reply().await.0, 522, "{name} with a full handshake, {version:?}");
            }
        }
    }
}
