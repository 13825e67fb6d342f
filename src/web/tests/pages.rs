//! Web sessions and pages, asked as a browser asks and as one who forges does.

use argosy_model::catalog::{Account, Grant, GrantScope, Operation, Operations};
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;

use super::fixture::{Answer, TREE, World};
use crate::limits::SEARCHED_FOLDERS_MAX;
use crate::pages::html::POLICY;

pub(super) const OURS: (&str, &str) = ("Sec-Fetch-Site", "same-origin");

pub(super) async fn form(world: &World, target: &str, headers: &[(&str, &str)], body: &str) -> Answer {
    let mut all = vec![("Content-Type", "application/x-www-form-urlencoded")];
    all.extend_from_slice(headers);
    world.ask_plainly("POST", target, &all, body.as_bytes()).await
}

/// Signs alice in; gives the cookie as it is sent.
pub(super) async fn cookie(world: &World) -> String {
    cookie_of(world, "alice").await
}

pub(super) async fn cookie_of(world: &World, name: &str) -> String {
    let sent = format!("name={name}&password=secret&next=/files/a/");
    let answer = form(world, "/sign-in", &[OURS], &sent).await;
    assert_eq!(
        (answer.status, answer.header("location")),
        (303, Some("/files/a/")),
        "{answer:?}"
    );
    let set = answer.header("set-cookie").unwrap();
    assert!(
        set.ends_with("; HttpOnly; SameSite=Strict") && set.contains("; Path=/;"),
        "{set}"
    );
    set.split(';').next().unwrap().to_owned()
}

pub(super) async fn get(world: &World, target: &str, cookie: &str) -> Answer {
    world.ask_plainly("GET", target, &[("Cookie", cookie)], b"").await
}

