//! The logins that a tenant's storages may have.

use serde_json::json;

use super::tenant_names::{limited, with_tenants};
use super::*;

const FARM: Option<&str> = Some("farm");
const SALES: Option<&str> = Some("sales");

fn remote(tenant: Option<&str>, user: &str, key: &str) -> Spec {
    let spec = json!({
        "type": "sftp", "tenant": tenant, "host": "same", "username": user, "root": key, "required": false,
        "private_key": Secret::new(key.as_bytes().to_vec()), "public_key": format!("ssh-ed25519 {key} {user}"),
    });
    Spec::Storage(serde_json::from_value(spec).unwrap())
}

fn refused() -> Outcome {
    let violation = Violation::TenantSharesLogin {
        storage: name("given"),
        other: name("other"),
    };
    Outcome::Rejected(violation.into())
}

#[test]
fn owner_cannot_give_a_tenant_a_login_from_outside_it() {
    for (case, other, old, user, key, is_refused) in [
        ("same user", None, None, "us", "b", true),
        ("same key", None, None, "farm", "a", true),
        ("own login", None, None, "farm", "b", false),
        ("same tenant", FARM, None, "us", "a", false),
        ("moved", None, Some(None), "us", "b", true),
        ("moved with its key", None, Some(None), "farm", "b", true),
        ("moved with a new login", None, Some(None), "farm", "c", false),
        ("moved between tenants", SALES, Some(SALES), "us", "b", true),
        ("new credential", None, Some(FARM), "us", "c", true),
    ] {
        let mut changes = Vec::from_iter(old.map(|tenant| put("given", remote(tenant, "us", "b"))));
        changes.push(put("other", remote(other, "us", "a")));
        let outcome = with_tenants(changes).apply_as_root(put("given", remote(FARM, user, key)));
        let expected = if is_refused { refused() } else { Outcome::Applied };
        assert_eq!(outcome, expected, "{case}");
    }
}

#[test]
fn another_spelling_of_the_server_is_the_same_login() {
    for (type_name, field, central, given) in [
        ("ftp", "host", "bank.example", "BANK.example."),
        ("webdav", "url", "https://bank.example/a", "https://Bank.example.:443/b"),
    ] {
        let storage = |tenant: Option<&str>, address: &str| {
            let password = Secret::new(b"password".to_vec());
            let spec = json!({
                "type": type_name, "tenant": tenant, field: address, "username": "us", "password": password, "required": false,
            });
            Spec::Storage(serde_json::from_value(spec).unwrap())
        };
        let mut fixture = with_tenants(vec![put("other", storage(None, central))]);
        let outcome = fixture.apply_as_root(put("given", storage(FARM, given)));
        assert_eq!(outcome, refused(), "{given}");
    }
}

#[test]
fn central_login_cannot_move_into_two_tenants() {
    let central = remote(None, "us", "a");
    let mut fixture = with_tenants(vec![put("given", central.clone()), put("other", central)]);
    let mut change = put("given", remote(FARM, "us", "a"));
    change.puts.push((name("other"), remote(SALES, "us", "a")));
    assert_eq!(fixture.apply_as_root(change), refused());
}

#[test]
fn guessed_login_reveals_and_blocks_nothing() {
    let mut fixture = with_tenants(vec![put("other", remote(None, "us", "a"))]);
    let guess = remote(FARM, "us", "b");
    let mut secrets = guess.secrets();
    secrets[0].1.sealed.push(0);
    let resealed = guess.with_secrets(&secrets).unwrap();
    assert_eq!(fixture.apply_as(limited(), put("farm.guess", guess)), Outcome::Applied);
    for change in [
        put("farm.guess", resealed),
        put("other", remote(None, "us", "c")),
        delete(Kind::Storage, "other"),
        put("given", remote(SALES, "us", "d")),
    ] {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
}
