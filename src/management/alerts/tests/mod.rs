//! The fixture of this crate's tests.

mod assessment;
mod job;
mod sources;

use std::collections::BTreeMap;
use std::time::Duration;

use argosy_events::Event;
use argosy_model::catalog::tables::alerts::{Alert, AlertFile, AlertOp};
use argosy_model::catalog::{Kind, Object, ObjectId, ObjectKey, StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use serde_json::{Value, json};

use crate::events;

/// Returns the time `seconds` after the start of a test.
fn at(seconds: u64) -> UnixMillis {
    UnixMillis(1_800_000_000_000) + Duration::from_secs(seconds)
}

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn key(kind: Kind, text: &str) -> ObjectKey {
    ObjectKey::new(kind, &name(text))
}

/// Returns the file at `path` in the storage `files`. Its ID is its path.
fn file(path: &str) -> AlertFile {
    AlertFile::new(
        StoragePath::new(&name("files"), &VirtualPath::parse(path.as_bytes()).unwrap()),
        Some(path.to_owned()),
    )
}

/// A view that a test changes without any check.
struct Fixture {
    view: View,
}

impl Fixture {
    /// Creates the partner `acme` with its home, and the partner `bank` with its server. The transfer `push` sends the
    /// files in `/in` to that server.
    fn new() -> Self {
        let mut this = Self { view: View::default() };
        let server =
            json!({"type": "sftp", "host": "b", "username": "us", "partner": "bank", "host_keys": ["SHA256:b"]});
        let account = json!({"partner": "acme", "home": {"storage": "files", "folder": "/in/acme"}});

        this.put(Kind::Partner, "acme", &json!({}));
        this.put(Kind::Partner, "bank", &json!({}));
        this.put(Kind::Storage, "files", &json!({"root": "/srv/files"}));
        this.put(Kind::Storage, "bank", &server);
        this.put(Kind::Account, "acme", &account);
        this.put(Kind::Transfer, "push", &Self::transfer());
        this
    }

    fn transfer() -> Value {
        json!({
            "source": {"storage": "files", "path": "/in", "recursive": true},
            "destinations": [{"storage": "bank", "path": "/"}],
            "after": "delete",
        })
    }

    /// Creates or changes an object.
    fn put(&mut self, kind: Kind, text: &str, spec: &Value) {
        self.view.revision += 1;
        let key = key(kind, text);
        let new_id = ObjectId::new(&key, self.view.revision, at(0));

        let object = Object {
            id: self.view.id_of(&key).unwrap_or(new_id),
            name: name(text),
            spec: kind.deserialize_spec(spec).unwrap(),
            revision: self.view.revision,
            changed_by: String::new(),
            changed_at: at(0),
        };
        self.view.restore(&key, Some(&object)).unwrap();
    }

    /// Applies `changes`, and returns the names of their events.
    fn apply(&mut self, changes: &BTreeMap<String, AlertOp>) -> Vec<&'static str> {
        let before = self.view.operational.alerts.clone();
        for (id, change) in changes {
            self.view.operational.alerts.apply(id, change);
        }

        let events = events::since(&before, &self.view);
        events.iter().map(|(_, event)| Event::name(event)).collect()
    }

    fn dismiss_all(&mut self) {
        let ids = self.view.operational.alerts.keys();
        let changes = BTreeMap::from_iter(ids.map(|id| (id.clone(), AlertOp::Dismiss)));
        assert!(self.apply(&changes).is_empty());
    }

    fn only_alert(&self) -> &Alert {
        assert_eq!(self.view.operational.alerts.len(), 1);
        self.view.operational.alerts.values().next().unwrap()
    }

    /// Describes the table as `STATE CAUSE SUBJECT PARTNER COUNT` for each alert.
    fn table(&self) -> String {
        let mut lines = Vec::new();
        for alert in self.view.operational.alerts.values() {
            let partner = alert.partner.as_ref().map_or("-", Name::as_str);
            let subject = &alert.subject.name;
            lines.push(format!(
                "{} {} {subject} {partner} {}",
                alert.state(),
                alert.cause,
                alert.count
            ));
        }

        lines.sort();
        lines.join(", ")
    }
}
