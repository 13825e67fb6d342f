//! What real servers cannot be made to do. `tests/identity/ldap.rs` uses real ones.

use std::sync::Arc;
use std::time::Duration;

use argosy_auth::provider::ReasonCode;
use argosy_model::catalog::{LdapPreset, LdapServer, LdapTransport};
use argosy_model::clock::UnixMillis;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::account;
use super::connection::{Connection, Entry, LdapError, Search, encode};
use super::dn::Dn;
use super::pool::{Purpose, Server};

fn message(id: u8, operation: u8, body: &[u8]) -> Vec<u8> {
    encode(0x30, &[&[2, 1, id][..], &encode(operation, body)].concat())
}

fn done(operation: u8, code: u8) -> Vec<u8> {
    message(1, operation, &[0x0a, 1, code, 4, 0, 4, 0])
}

/// Returns a connection whose server sends `response` and closes.
fn replying(response: &[u8]) -> Connection {
    let response = std::io::Cursor::new(response.to_vec());
    Connection::new(tokio::io::join(response, tokio::io::sink()))
}

async fn search(response: &[u8]) -> Result<Option<Vec<Entry>>, LdapError> {
    replying(response)
        .search(Search::below("dc=a", "(uid=a)", &["uid"], 1))
        .await
}

#[tokio::test]
async fn bad_responses_are_errors() {
    let attribute = [encode(4, b"uid"), encode(0x31, &encode(4, b"a"))].concat();
    let entry = message(
        1,
        0x64,
        &[encode(4, b"uid=a"), encode(0x30, &encode(0x30, &attribute))].concat(),
    );
    let reference = message(1, 0x73, &encode(4, b"ldap://elsewhere"));
    let valid = [&reference[..], &entry, &done(0x65, 0)].concat();
    assert_eq!(search(&valid).await.unwrap().unwrap()[0].text("UID"), Some("a"));
    for length in 0..valid.len() {
        assert!(matches!(
            search(&valid[..length]).await,
            Err(LdapError::Disconnected(_))
        ));
        // No corruption may cause a panic.
        for byte in [0, 0x7f, 0x80, 0x84, 0xff] {
            let mut corrupt = valid.clone();
            corrupt[length] = byte;
            let _ = search(&corrupt).await;
        }
    }
    assert!(search(&[&entry[..], &valid].concat()).await.unwrap().is_none());
    for oversized in [b"\x30\x84\xff\xff\xff\xff".to_vec(), reference.repeat(50_000)] {
        assert!(matches!(search(&oversized).await, Err(LdapError::TooLarge)));
    }
    for malformed in [
        b"HTTP/1.1 400".to_vec(),
        vec![0x30, 0],
        done(0x61, 0),
        message(2, 0x65, &[]),
        message(1, 0x64, &[4, 9]),
    ] {
        assert!(matches!(search(&malformed).await, Err(LdapError::Malformed)));
    }
    assert!(!search(&done(0x65, 10)).await.unwrap_err().is_outage());
    assert!(search(&done(0x65, 52)).await.unwrap_err().is_outage());
}

#[tokio::test]
async fn empty_password_fails_even_if_the_server_would_accept_it() {
    for (password, code) in [("", 49), ("\0", 49), (" ", 49), ("secret", 0)] {
        assert_eq!(
            replying(&done(0x61, 0)).bind("uid=a", password).await.unwrap().code,
            code
        );
    }
}

#[tokio::test]
async fn start_tls_never_continues_in_plain_text() {
    let tls = Arc::new(argosy_net::outbound::plain_config().unwrap());
    let injected = [done(0x78, 0), done(0x61, 0)].concat();
    for (response, is_refusal) in [(done(0x78, 2), true), (injected, false)] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = LdapServer {
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().unwrap().port(),
            transport: LdapTransport::StartTls,
        };
        let serve = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(&response).await.unwrap();
            let _ = socket.read_to_end(&mut Vec::new()).await;
        };
        let (error, ()) = tokio::join!(async { Connection::open(&server, &tls).await.err() }, serve);
        match error.unwrap() {
            LdapError::StartTls(_) => assert!(is_refusal),
            LdapError::Handshake(_) => assert!(!is_refusal),
            other => panic!("{other}"),
        }
    }
}

