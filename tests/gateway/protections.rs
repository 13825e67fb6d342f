//! The protections of a node's ports, through a real gateway.

use std::io::{ErrorKind, Read};
use std::time::Duration;

use serde_json::json;

use super::{Gateway, await_output, cli, connect_from, greeted, publish};
use crate::auth::overload::{client, count, idle_connections};
use crate::support::cluster::{ADMIN_PORT, SFTP_PORT};
use crate::support::{Account, Cluster, Login, address, concurrent_guard, eventually, limits, process};

#[test]
#[ignore = "full: slow"]
fn reported_addresses_are_limited_and_affect_only_gateways() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let gateway = Gateway::start(&cluster, "dmz-1");
    let service = publish(&cluster, "ftp");
    let account = Account::create(&cluster);
    let password = "quartz-Meadow-71-lantern";
    let create = ["administrator", "create", "anna", "--role", "owner", "--password-stdin"];
    cluster.cli(0, &create, password.as_bytes()).assert_ok();
    let spec = json!({"login_delay": "0s", "throttle": {"max_failures_per_address": 2, "max_failures_per_account": 2}});
    let objects = json!({"objects": [{"kind": "settings", "name": "cluster", "spec": spec}]});
    cluster
        .cli(0, &["apply", "-f", "-", "--overwrite"], objects.to_string().as_bytes())
        .assert_ok();

    let direct = service.login(&account, 0);
    let office = direct.source_ip.to_string();
    let from_office = |arguments: &[&str]| {
        let mut curl = process::command("curl");
        curl.args(["--fail", "--insecure", "--interface", office.as_str()])
            .args(arguments);
        process::run(curl, b"")
    };
    let url = format!("ftp://{}/", gateway.port(service.port));
    for guess in ["first", "second"] {
        from_office(&["--user", &format!("{}:{guess}", account.name), &url]).assert_failed();
    }
    await_output(&cluster, "ban list", &format!("auto-gateway-address-{office}"));
    from_office(&["--user", &format!("{}:{}", account.name, account.password), &url]).assert_failed();
    process::run(client("ftp", &direct), b"").assert_ok();
    let url = format!("https://{}/api/v1/login", cluster.nodes[0].socket_addr(ADMIN_PORT));
    let body = json!({"username": "anna", "password": password}).to_string();
    from_office(&["--header", "Content-Type: application/json", "--data", &body, &url]).assert_ok();

    cli(&cluster, "service set sftp --gateway dmz-1").assert_ok();
    cli(&cluster, "gateway set dmz-1 --client-network 10.0.0.0/8 --wait").assert_ok();
    assert!(greeted(direct.source_ip, gateway.port(SFTP_PORT)).is_err());
    gateway.await_metric(r#"argosy_gateway_rejected_total{reason="source",service="sftp"} 1"#);
}

#[test]
#[ignore = "full: repeats a rule through a gateway"]
fn idle_connections_through_a_gateway_lock_nobody_out() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let gateway = Gateway::start(&cluster, "dmz-1");
    let account = Account::create(&cluster);
    let flooders = [(); 10].map(|()| address::allocate_client());
    for kind in ["ftp", "https"] {
        let service = publish(&cluster, kind);
        let server = gateway.port(service.port);
        let flood = idle_connections(&flooders, 21, server);
        gateway.await_metric(&format!(
            r#"argosy_gateway_accepted_total{{service="{}"}} 210"#,
            service.name
        ));
        let mut slow = connect_from(address::allocate_client(), server).unwrap();
        eventually("an eviction is counted", limits::START, || {
            let evicted = count(&cluster, "rejected", "reason=\"evicted\",", &service);
            (evicted > 0.0).then_some(()).ok_or_else(|| kind.to_owned())
        });
        slow.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        let read = slow.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert_eq!(read, Err(ErrorKind::WouldBlock), "{kind}");
        let partner = Login {
            server,
            ..service.login(&account, 0)
        };
        process::run(client(kind, &partner), b"").assert_ok();

        // The flood has taken nothing from direct clients at its addresses.
        let neighbor = Login {
            source_ip: flooders[0],
            ..service.login(&account, 0)
        };
        process::run(client(kind, &neighbor), b"").assert_ok();
        drop((flood, slow));
        gateway.await_metric("argosy_gateway_connections 0");
    }
}
