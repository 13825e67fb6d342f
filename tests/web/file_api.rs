//! Tests the file API with curl over HTTP and HTTPS on every node, comparing the transferred bytes.

use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::support::account::random_bytes;
use crate::support::{Account, Cluster, Service, eventually, process, shared_cluster};

const TREE: &str = "/api/files/v1/tree";

pub fn curl(account: &Account, arguments: &[&str]) -> Command {
    let mut command = process::command("curl");
    command
        .args(["--silent", "--show-error", "--insecure", "--max-time", "60", "--user"])
        .arg(format!("{}:{}", account.name, account.password))
        .args(arguments);
    command
}

fn url(cluster: &Cluster, service: &Service<'_>, scheme: &str, node: usize, path: &str) -> String {
    format!(
        "{scheme}://{}:{}{TREE}{path}",
        cluster.nodes[node].address, service.port
    )
}

#[test]
fn curl_transfers_and_resumes_over_http1_and_http2() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let certificate = json!({"self_signed": {"names": ["files.example.org"], "valid_for": "30d"}});
    let path = "/api/v1/certificates/http-test?wait=enforced&timeout=10s";
    cluster.api(0).put(path, &certificate).assert_enforced();
    let plain = Service::create_as(cluster, "http", &json!({}));
    let secure = Service::create_as(cluster, "https", &json!({"tls": {"certificates": ["http-test"]}}));
    let local = crate::support::temp_dir();
    let file = |name: &str| local.path().join(name).display().to_string();
    let content = random_bytes(71, 3_000_001);
    std::fs::write(file("whole"), &content).unwrap();
    std::fs::write(file("half"), &content[..1_000_000]).unwrap();
    for (service, scheme, version) in [
        (&plain, "http", "--http1.1"),
        (&secure, "https", "--http1.1"),
        (&secure, "https", "--http2"),
    ] {
        for node in 0..cluster.nodes.len() {
            let name = format!("/{scheme}{version}-{node}");
            let here = url(cluster, service, scheme, node, &name);
            let other = url(cluster, service, scheme, (node + 1) % cluster.nodes.len(), &name);
            let run =
                |arguments: &[&str]| process::run(curl(&account, &[&[version], arguments].concat()), b"").assert_ok();
            run(&["--fail", "-T", &file("whole"), &here]);
            assert!(
                std::fs::read(account.home.join(&name[1..])).unwrap() == content,
                "{name}: the upload differs"
            );
            run(&["--fail", "-o", &file("back"), &other]);
            assert!(
                std::fs::read(file("back")).unwrap() == content,
                "{name}: the download differs"
            );
            std::fs::copy(file("half"), file("part")).unwrap();
            run(&["--fail", "-C", "-", "-o", &file("part"), &other]);
            assert!(
                std::fs::read(file("part")).unwrap() == content,
                "{name}: the resumed download differs"
            );
            let chunked = ["--fail", "-T", "-", &*here];
            process::run(
                curl(&account, &[&[version][..], &chunked].concat()),
                &content[..2_000_000],
            )
            .assert_ok();
            assert!(
                std::fs::read(account.home.join(&name[1..])).unwrap() == content[..2_000_000],
                "{name}: the upload without a declared length differs"
            );
            let output = run(&["-o", "/dev/null", "-w", "%{http_version} %{http_code}", &here]);
            let expected = if version == "--http2" { "2 200" } else { "1.1 200" };
            assert_eq!(output.stdout, expected);
        }
    }
}

