//! Reports, reminders, and mail to accounts.

use argosy_model::clock::Clock;
use argosy_model::units::TimeSpan;
use serde_json::{Value, json};

use super::Fixture;
use crate::support::{Account, Service, concurrent_guard, eventually, limits, process};
use crate::web::file_api::curl_response;

pub(super) fn start() -> Fixture {
    let mut fixture = Fixture::start();
    let port = &fixture.ports["none"];
    fixture
        .cli(
            &format!(
                "settings smtp-server create mail --host localhost --port {port} --from mft@example.org --security none"
            ),
            "",
        )
        .assert_ok();
    fixture.cli("settings set --organization Initech", "").assert_ok();
    fixture
        .account
        .update(&fixture.cluster, 0, json!({"email": "partner@example.org"}))
        .assert_enforced();
    fixture
}

/// Waits for the next message to the account, and returns its subject and body.
pub(super) fn next_mail(fixture: &mut Fixture) -> String {
    let message = fixture.servers.expect("recipients");
    assert_eq!(message["recipients"], json!(["partner@example.org"]));
    format!(
        "{}\n{}",
        message["headers"]["subject"].as_str().unwrap(),
        message["body"].as_str().unwrap()
    )
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn account_is_reminded_once_and_learns_nothing_internal() {
    let _guard = concurrent_guard();
    let mut fixture = start();
    let mut home = fixture.account.spec["home"].clone();
    home["quota_files"] = json!(2);
    let expiring = json!({"expires_at": Clock::system().now() + TimeSpan::days(3).0, "home": home});
    fixture.account.update(&fixture.cluster, 0, expiring).assert_enforced();
    assert!(next_mail(&mut fixture).starts_with("[Initech] Your account expires soon"));
    assert!(
        fixture
            .cli("status", "")
            .stdout
            .contains(&format!("account {} expires at", fixture.account.name))
    );

    fixture.put_handler(
        "receipt",
        "*.csv",
        json!({"type": "email", "smtp_server": "mail", "to_account": true}),
    );
    fixture.upload(&["a.csv"]);
    let mail = next_mail(&mut fixture);
    assert!(
        mail.starts_with("[Initech] We have received a.csv") && mail.contains("Tracking ID") && !mail.contains('/'),
        "{mail}"
    );

    fixture.cli("event-handler delete receipt", "").assert_ok();
    fixture.upload(&["b.txt"]);
    assert!(next_mail(&mut fixture).starts_with("[Initech] Your quota is nearly full"));
}

#[test]
#[ignore = "full: waits for the next pass of the reminders"]
fn client_certificates_and_openpgp_keys_are_reminded_of() {
    let _guard = concurrent_guard();
    let mut fixture = start();
    for options in [
        "-subj /CN=ca -days 90 -keyout own-ca.key -out own-ca.crt",
        "-subj /CN=partner -days 5 -keyout own.key -out own.crt -CA own-ca.crt -CAkey own-ca.key -addext basicConstraints=CA:false",
    ] {
        let mut openssl = process::command("openssl");
        openssl
            .current_dir(fixture.path(""))
            .args(format!("req -x509 -newkey rsa:2048 -noenc {options}").split(' '));
        process::run(openssl, b"").assert_ok();
    }
    let api = fixture.cluster.api(0);
    api.put(
        "/api/v1/authorities/own",
        &json!({"type": "tls-client", "certificates": [fixture.read("own-ca.crt")]}),
    )
    .assert_ok();
    fixture.account.update(
        &fixture.cluster,
        0,
        json!({"certificates": [{"subject": "CN=partner"}]}),
    );
    let mut https = Service::create_with_tls(&fixture.cluster, "https", &json!({}));
    https.update(
        &json!({"tls": {"certificates": ["ftp-test"], "client_certificates": "optional", "authorities": ["own"]}}),
    );
    let tree = format!(
        "https://{}/api/files/v1/tree/",
        fixture.cluster.nodes[0].socket_addr(https.port)
    );
    assert_eq!(
        curl_response(&[
            "--cert",
            &fixture.path("own.crt"),
            "--key",
            &fixture.path("own.key"),
            "-u",
            &format!("{}:", fixture.account.name),
            &tree
        ])
        .0,
        200
    );
    drop(https);
    api.put(
        "/api/v1/pgp-keys/own",
        &json!({"user_id": "A <a@example.org>", "valid_for": "5d"}),
    )
    .assert_ok();
    eventually("both reminders", std::time::Duration::from_secs(180), || {
        let events = api.get("/api/v1/events?type=credential-expiring").text();
        (events.contains("client-certificate") && events.contains("pgp-key"))
            .then_some(())
            .ok_or(events)
    });
    let mail = next_mail(&mut fixture);
    assert!(mail.contains("certificate") && mail.contains("CN=partner"), "{mail}");
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn mail_to_the_sender_has_its_own_name_for_the_file() {
    let _guard = concurrent_guard();
    let mut fixture = start();
    let api = fixture.cluster.api(0);
    let name = &fixture.account.name;
    let handler = json!({"filter": {"events": ["transfer-delivered"], "transfers": ["second"]}, "action": {"type": "email", "smtp_server": "mail", "to_account": true}});
    api.put("/api/v1/event-handlers/receipt?wait=enforced", &handler)
        .assert_enforced();
    for (transfer, from, to) in [("first", "a", "b"), ("second", "b", "c")] {
        std::fs::create_dir_all(fixture.account.home.join(from)).unwrap();
        let spec = json!({"source": {"storage": "files", "stable_for": "5s", "path": format!("/{name}/{from}")}, "destinations": [{"storage": "files", "path": format!("/{name}/{to}"), "name": "secret-{name}"}], "after": "delete"});
        api.put(&format!("/api/v1/transfers/{transfer}?wait=enforced"), &spec)
            .assert_enforced();
    }
    fixture.upload(&["a/own.csv"]);
    let mail = next_mail(&mut fixture);
    assert!(
        mail.starts_with("[Initech] own.csv has been delivered") && !mail.contains("secret"),
        "{mail}"
    );
}

#[test]
#[ignore = "full: slow"]
fn reports_are_shown_and_delivered_on_schedule() {
    let _guard = concurrent_guard();
    let mut fixture = start();
    let name = fixture.account.name.clone();
    let idle = Account::create(&fixture.cluster);
    let report = |line: &str| -> Value {
        serde_json::from_str(&fixture.cli(&format!("report {line} -o json"), "").assert_ok().stdout).unwrap()
    };
    fixture.upload(&["a.csv", "b.csv"]);
    let before = report(&format!("access --account {}", idle.name));
    assert!(
        before["rows"][0]["permissions"].as_str().unwrap().contains("read"),
        "{before}"
    );
    fixture.cluster.api(0).delete(&idle.api_path()).assert_ok();
    assert_eq!(report(&format!("access --account {}", idle.name))["rows"], json!([]));
    assert_eq!(
        report(&format!(
            "access --account {} --revision {}",
            idle.name, before["revision"]
        ))["rows"],
        before["rows"]
    );
    let past = report(&format!("access --account {} --since 1h", idle.name));
    assert_eq!(past["rows"][0]["folder"], before["rows"][0]["folder"], "{past}");
    assert_eq!(
        past["gaps"].as_array().unwrap().len(),
        1,
        "the cluster is younger: {past}"
    );
    let credentials = fixture.cli("report credentials --csv", "").assert_ok().stdout;
    for part in [
        "\"host-key\"",
        "\"api-token\"",
        "\"ssh-key\"",
        "\"ssh-ed25519\"",
        "# Configuration at revision",
    ] {
        assert!(credentials.contains(part), "{credentials}");
    }

    eventually("the uploads are counted", limits::LINE, || {
        let volume = report("volume --since 1h");
        (volume["rows"][0]["received"] == 2)
            .then_some(())
            .ok_or(volume.to_string())
    });
    assert_eq!(
        report(&format!("changes --account {}", idle.name))["rows"][1]["changes"],
        format!("delete account {} (password)", idle.name)
    );

    let spec = json!({"report": "volume", "cron": "* * * * * *", "period": "1h", "to": ["partner@example.org"], "storage": "files", "folder": format!("/{name}/reports")});
    fixture
        .cluster
        .api(0)
        .put("/api/v1/report-schedules/often", &spec)
        .assert_ok();
    let message = fixture.servers.expect("recipients");
    assert_eq!(message["attachments"].as_object().unwrap().len(), 2, "{message}");
    for (file, text) in message["attachments"].as_object().unwrap() {
        let stored = String::from_utf8(fixture.account.read_file(&format!("reports/{file}")).unwrap()).unwrap();
        assert!(
            stored.contains(&name) && stored.lines().eq(text.as_str().unwrap().lines()),
            "{stored}\n{text}"
        );
    }
}
