//! What real servers cannot be made to do. `tests/identity/ldap.rs` uses real ones.

use std::sync::Arc;
use std::time::Duration;

use argosy_auth::provider::{DirectoryEntry, ProviderError, ReasonCode, Trace};
use argosy_model::catalog::{
    AllowList, IdentityProvider, LdapPreset, LdapProvider, LdapServer, LdapTransport, ProviderSource,
};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::connection::{Connection, Entry, LdapError, Search, encode};
use super::dn::Dn;
use super::lookup::Lookup;
use super::pool::{Purpose, Server};
use super::{Failure, LdapClient, Request, account};
use crate::ProviderContext;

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

/// Logs in without a service account, so that one connection carries all operations.
async fn log_in(preset: LdapPreset, login: &str, responses: &[u8]) -> Result<DirectoryEntry, Failure> {
    let spec = LdapProvider {
        preset,
        servers: vec!["ldap://127.0.0.1".to_owned()],
        start_tls: Some(false),
        base_dn: "dc=a".to_owned(),
        bind_template: Some("uid={username},dc=a".to_owned()),
        ..LdapProvider::default()
    };
    let context = ProviderContext {
        name: Name::parse("corp").unwrap(),
        spec: IdentityProvider {
            allowed_groups: AllowList::Only(vec!["ops".to_owned()]),
            source: ProviderSource::Ldap(spec.clone()),
            ..IdentityProvider::default()
        },
        clock: Clock::system(),
        secrets: Vec::new(),
    };
    let client = LdapClient::new(&context, &spec).unwrap();
    let trace = Trace::default();
    let mut lookup = Lookup {
        client: &client,
        server: &client.servers[0],
        connection: replying(responses),
        trace: &trace,
    };
    let password = Some("secret");
    lookup.run(Request { login, password }).await
}

/// Encodes one response for each part of `input`, so that a mutation leaves the lengths and IDs valid.
///
/// A part is `B` (bind) or `S` (search) with a result code and a message, `E` with an entry, or else raw bytes.
fn encode_responses(input: &[u8]) -> Vec<u8> {
    let mut id = 1;
    let mut responses = Vec::new();
    for part in argosy_fuzz::parts(input) {
        match part {
            [kind @ (b'B' | b'S'), code, text @ ..] => {
                let operation = if *kind == b'B' { 0x61 } else { 0x65 };
                let body = [vec![0x0a, 1, *code, 4, 0], encode(4, text)].concat();
                responses.extend(message(id, operation, &body));
                id = id % 127 + 1;
            }
            [b'E', text @ ..] => responses.extend(message(id, 0x64, &encode_entry(text))),
            raw => responses.extend_from_slice(raw),
        }
    }
    responses
}

/// Encodes a line with a DN, and lines of the form `attribute|value|value`.
fn encode_entry(text: &[u8]) -> Vec<u8> {
    let mut lines = text.split(|byte| *byte == b'\n');
    let dn = encode(4, lines.next().unwrap());
    let mut attributes = Vec::new();
    for line in lines {
        let mut fields = line.split(|byte| *byte == b'|').map(|field| encode(4, field));
        let name = fields.next().unwrap();
        let values = encode(0x31, &Vec::from_iter(fields.flatten()));
        attributes.extend(encode(0x30, &[name, values].concat()));
    }
    [dn, encode(0x30, &attributes)].concat()
}

/// Returns the content of a BER element that must have `tag`, and the bytes after it.
fn split_element(tag: u8, bytes: &[u8]) -> (&[u8], &[u8]) {
    assert_eq!(bytes[0], tag);
    let (digits, rest) = match bytes[1] {
        0..=0x7f => bytes[1..].split_at(1),
        form => bytes[2..].split_at(usize::from(form - 0x80)),
    };
    rest.split_at(
        digits
            .iter()
            .fold(0, |length, digit| length * 256 + usize::from(*digit)),
    )
}

#[tokio::test]
async fn many_names_with_a_long_dn_take_linear_time() {
    let dn = ",".repeat(100_000);
    let names = "|a".repeat(50_000);
    let responses = encode_responses(format!("B\0\n~\nE{dn}\nuid{names}\n~\nS\0").as_bytes());
    let result = log_in(LdapPreset::Openldap, "alice", &responses).await;
    assert!(matches!(
        result,
        Err(Failure::Refused(ProviderError::Denied {
            code: ReasonCode::InvalidName,
            ..
        }))
    ));
}

#[tokio::test]
async fn size_of_nested_groups_is_limited() {
    let nested = |length: usize| {
        let mut input = "B\0\n~\nEuid=alice,dc=a\nuid|alice\n~\nS\0".to_owned();
        for dn in [
            "a".repeat(length / 10),
            "b".repeat(length),
            "cn=ops,ou=groups,dc=a".to_owned(),
        ] {
            input += &format!("\n~\nE{dn}\n~\nS\0");
        }
        input += "\n~\nS\0";
        encode_responses(input.as_bytes())
    };
    let result = log_in(LdapPreset::Openldap, "alice", &nested(100)).await;
    assert_eq!(result.unwrap().identity.groups, ["ops"]);
    let result = log_in(LdapPreset::Openldap, "alice", &nested(1_000_000)).await;
    assert!(matches!(
        result,
        Err(Failure::Refused(ProviderError::Denied {
            code: ReasonCode::Limit,
            ..
        }))
    ));
}

#[test]
fn fuzz_ldap_replies() {
    let runtime = argosy_fuzz::runtime();
    argosy_fuzz::run("ldap_replies", |input| {
        let responses = encode_responses(input);
        for (preset, login) in [
            (LdapPreset::Openldap, "alice"),
            (LdapPreset::ActiveDirectory, "alice"),
            (LdapPreset::ActiveDirectory, "corp\\alice"),
        ] {
            match runtime.block_on(log_in(preset, login, &responses)) {
                Ok(_) => {
                    let (first, _) = split_element(0x30, &responses);
                    let (id, operation) = split_element(2, first);
                    let (outcome, _) = split_element(0x61, operation);
                    let (code, _) = split_element(0x0a, outcome);
                    assert_eq!(id.last(), Some(&1));
                    assert_eq!(code.iter().max(), Some(&0), "the bind has failed");
                }
                Err(Failure::Ldap(LdapError::Filter(filter))) => panic!("a value is not escaped in {filter:?}"),
                Err(Failure::Ldap(error)) => assert!(!error.to_string().contains(char::is_control), "{error:?}"),
                Err(Failure::Refused(_)) => {}
            }
        }
    });
}
