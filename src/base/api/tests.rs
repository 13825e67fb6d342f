//! Tests that a client decodes the responses of a later release.

use argosy_model::schema::{self, for_each_node, properties};
use serde_json::{Map, Value, json};

use crate::audit::FollowStatus;
use crate::changes::Export;
use crate::objects::{AccountStatus, ListObjects};
use crate::operation::Place;
use crate::options::StreamEnd;
use crate::{Operation, Problem, ProblemCode, declarations};

/// The name of a field or variant that this release does not have.
const LATER: &str = "from-a-later-release";
/// The highest number of alternatives of a union in a response.
const MAX_ALTERNATIVES: usize = 4;

/// What a later release adds, wherever that is possible.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Addition {
    Nothing,
    Field,
    Variant,
}

/// Builds a value that has every field of a schema.
#[derive(Clone, Copy)]
struct Sampler<'a> {
    addition: Addition,
    /// Selects the alternative of each union.
    alternative: usize,
    /// The fields that repeat a part of the request, and so are known to the client.
    repeated: &'a [&'a str],
}

impl Sampler<'_> {
    fn value(self, schema: &Value) -> Value {
        if let Some(alternatives) = schema["anyOf"].as_array() {
            assert!(alternatives.len() <= MAX_ALTERNATIVES, "{schema}");
            return self.value(&alternatives[self.alternative % alternatives.len()]);
        }
        if let Some(known) = schema.get("const").or(schema["enum"].get(0)) {
            return if self.addition == Addition::Variant {
                json!(LATER)
            } else {
                known.clone()
            };
        }
        match schema["type"].as_str() {
            Some("object") => self.object(schema),
            Some("array") => json!([self.value(&schema["items"])]),
            Some("boolean") => json!(true),
            Some("integer" | "number") => json!(1),
            Some("string") => json!(match schema["format"].as_str() {
                Some("date-time") => "2030-01-01T00:00:00Z",
                Some("duration") => "1s",
                Some("ip") => "192.0.2.1",
                Some("path") => "/a",
                Some("size") => "1KiB",
                _ => "a",
            }),
            _ => Value::Null,
        }
    }

    fn object(self, schema: &Value) -> Value {
        let mut fields = Map::new();
        for (name, field) in properties(schema) {
            let mut sampler = self;
            if self.repeated.contains(&name.as_str()) {
                sampler.addition = Addition::Nothing;
            }
            fields.insert(name.clone(), sampler.value(field));
        }
        if let Some(entry) = schema::member(schema, LATER) {
            fields.insert(LATER.to_owned(), self.value(entry));
        } else if self.addition == Addition::Field {
            fields.insert(LATER.to_owned(), json!({ "list": [1] }));
        }
        fields.into()
    }
}

fn samples(schema: &Value, repeated: &[&str]) -> Vec<String> {
    let mut bodies = Vec::new();
    for addition in [Addition::Nothing, Addition::Field, Addition::Variant] {
        for alternative in 0..MAX_ALTERNATIVES {
            let sampler = Sampler {
                addition,
                alternative,
                repeated,
            };
            bodies.push(sampler.value(schema).to_string());
        }
    }
    bodies.dedup();
    bodies
}

#[test]
fn every_response_tolerates_unknown_fields_and_variants() {
    let mut failures = Vec::new();
    for operation in declarations() {
        let mut repeated = Vec::new();
        if operation.method == "GET" {
            let in_path = operation.parts.iter().filter(|part| part.place == Place::Path);
            repeated.extend(in_path.map(|part| part.name));
        }
        for body in samples(&(operation.response)(), &repeated) {
            if let Err(error) = (operation.decode)(body.as_bytes()) {
                failures.push(format!("{} {}: {error}: {body}", operation.method, operation.path));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn problems_and_streams_tolerate_unknown_fields_and_variants() {
    for body in samples(&schema::of::<Problem>(), &[]) {
        let problem = Problem::decode(body.as_bytes()).expect(&body);
        assert_eq!(problem.members.change_request, Some(1), "{body}");
    }
    for body in samples(&schema::of::<StreamEnd>(), &[]) {
        serde_json::from_str::<StreamEnd>(&body).expect(&body);
    }
    for body in samples(&schema::of::<FollowStatus>(), &[]) {
        serde_json::from_str::<FollowStatus>(&body).expect(&body);
    }
}

/// The server checks each request against its schema, and so refuses what the fallback of an enum would accept.
#[test]
fn no_schema_offers_a_fallback() {
    let parts = declarations().flat_map(|operation| &operation.parts);
    let mut schemas = Vec::from_iter(parts.map(|part| part.schema.clone()));
    schemas.extend(declarations().map(|operation| (operation.response)()));
    schemas.push(schema::of::<ProblemCode>());
    for schema in &mut schemas {
        for_each_node(schema, &mut |node| {
            let mut values = node["enum"].as_array().into_iter().flatten();
            assert!(values.all(|value| value != "unknown"), "{node}");
        });
    }
}

#[test]
fn account_list_reads_and_keeps_a_status_with_a_new_field() {
    let status = json!({ "last_login": "2030-01-01", LATER: true });
    let account = json!({ "kind": "account", "name": "alice", "revision": 1, "spec": {}, "status": status });
    let body = json!({ "revision": 1, "objects": [account], "next": null });
    let page = ListObjects::decode_response(body.to_string().as_bytes()).unwrap();
    let status: AccountStatus = page.objects[0].decode_status().unwrap();
    assert_eq!(status.last_login.as_deref(), Some("2030-01-01"));
    assert_eq!(json!(page), body);
}

#[test]
fn export_keeps_unknown_kinds_fields_and_variants() {
    let objects = json!([
        { "kind": LATER, "name": "a", "spec": { "size": 1 } },
        { "kind": "storage", "name": "b", "spec": { "type": LATER, LATER: [] } },
    ]);
    let body = json!({ "revision": 1, "objects": objects, "omitted": [], "next": null });
    let page = Export::decode_response(body.to_string().as_bytes()).unwrap();
    assert_eq!(json!(page), body);
}
