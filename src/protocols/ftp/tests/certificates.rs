//! Signing in by client certificates, and their end.

use std::time::{Duration, Instant};

use argosy_model::catalog::{
    Account, Authority, CertificateRule, ClientCertificates, DataPeer, RequiredAuth, ServiceKind, TlsVersion,
};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_model::x509::RevocationList;
use argosy_model::x509::testing::{self, Issuer, anchor, revoking};
use argosy_net::limits::REFUSED_WAIT;
use argosy_session::CloseReason;
use rcgen::{SerialNumber, date_time_ymd};
use rustls::AlertDescription;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;

use super::client::{Bytes, Client};
use super::fixture::World;

fn issuer() -> Issuer {
    testing::issuer("Partners")
}

/// A certificate of `who`, which ends in `until`, with its key.
fn issued(issuer: &Issuer, who: &str, serial: u64, until: i32) -> (Vec<CertificateDer<'static>>, Vec<u8>) {
    let made = testing::issued(issuer, who, |params| {
        params.serial_number = Some(SerialNumber::from(serial));
        params.not_after = date_time_ymd(until, 1, 1);
    });
    (vec![made.certificate.der().to_vec().into()], made.key.serialize_der())
}

/// A world whose service asks for certificates of `issuer`.
fn asking(issuer: &Issuer, mode: ClientCertificates, version: TlsVersion) -> World {
    let world = World::new(ServiceKind::Ftps, |service| {
        service.tls.client_certificates = mode;
        service.tls.max_version = version;
        service.tls.authorities = vec![Name::parse("partners").unwrap().into()];
    });
    world.account(|account| account.certificates = vec![CertificateRule::Subject("CN=alice".to_owned())]);
    trust(&world, issuer, Vec::new());
    world
}

fn trust(world: &World, issuer: &Issuer, lists: Vec<RevocationList>) {
    world.authority("partners", Authority::tls_client(vec![anchor(issuer)], lists));
    world.tls_by_view();
}

async fn secured(world: &World, connector: &TlsConnector) -> Client {
    let mut client = world.client().await;
    client.connector = connector.clone();
    client.secure().await;
    client
}

/// Whether a session can be had up to the first reply after TLS; or the alert that says why not.
async fn comes_in(world: &World, connector: &TlsConnector) -> Result<(), AlertDescription> {
    for _ in 0..20 {
        let begun = Instant::now();
        match tries(world, connector).await {
            Ok(told) => return told,
            // Why it is refused can be read for so long, which a busy machine may take before it reads.
            Err(error) => assert!(begun.elapsed() >= REFUSED_WAIT, "it broke without a word: {error}"),
        }
    }
    panic!("each time it took longer than {REFUSED_WAIT:?}");
}

/// The client goes on behind its part of the handshake, and goes on again, before it reads anything.
async fn tries(world: &World, connector: &TlsConnector) -> std::io::Result<Result<(), AlertDescription>> {
    let is_implicit = world.view().services.get("ftp").unwrap().spec.kind == ServiceKind::FtpsImplicit;
    let stream: Box<dyn Bytes> = if is_implicit {
        Box::new(world.connect().await)
    } else {
        let mut client = world.client().await;
        assert_eq!(client.code("AUTH TLS").await, 234);
        client.take()
    };
    let host = ServerName::try_from("localhost").unwrap();
    let mut tls = match connector.connect(host, stream).await {
        Ok(tls) => tls,
        Err(error) => return alert(error),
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
        Err(error) => alert(error),
    }
}

/// The alert that an error tells of; any other is one of the connection.
fn alert(error: std::io::Error) -> std::io::Result<Result<(), AlertDescription>> {
    match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::AlertReceived(alert)) => Ok(Err(*alert)),
        _ => Err(error),
    }
}

