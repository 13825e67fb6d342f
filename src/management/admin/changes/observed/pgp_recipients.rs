//! Warns of OpenPGP keys to which nothing can be encrypted. They are not refused, because they can still verify signatures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::{Kind, ObjectKey, Step, View};
use argosy_model::ids::Name;
use argosy_steps::openpgp::{Key, KeyError};
use jiff::Timestamp;

use super::Observation;

/// Warns of each such key that is among the `changed` objects, or to which a changed transfer encrypts.
pub async fn unusable(view: Arc<View>, changed: &[ObjectKey]) -> Vec<Observation> {
    let mut users: BTreeMap<Name, Vec<ObjectKey>> = BTreeMap::new();
    for object in changed {
        for name in recipients(&view, object) {
            users.entry(name).or_default().push(object.clone());
        }
    }
    if users.is_empty() {
        return Vec::new();
    }
    let check = move || {
        let mut found: Vec<Observation> = Vec::new();
        for (name, objects) in users {
            if let Some(problem) = problem(&view, &name) {
                let warning = format!("nothing can be encrypted to `{name}`, because the key {problem}");
                found.extend(
                    objects
                        .iter()
                        .map(|key| Observation::new(Code::NotWorking, key, warning.clone())),
                );
            }
        }
        found
    };
    argosy_util::task::blocking(check).await.unwrap_or_default()
}

fn recipients(view: &View, object: &ObjectKey) -> BTreeSet<Name> {
    let mut names = BTreeSet::new();
    if object.kind == Kind::PgpKey {
        names.insert(object.name.clone());
    } else if object.kind == Kind::Transfer
        && let Some(transfer) = view.transfers.get(&object.name)
    {
        for step in transfer.spec.all_steps() {
            if let Step::PgpEncrypt(step) = step {
                names.extend(step.recipients.iter().map(|key| key.name().clone()));
            }
        }
    }
    names
}

/// Returns why nothing can be encrypted to the key `name`. This blocks.
pub fn problem(view: &View, name: &Name) -> Option<KeyError> {
    let key = Key::from_public(&view.pgp_keys.get(name)?.spec.public_key).ok()?;
    key.check_encryption(Timestamp::now()).err()
}
