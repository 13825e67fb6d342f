//! While approval is on, one administrator can only revoke or stop something.

use std::sync::Arc;

use argosy_catalog::rules::approval::is_required;
use argosy_model::catalog::{Command, View};
use argosy_model::clock::UnixMillis;
use argosy_review::Change;

use super::findings::{public_key, site};
use super::reviews::{parse, smallest};
use super::*;

fn put(name: &str, spec: Spec) -> Transaction {
    Transaction {
        puts: vec![(Name::parse(name).unwrap(), spec)],
        ..Transaction::default()
    }
}

/// Performs `transaction` on `view` without validating it, and returns whether it needs approval.
fn waits(view: &mut Arc<View>, transaction: Transaction) -> bool {
    let change = Change::new(view.clone(), &transaction, None).unwrap();
    *view = change.after.clone();

    let command = Command {
        actor: argosy_node::local_user::node_actor("node-1"),
        from: None,
        at: UnixMillis(0),
        transaction,
    };
    is_required(&change.before, &change.after, &command)
}

#[test]
fn change_to_each_kind_waits_unless_it_revokes_or_stops() {
    for kind in Kind::ALL {
        let mut view = Arc::new(View::default());
        let settings = parse(Kind::Settings, json!({ "approval": true })).unwrap();
        assert!(!waits(&mut view, put("cluster", settings)));

        let mut fields = smallest(kind.schema());
        let created = parse(kind, fields.clone()).unwrap_or_else(|| panic!("{kind} {fields}"));
        assert_eq!(waits(&mut view, put("a", created.clone())), kind != Kind::Ban, "{kind}");

        if created.to_value()["enabled"] == true {
            fields["enabled"] = json!(false);
            assert!(!waits(&mut view, put("a", parse(kind, fields).unwrap())), "{kind}");
            assert!(waits(&mut view, put("a", created)), "{kind}");
        }

        let delete = Transaction {
            deletes: vec![ObjectKey::new(kind, &Name::parse("a").unwrap())],
            ..Transaction::default()
        };
        let revokes = matches!(kind, Kind::ApiToken | Kind::JoinToken | Kind::Gateway);
        assert_eq!(waits(&mut view, delete), !revokes, "{kind}");
    }
}

#[tokio::test]
async fn one_owner_reaches_no_files_and_no_secrets() {
    let node = site().await;
    let authority = json!({ "type": "ssh-user", "keys": [public_key()] });
    node.put("authorities/prepared", authority.clone()).await;
    let token = create_administrator(&node, "olga", "owner").await;
    create_administrator(&node, "bert", "owner").await;
    node.put("settings/cluster", json!({ "approval": true })).await;

    let authorization = format!("authorization: Bearer {token}");
    let headers = [authorization.as_str(), "argosy-reason: needed"];
    let mail_server = json!({ "host": "olga.example", "from": "mft@example.org" });
    #[rustfmt::skip]
    let attempts = [
        // With an SSH authority of her own, she could sign a certificate for any account.
        ("PUT", "authorities/own", authority, 202),
        ("PATCH", "authorities/ca", json!({ "keys": [public_key()] }), 202),
        ("PATCH", "services/sftp", json!({ "user_authorities": ["ca", "prepared"] }), 202),
        ("POST", "smtp-servers/mail/test", mail_server, 403),
        ("POST", "storages/own/test", json!({ "root": "/srv/own" }), 403),
    ];
    for (method, path, fields, status) in attempts {
        let path = format!("/api/v1/{path}");
        let response = node.request(method, &path, &headers, &spec(&fields)).await;
        assert_eq!(response.status, status, "{path}: {}", response.text);
    }

    let view = node.cluster.view();
    assert_eq!(view.services.get("sftp").unwrap().spec.user_authorities.len(), 1);
}
