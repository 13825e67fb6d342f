//! Plans a file that is too large for one request.
//!
//! Each part is planned with the objects of the file that it depends on. That shows which objects would change. If those
//! fit into one request, as they do for an export of the same cluster, they are planned again as one change.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::changes::{Action, ApplyDocument, Changed, Plan, Planned};
use argosy_model::catalog::limits::MAX_TRANSACTION_STEPS;
use serde_json::{Value, json};

use super::apply::send;
use super::batches::{Key, key_of, self_contained};
use crate::Context;
use crate::client::Reply;
use crate::error::CliError;
use crate::limits::{MAX_CHANGE_BYTES, PLAN_BATCH_SIZE};

const OBJECTS: &str = field!(ApplyDocument, objects);
const DELETES: &str = field!(ApplyDocument, deletes);
const EXPECTED: &str = field!(ApplyDocument, expected);
const REQUIRES: &str = field!(ApplyDocument, requires);

fn list<'a>(body: &'a Value, field: &str) -> &'a [Value] {
    body[field].as_array().map_or(&[], Vec::as_slice)
}

/// Returns whether a node accepts a request of the size of `body`.
pub(super) fn fits(body: &Value) -> bool {
    list(body, OBJECTS).len() + list(body, DELETES).len() <= MAX_TRANSACTION_STEPS
        && body.to_string().len() <= MAX_CHANGE_BYTES
}

/// Makes the dry run of `body`, which comes from `text`.
pub(super) async fn plan(context: &Context, text: &str, body: &Value) -> Result<Reply<Changed<Planned>>, CliError> {
    let objects = list(body, OBJECTS);
    let mut in_file = BTreeSet::new();
    for key in objects.iter().map(key_of) {
        if let Some((kind, name)) = in_file.replace(key) {
            return Err(CliError::failed(format!("{kind} `{name}` appears twice in the file")));
        }
    }

    let mut settings = body.clone();
    settings[OBJECTS] = json!([]);

    // What the file says about one of its objects goes with that object.
    let request_for = |objects: &[&Value]| {
        let keys = BTreeSet::from_iter(objects.iter().copied().map(key_of));
        let is_relevant = |entry: &&Value| keys.contains(&key_of(entry)) || !in_file.contains(&key_of(entry));

        let mut request = settings.clone();
        request[OBJECTS] = json!(objects);
        for field in [EXPECTED, REQUIRES] {
            request[field] = json!(Vec::from_iter(list(body, field).iter().filter(is_relevant)));
        }
        request
    };

    let mut total = Total::default();
    for part in self_contained(objects, PLAN_BATCH_SIZE) {
        let mut request = request_for(&part);
        request[DELETES] = json!([]);
        total.add(send(context, text, &request, None).await?.value);
    }

    let changed = Vec::from_iter(objects.iter().filter(|object| total.changes(&key_of(object))));
    let request = request_for(&changed);

    // Deletions can depend on any other change, so they cannot be planned in parts.
    if !list(body, DELETES).is_empty() || !changed.is_empty() && fits(&request) {
        total.replace_review(send(context, text, &request, None).await?.value);
    } else if !changed.is_empty() {
        let warning =
            "the file was planned in parts, so a conflict between two parts is not found; apply it with --batched";
        total.reply.warnings.push(warning.to_owned());
    }

    let value = total.finish();
    let json = json!(value);
    Ok(Reply { value, json })
}

/// The combined results of several dry runs.
#[derive(Default)]
struct Total {
    reply: Changed<Planned>,
    plan: Plan,
    /// The position of each object in the changes of `plan`.
    positions: BTreeMap<Key, usize>,
}

impl Total {
    fn changes(&self, key: &Key) -> bool {
        let position = self.positions.get(key);
        position.is_none_or(|position| self.plan.changes[*position].action != Action::Unchanged)
    }

    fn add(&mut self, reply: Changed<Planned>) {
        self.reply.revision = reply.revision;
        self.reply.details.needs_approval |= reply.details.needs_approval;
        extend_without_repetition(&mut self.reply.warnings, reply.warnings);

        let plan = reply.details.plan.unwrap_or_default();
        extend_without_repetition(&mut self.plan.findings, plan.findings);
        extend_without_repetition(&mut self.plan.access.changes, plan.access.changes);
        self.plan.access.accounts += plan.access.accounts;
        self.plan.access.widens |= plan.access.widens;

        for change in plan.changes {
            let key = (change.kind.to_string(), change.name.to_string());
            let position = *self.positions.entry(key).or_insert(self.plan.changes.len());
            match self.plan.changes.get_mut(position) {
                Some(known) => *known = change,
                None => self.plan.changes.push(change),
            }
        }
    }

    /// Adds the dry run of all changes together, whose review replaces those of the parts.
    fn replace_review(&mut self, reply: Changed<Planned>) {
        self.plan.findings.clear();
        self.plan.access = Default::default();
        self.add(reply);
    }

    fn finish(mut self) -> Changed<Planned> {
        let actions = [Action::Create, Action::Update, Action::Delete, Action::Unchanged];
        self.plan.counts.extend(actions.map(|action| (action, 0)));
        for change in &self.plan.changes {
            *self.plan.counts.entry(change.action).or_default() += 1;
        }
        self.plan.findings.sort_by_key(|finding| finding.code);

        self.reply.details.dry_run = true;
        self.reply.details.plan = Some(self.plan);
        self.reply
    }
}

fn extend_without_repetition<T: PartialEq>(known: &mut Vec<T>, mut more: Vec<T>) {
    more.retain(|item| !known.contains(item));
    known.extend(more);
}
