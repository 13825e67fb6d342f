//! What an account changes of itself: by its page, as a browser asks, and by the API, as programs do.

use argosy_model::catalog::OwnCredential;
use serde_json::{Value, json};

use super::fixture::{Answer, TREE, World, basic};
use super::pages::{OURS, cookie, form, get};

const OWN: &str = "/api/account/v1";
const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB9dG4kjRhQTtWTVzd2t27+t0DEHBPW7iOD23TUiYLio";

async fn post(world: &World, place: &str, body: &Value) -> Answer {
    world
        .ask("POST", &format!("{OWN}{place}"), &[], body.to_string().as_bytes())
        .await
}

pub(super) async fn token(world: &World, wish: Value) -> String {
    let made = post(world, "/tokens", &wish).await;
    assert_eq!(made.status, 201, "{made:?}");
    made.json()["secret"].as_str().unwrap().to_owned()
}

async fn by(world: &World, proof: &str, method: &str, target: &str, body: &[u8]) -> Answer {
    world
        .ask_plainly(method, target, &[("Authorization", proof)], body)
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_does_what_it_was_made_for_and_nothing_else() {
    let world = World::plain();
    std::fs::create_dir_all(world.file("in/deep")).unwrap();
    std::fs::write(world.file("in/old"), b"old").unwrap();
    std::fs::write(world.file("secret"), b"secret").unwrap();
    let upload = token(&world, json!({"name": "up", "scope": "upload", "folder": "/in"})).await;
    let read = token(&world, json!({"name": "read", "scope": "read", "folder": "/in"})).await;
    let all = token(&world, json!({"name": "all"})).await;
    for (secret, method, target, status) in [
        (&upload, "PUT", "/api/files/v1/tree/in/new", 201),
        (&upload, "PUT", "/dav/in/deep/new", 201),
        (&upload, "MKCOL", "/dav/in/made", 201),
        (&upload, "PUT", "/api/files/v1/tree/in/old", 403),
        (&upload, "GET", "/api/files/v1/tree/in/old", 403),
        (&upload, "DELETE", "/dav/in/old", 403),
        (&upload, "PUT", "/api/files/v1/tree/new", 403),
        (&read, "GET", "/api/files/v1/tree/in/old", 200),
        (&read, "GET", "/api/files/v1/tree/in/", 200),
        (&read, "GET", "/api/files/v1/tree/secret", 403),
        (&read, "GET", "/api/files/v1/tree/", 403),
        (&read, "PUT", "/api/files/v1/tree/in/more", 403),
        (&read, "POST", "/api/files/v1/tree/in/old?copy-to=/in/copy", 403),
        (&all, "POST", "/api/files/v1/tree/secret?move-to=/in/moved", 201),
    ] {
        let answer = by(&world, &format!("Bearer {secret}"), method, target, b"").await;
        assert_eq!(answer.status, status, "{method} {target}: {answer:?}");
        if status == 403 {
            let said = answer.text();
            assert!(
                said.contains("beyond-token") && said.contains("the token was not made to"),
                "{said}"
            );
        }
    }
    // Clients that know nothing else send it in the place of the password.
    let basic_read = basic("alice", &read);
    assert_eq!(by(&world, &basic_read, "GET", "/dav/in/old", b"").await.status, 200);
    assert_eq!(by(&world, &basic_read, "GET", "/dav/secret", b"").await.status, 403);
    assert!(world.file("in/new").exists() && world.file("in/moved").exists() && !world.file("new").exists());
    // What leaks of one makes no others.
    for (method, place) in [
        ("GET", "/tokens"),
        ("POST", "/tokens"),
        ("POST", "/password"),
        ("DELETE", "/tokens/up"),
    ] {
        let answer = by(
            &world,
            &format!("Bearer {all}"),
            method,
            &format!("{OWN}{place}"),
            b"{}",
        )
        .await;
        assert_eq!(answer.status, 403, "{method} {place}");
    }
    assert_eq!(by(&world, &basic("bob", &all), "GET", TREE, b"").await.status, 401);
    // A grant that the account loses, the token has lost.
    world.change_alice(|alice| alice.home.as_mut().unwrap().grants = Some(Vec::new()));
    let denied = by(
        &world,
        &format!("Bearer {all}"),
        "GET",
        "/api/files/v1/tree/in/old",
        b"",
    )
    .await;
    assert_eq!(
        (denied.status, denied.text().contains(":denied\"")),
        (403, true),
        "{denied:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_keys_are_listed_and_deleted_and_a_secret_is_shown_once() {
    let world = World::plain();
    let wish = json!({"name": "a & b", "expires_at": "2100-01-01T00:00:00Z"});
    let secret = token(&world, wish).await;
    let bearer = format!("Bearer {secret}");
    assert_eq!(by(&world, &bearer, "GET", TREE, b"").await.status, 200);
    let list = world.ask("GET", &format!("{OWN}/tokens"), &[], b"").await;
    let shown = &list.json()["tokens"][0];
    assert_eq!(
        (&shown["name"], &shown["scope"], &shown["folder"]),
        (&json!("a & b"), &json!("all"), &json!("/"))
    );
    assert_eq!(shown["expires_at"], "2100-01-01T00:00:00.000Z");
    assert!(!list.text().contains(&secret) && shown.get("secret").is_none());
    let key = post(&world, "/keys", &json!({"key": format!("{KEY} laptop")})).await;
    assert_eq!((key.status, &key.json()["comment"]), (201, &json!("laptop")), "{key:?}");
    let id = key.json()["id"].as_str().unwrap().to_owned();
    for (target, status) in [
        (format!("{OWN}/tokens/a%20%26%20b"), 204),
        (format!("{OWN}/tokens/a%20%26%20b"), 404),
        (format!("{OWN}/keys/{id}"), 204),
        (format!("{OWN}/keys/{id}"), 404),
        (format!("{OWN}/keys"), 405),
        (format!("{OWN}/more"), 404),
        (format!("{OWN}/sessions/x"), 400),
    ] {
        assert_eq!(world.ask("DELETE", &target, &[], b"").await.status, status, "{target}");
    }
    assert_eq!(by(&world, &bearer, "GET", TREE, b"").await.status, 401, "deleted");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_is_refused_with_the_reason_and_without_what_was_sent() {
    let world = World::plain();
    for (place, body, status, word) in [
        ("/tokens", json!({"name": "x", "folder": "in"}), 422, "from the top"),
        (
            "/tokens",
            json!({"name": "x", "folder": "/in/../out"}),
            422,
            "from the top",
        ),
        ("/tokens", json!({"name": ""}), 422, "is empty"),
        (
            "/tokens",
            json!({"name": "x", "expires_at": "2001-01-01T00:00:00Z"}),
            422,
            "past",
        ),
        ("/tokens", json!({"name": "x", "expires_at": "soon"}), 422, "not a time"),
        ("/tokens", json!({"name": "x", "scope": "planted"}), 400, "line 1"),
        ("/tokens", json!({"name": "x", "may": "planted"}), 400, "line 1"),
        ("/tokens", json!(["planted"]), 400, "line 1"),
        (
            "/keys",
            json!({"key": "-----BEGIN PRIVATE KEY-----"}),
            422,
            "private key",
        ),
        ("/keys", json!({"key": "planted"}), 422, "algorithm"),
        ("/password", json!({"new": "short"}), 422, "has 5 characters"),
    ] {
        let answer = post(&world, place, &body).await;
        assert_eq!(answer.status, status, "{place} {body}: {answer:?}");
        assert!(answer.text().contains(word), "{place} {body}: {answer:?}");
        assert!(place == "/keys" || !answer.text().contains("planted"), "{answer:?}");
    }
    let long = json!({"name": "x".repeat(100_000)});
    assert_eq!(post(&world, "/tokens", &long).await.status, 400);
}

/// Gives alice a new password for the old one.
async fn renew(world: &World, old: &str, new: &str) -> Answer {
    let body = json!({ "new": new }).to_string();
    let proof = basic("alice", old);
    by(world, &proof, "POST", &format!("{OWN}/password"), body.as_bytes()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_changes_a_password_also_one_that_must_be_changed() {
    let world = World::plain();
    assert_eq!(world.ask("GET", TREE, &[], b"").await.status, 200);
    world.change_alice(|alice| alice.password_state.must_change = true);
    assert_eq!(world.ask("GET", TREE, &[], b"").await.status, 401);
    let wrong = renew(&world, "wrong", "a new secret").await;
    assert_eq!(wrong.status, 401);
    let changed = post(&world, "/password", &json!({"new": "a new secret"})).await;
    assert_eq!(changed.status, 204, "{changed:?}");
    assert_eq!(
        by(&world, &basic("alice", "a new secret"), "GET", TREE, b"")
            .await
            .status,
        200
    );
    world.change_alice(|alice| alice.locked_credentials = vec![OwnCredential::Password]);
    let again = renew(&world, "a new secret", "another one").await;
    assert_eq!(
        (again.status, again.text().contains("only an administrator")),
        (422, true),
        "{again:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_keeps_keys_tokens_and_sessions_on_the_accounts_page() {
    let world = World::plain();
    let cookie = cookie(&world).await;
    let headers = [OURS, ("Cookie", &*cookie)];
    let sent = format!(
        "key={}+%3Cb%3Elaptop&comment=&key-ends=30",
        KEY.replace('+', "%2B").replace(' ', "+")
    );
    let added = form(&world, "/account/keys", &headers, &sent).await;
    assert_eq!(
        (added.status, added.header("location")),
        (303, Some("/account?done=key")),
        "{added:?}"
    );
    let page = get(&world, "/account?done=key", &cookie).await.text();
    for part in [
        "role=\"status\">The key was added.",
        "<bdi>&#60;b&#62;laptop</bdi>",
        "SHA256:",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    let wrong = form(
        &world,
        "/account/keys",
        &headers,
        "key=no+%22key%22&comment=mine&key-ends=",
    )
    .await;
    assert_eq!(wrong.status, 422);
    for part in [
        "role=\"alert\">The key was not taken",
        ">no &#34;key&#34;</textarea>",
        "value=\"mine\"",
    ] {
        assert!(wrong.text().contains(part), "{part}: {}", wrong.text());
    }
    let wish = "token=nightly&rights=read&folder=%2F&token-ends=90";
    let made = form(&world, "/account/tokens", &headers, wish).await;
    assert_eq!((made.status, made.header("cache-control")), (200, Some("no-store")));
    let text = made.text();
    let secret = text
        .split("id=\"secret\" value=\"")
        .nth(1)
        .unwrap()
        .split('"')
        .next()
        .unwrap();
    assert_eq!(
        by(&world, &format!("Bearer {secret}"), "GET", TREE, b"").await.status,
        200
    );
    let page = get(&world, "/account", &cookie).await.text();
    assert!(page.contains("<bdi>nightly</bdi>") && !page.contains(secret), "{page}");
    // The program's session is among the person's own, and can be ended; this one is not offered.
    assert!(
        page.contains("token &#34;nightly&#34;") && page.contains("this one"),
        "{page}"
    );
    let id = page
        .split("action=\"/account/sessions\"><input type=\"hidden\" name=\"id\" value=\"")
        .nth(1)
        .unwrap();
    let ended = form(&world, "/account/sessions", &headers, &format!("id={}", &id[..32])).await;
    assert_eq!(ended.header("location"), Some("/account?done=session"));
    assert_eq!(
        world
            .registry
            .list()
            .iter()
            .filter(|session| session.check().is_ok())
            .count(),
        1
    );
    let deleted = form(&world, "/account/tokens/delete", &headers, "id=nightly").await;
    assert_eq!(deleted.header("location"), Some("/account?done=token-deleted"));
    assert_eq!(
        by(&world, &format!("Bearer {secret}"), "GET", TREE, b"").await.status,
        401
    );
    world.change_alice(|alice| alice.locked_credentials = OwnCredential::ALL.to_vec());
    let fixed = get(&world, "/account", &cookie).await.text();
    assert!(!fixed.contains("/account/keys") && !fixed.contains("/account/tokens") && !fixed.contains("new-password"));
    assert_eq!(fixed.matches("An administrator keeps the").count(), 3, "{fixed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_account_api_takes_what_its_document_says_and_nothing_else() {
    let world = World::plain();
    let told = world.ask("GET", &format!("{OWN}/openapi.json"), &[], b"").await;
    assert_eq!(told.status, 200, "{told:?}");
    let document = told.json();
    let paths = document["paths"].as_object().unwrap();
    for (path, operations) in paths {
        let place = path.replace(['{', '}'], "");
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
            let documented = operations.get(method.to_ascii_lowercase()).is_some();
            let answer = world.ask(method, &place, &[], b"{}").await;
            assert_eq!(answer.status != 405, documented, "{method} {path}: {answer:?}");
        }
    }
    let strangers = world.ask_plainly("GET", &format!("{OWN}/openapi.json"), &[], b"").await;
    assert_eq!(strangers.status, 401, "{strangers:?}");
}
