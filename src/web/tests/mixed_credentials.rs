//! Cookies, tokens and headers in every mix: what is no proof does not become one beside others, nor is a wrong one
//! forgotten whose client has gone.

use std::time::Duration;

use serde_json::json;
use tokio::io::AsyncWriteExt;

use super::account_api::token;
use super::fixture::{TREE, World, basic};
use super::pages::{OURS, cookie, cookie_of};

/// What is asked for by programs and by the scripts of pages, with a body that it would take.
const BY_PROGRAMS: [(&str, &str, &str); 15] = [
    ("GET", "/api/files/v1/tree/kept", ""),
    ("GET", "/api/files/v1/openapi.json", ""),
    ("PUT", "/api/files/v1/tree/new", "x"),
    ("DELETE", "/api/files/v1/tree/kept", ""),
    ("POST", "/api/files/v1/tree/kept?move-to=/gone", ""),
    ("POST", "/api/files/v1/archive", "entry=kept"),
    ("POST", "/api/files/v1/uploads", ""),
    ("GET", "/api/account/v1/tokens", ""),
    ("POST", "/api/account/v1/tokens", r#"{"name": "more"}"#),
    ("GET", "/api/account/v1/sessions", ""),
    ("POST", "/api/account/v1/password", r#"{"new": "a new secret"}"#),
    ("PROPFIND", "/dav/", ""),
    ("GET", "/dav/kept", ""),
    ("PUT", "/dav/new", "x"),
    ("DELETE", "/dav/kept", ""),
];

/// What people ask for; the cookie alone counts there.
const BY_PEOPLE: [(&str, &str, &str); 7] = [
    ("GET", "/files/", ""),
    ("GET", "/account", ""),
    ("POST", "/account", "new=x&again=x"),
    ("POST", "/account/keys", "id=x"),
    ("POST", "/account/tokens", "id=x"),
    ("POST", "/account/tokens/delete", "id=x"),
    ("POST", "/account/sessions", "id=x"),
];

/// Asks for each place with each of the cookies beside each of the headers; nobody may get in.
async fn check(world: &World, places: &[(&str, &str, &str)], cookies: &[&str], proofs: &[&[&str]]) {
    for (method, target, body) in places {
        for cookie in cookies {
            for shown in proofs {
                let mut headers = vec![OURS, ("Tus-Resumable", "1.0.0")];
                if !cookie.is_empty() {
                    headers.push(("Cookie", *cookie));
                }
                headers.extend(shown.iter().map(|proof| ("Authorization", *proof)));
                let answer = world.ask_plainly(method, target, &headers, body.as_bytes()).await;
                assert_eq!(answer.status, 401, "{method} {target} {headers:?}: {answer:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_place_is_refused_for_every_mix_of_missing_wrong_and_foreign_proofs() {
    let (world, elsewhere) = (World::plain(), World::plain());
    world.forgive_guesses();
    std::fs::write(world.file("kept"), b"x").unwrap();
    elsewhere.add("bob");
    let foreign_cookie = cookie_of(&elsewhere, "bob").await;
    let foreign_token = token(&elsewhere, json!({"name": "all"})).await;
    let (wrong, foreign) = (basic("alice", "wrong"), format!("Bearer {foreign_token}"));
    let in_its_place = basic("alice", &foreign_token);
    let bad: [&[&str]; 7] = [
        &[],
        &[&wrong],
        &[&foreign],
        &[&in_its_place],
        &["Bearer"],
        &["Basic !"],
        &["AWS4-HMAC-SHA256 Credential=alice/"],
    ];
    let cookies = ["", "argosy=AAAA", &foreign_cookie];
    check(&world, &BY_PROGRAMS, &cookies, &bad).await;
    check(&world, &BY_PEOPLE, &cookies, &bad).await;
    assert!(world.registry.list().is_empty(), "nobody was signed in meanwhile");

    // A good one does not make up for another that is shown with it.
    let right = basic("alice", "secret");
    let good_cookie = cookie(&world).await;
    check(&world, &BY_PROGRAMS, &[&good_cookie], &bad[1..]).await;
    let two: [&[&str]; 3] = [&[&right, &foreign], &[&foreign, &right], &[&right, &right]];
    check(&world, &BY_PROGRAMS, &["", &good_cookie], &two).await;
    assert!(world.file("kept").exists() && !world.file("new").exists());
    assert_eq!(world.ask("GET", "/dav/kept", &[], b"").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn who_hangs_up_before_a_wrong_password_is_answered_is_written_down_all_the_same() {
    let world = World::plain();
    let refused = || {
        let logins = world.journal.tally().counts().logins;
        logins.get(&("password", "refused")).copied().unwrap_or_default()
    };
    let wrong = basic("alice", "wrong");
    let answer = world.ask_plainly("GET", TREE, &[("Authorization", &wrong)], b"").await;
    assert_eq!((answer.status, refused()), (401, 1));
    let request = format!("GET {TREE} HTTP/1.1\r\nHost: files.example.org\r\nAuthorization: {wrong}\r\n\r\n");
    let told = async {
        while refused() == 1 {
            let mut stream = world.connect().await;
            stream.write_all(request.as_bytes()).await.unwrap();
            // The first one has earned a delay, which is longer.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let told = tokio::time::timeout(Duration::from_secs(60), told).await;
    told.expect("the refusal is not recorded");
}
