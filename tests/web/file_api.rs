//! The file API over HTTP and HTTPS through every node, with curl; bytes compared.

use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::support::account::noise;
use crate::support::{Account, Cluster, Service, eventually, process, shared};

const TREE: &str = "/api/files/v1/tree";

pub fn curl(account: &Account, arguments: &[&str]) -> Command {
    let mut command = process::command("curl");
    command
        .args(["--silent", "--show-error", "--insecure", "--max-time", "60", "--user"])
        .arg(format!("{}:{}", account.name, account.password))
        .args(arguments);
    command
}

fn url(cluster: &Cluster, service: &Service<'_>, scheme: &str, at: usize, path: &str) -> String {
    format!("{scheme}://{}:{}{TREE}{path}", cluster.nodes[at].address, service.port)
}

#[test]
fn curl_puts_and_gets_and_resumes_on_every_node_by_http_1_and_2() {
    let shared = shared();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let certificate = json!({"self_signed": {"names": ["files.example.org"], "days": 30}});
    let path = "/api/v1/certificates/http-test?wait=enforced&timeout=10s";
    cluster.api(0).put(path, &certificate).enforced();
    let plain = Service::create_as(cluster, "http", &json!({}));
    let secure = Service::create_as(cluster, "https", &json!({"tls": {"certificates": ["http-test"]}}));
    let local = crate::support::folder();
    let file = |name: &str| local.path().join(name).display().to_string();
    let whole = noise(71, 3_000_001);
    std::fs::write(file("whole"), &whole).unwrap();
    std::fs::write(file("half"), &whole[..1_000_000]).unwrap();
    for (service, scheme, version) in [
        (&plain, "http", "--http1.1"),
        (&secure, "https", "--http1.1"),
        (&secure, "https", "--http2"),
    ] {
        for at in 0..cluster.nodes.len() {
            let name = format!("/{scheme}{version}-{at}");
            let here = url(cluster, service, scheme, at, &name);
            let other = url(cluster, service, scheme, (at + 1) % cluster.nodes.len(), &name);
            let run = |arguments: &[&str]| process::run(curl(&account, &[&[version], arguments].concat()), b"").ok();
            run(&["--fail", "-T", &file("whole"), &here]);
            assert!(
                std::fs::read(account.home.join(&name[1..])).unwrap() == whole,
                "{name}: an upload"
            );
            run(&["--fail", "-o", &file("back"), &other]);
            assert!(std::fs::read(file("back")).unwrap() == whole, "{name}: a download");
            std::fs::copy(file("half"), file("part")).unwrap();
            run(&["--fail", "-C", "-", "-o", &file("part"), &other]);
            assert!(
                std::fs::read(file("part")).unwrap() == whole,
                "{name}: a resumed download"
            );
            let chunked = ["--fail", "-T", "-", &*here];
            process::run(
                curl(&account, &[&[version][..], &chunked].concat()),
                &whole[..2_000_000],
            )
            .ok();
            assert!(
                std::fs::read(account.home.join(&name[1..])).unwrap() == whole[..2_000_000],
                "{name}: an upload of a length that was not said"
            );
            let said = run(&["-o", "/dev/null", "-w", "%{http_version} %{http_code}", &here]);
            let expected = if version == "--http2" { "2 200" } else { "1.1 200" };
            assert_eq!(said.out, expected);
        }
    }
}

#[test]
fn an_archive_of_a_folder_is_unpacked_by_programs_of_others() {
    let shared = shared();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let service = Service::create_as(cluster, "http", &json!({}));
    std::fs::create_dir_all(account.home.join("deep/er/empty")).unwrap();
    let large = noise(74, 9_000_001);
    account.plant("deep/large", &large);
    account.plant("deep/none", b"");
    account.plant("deep/er/\u{5e9}\u{5dc}\u{5d5}\u{5dd} \u{1f600}.txt", b"peace");
    let old = std::time::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    let file = std::fs::File::options()
        .write(true)
        .open(account.home.join("deep/none"));
    file.unwrap().set_modified(old).unwrap();
    let local = crate::support::folder();
    let path = |name: &str| local.path().join(name).display().to_string();
    let node = &cluster.nodes[1];
    let url = format!("http://{}/api/files/v1/archive?path=/deep", node.at(service.port));
    process::run(curl(&account, &["--fail", "-o", &path("zip"), &url]), b"").ok();
    for (program, arguments) in [
        ("unzip", ["-q", &*path("zip"), "-d", &*path("unzip")]),
        ("python3", ["-m", "zipfile", "-e", &*path("zip")]),
    ] {
        let mut command = process::command(program);
        command.args(arguments);
        if program == "python3" {
            command.arg(path(program));
        }
        process::run(command, b"").ok();
        let mut compare = process::command("diff");
        compare
            .arg("-r")
            .arg(account.home.join("deep"))
            .arg(path(program) + "/deep");
        process::run(compare, b"").ok();
        assert!(local.path().join(program).join("deep/er/empty").is_dir(), "{program}");
    }
    let unpacked = std::fs::metadata(local.path().join("unzip/deep/none")).unwrap();
    assert_eq!(unpacked.modified().unwrap(), old);
}

