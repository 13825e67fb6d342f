//! Computes the state of the objects of one change without that change. Later changes stay.

use std::collections::BTreeSet;

use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::history::Record;
use argosy_model::catalog::{Object, Secret, Spec, View};
use serde_json::{Map, Value};

use super::history::{ChangedObject, ChangedObjects, IndexedRecord};

/// Returns the objects of `records`, each with the state that the undo gives it as its `original`.
///
/// # Errors
/// Returns [`ProblemCode::Invalid`] if a later change has made that impossible.
pub fn changed_objects(view: &View, records: Vec<IndexedRecord>) -> Result<ChangedObjects, Problem> {
    let mut objects = ChangedObjects::new();

    for (_, record) in records {
        if !record.key.kind.metadata().is_declarative {
            continue;
        }

        let current = view.object(&record.key);
        let original = without_change(&record, current.as_ref()).map_err(|obstacle| {
            let detail = format!("change {} cannot be undone: {} {obstacle}", record.revision, record.key);
            Problem::new(ProblemCode::Invalid, detail).with_hint("undo the later change first, or edit the object")
        })?;
        objects.insert(record.key, ChangedObject::new(original, current));
    }

    Ok(objects)
}

/// What has happened to an object that keeps a change from being undone.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("has been deleted since")]
    Deleted,
    #[error("is now another object of the same name")]
    Replaced,
    #[error("was moved from outside your tenants, or brought back by an undo")]
    Older,
    #[error("has been changed again in the same fields")]
    Changed,
}

fn without_change(record: &Record, current: Option<&Object<Spec>>) -> Result<Option<Object<Spec>>, Obstacle> {
    match (&record.before, &record.after, current) {
        (Some(before), _, Some(current)) if before.spec == current.spec => Ok(Some(current.clone())),
        (None, _, None) => Ok(None),
        (Some(before), None, None) => Ok(Some(before.clone())),
        (Some(_), Some(_), None) => Err(Obstacle::Deleted),
        (_, None, Some(_)) => Err(Obstacle::Replaced),
        (_, Some(after), Some(current)) if after.id != current.id => Err(Obstacle::Replaced),
        (None, Some(after), Some(_)) if after.id.first_revision() != record.revision => Err(Obstacle::Older),
        (None, Some(_), Some(_)) => Ok(None),
        (Some(before), Some(after), Some(current)) => {
            let spec = revert_spec(&before.spec, &after.spec, &current.spec)?;
            Ok(Some(Object { spec, ..before.clone() }))
        }
    }
}

fn revert_spec(before: &Spec, after: &Spec, current: &Spec) -> Result<Spec, Obstacle> {
    if current == after {
        return Ok(before.clone());
    }

    let [before_value, after_value, current_value] = [before, after, current].map(Spec::to_value);
    let value = revert(Some(&before_value), Some(&after_value), Some(&current_value))?;

    let parsed = current.kind().deserialize_spec(&value.unwrap_or_default());
    let mut spec = parsed.map_err(|_| Obstacle::Changed)?;
    spec.validate().map_err(|_| Obstacle::Changed)?;
    Ok(spec)
}

/// Reverts one field, where `None` is an absent one. A list or a secret counts as one value.
fn revert(before: Option<&Value>, after: Option<&Value>, current: Option<&Value>) -> Result<Option<Value>, Obstacle> {
    if before == after || before == current {
        return Ok(current.cloned());
    }
    if current == after {
        return Ok(before.cloned());
    }

    let before = members(before).ok_or(Obstacle::Changed)?;
    let after = members(after).ok_or(Obstacle::Changed)?;
    let current = members(current).ok_or(Obstacle::Changed)?;

    let mut reverted = Map::new();
    for name in BTreeSet::from_iter(before.keys().chain(after.keys()).chain(current.keys())) {
        let value = revert(before.get(name), after.get(name), current.get(name))?;
        reverted.extend(value.map(|value| (name.clone(), value)));
    }
    Ok(Some(Value::Object(reverted)))
}

fn members(value: Option<&Value>) -> Option<&Map<String, Value>> {
    value?.as_object().filter(|fields| !fields.contains_key(Secret::MARKER))
}
