//! Finds a demo node's SFTP address in the current catalog, which may have changed since the demo was created.

use std::net::SocketAddr;

use serde_json::Value;

use super::{Demo, DemoError, node_name};

impl Demo {
    /// Returns the node's SFTP address, or `None` if the service is deleted or disabled on that node. Fails if the node
    /// has not enforced the service's configuration yet.
    pub(super) fn sftp_address(&self, number: u8) -> Result<Option<SocketAddr>, DemoError> {
        let services = self.run_client(number, &["service", "list", "--name", "sftp"], None)?;
        let status = self.run_client(number, &["status"], None)?;
        check_enforced(&services[0], &status, number)?;
        Ok(service_address(&services[0]["spec"], number))
    }
}

/// Checks that the node reports `service` as enforced. Connecting to the port would not prove this, because another
/// program may be listening on it.
fn check_enforced(service: &Value, status: &Value, number: u8) -> Result<(), DemoError> {
    let mut nodes = status["nodes"].as_array().into_iter().flatten();
    let node = nodes
        .find(|node| node["name"] == node_name(number))
        .unwrap_or(&Value::Null);
    let mut failures = node["failures"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    if let Some(failure) = failures.find(|failure| failure.starts_with("service/sftp: ")) {
        return Err(DemoError::ServiceFailed(failure.to_owned()));
    }
    let enforced = node["enforced"].as_u64();
    if enforced.is_none_or(|revision| revision < service["revision"].as_u64().unwrap_or(1)) {
        return Err(DemoError::ServicePending);
    }
    Ok(())
}

/// Returns the address of a service on a node, or `None` if it is not enabled there.
fn service_address(spec: &Value, number: u8) -> Option<SocketAddr> {
    let overrides = &spec["nodes"][node_name(number)];
    let effective = |field: &str| match &overrides[field] {
        Value::Null => &spec[field],
        value => value,
    };
    let port = u16::try_from(effective("port").as_u64()?).ok()?;
    let address = effective("address").as_str().and_then(|address| address.parse().ok());
    let address = address.unwrap_or_else(|| [127, 0, 0, number].into());
    (effective("enabled") == true).then(|| SocketAddr::new(address, port))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn service_address_applies_node_overrides() {
        let spec = |nodes: Value| json!({ "enabled": true, "port": 2300, "address": null, "nodes": nodes });
        let check = |spec: Value, expected: Option<&str>| {
            let expected = expected.map(|address| address.parse().unwrap());
            assert_eq!(service_address(&spec, 2), expected, "{spec}");
        };
        check(spec(json!({})), Some("127.0.0.2:2300"));
        check(
            spec(json!({ "node-2": { "port": 22, "address": null } })),
            Some("127.0.0.2:22"),
        );
        check(spec(json!({ "node-2": { "address": "::1" } })), Some("[::1]:2300"));
        check(spec(json!({ "node-2": { "enabled": false } })), None);
        check(spec(json!({ "node-1": { "enabled": false } })), Some("127.0.0.2:2300"));
        check(Value::Null, None);
    }

    #[test]
    fn node_is_ready_once_service_is_enforced() {
        let service = json!({ "revision": 12 });
        let check = |node: Value, expected: Result<(), &str>| {
            let mut status = json!({ "nodes": [{ "name": "node-1", "enforced": 20, "failures": [] }, node] });
            status["nodes"][1]["name"] = "node-2".into();
            match (check_enforced(&service, &status, 2), expected) {
                (Ok(()), Ok(())) => {}
                (Err(error), Err(fragment)) => assert!(error.to_string().contains(fragment), "{status}: {error}"),
                (found, _) => panic!("{status}: {found:?}"),
            }
        };
        check(json!({ "enforced": 12, "failures": [] }), Ok(()));
        check(
            json!({ "enforced": 12, "failures": ["certificate/main: expired"] }),
            Ok(()),
        );
        check(json!({ "enforced": 11, "failures": [] }), Err("not opened its ports"));
        check(json!({ "unreachable": "starting" }), Err("not opened its ports"));
        let bind_failure = "service/sftp: failed to bind 127.0.0.2:22: address in use";
        check(
            json!({ "enforced": 12, "failures": [bind_failure] }),
            Err("address in use"),
        );
    }
}
