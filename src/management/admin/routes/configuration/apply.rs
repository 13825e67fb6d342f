//! `POST /api/v1/apply`: puts and deletes objects of any kinds in one transaction.
//!
//! ```json
//! {"objects": [{"kind": "storage", "name": "files", "spec": {"root": "/srv/files"}}],
//!  "deletes": [{"kind": "account", "name": "old"}],
//!  "expected": [{"kind": "account", "name": "old", "revision": 12}, {"kind": "storage", "name": "files", "absent": true}]}
//! ```
//!
//! An unchanged object keeps its revision, unless it is also listed in `expected`. With a `source`, the objects are merged
//! by [`three_way`]. Without one, secrets are sealed or hashed again, which counts as a change.

use std::collections::BTreeSet;

use argosy_api::changes::{Apply, Changed, DesiredObject, Expected, Planned};
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::limits::MAX_TRANSACTION_STEPS;
use argosy_model::catalog::{ObjectKey, Precondition, Replay, Transaction, View};

use crate::changes::build::{DesiredSpec, add_puts, build_all, build_with};
use crate::changes::propose::Change;
use crate::changes::{plan, prerequisites, propose, three_way};
use crate::dto::ParseContext;
use crate::request::dispatch::{Call, Route, change_route};
use crate::request::options;

pub(super) fn routes() -> Vec<Route> {
    vec![change_route(apply).optimistic()]
}

async fn apply(call: Call, operation: Apply) -> Result<Changed<Planned>, Problem> {
    let document = operation.document;
    let wait = options::wait(&operation.write)?;
    let request = call.fingerprint("apply").await?;

    if !document.requires.is_empty() {
        let view = options::current_view(&call).await?;
        prerequisites::check(&view, &document)?;
    }

    let expected = document.expected.into_iter().enumerate().map(parse_precondition);
    let mut transaction = Transaction {
        expected: expected.collect::<Result<_, _>>()?,
        deletes: document.deletes,
        ..Transaction::default()
    };

    let mut objects = Vec::new();
    for (index, DesiredObject { kind, name, spec }) in document.objects.into_iter().enumerate() {
        objects.push((
            ObjectKey { kind, name },
            DesiredSpec::Full(spec),
            format!("objects[{index}].spec"),
        ));
    }

    let keys: Vec<_> = objects
        .iter()
        .map(|object| &object.0)
        .chain(&transaction.deletes)
        .collect();
    check_steps(&keys)?;
    for key in keys {
        call.caller.require_write(key.kind)?;
    }

    let exact = transaction
        .expected
        .iter()
        .filter(|(_, state)| *state != Precondition::Present);
    let pinned: BTreeSet<_> = exact.map(|(key, _)| key.clone()).collect();

    // A document without a source that is written for the present state of each object is an edit, as in the console.
    let is_replay = document.source.is_some() || objects.iter().any(|(key, _, _)| !pinned.contains(key));
    if is_replay && !objects.is_empty() {
        let revive = document.revive.into_iter().collect();
        transaction.replay = Some(Replay { revive });
    }

    let is_export = document.origin.is_some() || !document.requires.is_empty();
    let source = document.source.map(|name| three_way::Source {
        name,
        actor: call.caller.actor.to_string(),
        origin: document.origin,
        is_export,
        force_conflicts: document.force_conflicts,
        overwrite: document.overwrite,
        pinned,
    });
    let keeping = objects.iter().filter(|(_, desired, _)| desired.keeps_credentials());
    transaction.keep_credentials = keeping.map(|(key, _, _)| key.clone()).collect();

    // Accept expired certificates and CRLs, because the objects may come from an old export.
    let merged = build_with(&call, &call.caller, objects, true, move |objects, context| {
        let context = ParseContext {
            is_replay,
            hashes: context.hashes.clone(),
            ..*context
        };
        match &source {
            Some(source) => three_way::merge(source, objects, &context),
            None => Ok(three_way::Merged {
                built: build_all(objects, &context)?,
                ..Default::default()
            }),
        }
    })
    .await?;

    transaction.applied = merged.records;
    let with_precondition = transaction.expected.iter().map(|(key, _)| key.clone()).collect();
    let secrets = add_puts(&mut transaction, merged.built);

    if operation.dry_run.dry_run {
        let mut planned = plan::dry_run(&call, &call.caller, transaction).await?;
        planned.warnings.extend(merged.warnings);
        return Ok(planned);
    }

    skip_unchanged(&mut transaction, &call.view(), &with_precondition);
    let change = Change {
        transaction,
        request,
        wait,
        secrets,
        will_retry: false,
    };

    let mut changed = propose::commit_and_respond(&call, &call.caller, change).await?;
    changed.warnings.extend(merged.warnings);
    Ok(changed.with(Planned::default()))
}

/// Replaces each put that would change nothing with a precondition on the object's current revision.
///
/// Otherwise the put would count as a change: a file that is applied every night would fill the history, and no account
/// in it would ever become inactive. Objects in `with_precondition` are always written, as with PUT.
fn skip_unchanged(transaction: &mut Transaction, view: &View, with_precondition: &BTreeSet<ObjectKey>) {
    transaction.puts.retain(|(name, spec)| {
        let key = ObjectKey {
            kind: spec.kind(),
            name: name.clone(),
        };
        let Some(unchanged) = view
            .object(&key)
            .filter(|current| current.spec == *spec && !with_precondition.contains(&key))
        else {
            return true;
        };
        let precondition = (key, Precondition::Revision(unchanged.revision));
        transaction.expected.push(precondition);
        false
    });
}

fn check_steps(keys: &[&ObjectKey]) -> Result<(), Problem> {
    let steps = keys.len();
    let mut seen = BTreeSet::new();
    if steps > MAX_TRANSACTION_STEPS {
        let detail = format!("the change has {steps} steps, but the limit is {MAX_TRANSACTION_STEPS}");
        return Err(Problem::new(ProblemCode::TooLarge, detail).with_hint("split it into smaller changes"));
    }
    if steps == 0 {
        return Err(Problem::invalid(
            "objects",
            "and `deletes` are both empty, so there is nothing to do",
        ));
    }
    match keys.iter().find(|key| !seen.insert(**key)) {
        Some(key) => Err(Problem::new(
            ProblemCode::Invalid,
            format!("{key} appears twice in one change"),
        )),
        None => Ok(()),
    }
}

fn parse_precondition((index, expected): (usize, Expected)) -> Result<(ObjectKey, Precondition), Problem> {
    let precondition = match (expected.revision, expected.absent, expected.present) {
        (Some(0), false, false) | (None, true, false) => Precondition::Absent,
        (Some(revision), false, false) => Precondition::Revision(revision),
        (None, false, true) => Precondition::Present,
        _ => {
            let reason = "must have exactly one of `revision`, `\"absent\": true` and `\"present\": true`";
            return Err(Problem::invalid(&format!("expected[{index}]"), reason));
        }
    };
    let Expected { kind, name, .. } = expected;
    Ok((ObjectKey { kind, name }, precondition))
}
