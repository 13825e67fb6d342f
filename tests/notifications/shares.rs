//! The mail to the recipients of a link and to its owner.

use serde_json::{Value, json};

use super::reports::{next_mail, start};
use crate::support::ldap::{Slapd, put_provider};
use crate::support::{Service, concurrent_guard, eventually, limits};
use crate::web::file_api::curl_response;

#[test]
#[ignore = "full: slow"]
fn sender_is_told_of_each_first_download() {
    let _guard = concurrent_guard();
    let mut fixture = start();
    fixture
        .cli("settings set --public-host mft.example.org", "")
        .assert_ok();
    fixture
        .account
        .update(&fixture.cluster, 0, json!({"sharing": {"allow": "all"}}))
        .assert_enforced();
    fixture.account.write_file("one.txt", b"one");
    fixture.account.write_file("empty.txt", b"");

    let port = std::mem::ManuallyDrop::new(Service::create_as(&fixture.cluster, "http", &json!({}))).port;
    let origin = format!("http://{}", fixture.cluster.nodes[0].socket_addr(port));
    let login = format!("{}:{}", fixture.account.name, fixture.account.password);
    let send = |recipient: &str| {
        let request = json!({
            "kind": "download", "paths": ["/one.txt", "/empty.txt"],
            "recipients": [recipient], "message": "Hello\r\nBcc: eve@example.org",
        });
        let url = format!("{origin}/api/files/v1/shares");
        curl_response(&["-u", &login, "--json", &request.to_string(), &url]).0
    };

    assert_eq!(send("partner@example.org\r\nBcc: eve@example.org"), 422);
    assert_eq!(send("partner@example.org"), 201);
    let mail = next_mail(&mut fixture);
    assert!(
        mail.contains("has sent you 2 files") && mail.contains("> Bcc:"),
        "{mail}"
    );

    let token = mail.lines().find_map(|line| line.split_once("/s/")).unwrap().1;
    let url = format!("{origin}/s/{token}");
    for file in ["/one.txt", "/empty.txt"] {
        for _ in 0..2 {
            assert_eq!(curl_response(&["-d", &format!("file={file}"), &url]).0, 200);
        }
        let notice = next_mail(&mut fixture);
        assert!(notice.contains("were downloaded") && notice.contains(file), "{notice}");
    }
}

#[test]
#[ignore = "full: slow"]
fn restricted_folder_link_of_a_directory_user() {
    let _guard = concurrent_guard();
    let mut fixture = start();
    let slapd = Slapd::start();
    let user = slapd.add_user(&fixture.cluster, "carol");
    fixture.cli("group create staff --share-allow all", "").assert_ok();
    let mut provider = slapd.provider_spec();
    provider["groups"] = json!(["staff"]);
    provider["recheck_interval"] = json!("1s");
    put_provider(&fixture.cluster, "corp", &provider);
    fixture
        .cli("settings set --public-host mft.example.org", "")
        .assert_ok();
    std::fs::create_dir_all(user.home.join("out/sub")).unwrap();
    std::fs::write(user.home.join("out/sub/a.txt"), "shared content").unwrap();
    std::fs::write(user.home.join("private"), "private content").unwrap();
    std::os::unix::fs::symlink("../private", user.home.join("out/link")).unwrap();
    let port = std::mem::ManuallyDrop::new(Service::create_as(&fixture.cluster, "http", &json!({}))).port;
    let origin = format!("http://{}", fixture.cluster.nodes[0].socket_addr(port));

    let request = json!({"kind": "download", "path": "/out", "message": "For <May>", "password": "sesame", "recipients": ["partner@example.org"], "restricted": true});
    let (status, created) = curl_response(&[
        "-u",
        &format!("carol:{}", user.password),
        "--json",
        &request.to_string(),
        &format!("{origin}/api/files/v1/shares"),
    ]);
    assert_eq!(status, 201, "{created}");
    let mail = next_mail(&mut fixture);
    assert!(
        mail.contains("at Initech has sent you a folder") && mail.contains("> For <May>") && !mail.contains("sesame"),
        "{mail}"
    );
    let path = mail
        .lines()
        .find_map(|line| line.strip_prefix(&format!("http://mft.example.org:{port}")))
        .unwrap();
    let url = format!("{origin}{path}");
    let jar = fixture.path("cookies");
    let post = |form: &str| curl_response(&["-b", &jar, "-c", &jar, "-d", form, &url]);
    let ticket = |email: &str| {
        post(&format!("email={email}"))
            .1
            .split_once("name=\"ticket\" value=\"")
            .unwrap()
            .1
            .split('"')
            .next()
            .unwrap()
            .to_owned()
    };
    let mut answer = || {
        let ticket = ticket("Partner@example.org");
        let mail = next_mail(&mut fixture);
        format!(
            "ticket={ticket}&code={}",
            mail.lines().find(|line| line.len() == 8).unwrap()
        )
    };

    let page = curl_response(&[&url]).1;
    assert!(
        page.contains("carol") && page.contains("Initech") && !page.contains("May"),
        "{page}"
    );
    assert_eq!(post("password=sesame").0, 403);
    assert_eq!(
        post(&format!("ticket={}&code=--------", ticket("eve@example.org"))).0,
        403
    );
    let guessed = answer();
    let stranger = crate::support::address::allocate_client().to_string();
    for suffix in ["1", "2", "3", "4", "5", ""] {
        assert_eq!(
            curl_response(&["--interface", &stranger, "-d", &format!("{guessed}{suffix}"), &url]).0,
            403
        );
    }
    assert_eq!(post(&answer()).0, 303);
    assert_ne!(post("file=/sub/a.txt").0, 200, "the code replaced the password");
    assert!(post("list=1&password=sesame").1.contains("sub/a.txt"));
    assert!(post("file=/sub/a.txt").1.contains("shared content"));
    // The names in an archive are not compressed.
    let archive = post("").1;
    assert!(
        archive.contains("sub/a.txt") && !archive.contains("private") && !archive.contains("out/link"),
        "{archive}"
    );
    for file in ["/../private", "/%252e%252e/private", "/link"] {
        assert_eq!(post(&format!("file={file}")).0, 404, "{file}");
    }

    let links = || fixture.cluster.api(0).get("/api/v1/shares?account=corp/carol").json()["shares"].take();
    eventually("the uses are counted", limits::LINE, || {
        (links()[0]["uses"] == 2).then_some(()).ok_or(links().to_string())
    });
    slapd.disable("carol");
    eventually("the link ends", limits::LINE, || {
        (post("").0 == 404).then_some(()).ok_or(String::new())
    });
    // Without lookups, the link would work again.
    provider["bind_dn"] = Value::Null;
    provider["bind_password"] = Value::Null;
    provider["bind_template"] = json!("{username}@example.org");
    put_provider(&fixture.cluster, "corp", &provider);
    assert_eq!(links(), Value::Array(Vec::new()));
}