fn clears(answer: &Answer) -> bool {
    answer
        .header("set-cookie")
        .is_some_and(|set| set.starts_with("argosy=; ") && set.contains("Max-Age=0"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_signs_in_sees_the_files_and_signs_out() {
    let world = World::plain();
    let first = get(&world, "/", "").await;
    assert_eq!((first.status, first.header("location")), (303, Some("/files/")));
    let asked = get(&world, "/files/?sort=size", "").await;
    assert_eq!(asked.status, 401);
    assert!(
        asked.text().contains("name=\"next\" value=\"/files/?sort=size\""),
        "{}",
        asked.text()
    );
    let cookie = cookie(&world).await;
    std::fs::write(world.file("report.txt"), b"12345").unwrap();
    std::fs::create_dir(world.file("more")).unwrap();
    let page = get(&world, "/files/", &cookie).await;
    assert_eq!(page.status, 200);
    for part in [
        "<bdi>report.txt</bdi>",
        "5 B",
        "/files/more/",
        "2 entries",
        "Sign out",
        "<bdi>alice</bdi>",
    ] {
        assert!(page.text().contains(part), "{part}: {}", page.text());
    }
    assert_eq!(world.registry.list().len(), 1, "one session for all that a person does");
    let api = get(&world, &format!("{TREE}/report.txt"), &cookie).await;
    assert_eq!((api.status, &*api.body), (200, &b"12345"[..]));
    let file = get(&world, "/files/report.txt", &cookie).await;
    assert_eq!(file.header("location"), Some("/api/files/v1/tree/report.txt"));
    let folder = get(&world, "/files/more", &cookie).await;
    assert_eq!(folder.header("location"), Some("/files/more/"));
    let out = form(&world, "/sign-out", &[OURS, ("Cookie", &cookie)], "").await;
    assert_eq!((out.status, clears(&out)), (303, true));
    for target in ["/files/", "/account"] {
        let stolen = get(&world, target, &cookie).await;
        assert_eq!(
            (stolen.status, clears(&stolen)),
            (401, true),
            "a stolen cookie after sign-out: {target}"
        );
    }
    let stolen = get(&world, &format!("{TREE}/report.txt"), &cookie).await;
    assert_eq!((stolen.status, stolen.header("www-authenticate")), (401, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_names_and_passwords_get_one_and_the_same_page() {
    let world = World::plain();
    for sent in [
        "name=alice&password=wrong",
        "name=nobody&password=secret",
        "name=&password=",
        "x=%",
    ] {
        let answer = form(&world, "/sign-in", &[OURS], sent).await;
        let expected = if sent == "x=%" { 400 } else { 401 };
        assert_eq!((answer.status, answer.header("set-cookie")), (expected, None), "{sent}");
        assert!(
            expected == 400 || answer.text().contains("or you may not sign in here."),
            "{sent}"
        );
    }
    let long = form(&world, "/sign-in", &[OURS], &format!("name={}", "a".repeat(20_000))).await;
    assert_eq!(long.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cookie_ends_with_whatever_it_stood_on() {
    type Change = fn(&mut Account);
    let changes: [(&str, Change); 5] = [
        ("the password", |alice| {
            alice.password = Some(argosy_auth::hash_password("other").unwrap())
        }),
        ("no password", |alice| alice.password = None),
        ("must change it", |alice| alice.password_state.must_change = true),
        ("disabled", |alice| alice.enabled = false),
        ("other sources", |alice| {
            alice.allowed_networks = vec!["192.0.2.0/24".parse().unwrap()]
        }),
    ];
    for (what, change) in changes {
        let world = World::plain();
        let cookie = cookie(&world).await;
        assert_eq!(get(&world, "/files/", &cookie).await.status, 200, "{what}");
        world.change_alice(change);
        let page = get(&world, "/files/", &cookie).await;
        assert_eq!((page.status, clears(&page)), (401, true), "{what}");
        assert_eq!(get(&world, TREE, &cookie).await.status, 401, "{what}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cookie_that_is_not_ours_or_too_old_opens_nothing() {
    let world = World::new(|service| service.http.web_session = TimeSpan::secs(0));
    let expired = cookie(&world).await;
    assert_eq!(get(&world, "/files/", &expired).await.status, 401, "expired");
    let world = World::plain();
    let good = cookie(&world).await;
    let tampered = format!("{}A{}", &good[..20], &good[21..]);
    for (what, shown) in [
        ("tampered", &*tampered),
        ("cut", &good[..good.len() - 1]),
        ("empty", "argosy="),
        ("of the other kind", &good.replace("argosy=", "__Host-argosy=")),
        ("nonsense", "argosy=%%%"),
    ] {
        assert_eq!(get(&world, "/files/", shown).await.status, 401, "{what}");
    }
    let among = format!("other=1; {good}; more=2");
    assert_eq!(get(&world, "/files/", &among).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_no_page_of_ours_asked_for_is_not_made() {
    let world = World::plain();
    let cookie = cookie(&world).await;
    std::fs::write(world.file("kept"), b"x").unwrap();
    let shown = ("Cookie", &*cookie);
    let same = ("Origin", "http://files.example.org");
    for forged in [
        &[("Sec-Fetch-Site", "cross-site"), same][..],
        &[("Sec-Fetch-Site", "same-site"), same],
        &[("Sec-Fetch-Site", "none"), same],
        &[("Origin", "http://evil.example")],
        &[("Origin", "null")],
        &[("Origin", "https://files.example.org")],
        &[("Origin", "http://files.example.org.evil.example")],
        &[],
    ] {
        let headers = [&[shown], forged].concat();
        for (method, target) in [
            ("DELETE", "/api/files/v1/tree/kept"),
            ("POST", "/api/files/v1/tree/kept?move-to=/gone"),
            ("PUT", "/api/files/v1/tree/new"),
            ("POST", "/sign-out"),
            ("POST", "/sign-in"),
            ("POST", "/account"),
            ("POST", "/account/keys"),
            ("POST", "/account/tokens"),
            ("POST", "/account/tokens/delete"),
            ("POST", "/api/account/v1/tokens"),
            ("POST", "/api/account/v1/password"),
            ("DELETE", "/api/account/v1/sessions/00000000000000000000000000000000"),
        ] {
            let answer = world.ask_plainly(method, target, &headers, b"").await;
            assert_eq!(answer.status, 403, "{method} {target} {forged:?}");
        }
    }
    assert!(world.file("kept").exists() && !world.file("new").exists());
    let deleted = world
        .ask_plainly("DELETE", &format!("{TREE}/kept"), &[shown, same], b"")
        .await;
    assert_eq!(
        deleted.status, 204,
        "a page of ours, where browsers say no more than the origin"
    );
    let program = world.ask("PUT", &format!("{TREE}/by-program"), &[], b"x").await;
    assert_eq!(program.status, 201);
    for foreign in [("Sec-Fetch-Site", "cross-site"), ("Origin", "http://evil.example")] {
        for (method, target) in [
            ("DELETE", "/api/files/v1/tree/by-program"),
            ("POST", "/api/account/v1/keys"),
            ("POST", "/api/account/v1/password"),
        ] {
            let lured = world.ask(method, target, &[foreign], b"{}").await;
            assert_eq!(
                lured.status, 403,
                "a browser that remembers a password: {method} {target}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_from_elsewhere_leads_in_all_the_same() {
    let world = World::plain();
    let link = ("Sec-Fetch-Site", "cross-site");
    let answer = world.ask_plainly("GET", "/files/a/?q=%22", &[link], b"").await;
    assert_eq!(answer.status, 200);
    assert!(
        answer.text().contains("content=\"0;url=/files/a/?q=%22\""),
        "{}",
        answer.text()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn who_signs_in_again_because_of_a_form_comes_to_a_page() {
    let world = World::plain();
    for target in [
        "/account",
        "/account/keys",
        "/account/tokens/delete",
        "/account/sessions",
    ] {
        let asked = form(&world, target, &[OURS], "id=x").await;
        let text = asked.text();
        assert_eq!(asked.status, 401, "{target}");
        assert!(text.contains("name=\"next\" value=\"/account\""), "{target}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn names_are_shown_escaped_and_linked_exactly() {
    let world = World::plain();
    let cookie = cookie(&world).await;
    let names: [&[u8]; 5] = [
        b"\"><script>alert(1)<\xff",
        "annual\u{202e}gpj.exe".as_bytes(),
        b"it's & so.txt",
        b"page.html.png",
        b"<img src=x onerror=alert(1)>",
    ];
    for name in names {
        use std::os::unix::ffi::OsStrExt;
        let path = world.folder.path().join(std::ffi::OsStr::from_bytes(name));
        std::fs::write(path, b"<script>alert(1)</script>").unwrap();
    }
    let page = get(&world, "/files/", &cookie).await;
    let text = page.text();
    for part in [
        "<bdi>&#34;&#62;&#60;script&#62;alert(1)&#60;\u{fffd}</bdi>",
        "href=\"/files/%22%3E%3Cscript%3Ealert%281%29%3C%FF?of=alice\"",
        "<bdi>annual⟨U+202E⟩gpj.exe</bdi>",
        "<bdi>it&#39;s &#38; so.txt</bdi>",
        "<bdi>&#60;img src=x onerror=alert(1)&#62;</bdi>",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("<script>alert") && !text.contains("<img src=x") && !text.contains('\u{202e}'));
    for (header, expected) in [
        ("x-content-type-options", "nosniff"),
        ("content-security-policy", POLICY),
        ("cross-origin-resource-policy", "same-origin"),
        ("cache-control", "no-store"),
        ("referrer-policy", "same-origin"),
    ] {
        assert_eq!(page.header(header), Some(expected));
    }
    let sent = get(&world, "/api/files/v1/tree/page.html.png", &cookie).await;
    assert!(sent.header("content-disposition").unwrap().starts_with("attachment;"));
    assert_eq!(sent.header("content-type"), Some("application/octet-stream"));
    assert_eq!(sent.header("x-content-type-options"), Some("nosniff"));
    let filtered = get(&world, "/files/?q=%22%3E%3Cscript", &cookie).await.text();
    assert!(
        filtered.contains("1 of 5 entries") && !filtered.contains("<script>"),
        "{filtered}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_say_whose_portal_it_is_once_it_has_a_name_and_nothing_in_the_name_is_markup() {
    let world = World::plain();
    let cookie = cookie(&world).await;
    let pages = [
        ("/sign-in", ""),
        ("/files/", &*cookie),
        ("/account", &*cookie),
        ("/nothing", &*cookie),
    ];
    for (target, cookie) in pages {
        let page = get(&world, target, cookie).await.text();
        assert!(page.contains(" - Argosy</title>"), "{target}: {page}");
        assert!(!page.contains("class=\"whose\""), "{target}: {page}");
    }
    world.change_service(|service| {
        service.http.portal_name = "</title><script>Smith & \u{202e}Sons\"".to_owned();
    });
    let name = "&#60;/title&#62;&#60;script&#62;Smith &#38; ⟨U+202E⟩Sons&#34;";
    for (target, cookie) in pages {
        let page = get(&world, target, cookie).await.text();
        assert!(page.contains(&format!(" - {name}</title>")), "{target}: {page}");
        assert_eq!(
            page.matches(name).count(),
            2,
            "in the title and on the page {target}: {page}"
        );
        assert!(
            !page.contains("Argosy") && !page.contains("<script>"),
            "{target}: {page}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_user_uploaded_is_an_attachment_in_a_sandbox_whichever_way_it_is_got() {
    let world = World::plain();
    std::fs::write(world.file("page.html"), b"<script>alert(1)</script>").unwrap();
    for target in [&*format!("{TREE}/page.html"), "/dav/page.html"] {
        for (method, headers, status) in [
            ("GET", &[][..], 200),
            ("HEAD", &[], 200),
            ("GET", &[("Range", "bytes=0-24")], 206),
        ] {
            let sent = world.ask(method, target, headers, b"").await;
            assert_eq!(sent.status, status, "{method} {target}: {sent:?}");
            for (header, expected) in [
                ("content-disposition", "attachment; filename=\"page.html\""),
                ("content-type", "application/octet-stream"),
                ("content-security-policy", "sandbox; default-src 'none'"),
                ("x-content-type-options", "nosniff"),
            ] {
                let said = sent.header(header).unwrap_or_default();
                assert!(said.starts_with(expected), "{method} {target}: {header}: {said}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_asked_wrongly_is_answered_properly() {
    let world = World::plain();
    let cookie = cookie(&world).await;
    for (method, target, status) in [
        ("GET", "/files/none/", 404),
        ("GET", "/nothing", 404),
        ("GET", "/filesystem", 404),
        ("GET", "/files/..%2f..%2fetc/", 400),
        ("GET", "/files/%2e%2e/", 400),
        ("GET", "/files/%", 400),
        ("PUT", "/files/", 405),
        ("GET", "/sign-out", 405),
        ("HEAD", "/files/", 200),
        ("GET", "/files/?page=99999999999999999999999&after=%ff&q=%ff", 200),
    ] {
        let answer = world
            .ask_plainly(method, target, &[OURS, ("Cookie", &cookie)], b"")
            .await;
        assert_eq!(answer.status, status, "{method} {target}");
        assert!(method != "HEAD" || answer.body.is_empty());
    }
    let off = World::new(|service| service.http.file_manager = false);
    for target in ["/", "/files/", "/sign-in", "/assets/x/app.js"] {
        assert_eq!(get(&off, target, "").await.status, 404, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_account_may_not_do_is_not_offered() {
    let world = World::plain();
    let cookie = cookie(&world).await;
    std::fs::write(world.file("file"), b"x").unwrap();
    std::fs::create_dir(world.file("shut")).unwrap();
    let all = get(&world, "/files/", &cookie).await.text();
    assert!(
        all.contains("data-do=\"upload\"") && all.contains("data-may=\"rnd\""),
        "{all}"
    );
    assert!(
        all.contains("data-folder=\"\" data-may=\"wmc\""),
        "copies have a place: {all}"
    );
    world.change_alice(|alice| {
        let reads = Operations::NONE.with(Operation::Read).with(Operation::List);
        let home = alice.home.as_mut().unwrap();
        let grant = |at: &[u8], allow, deny| Grant {
            reach: GrantScope::Below(VirtualPath::parse(at).unwrap()),
            allow,
            deny,
        };
        home.grants = Some(vec![
            grant(b"/", reads, Operations::NONE),
            grant(b"/shut", Operations::NONE, Operations::NONE.with(Operation::Read)),
        ]);
    });
    let less = get(&world, "/files/", &cookie).await.text();
    for absent in ["data-do=\"upload\"", "data-do=\"make-folder\"", "data-may=\"rnd\""] {
        assert!(!less.contains(absent), "{absent}: {less}");
    }
    for present in [
        "data-may=\"r\"",
        // Nothing can be copied to anywhere.
        "data-folder=\"\" data-may=\"\"",
        // It can be looked into, but nothing in it can be had.
        "data-path=\"/shut\" data-kind=\"folder\" data-may=\"\"",
        "href=\"/files/shut/\"",
    ] {
        assert!(less.contains(present), "{present}: {less}");
    }
    world.change_alice(|alice| {
        let home = alice.home.as_mut().unwrap();
        for grant in home.grants.iter_mut().flatten() {
            grant.allow = Operations::NONE.with(Operation::Write);
        }
    });
    let blind = get(&world, "/files/", &cookie).await.text();
    assert!(
        blind.contains("data-do=\"upload\"") && blind.contains("but not see") && !blind.contains("data-path"),
        "{blind}"
    );
}

/// The page of a search that came to its end: a busy machine may take longer than one may.
async fn searched(world: &World, target: &str, cookie: &str) -> String {
    for _ in 0..20 {
        let found = get(world, target, cookie).await.text();
        if !found.contains("Not all folders below were looked through") {
            return found;
        }
    }
    panic!("none comes to its end");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_finds_what_lies_in_folders_below_and_says_when_it_left_some_out() {
    let world = World::plain();
    let cookie = cookie(&world).await;
    std::fs::create_dir_all(world.file("offers/smith & co")).unwrap();
    std::fs::write(world.file("offers/smith & co/Offer 7.pdf"), b"x").unwrap();
    std::fs::write(world.file("offers/else.txt"), b"x").unwrap();
    let found = searched(&world, "/files/?q=offer", &cookie).await;
    for part in [
        "data-path=\"/offers\"",
        "data-path=\"/offers/smith%20%26%20co/Offer%207.pdf\"",
        "<bdi>offers/smith &#38; co/Offer 7.pdf</bdi>",
        "2 of 4 entries",
        ", in this folder and those below<",
    ] {
        assert!(found.contains(part), "{part}: {found}");
    }
    assert!(
        !found.contains("else.txt"),
        "what only lies in a folder of that name: {found}"
    );
    assert!(!found.contains("Search in all folders"), "it did: {found}");
    let nothing = get(&world, "/files/offers/?q=a%26b&order=desc", &cookie).await.text();
    for part in [
        "placeholder=\"Search this folder\"",
        "value=\"a&#38;b\"",
        "Nothing was found.",
        "<a href=\"/files/?sort=name&#38;order=desc&#38;q=a%26b\">Search in all folders</a>",
        "<a href=\"?sort=name&amp;order=desc\">End the search</a>",
    ] {
        assert!(nothing.contains(part), "{part}: {nothing}");
    }
    for number in 0..=SEARCHED_FOLDERS_MAX {
        std::fs::create_dir(world.file(&format!("many-{number}"))).unwrap();
    }
    let partly = get(&world, "/files/?q=offer", &cookie).await.text();
    assert!(partly.contains("Not all folders below were looked through"), "{partly}");
}
