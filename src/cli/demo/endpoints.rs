//! Where a node of the demo serves SFTP: as the cluster has it by now, not as it was made.

use std::net::SocketAddr;

use serde_json::Value;

use super::{Demo, DemoError, name};

impl Demo {
    /// Where the node serves SFTP; `None`: the service is off there, or gone. An error says why it does not serve yet
    /// what the cluster has agreed on.
    pub(super) fn sftp(&self, number: u8) -> Result<Option<SocketAddr>, DemoError> {
        let services = self.ask(number, &["service", "list", "--name", "sftp"], None)?;
        let status = self.ask(number, &["status"], None)?;
        enforced(&services[0], &status, number)?;
        Ok(endpoint(&services[0]["spec"], number))
    }
}

/// Whether the node has done what the catalog says of `service`, as it says itself: at a port that it cannot open,
/// another program may answer.
fn enforced(service: &Value, status: &Value, number: u8) -> Result<(), DemoError> {
    let mut nodes = status["nodes"].as_array().into_iter().flatten();
    let node = nodes.find(|node| node["name"] == name(number)).unwrap_or(&Value::Null);
    let mut failures = node["failures"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    if let Some(failure) = failures.find(|failure| failure.starts_with("service/sftp: ")) {
        return Err(DemoError::ServiceFailed(failure.to_owned()));
    }
    let has = node["enforced"].as_u64();
    if has.is_none_or(|revision| revision < service["revision"].as_u64().unwrap_or(1)) {
        return Err(DemoError::ServicePending);
    }
    Ok(())
}

/// Where a service is on the node, by its spec.
fn endpoint(spec: &Value, number: u8) -> Option<SocketAddr> {
    let differs = &spec["nodes"][name(number)];
    let here = |field: &str| match &differs[field] {
        Value::Null => &spec[field],
        own => own,
    };
    let port = u16::try_from(here("port").as_u64()?).ok()?;
    let address = here("address").as_str().and_then(|address| address.parse().ok());
    let address = address.unwrap_or_else(|| [127, 0, 0, number].into());
    (here("enabled") == true).then(|| SocketAddr::new(address, port))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_is_where_the_catalog_has_it_on_that_node() {
        let spec = |nodes: Value| json!({ "enabled": true, "port": 2300, "address": null, "nodes": nodes });
        let check = |spec: Value, expected: Option<&str>| {
            let expected = expected.map(|address| address.parse().unwrap());
            assert_eq!(endpoint(&spec, 2), expected, "{spec}");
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
    fn a_node_serves_once_it_says_so_itself() {
        let service = json!({ "revision": 12 });
        let check = |node: Value, expected: Result<(), &str>| {
            let mut status = json!({ "nodes": [{ "name": "node-1", "enforced": 20, "failures": [] }, node] });
            status["nodes"][1]["name"] = "node-2".into();
            match (enforced(&service, &status, 2), expected) {
                (Ok(()), Ok(())) => {}
                (Err(why), Err(word)) => assert!(why.to_string().contains(word), "{status}: {why}"),
                (found, _) => panic!("{status}: {found:?}"),
            }
        };
        check(json!({ "enforced": 12, "failures": [] }), Ok(()));
        check(
            json!({ "enforced": 12, "failures": ["certificate/main: it has ended"] }),
            Ok(()),
        );
        check(json!({ "enforced": 11, "failures": [] }), Err("about to"));
        check(json!({ "unreachable": "it starts" }), Err("about to"));
        let taken = "service/sftp: 127.0.0.2:22 cannot be opened: address in use";
        check(json!({ "enforced": 12, "failures": [taken] }), Err("address in use"));
    }
}