#[tokio::test]
async fn stale_connections_are_not_reused() {
    let (silent, _peer) = tokio::io::duplex(1024);
    for (connection, works) in [
        (replying(&done(0x65, 0)), true),
        (replying(&done(0x65, 50)), true),
        (replying(b""), false),
        (Connection::new(silent), false),
    ] {
        let server = Server::new(LdapServer {
            host: "127.0.0.1".to_owned(),
            port: 389,
            transport: LdapTransport::Plain,
        });
        server.put(Purpose::Service, connection);
        server.put(Purpose::User, replying(&done(0x65, 0)));
        for purpose in [Purpose::Service, Purpose::User] {
            assert_eq!(server.take(purpose, Duration::ZERO).await.is_some(), works);
        }
    }
}

#[test]
fn spellings_of_a_dn_are_equal() {
    for (left, right, is_equal) in [
        ("CN=Ops\\, EU, OU = Groups", "cn=ops\\2c eu,ou=groups", true),
        ("cn=\\C3\\A9", "cn=\u{e9}", true),
        ("cn=ops\\,ou=groups", "cn=ops,ou=groups", false),
        ("cn=ops\\+ou=a", "cn=ops+ou=a", false),
        ("cn=ops\\ ", "cn=ops", false),
        ("cn=\u{212a}", "cn=k", false),
        ("cn=a\\", "cn=b\\", false),
    ] {
        assert_eq!(Dn::parse(left) == Dn::parse(right), is_equal, "{left}");
    }
    assert_eq!(
        Dn::parse("dc=x,OU=a, DC=Example,DC=com").domain_labels(),
        ["example", "com"]
    );
}

#[test]
fn account_state_is_read_from_attributes() {
    use LdapPreset::{ActiveDirectory, Openldap};
    use ReasonCode::{AccountDisabled, AccountExpired, AccountLocked, ProviderDenied};
    let entry = |text: &str| {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        let attributes = pairs
            .map(|(name, value)| (name.to_owned(), vec![value.into()]))
            .collect();
        Entry {
            attributes,
            ..Entry::default()
        }
    };
    // 2020-01-01 and the next day.
    let now = UnixMillis(1_577_836_800_000);
    let tomorrow = Ok(Some(UnixMillis(1_577_923_200_000)));
    for (preset, attributes, expected) in [
        (ActiveDirectory, "", Err(ProviderDenied)),
        (ActiveDirectory, "userAccountControl=514", Err(AccountDisabled)),
        (ActiveDirectory, "userAccountControl=512 accountExpires=0", Ok(None)),
        (
            ActiveDirectory,
            "userAccountControl=512 accountExpires=1",
            Err(AccountExpired),
        ),
        (
            ActiveDirectory,
            "userAccountControl=512 accountExpires=132223968000000000",
            tomorrow,
        ),
        (
            ActiveDirectory,
            "userAccountControl=512 msDS-User-Account-Control-Computed=16",
            Err(AccountLocked),
        ),
        (Openldap, "shadowExpire=-1 pwdStartTime=201901010000Z", Ok(None)),
        (Openldap, "shadowExpire=18262", Err(AccountExpired)),
        (Openldap, "shadowExpire=18263 pwdEndTime=99991231235959Z", tomorrow),
        (Openldap, "pwdEndTime=20200102000000.5Z", tomorrow),
        (Openldap, "pwdEndTime=soon", Err(AccountExpired)),
        (Openldap, "pwdStartTime=20200102000000Z", Err(AccountDisabled)),
        (Openldap, "nsAccountLock=TRUE", Err(AccountDisabled)),
    ] {
        let state = account::check(preset, &entry(attributes), now).map_err(|(code, _)| code);
        assert_eq!(state, expected, "{attributes}");
    }
    for (durations, is_locked) in [(&[60][..], false), (&[60, 7_200], true), (&[0], true), (&[], true)] {
        let policy = |seconds: &i32| entry(&format!("pwdLockoutDuration={seconds}"));
        let policies: Vec<_> = durations.iter().map(policy).collect();
        assert_eq!(account::is_locked("20191231230000Z", &policies, now), is_locked);
    }
}