#[test]
#[ignore = "full: slow"]
fn folder_archive_extracts_with_unzip_and_python() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let service = Service::create_as(cluster, "http", &json!({}));
    std::fs::create_dir_all(account.home.join("deep/er/empty")).unwrap();
    let large = random_bytes(74, 9_000_001);
    account.write_file("deep/large", &large);
    account.write_file("deep/none", b"");
    account.write_file("deep/er/\u{5e9}\u{5dc}\u{5d5}\u{5dd} \u{1f600}.txt", b"peace");
    let old = std::time::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    let file = std::fs::File::options()
        .write(true)
        .open(account.home.join("deep/none"));
    file.unwrap().set_modified(old).unwrap();
    let local = crate::support::temp_dir();
    let path = |name: &str| local.path().join(name).display().to_string();
    let node = &cluster.nodes[1];
    let url = format!(
        "http://{}/api/files/v1/archive?path=/deep",
        node.socket_addr(service.port)
    );
    process::run(curl(&account, &["--fail", "-o", &path("zip"), &url]), b"").assert_ok();
    for (program, arguments) in [
        ("unzip", ["-q", &*path("zip"), "-d", &*path("unzip")]),
        ("python3", ["-m", "zipfile", "-e", &*path("zip")]),
    ] {
        let mut command = process::command(program);
        command.args(arguments);
        if program == "python3" {
            command.arg(path(program));
        }
        process::run(command, b"").assert_ok();
        let mut compare = process::command("diff");
        compare
            .arg("-r")
            .arg(account.home.join("deep"))
            .arg(path(program) + "/deep");
        process::run(compare, b"").assert_ok();
        assert!(local.path().join(program).join("deep/er/empty").is_dir(), "{program}");
    }
    let unpacked = std::fs::metadata(local.path().join("unzip/deep/none")).unwrap();
    assert_eq!(unpacked.modified().unwrap(), old);
}

#[test]
#[ignore = "full: slow"]
fn disabling_account_aborts_download_on_other_node() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let mut account = Account::create(cluster);
    let service = Service::create_as(cluster, "http", &json!({}));
    account.write_sparse_file("big", 64 << 20);
    let local = crate::support::temp_dir();
    let download = local.path().join("back");
    let file_url = url(cluster, &service, "http", 0, "/big");
    let mut command = curl(&account, &["--limit-rate", "1M", "-o"]);
    command.arg(&download).arg(&file_url);
    let mut running = process::spawn(command).unwrap();
    let timeout = Duration::from_secs(30);
    eventually("the download starts", timeout, || {
        let length = std::fs::metadata(&download).map_or(0, |file| file.len());
        (length > 100_000)
            .then_some(())
            .ok_or_else(|| format!("{length} bytes"))
    });
    account.update(cluster, 2, json!({"enabled": false}));
    let ended = eventually("the download ends", timeout, || {
        running.try_wait().unwrap().ok_or_else(|| "still running".to_owned())
    });
    assert!(!ended.success());
    let rejected = process::run(
        curl(&account, &["-o", "/dev/null", "-w", "%{http_code}", &file_url]),
        b"",
    )
    .assert_ok();
    assert_eq!(rejected.stdout, "401");
}

/// Runs `curl` with the given arguments. Returns the status code, and the response headers followed by the body.
pub fn curl_response(arguments: &[&str]) -> (u16, String) {
    let mut command = process::command("curl");
    command
        .args(["--silent", "--show-error", "--insecure", "--max-time", "60", "-D", "-"])
        .args(arguments);
    let response = process::run(command, b"").assert_ok().stdout;
    let status = response.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.unwrap_or_else(|| panic!("no response: {response}")), response)
}

/// Submits the sign-in form as a page from `origin` would, and returns the `Set-Cookie` value.
pub fn sign_in_cookie(account: &Account, origin: &str, arguments: &[&str]) -> String {
    let name = format!("name={}", account.name);
    let password = format!("password={}", account.password);
    let origin_header = format!("Origin: {origin}");
    let url = format!("{origin}/sign-in");
    let form = [
        "-H",
        &origin_header,
        "--data-urlencode",
        &name,
        "--data-urlencode",
        &password,
        &url,
    ];
    let (status, response) = curl_response(&[arguments, &form].concat());
    assert_eq!(status, 303, "{response}");
    let line = response
        .lines()
        .find(|line| line.to_lowercase().starts_with("set-cookie: "));
    line.unwrap_or_else(|| panic!("no cookie: {response}"))["set-cookie: ".len()..].to_owned()
}

