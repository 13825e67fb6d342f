//! What the pages and the mail of a sender say about links and passwords, compared with what works.

use serde_json::{Value, json};

use super::{Fixture, SMTP_PASSWORD, email};
use crate::support::{Service, account, concurrent_guard, eventually, limits};
use crate::web::file_api::curl_response;

/// An account that may share, is signed in, and gets mail through a server that requires STARTTLS and a login.
struct Sender {
    fixture: Fixture,
    origin: String,
}

impl Sender {
    fn start() -> Self {
        let mut fixture = Fixture::start();
        let flags = format!("--username mft --password-file - --ca-file {}", fixture.path("ca.pem"));
        email::create_server(&fixture, "starttls", &flags, SMTP_PASSWORD);
        let settings = "--smtp-server starttls --public-host mft.example.org --password-reset true --wait";
        fixture.cli(&format!("settings set {settings}"), "").assert_ok();

        let change = json!({"sharing": {"allow": "all"}, "email": "sender@example.org", "keys": []});
        fixture.account.update(&fixture.cluster, 0, change).assert_enforced();
        std::fs::create_dir_all(fixture.account.home.join("folder")).unwrap();
        for name in ["a", "b", "c"] {
            fixture.account.write_file(&format!("folder/{name}"), b"content");
        }

        let port = std::mem::ManuallyDrop::new(Service::create_as(&fixture.cluster, "http", &json!({}))).port;
        let origin = format!("http://{}", fixture.cluster.nodes[0].socket_addr(port));
        let sender = Self { fixture, origin };

        let account = &sender.fixture.account;
        let login = [
            format!("name={}", account.name),
            format!("password={}", account.password),
        ];
        sender.page("/sign-in", &[&login[0], &login[1]]);
        sender
    }

    /// Returns the page at `path`, or the result of submitting `fields` to it.
    fn page(&self, path: &str, fields: &[&str]) -> String {
        let jar = self.fixture.path("cookies");
        let url = format!("{}{path}", self.origin);
        let mut arguments = vec!["-L", "-b", &jar, "-c", &jar, "-H", "Sec-Fetch-Site: same-origin", &url];
        arguments.extend(fields.iter().flat_map(|field| ["--data-urlencode", *field]));
        curl_response(&arguments).1
    }

    #[track_caller]
    fn await_sent_page(&self, text: &str) -> String {
        eventually(text, limits::LINE, || {
            let page = self.page("/account/sent", &[]);
            if page.contains(text) { Ok(page) } else { Err(page) }
        })
    }

    /// Creates a link, and returns its ID and its URL.
    fn link(&self, request: Value) -> [String; 2] {
        let account = &self.fixture.account;
        let login = format!("{}:{}", account.name, account.password);
        let url = format!("{}/api/files/v1/shares", self.origin);
        let (status, text) = curl_response(&["-u", &login, "--json", &request.to_string(), &url]);
        assert_eq!(status, 201, "{text}");

        let created: Value = serde_json::from_str(&text[text.find('{').unwrap()..]).unwrap();
        let token = created["url"].as_str().unwrap().split_once("/s/").unwrap().1;
        [
            created["id"].as_str().unwrap().to_owned(),
            format!("{}/s/{token}", self.origin),
        ]
    }

    /// Returns the next mail that has `text`.
    fn mail(&mut self, text: &str) -> String {
        let messages = std::iter::repeat_with(|| self.fixture.servers.expect("recipients"));
        let mut mails = messages.map(|message| message["body"].as_str().unwrap().to_owned());
        mails.find(|mail| mail.contains(text)).unwrap()
    }
}

#[test]
#[ignore = "full: slow"]
fn sent_files_show_what_became_of_each_link() {
    let _guard = concurrent_guard();
    let mut sender = Sender::start();

    let recipients = ["Rita Roe <rita@outside.example>"];
    let [id, url] =
        sender.link(json!({"kind": "download", "path": "/folder", "max_uses": 1, "recipients": recipients}));
    sender.mail("has sent you a folder");
    for (form, status) in [("file=/a", 200), ("file=/a", 410), ("", 410), ("file=/b", 200)] {
        assert_eq!(curl_response(&["-d", form, &url]).0, status, "{form}");
    }
    sender.mail("1 of 3 files downloaded");
    sender.await_sent_page("2 of 3 files downloaded");

    let page = sender.page("/account/sent", &[&format!("id={id}")]);
    for text in [
        "<strong>Revoked</strong>",
        "2 of 3 files downloaded",
        "for rita@outside.example",
    ] {
        assert!(page.contains(text), "{text}: {page}");
    }
    assert_eq!(curl_response(&["-d", "file=/c", &url]).0, 404);

    let [_, url] = sender.link(json!({"kind": "download", "path": "/folder/c"}));
    assert!(!sender.page("/account/sent", &[]).contains("Renamed"));
    let folder = sender.fixture.account.home.join("folder");
    std::fs::rename(folder.join("c"), folder.join("d")).unwrap();
    sender.await_sent_page("Renamed, changed or deleted");
    assert!(
        curl_response(&["-d", "", &url])
            .1
            .contains("was renamed, changed or deleted")
    );

    let [_, url] = sender.link(json!({"kind": "upload", "path": "/folder"}));
    assert_eq!(
        curl_response(&["-X", "PUT", "-d", "reply", &format!("{url}/reply.txt")]).0,
        201
    );
    sender.mail("/folder/reply.txt (5 B)");
    sender.await_sent_page("5 B · Received");
}

#[test]
#[ignore = "full: slow"]
fn page_and_mail_say_what_a_new_password_has_revoked() {
    let _guard = concurrent_guard();
    let mut sender = Sender::start();
    let password = format!("password={}", sender.fixture.account.password);
    let key = format!("key={}", account::public_key(account::test_key(1)));
    sender.page("/account/keys", &[&password, &key]);
    sender.page(
        "/account/tokens",
        &[&password, "token=script", "scope=read", "token-expiry=30"],
    );
    let [_, url] = sender.link(json!({"kind": "download", "path": "/folder/a"}));

    let new = ["new=a second passphrase", "confirmation=a second passphrase"];
    let page = sender.page("/account", &[&password, new[0], new[1], "keep_keys_and_tokens=on"]);
    let effects = "Revoked: 1 share link. Still valid: 1 SSH key and 1 token.";
    assert!(page.contains(effects), "{page}");
    sender.mail(effects);
    assert_eq!(curl_response(&["-d", "", &url]).0, 404);
    sender.await_sent_page("<strong>Revoked</strong>");

    sender.page("/forgot-password", &[&format!("name={}", sender.fixture.account.name)]);
    let mail = sender.mail("token=");
    let token = mail.lines().find_map(|line| line.split_once('?')).unwrap().1;
    let page = sender.page(
        "/set-credentials",
        &[token, "new=a third passphrase", "confirmation=a third passphrase"],
    );
    let effects = "Revoked: 1 SSH key and 1 token.";
    assert!(page.contains(effects) && !page.contains("Still valid"), "{page}");
    sender.mail(effects);

    let stored = sender
        .fixture
        .cluster
        .api(0)
        .get(&sender.fixture.account.api_path())
        .json();
    assert_eq!([&stored["spec"]["keys"], &stored["spec"]["tokens"]], [&json!([]); 2]);
}
