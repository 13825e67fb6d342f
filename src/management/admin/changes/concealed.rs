//! Names the differences in what is stored but never returned: secrets, hashes and the fields without a schema.

use std::collections::BTreeSet;

use argosy_model::catalog::{Kind, Secret};
use argosy_model::schema::{member, variant};
use serde::Deserialize;
use serde_json::Value;

/// Stored fields, and the name under which a diff already shows their change. Whatever is not listed, or changes while
/// that name does not, is reported by its stored path.
#[rustfmt::skip]
const SHOWN_AS: &[(Kind, &str, &str)] = &[
    (Kind::Account, "password_state.must_change", "password_must_change"),
    (Kind::Account, "password_state.changed_at", "password_changed_at"),
    (Kind::Account, "password_state.previous_hashes password_state.restored_at", "password"),
    (Kind::Account, "self_added_keys", "keys"),
    (Kind::Account, "tokens.name tokens.scope tokens.created_at tokens.expires_at", "tokens"),
    (Kind::Account, "temporary_credentials.name temporary_credentials.key temporary_credentials.scope \
        temporary_credentials.created_at temporary_credentials.expires_at", "temporary_credentials"),
    (Kind::Account, "invitation.expires_at", "invitation_expires_at"),
    (Kind::ApiToken, "secret_hash", "secret"),
    (Kind::Authority, "certificates", "certificates"),
    (Kind::Authority, "crls", "crls"),
    (Kind::Certificate, "issued.chain", "chain"),
    (Kind::Certificate, "issued.key", "private_key"),
    (Kind::Certificate, "requested", "csr"),
    (Kind::Gateway, "keys.node_key keys.token_key keys.was_enrolled", "token"),
    (Kind::Gateway, "keys.token_expires_at", "token_expires_at"),
    (Kind::Gateway, "keys.gateway_key", "public_key"),
    (Kind::Totp, "id self_enrolled", "secret"),
    // Importing the same key again only encrypts it again. Another key is reported as a credential.
    (Kind::Certificate, "issued.key.private", "created_at"),
    (Kind::HostKey, "private_key", "created_at"),
];

/// The names under which a diff shows a step of a rotation.
const ROTATION_SHOWN_AS: [&str; 3] = ["next_fingerprint", "switch_at", "previous_fingerprint"];

/// A position in a stored spec.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The names of the fields and of the entries of lists.
    path: Vec<String>,
    /// Only the names of the fields.
    fields: Vec<String>,
}

impl Place {
    fn entry(&self, name: &str) -> Self {
        let mut place = self.clone();
        place.path.push(name.to_owned());
        place
    }

    fn field(&self, name: &str) -> Self {
        let mut place = self.entry(name);
        place.fields.push(name.to_owned());
        place
    }

    fn is_within(&self, dotted: &str) -> bool {
        self.fields
            .starts_with(&Vec::from_iter(dotted.split('.').map(str::to_owned)))
    }
}

/// The concealed values of one spec.
pub(super) struct Concealed(BTreeSet<(Place, String)>);

impl Concealed {
    /// Finds them in the `stored` form of a spec, which is null if the object does not exist.
    pub(super) fn find(kind: Kind, stored: &Value) -> Self {
        let mut found = BTreeSet::new();
        collect(Some(kind.schema()), stored, Place::default(), &mut found);
        Self(found)
    }
}

/// Returns the paths of the concealed values that differ. `is_shown` tells whether the diff already has a name.
pub(super) fn changed(
    kind: Kind,
    before: &Concealed,
    after: &Concealed,
    is_shown: &dyn Fn(&str) -> bool,
) -> Vec<String> {
    let mut paths = Vec::new();
    for (place, _) in before.0.symmetric_difference(&after.0) {
        let is_covered = SHOWN_AS.iter().any(|(owner, fields, name)| {
            *owner == kind && fields.split(' ').any(|field| place.is_within(field)) && is_shown(name)
        });
        let is_rotation = place.is_within("rotation") && ROTATION_SHOWN_AS.into_iter().any(is_shown);
        if !is_covered && !is_rotation {
            paths.push(place.path.join("."));
        }
    }
    paths
}

/// Finds the concealed values, each with a text that changes when it does. The texts must never be disclosed.
fn collect(schema: Option<&Value>, value: &Value, place: Place, found: &mut BTreeSet<(Place, String)>) {
    if value.get(Secret::MARKER).is_some()
        && let Ok(secret) = Secret::deserialize(value)
    {
        found.insert((place, secret.version.to_string()));
        return;
    }

    match (value, schema.map(|schema| variant(schema, value))) {
        (Value::Object(members), schema) => {
            for (name, value) in members {
                let field = schema.and_then(|schema| member(schema, name));
                if field.is_none() || value.is_object() || value.is_array() {
                    collect(field, value, place.field(name), found);
                }
            }
        }
        (Value::Array(items), Some(schema)) => {
            for (index, item) in items.iter().enumerate() {
                collect(Some(&schema["items"]), item, place.entry(&index.to_string()), found);
            }
        }
        (Value::Array(items), None) if items.iter().all(|item| item["name"].is_string()) => {
            for (index, item) in items.iter().enumerate() {
                let entry = place.entry(item["name"].as_str().unwrap_or_default());
                // The position counts as a part of the name.
                found.insert((entry.field("name"), index.to_string()));
                collect(None, item, entry, found);
            }
        }
        (Value::Null, _) | (_, Some(_)) => {}
        (_, None) => {
            found.insert((place, value.to_string()));
        }
    }
}