fn judged(world: &World) -> Vec<Result<(), CloseReason>> {
    let (view, now) = (world.view(), Clock::system().now());
    let sessions = world.registry.list();
    sessions
        .iter()
        .map(|session| argosy_auth::revalidate_session(&view, session, "node-1", now))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_signs_in_alone_where_the_account_names_it() {
    let issuer = issuer();
    let world = asking(&issuer, ClientCertificates::Optional, TlsVersion::V13);
    let alice = world.connector_with(Some(issued(&issuer, "alice", 7, 2090)));
    let mut client = secured(&world, &alice).await;
    assert_eq!(client.code("USER alice").await, 232);
    assert_eq!(client.code("TYPE I").await, 200);
    assert_eq!(client.code("PBSZ 0").await, 200);
    assert_eq!(client.code("PROT P").await, 200);
    assert_eq!(client.upload("STOR f", b"content").await, 226);
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    // Another user is not let in by it, nor is anybody without.
    assert_eq!(client.code("REIN").await, 220);
    assert_eq!(client.code("USER nobody").await, 331);
    let mut without = secured(&world, &world.connector()).await;
    without.sign_in().await;
    // A certificate that the account does not name: the password is asked for.
    let bob = world.connector_with(Some(issued(&issuer, "bob", 8, 2090)));
    secured(&world, &bob).await.sign_in().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_and_password_are_both_asked_for_where_the_account_says_so() {
    let issuer = issuer();
    let world = asking(&issuer, ClientCertificates::Optional, TlsVersion::V13);
    world.account(|account| account.required_auth = RequiredAuth::PasswordAndKey);
    let alice = world.connector_with(Some(issued(&issuer, "alice", 7, 2090)));
    let mut client = secured(&world, &alice).await;
    assert_eq!(client.code("USER alice").await, 331);
    assert_eq!(client.code("PASS wrong").await, 530);
    client.sign_in().await;
    let bob = world.connector_with(Some(issued(&issuer, "bob", 8, 2090)));
    for connector in [world.connector(), bob] {
        let mut client = secured(&world, &connector).await;
        assert_eq!(client.code("USER alice").await, 331);
        assert_eq!(client.code("PASS secret").await, 530);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_comes_in_without_a_good_certificate_where_one_is_required_and_each_is_told_why() {
    for (kind, version) in [
        (ServiceKind::Ftps, TlsVersion::V12),
        (ServiceKind::Ftps, TlsVersion::V13),
        (ServiceKind::FtpsImplicit, TlsVersion::V13),
    ] {
        let (ours, namesake, theirs) = (issuer(), issuer(), testing::issuer("Strangers"));
        let world = asking(&ours, ClientCertificates::Required, version);
        world.service(|service| service.kind = kind);
        trust(&world, &ours, vec![revoking(&ours, 1, &[10])]);
        let good = world.connector_with(Some(issued(&ours, "alice", 7, 2090)));
        assert_eq!(comes_in(&world, &good).await, Ok(()), "{kind:?} {version:?}");
        for (own, why) in [
            (None, AlertDescription::CertificateRequired),
            (Some(issued(&theirs, "alice", 7, 2090)), AlertDescription::UnknownCA),
            (
                Some(issued(&namesake, "alice", 7, 2090)),
                AlertDescription::DecryptError,
            ),
            (
                Some(issued(&ours, "alice", 9, 2021)),
                AlertDescription::CertificateExpired,
            ),
            (
                Some(issued(&ours, "alice", 10, 2090)),
                AlertDescription::CertificateRevoked,
            ),
        ] {
            let told = comes_in(&world, &world.connector_with(own)).await;
            assert_eq!(told, Err(why), "{kind:?} {version:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_was_asked_for_no_certificate_signs_in_no_more_once_one_is_required() {
    let issuer = issuer();
    let world = asking(&issuer, ClientCertificates::Optional, TlsVersion::V13);
    let mut runs = secured(&world, &world.connector()).await;
    runs.sign_in().await;
    let mut without = secured(&world, &world.connector()).await;
    let bob = world.connector_with(Some(issued(&issuer, "bob", 8, 2090)));
    let mut with = secured(&world, &bob).await;
    world.service(|service| service.tls.client_certificates = ClientCertificates::Required);
    assert_eq!(judged(&world), [Ok(())], "what runs goes on");
    assert_eq!(without.code("USER alice").await, 331);
    assert_eq!(without.code("PASS secret").await, 530);
    with.sign_in().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_certificate_ends_its_session_and_does_not_come_in_by_resuming() {
    for version in [TlsVersion::V12, TlsVersion::V13] {
        let issuer = issuer();
        let world = asking(&issuer, ClientCertificates::Required, version);
        let alice = world.connector_with(Some(issued(&issuer, "alice", 7, 2090)));
        let bob = world.connector_with(Some(issued(&issuer, "bob", 8, 2090)));
        let mut by_certificate = secured(&world, &alice).await;
        assert_eq!(by_certificate.code("USER alice").await, 232);
        let mut by_password = secured(&world, &bob).await;
        by_password.sign_in().await;
        assert_eq!(judged(&world), [Ok(()), Ok(())]);

        trust(&world, &issuer, vec![revoking(&issuer, 1, &[99])]);
        assert_eq!(judged(&world), [Ok(()), Ok(())], "others are revoked");
        assert_eq!(comes_in(&world, &alice).await, Ok(()));

        trust(&world, &issuer, vec![revoking(&issuer, 2, &[7, 8])]);
        for judgement in judged(&world) {
            let Err(CloseReason::Revoked(why)) = judgement else {
                panic!("the session goes on")
            };
            assert!(why.contains("revoked"), "{why}");
        }
        for connector in [&alice, &bob] {
            let told = comes_in(&world, connector).await;
            assert_eq!(told, Err(AlertDescription::CertificateRevoked), "{version:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_that_asks_for_certificates_no_more_ends_only_what_came_by_them() {
    let issuer = issuer();
    let world = asking(&issuer, ClientCertificates::Optional, TlsVersion::V13);
    let bob = world.connector_with(Some(issued(&issuer, "bob", 8, 2090)));
    let mut by_password = secured(&world, &bob).await;
    by_password.sign_in().await;
    world.service(|service| service.tls.client_certificates = ClientCertificates::Off);
    assert_eq!(judged(&world), [Ok(())]);
    let account = |account: &mut Account| account.certificates.clear();
    world.account(account);
    assert_eq!(judged(&world), [Ok(())]);

    let world = asking(&issuer, ClientCertificates::Optional, TlsVersion::V13);
    let alice = world.connector_with(Some(issued(&issuer, "alice", 7, 2090)));
    let mut by_certificate = secured(&world, &alice).await;
    assert_eq!(by_certificate.code("USER alice").await, 232);
    assert_eq!(judged(&world), [Ok(())]);
    world.account(account);
    assert!(matches!(judged(&world)[..], [Err(CloseReason::Revoked(_))]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_connection_shows_the_certificate_of_its_control_connection() {
    for version in [TlsVersion::V12, TlsVersion::V13] {
        let issuer = issuer();
        let world = asking(&issuer, ClientCertificates::Optional, version);
        world.put("f", b"content");
        let own = issued(&issuer, "alice", 7, 2090);
        let mut client = secured(&world, &world.connector_with(Some(own.clone()))).await;
        assert_eq!(client.code("USER alice").await, 232);
        assert_eq!(client.code("PBSZ 0").await, 200);
        assert_eq!(client.code("PROT P").await, 200);
        let other = Some(issued(&issuer, "bob", 8, 2090));
        for connector in [world.connector_with(other), world.connector()] {
            client.connector = connector;
            let stream = client.passive().await;
            assert_eq!(client.code("RETR f").await, 150);
            let mut stream = client.wrapped(stream).await;
            assert_eq!(client.reply().await.0, 522, "{version:?}");
            let mut got = Vec::new();
            let _ = stream.read_to_end(&mut got).await;
            assert_eq!(got, b"", "nothing for another");
        }
        // A new handshake with the same certificate is as good as the session resumed, also after a change of trust.
        trust(&world, &issuer, vec![revoking(&issuer, 1, &[99])]);
        client.connector = world.connector_with(Some(own));
        assert_eq!(
            client.download("RETR f").await,
            (226, b"content".to_vec()),
            "{version:?}"
        );
    }
}

/// A neighbour that has the same certificate, but not the password, gets nothing by it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_that_signs_in_alone_also_proves_a_data_connection_where_sessions_have_to_be_resumed() {
    for version in [TlsVersion::V12, TlsVersion::V13] {
        let issuer = issuer();
        let world = asking(&issuer, ClientCertificates::Optional, version);
        world.service(|service| service.ftp.data_peer = DataPeer::Resumed);
        world.put("f", b"content");
        for (who, serial, signs_in_alone) in [("alice", 7, true), ("bob", 8, false)] {
            let own = issued(&issuer, who, serial, 2090);
            let mut client = secured(&world, &world.connector_with(Some(own.clone()))).await;
            if signs_in_alone {
                assert_eq!(client.code("USER alice").await, 232);
            } else {
                client.sign_in().await;
            }
            assert_eq!(client.code("PBSZ 0").await, 200);
            assert_eq!(client.code("PROT P").await, 200);
            // A session that began before a change of trust goes on by both ways.
            trust(&world, &issuer, vec![revoking(&issuer, serial, &[99])]);
            let whole = (226, b"content".to_vec());
            assert_eq!(client.download("RETR f").await, whole, "{who} resumes, {version:?}");
            client.connector = world.connector_with(Some(own));
            if signs_in_alone {
                assert_eq!(client.download("RETR f").await, whole, "{who} begins anew, {version:?}");
            } else {
                let _anew = client.begin("RETR f").await;
                assert_eq!(client.reply().await.0, 522, "{who} begins anew, {version:?}");
            }
        }
    }
}