#[test]
fn https_sets_hsts_and_rejects_cross_origin_writes() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let mut service = Service::create_with_tls(&shared, "https", &json!({}));
    let port = service.port;
    let host = |node: usize| format!("{}:{port}", shared.nodes[node].address);
    for version in ["--http1.1", "--http2"] {
        let set_cookie = sign_in_cookie(&account, &format!("https://{}", host(0)), &[version]);
        let attributes: Vec<_> = set_cookie.trim().split("; ").skip(1).collect();
        assert!(set_cookie.starts_with("__Host-argosy="), "{set_cookie}");
        assert_eq!(
            attributes,
            ["Path=/", "Max-Age=43200", "HttpOnly", "SameSite=Strict", "Secure"]
        );
        let cookie = format!("Cookie: {}", set_cookie.split(';').next().unwrap());

        // Another node accepts the cookie, and the response carries the HSTS header.
        let here = host(1);
        let other = host(2);
        let (status, response) = curl_response(&[version, "-H", &cookie, &format!("https://{here}/files/")]);
        assert_eq!(status, 200, "{response}");
        for line in [
            "strict-transport-security: max-age=31536000",
            "cross-origin-opener-policy: same-origin",
        ] {
            assert!(response.lines().any(|found| found.trim() == line), "{line}: {response}");
        }
        let url = format!("https://{here}{TREE}/by{version}");
        for (origin, expected) in [
            (format!("http://{here}"), 403),
            (format!("https://{other}"), 403),
            (format!("https://{here}.evil.example"), 403),
            ("null".to_owned(), 403),
            (String::new(), 403),
            (format!("https://{here}"), 201),
        ] {
            let origin_header = format!("Origin: {origin}");
            let args = [
                version,
                "-H",
                &cookie,
                "-H",
                &origin_header,
                "-X",
                "PUT",
                "--data-binary",
                "x",
                &url,
            ];
            let (status, response) = curl_response(&args);
            assert_eq!(status, expected, "{version} from `{origin}`: {response}");
        }
        // A cookie without the `__Host-` prefix could have been set over plain HTTP, so it is not accepted.
        let unprefixed = cookie.replace("__Host-", "");
        assert_eq!(
            curl_response(&[version, "-H", &unprefixed, &format!("https://{here}/files/")]).0,
            401
        );
    }
    // Every node shows the new brand name immediately.
    service.update(&json!({"http": {"brand_name": "Smith & Sons"}}));
    for node in 0..shared.nodes.len() {
        let url = format!("https://{}/sign-in", host(node));
        let (status, response) = curl_response(&[url.as_str()]);
        assert_eq!(status, 200, "{response}");
        let title = "<title>Sign in - Smith &#38; Sons</title>";
        assert!(response.contains(title), "node {node}: {response}");
    }
}

#[test]
#[ignore = "full: slow"]
fn large_upload_succeeds_when_credentials_follow_a_401() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let content = random_bytes(75, 20_000_000);
    let file = account.write_file("source", &content);
    let file = file.to_str().unwrap();
    for scheme in ["http", "https"] {
        let service = Service::create_with_tls(&shared, scheme, &json!({}));
        let login = service.login(&account, 0).with_password();
        for prefix in [TREE, "/dav"] {
            let url = format!("{scheme}://{}{prefix}/copy", login.server);
            let assert_uploaded = |client: &str| {
                let copy = account.home.join("copy");
                assert!(std::fs::read(&copy).unwrap() == content, "{client}: {url}");
                std::fs::remove_file(copy).unwrap();
            };
            let mut wget = process::command("wget");
            wget.args([
                "--no-check-certificate",
                "--tries=1",
                "--method=PUT",
                "-O-",
                "--body-file",
                file,
            ])
            .args(["--user", &account.name, "--password", &account.password, &url]);
            process::run(wget, b"").assert_ok();
            assert_uploaded("wget");
            login
                .python("urllib_put.py", json!({"url": url, "file": file}))
                .assert_ok();
            assert_uploaded("urllib");
            process::run(curl(&account, &["--fail", "--anyauth", "-T", file, &url]), b"").assert_ok();
            assert_uploaded("curl");
        }
    }
}

#[test]
fn errors_for_head_over_http2_have_no_body() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let service = Service::create_with_tls(&shared, "https", &json!({}));
    let files = shared.nodes[0].socket_addr(service.port);
    let admin = shared.nodes[0].socket_addr(crate::support::cluster::ADMIN_PORT);
    let source = crate::support::address::allocate_client().to_string();
    for (server, path, status) in [
        (files, "/api/files/v1/tree/missing", 404),
        (files, "/api/files/v1/uploads/x", 412),
        (files, "/dav/missing", 404),
        (files, "/sign-out", 405),
        (admin, "/api/v1/status", 401),
        (admin, "/missing", 401),
    ] {
        let url = format!("https://{server}{path}");
        let command = curl(
            &account,
            &["--head", "--http2-prior-knowledge", "--interface", &source, &url],
        );
        let head = process::run(command, b"").assert_ok().stdout;
        assert!(head.starts_with(&format!("HTTP/2 {status}")), "{url}: {head}");
    }
}
