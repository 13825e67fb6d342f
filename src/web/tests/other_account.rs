//! Pages of one account, after another has signed in with the same browser.

use super::fixture::World;
use super::pages::{OURS, cookie_of, form, get};

const SAYS: &str = "`b\u{f6}b` has signed in with this browser since this page was opened";

#[tokio::test(flavor = "multi_thread")]
async fn what_the_page_of_one_account_asks_for_is_not_done_to_the_files_of_another() {
    let world = World::plain();
    world.add("b\u{f6}b");
    std::fs::write(world.file("kept"), b"x").unwrap();
    let cookie = cookie_of(&world, "b\u{f6}b").await;
    let page = get(&world, "/files/", &cookie).await.text();
    assert!(page.contains("<body data-account=\"b%C3%B6b\">"), "{page}");
    let of = |account| {
        [
            OURS,
            ("Cookie", &*cookie),
            ("Tus-Resumable", "1.0.0"),
            ("Argosy-Account", account),
        ]
    };
    for (method, target) in [
        ("PUT", "/api/files/v1/tree/new"),
        ("DELETE", "/api/files/v1/tree/kept"),
        ("POST", "/api/files/v1/tree/kept?move-to=/gone"),
        ("POST", "/api/files/v1/uploads"),
        ("HEAD", "/api/files/v1/uploads/00"),
        ("PATCH", "/api/files/v1/uploads/00"),
        ("GET", "/files/"),
    ] {
        let answer = world.ask_plainly(method, target, &of("alice"), b"").await;
        let challenge = answer.header("www-authenticate");
        assert_eq!((answer.status, challenge), (401, None), "{method} {target}: {answer:?}");
        assert!(
            method == "HEAD" || answer.text().contains(SAYS),
            "{method} {target}: {answer:?}"
        );
    }
    assert!(world.file("kept").exists() && !world.file("new").exists());
    let own = world
        .ask_plainly("DELETE", "/api/files/v1/tree/kept", &of("b%C3%B6b"), b"")
        .await;
    assert_eq!(own.status, 204, "{own:?}");
    let program = world
        .ask("PUT", "/api/files/v1/tree/new", &[("Argosy-Account", "other")], b"x")
        .await;
    assert_eq!(program.status, 201, "what a program proves by itself counts alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_of_one_account_changes_nothing_of_another() {
    let world = World::plain();
    world.add("b\u{f6}b");
    let cookie = cookie_of(&world, "b\u{f6}b").await;
    let headers = [OURS, ("Cookie", &*cookie)];
    let page = get(&world, "/account", &cookie).await.text();
    let forms = page.matches("action=\"/account").count();
    let named = page.matches("name=\"of\" value=\"b\u{f6}b\"></form>").count();
    assert!(
        forms > 0 && named == forms,
        "{named} of {forms} forms say whose they are: {page}"
    );
    for (target, fields) in [
        ("/account", "password=secret&new=a+new+secret+1&again=a+new+secret+1"),
        ("/account/keys", "key=x"),
        ("/account/keys/delete", "id=x"),
        ("/account/tokens", "token=laptop&rights=all&folder=/&token-ends="),
        ("/account/tokens/delete", "id=x"),
        ("/account/sessions", "id=x"),
    ] {
        let answer = form(&world, target, &headers, &format!("{fields}&of=alice")).await;
        assert_eq!(answer.status, 401, "{target}: {answer:?}");
        assert!(answer.text().contains(SAYS), "{target}: {answer:?}");
    }
    let made = form(
        &world,
        "/account/tokens",
        &headers,
        "token=laptop&rights=all&of=b%C3%B6b",
    )
    .await;
    assert_eq!(made.status, 200, "its own form: {made:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_on_the_page_of_one_account_leads_to_no_file_of_another() {
    let world = World::plain();
    world.add("b\u{f6}b");
    std::fs::write(world.file("kept"), b"x").unwrap();
    let cookie = cookie_of(&world, "b\u{f6}b").await;
    let page = get(&world, "/files/", &cookie).await.text();
    assert!(page.contains("href=\"/files/kept?of=b%C3%B6b\""), "{page}");
    let file = Some("/api/files/v1/tree/kept");
    for (target, site, status, location) in [
        ("/files/kept?of=b%C3%B6b", "same-origin", 303, file),
        ("/files/kept?of=alice", "same-origin", 401, None),
        // Passed on, it is a link as any.
        ("/files/kept?of=alice", "none", 303, Some("/files/kept")),
        ("/files/kept", "none", 303, file),
    ] {
        let headers = [("Sec-Fetch-Site", site), ("Cookie", &*cookie)];
        let answer = world.ask_plainly("GET", target, &headers, b"").await;
        let found = (answer.status, answer.header("location"));
        assert_eq!(found, (status, location), "{target} {site}: {answer:?}");
        assert!(status != 401 || answer.text().contains(SAYS), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_asked_for_by_name_can_sign_in_beside_another() {
    let world = World::plain();
    let cookie = cookie_of(&world, "alice").await;
    for (target, status) in [
        ("/sign-in", 303),
        ("/sign-in?name=alice", 303),
        ("/sign-in?name=bob", 200),
        ("/sign-in?name=", 200),
    ] {
        let answer = get(&world, target, &cookie).await;
        assert_eq!(answer.status, status, "{target}");
        assert!(
            status != 200 || answer.text().contains("takes its place"),
            "{target}: {answer:?}"
        );
    }
}
