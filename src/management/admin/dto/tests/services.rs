//! The SSH, FTP and HTTP sections of a service.

use argosy_model::catalog::Service;
use argosy_model::ssh_algorithms::{self, AlgorithmList};

use super::*;

/// Builds a service whose section `section` is `value`.
fn service(kind: &str, section: &str, value: &Value) -> Result<Service, Problem> {
    let mut spec = json!({ "type": kind, "port": 1, section: value });
    match kind {
        "sftp" => spec["host_keys"] = json!(["k"]),
        "ftps" | "https" => spec["tls"] = json!({ "certificates": ["c"] }),
        _ => {}
    }

    let built = build_one(&TestNode::new(), Kind::Service, "s", spec)?;
    Ok(Service::from_spec(&built.spec).unwrap().clone())
}

#[test]
fn service_sections_round_trip() {
    let compatible = json!({"policy": "compatible", "ciphers": ["aes256-ctr"], "legacy_dsa": true});
    for (kind, section, value) in [
        ("sftp", "ssh", json!({})),
        ("sftp", "ssh", json!({"policy": "modern"})),
        ("sftp", "ssh", compatible),
        ("ftps", "ftp", json!({})),
        (
            "ftps",
            "ftp",
            json!({"passive_ports": "2000-2000", "passive_address": "192.0.2.1", "active": false}),
        ),
        (
            "ftps",
            "ftp",
            json!({"passive_address": "ftp.example.org", "data_peer": "resumed"}),
        ),
        (
            "ftps",
            "ftp",
            json!({"passive_networks": [{"clients": "10.0.0.0/8", "address": "10.0.0.5"}]}),
        ),
        ("http", "http", json!({})),
        ("http", "http", json!({"web_client": false, "webdav": false})),
        (
            "http",
            "http",
            json!({"redirect_port": 443, "web_session_lifetime": "10m"}),
        ),
        ("http", "http", json!({"brand_name": "Smith & Söhne <files>"})),
        ("http", "http", json!({"brand_name": "é".repeat(100)})),
    ] {
        let built = service(kind, section, &value).unwrap();
        let output = &output_json(&built.clone().into())[section];
        assert_contains(output, &value, section);
        assert_eq!(service(kind, section, output).unwrap(), built);
    }
    assert_eq!(service("sftp", "ssh", &Value::Null), service("sftp", "ssh", &json!({})));
}

#[test]
fn empty_algorithm_list_uses_policy_defaults() {
    for policy in ["modern", "standard", "compatible", "legacy"] {
        let ssh = json!({"policy": policy, "key_exchanges": [], "ciphers": [], "macs": [], "host_key_algorithms": [],
            "signature_algorithms": []});
        let built = service("sftp", "ssh", &ssh).unwrap();
        assert_eq!(built, service("sftp", "ssh", &json!({"policy": policy})).unwrap());
        for list in AlgorithmList::ALL {
            assert!(
                !ssh_algorithms::enabled_algorithms(&built.ssh, list).is_empty(),
                "{policy}: {list:?}"
            );
        }
    }
}

#[test]
fn trims_brand_name() {
    for (input, name) in [("  ", ""), (" Smith & Sons ", "Smith & Sons")] {
        let built = service("https", "http", &json!({ "brand_name": input })).unwrap();
        assert_eq!(built.http.brand_name, name);
    }
}

#[test]
fn invalid_section_reports_field_and_reason() {
    let check = |kind: &str, section: &str, value: Value, field: &str, reason: &str| {
        let problem = service(kind, section, &value).unwrap_err();
        assert_eq!(problem.to_json()["field"], format!("spec.{section}{field}"), "{value}");
        assert!(problem.to_string().contains(reason), "{value}: {}", problem.detail);
    };
    let ssh = |value, field, reason| check("sftp", "ssh", value, field, reason);
    ssh(json!([]), "", "object");
    ssh(json!({"policy": "paranoid"}), ".policy", "modern");
    ssh(json!({"cyphers": []}), ".cyphers", "ciphers");
    ssh(json!({"ciphers": ["aes256-cbc"]}), ".ciphers", "too weak");
    ssh(json!({"ciphers": ["3des-cbc"]}), ".ciphers", "aes256-gcm@openssh.com");
    ssh(
        json!({"key_exchanges": ["x"]}),
        ".key_exchanges",
        "mlkem768x25519-sha256",
    );
    ssh(json!({"macs": ["hmac-sha2-256", "hmac-sha2-256"]}), ".macs", "twice");
    ssh(
        json!({"signature_algorithms": ["ssh-dss"]}),
        ".signature_algorithms",
        "legacy_dsa",
    );

    let ftp = |value, field, reason| check("ftps", "ftp", value, field, reason);
    ftp(json!([]), "", "object");
    for ports in ["50000", "1000-2000", "3000-2000", "3000-70000"] {
        ftp(
            json!({"passive_ports": ports}),
            ".passive_ports",
            "first and the last port, from 1024",
        );
    }
    for address in ["300.1.1.1", "a b"] {
        ftp(json!({"passive_address": address}), ".passive_address", "a host name");
    }
    ftp(
        json!({"passive_networks": [{"clients": "10.0.0.0/8"}]}),
        ".passive_networks[0].address",
        "missing",
    );
    ftp(
        json!({"passive_networks": [{"clients": "x", "address": "a"}]}),
        ".passive_networks[0].clients",
        "network",
    );
    ftp(json!({"data_peer": "any"}), ".data_peer", "same-address");
    ftp(json!({"data_idle_timeout": 0}), ".data_idle_timeout", "from 1s");
    ftp(json!({"data_idle_timeout": 600}), ".data_idle_timeout", "with a unit");
    ftp(json!({"ports": 1}), ".ports", "passive_ports");

    check(
        "https",
        "http",
        json!({"redirect_port": 443}),
        ".redirect_port",
        "type `http`",
    );
    let http = |value, field, reason| check("http", "http", value, field, reason);
    http(json!([]), "", "object");
    http(json!({"redirect_port": 0}), ".redirect_port", "65535");
    http(
        json!({"web_session_lifetime": "5s"}),
        ".web_session_lifetime",
        "from 1m",
    );
    http(
        json!({"brand_name": "é".repeat(101)}),
        ".brand_name",
        "101 characters, over the limit of 100",
    );
    http(json!({"brand_name": "Smith\n"}), ".brand_name", "control character");
    http(json!({"brand_name": ["Smith"]}), ".brand_name", "must be a string");
    http(json!({"dav": true}), ".dav", "webdav");
}
