//! The options that the storage of a destination must be able to honour.

use serde_json::{Value, json};

use super::*;

fn merged(mut spec: Value, fields: &Value) -> Value {
    let fields = fields.as_object().unwrap().clone();
    spec.as_object_mut().unwrap().extend(fields);
    spec
}

fn put_server(fields: &Value) -> Transaction {
    let password = Secret::new(b"password".to_vec());
    let spec =
        json!({"type": "ftp", "host": "bank.example", "username": "us", "password": password, "required": false});

    put(
        "bank",
        Spec::Storage(serde_json::from_value(merged(spec, fields)).unwrap()),
    )
}

fn put_transfer(fields: &Value) -> Transaction {
    let destination = merged(json!({"storage": "bank", "verify": "hash"}), fields);
    let spec =
        json!({"source": {"storage": "files", "path": "/out"}, "destinations": [destination], "after": "delete"});

    put("push", Spec::Transfer(serde_json::from_value(spec).unwrap()))
}

#[test]
fn verification_by_hash_is_refused_where_no_copy_is_read_back() {
    let defaults = json!({});
    let violation = Violation::UnsupportedDestinationOption {
        transfer: name("push"),
        storage: name("bank"),
        option: "verify: hash".to_owned(),
    };
    let refused = Outcome::Rejected(violation.into());

    for server in [json!({"rename": false}), json!({"read_once": true})] {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.apply_as_root(put_server(&server)), Outcome::Applied);
        assert_eq!(fixture.apply_as_root(put_transfer(&defaults)), refused, "{server}");

        assert_eq!(fixture.apply_as_root(put_server(&defaults)), Outcome::Applied);
        assert_eq!(fixture.apply_as_root(put_transfer(&defaults)), Outcome::Applied);
        assert_eq!(fixture.apply_as_root(put_server(&server)), refused, "{server}");

        let direct = put_transfer(&json!({"temporary_name": "none"}));
        assert_eq!(fixture.apply_as_root(direct), refused);
    }
}
