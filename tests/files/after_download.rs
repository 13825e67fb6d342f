//! `after_download` with real clients.

use serde_json::json;

use crate::support::process::{command, run};
use crate::support::service::Service;
use crate::support::{Account, Login, eventually, limits, shared_cluster};

fn await_removal(file: &std::path::Path, client: &str) {
    eventually(&format!("the removal after {client}"), limits::LINE, || {
        (!file.exists()).then_some(()).ok_or_else(String::new)
    });
}

#[test]
#[ignore = "full: slow"]
fn only_a_complete_download_removes_the_file() {
    let cluster = shared_cluster();
    let mut account = Account::create(&cluster);
    let content = vec![7; 300_000];
    let mut home = account.spec["home"].clone();
    home["after_download"] = json!({"action": "archive", "path": "/out", "archive": "/out/done"});
    account.update(&cluster, 0, json!({"home": home})).assert_enforced();
    let local = account.write_local_file(&cluster, "download", b"");
    let stays = account.write_file("out/stays", &content);
    let services = [
        Service::create_as(&cluster, "ftp", &json!({})),
        Service::create_with_tls(&cluster, "ftps", &json!({})),
        Service::create_as(&cluster, "http", &json!({})),
        Service::create_with_tls(&cluster, "https", &json!({})),
    ];
    let clients = [
        (2, "http", "-s"),
        (3, "https", "--http2"),
        (0, "ftp", "-s"),
        (1, "ftp", "--ssl-reqd"),
    ];
    for (service, scheme, options) in clients {
        let curl = |name: &str, more: &str| {
            let address = cluster.nodes[0].socket_addr(services[service].port);
            let prefix = if scheme == "ftp" { "" } else { "/dav" };
            let mut curl = command("curl");
            curl.args(["-kf", "-u", &format!("{}:{}", account.name, account.password)])
                .args(options.split(' ').chain(more.split(' ')))
                .arg(format!("{scheme}://{address}{prefix}/out/{name}"));
            run(curl, b"")
        };
        curl("stays", "--head").assert_ok();
        curl("stays", "--range 1-").assert_ok();
        curl("stays", "-o /dev/full").assert_failed();
        if scheme != "ftp" {
            // HTTP does not tell whether the client has received the file.
            curl("stays", "-s").assert_ok();
            continue;
        }
        let file = account.write_file("out/file", &content);
        curl("file", "-s").assert_ok();
        await_removal(&file, &format!("{scheme} {options}"));
        assert!(stays.exists(), "{scheme} {options}");
    }
    let login = Login::new(&cluster, &account, 1);
    login
        .sftp(&format!("get out/done/file {}", local.display()))
        .assert_ok();
    assert_eq!(std::fs::read_dir(account.home.join("out/done")).unwrap().count(), 2);

    home["after_download"] = json!({"action": "delete", "path": "/out"});
    account.update(&cluster, 0, json!({"home": home})).assert_enforced();
    let elsewhere = account.write_file("elsewhere", b"1");
    let file = account.write_file("out/file", &content);
    login
        .sftp(&format!(
            "get elsewhere {0}\nreget out/stays {0}\nget out/file {0}",
            local.display()
        ))
        .assert_ok();
    await_removal(&file, "SFTP");
    assert!(elsewhere.exists() && stays.exists());
    let mut scp = login.openssh("scp");
    scp.arg("-O")
        .arg(format!("{}:out/stays", login.destination()))
        .arg(&local);
    run(scp, b"").assert_ok();
    await_removal(&stays, "SCP");

    // rclone asks for the hash after it has closed the file.
    let file = account.write_file("out/file", b"checked");
    let mut rclone = command("rclone");
    let remote = format!(
        ":sftp,host={},port={},user={},key_file={}:out/file",
        login.server.ip(),
        login.server.port(),
        account.name,
        account.key.display()
    );
    rclone.args(["--config", "/dev/null", "copyto", &remote]).arg(&local);
    run(rclone, b"").assert_ok();
    await_removal(&file, "rclone");
    assert_eq!(std::fs::read(local).unwrap(), b"checked");
}