#[test]
fn a_download_by_http_ends_on_every_node_when_its_account_is_disabled_anywhere() {
    let shared = shared();
    let cluster = &*shared;
    let mut account = Account::create(cluster);
    let service = Service::create_as(cluster, "http", &json!({}));
    account.plant_long("big", 64 << 20);
    let local = crate::support::folder();
    let back = local.path().join("back");
    let there = url(cluster, &service, "http", 0, "/big");
    let mut command = curl(&account, &["--limit-rate", "1M", "-o"]);
    command.arg(&back).arg(&there);
    let mut running = process::spawn(command).unwrap();
    let soon = Duration::from_secs(30);
    eventually("bytes come", soon, || {
        let length = std::fs::metadata(&back).map_or(0, |file| file.len());
        (length > 100_000)
            .then_some(())
            .ok_or_else(|| format!("{length} bytes"))
    });
    account.change(cluster, 2, json!({"enabled": false}));
    let ended = eventually("the download has ended", soon, || {
        running.try_wait().unwrap().ok_or_else(|| "it runs".to_owned())
    });
    assert!(!ended.success());
    let refused = process::run(curl(&account, &["-o", "/dev/null", "-w", "%{http_code}", &there]), b"").ok();
    assert_eq!(refused.out, "401");
}

/// What the server says to `curl` with these arguments: its last head and the body after it.
pub fn told(arguments: &[&str]) -> (u16, String) {
    let mut command = process::command("curl");
    command
        .args(["--silent", "--show-error", "--insecure", "--max-time", "60", "-D", "-"])
        .args(arguments);
    let said = process::run(command, b"").ok().out;
    let status = said.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.unwrap_or_else(|| panic!("no answer: {said}")), said)
}

/// Signs in with the form, as a page of `origin` would; gives what the server sets as cookie.
pub fn cookie_of(account: &Account, origin: &str, arguments: &[&str]) -> String {
    let (name, password) = (
        format!("name={}", account.name),
        format!("password={}", account.password),
    );
    let (from, place) = (format!("Origin: {origin}"), format!("{origin}/sign-in"));
    let form = [
        "-H",
        &from,
        "--data-urlencode",
        &name,
        "--data-urlencode",
        &password,
        &place,
    ];
    let (status, said) = told(&[arguments, &form].concat());
    assert_eq!(status, 303, "{said}");
    let line = said
        .lines()
        .find(|line| line.to_lowercase().starts_with("set-cookie: "));
    line.unwrap_or_else(|| panic!("no cookie: {said}"))["set-cookie: ".len()..].to_owned()
}

#[test]
fn over_https_browsers_are_held_to_it_and_only_its_own_pages_change_anything() {
    let shared = shared();
    let account = Account::create(&shared);
    let mut service = Service::create_with_tls(&shared, "https", &json!({}));
    let port = service.port;
    let host = |at: usize| format!("{}:{port}", shared.nodes[at].address);
    for version in ["--http1.1", "--http2"] {
        let set = cookie_of(&account, &format!("https://{}", host(0)), &[version]);
        let attributes: Vec<_> = set.trim().split("; ").skip(1).collect();
        assert!(set.starts_with("__Host-argosy="), "{set}");
        assert_eq!(
            attributes,
            ["Path=/", "Max-Age=43200", "HttpOnly", "SameSite=Strict", "Secure"]
        );
        let cookie = format!("Cookie: {}", set.split(';').next().unwrap());

        // Another node takes the cookie; each answer says to stay with HTTPS.
        let (here, other) = (host(1), host(2));
        let (status, said) = told(&[version, "-H", &cookie, &format!("https://{here}/files/")]);
        assert_eq!(status, 200, "{said}");
        for line in [
            "strict-transport-security: max-age=31536000",
            "cross-origin-opener-policy: same-origin",
        ] {
            assert!(said.lines().any(|found| found.trim() == line), "{line}: {said}");
        }
        let place = format!("https://{here}{TREE}/by{version}");
        for (origin, expected) in [
            (format!("http://{here}"), 403),
            (format!("https://{other}"), 403),
            (format!("https://{here}.evil.example"), 403),
            ("null".to_owned(), 403),
            (String::new(), 403),
            (format!("https://{here}"), 201),
        ] {
            let from = format!("Origin: {origin}");
            let words = [
                version,
                "-H",
                &cookie,
                "-H",
                &from,
                "-X",
                "PUT",
                "--data-binary",
                "x",
                &place,
            ];
            let (status, said) = told(&words);
            assert_eq!(status, expected, "{version} from `{origin}`: {said}");
        }
        // The name of a cookie that plain HTTP could have set opens nothing here.
        let planted = cookie.replace("__Host-", "");
        assert_eq!(
            told(&[version, "-H", &planted, &format!("https://{here}/files/")]).0,
            401
        );
    }
    // Every node's pages have the new name of the portal at once.
    service.change(&json!({"http": {"portal_name": "Smith & Sons"}}));
    for at in 0..shared.nodes.len() {
        let place = format!("https://{}/sign-in", host(at));
        let (status, said) = told(&[place.as_str()]);
        assert_eq!(status, 200, "{said}");
        let title = "<title>Sign in - Smith &#38; Sons</title>";
        assert!(said.contains(title), "node {at}: {said}");
    }
}
