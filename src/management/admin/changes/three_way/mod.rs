//! Applies only what a file has changed since its source last applied it, so that it undoes no other change.

mod fields;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use argosy_api::kinds::input_schema;
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::tables::last_applied::{ObjectRecords, SourceRecord};
use argosy_model::catalog::{Object, ObjectId, ObjectKey, SETTINGS_NAME, Spec, View};
use argosy_model::clock::UnixMillis;
use argosy_model::schema::omit_defaults;
use argosy_util::crypto::sha256;
use serde_json::Value;

use self::fields::{Merge, Versions};
use super::build::DesiredSpec;
use super::lifted_lists;
use crate::dto::comparable::{self, FileSpec};
use crate::dto::{ParseContext, ParsedSpec};
use crate::{dto, limits};

/// How a file is applied.
pub struct Source {
    /// The name under which the file is remembered.
    pub name: String,
    /// The administrator who applies it.
    pub actor: String,
    /// The [`origin`] of the export from which the file was made.
    pub origin: Option<String>,
    /// Whether the file was made from an export, which omits secrets that are to stay.
    pub is_export: bool,
    /// Whether the file decides where both sides have changed.
    pub force_conflicts: bool,
    /// Whether the file decides everywhere.
    pub overwrite: bool,
    /// The objects whose exact state the file has as a precondition.
    pub pinned: BTreeSet<ObjectKey>,
}

/// The change that a file leads to.
#[derive(Default)]
pub struct Merged {
    /// The objects, each with the revision on which it is based.
    pub built: Vec<(ObjectKey, ParsedSpec, Option<u64>)>,
    /// The records that change.
    pub records: Vec<(ObjectKey, SourceRecord)>,
    /// Says what differs from the file and stays as it is.
    pub warnings: Vec<String>,
}

/// Returns the ID of the settings, which are created with the cluster.
fn cluster_id(view: &View) -> ObjectId {
    view.settings
        .get(SETTINGS_NAME)
        .map(|settings| settings.id)
        .unwrap_or_default()
}

/// Identifies the state that an export shows. It has the time because revisions repeat after a restore.
pub fn origin(view: &View, now: UnixMillis) -> String {
    format!("{}/{}/{}", cluster_id(view), view.revision, now.0)
}

/// Returns the revision and the time of an [`origin`] in this cluster.
fn parse_origin(view: &View, origin: &str) -> Option<(u64, UnixMillis)> {
    let (revision, time) = origin
        .strip_prefix(&format!("{}/", cluster_id(view)))?
        .split_once('/')?;
    Some((revision.parse().ok()?, UnixMillis(time.parse().ok()?)))
}

/// Merges the objects of a file with the current ones. Hashes passwords, so it must run on a blocking thread.
///
/// # Errors
/// Returns [`ProblemCode::Conflict`] with the conflicts of all objects, unless they are forced.
pub fn merge(
    source: &Source,
    objects: Vec<(ObjectKey, DesiredSpec, String)>,
    context: &ParseContext<'_>,
) -> Result<Merged, Problem> {
    let mut run = Run {
        source,
        context,
        export: source
            .origin
            .as_deref()
            .and_then(|origin| parse_origin(context.view, origin)),
        hashes: Cell::new(0),
        conflicts: Vec::new(),
        result: Merged::default(),
    };

    for (key, desired, path) in objects {
        match desired {
            DesiredSpec::Full(input) if key.kind.metadata().is_declarative => run.object(&key, input, &path)?,
            other => run.put(&key, other.build(&key, &path, context)?),
        }
    }

    if !run.conflicts.is_empty() && !source.force_conflicts {
        let lines = limited(run.conflicts).join("\n  ");
        let detail = format!(
            "`{}` conflicts with other changes; nothing was changed:\n  {lines}",
            source.name
        );
        let hint = "put the current values into the file, or let it replace them with `force_conflicts`";
        return Err(Problem::new(ProblemCode::Conflict, detail).with_hint(hint));
    }

    run.result.warnings = limited(run.result.warnings);
    Ok(run.result)
}

fn limited(mut lines: Vec<String>) -> Vec<String> {
    let further = lines.len().saturating_sub(limits::MAX_LISTED_DIFFERENCES);
    if further > 0 {
        lines.truncate(limits::MAX_LISTED_DIFFERENCES);
        lines.push(format!("further differences from the file: {further}"));
    }
    lines
}

/// Returns the comparable spec of a record, unless the record was shortened.
fn applied_fields(schema: &Value, record: &SourceRecord) -> Option<Value> {
    let fields = serde_json::from_str(record.fields.as_deref()?).ok()?;
    Some(comparable::with_defaults(schema, fields))
}

/// The state of one call of [`merge`].
struct Run<'a> {
    source: &'a Source,
    context: &'a ParseContext<'a>,
    /// The revision and the time at which the file was exported from this cluster.
    export: Option<(u64, UnixMillis)>,
    hashes: Cell<usize>,
    conflicts: Vec<String>,
    result: Merged,
}

impl<'a> Run<'a> {
    fn object(&mut self, key: &ObjectKey, input: Value, path: &str) -> Result<(), Problem> {
        let file = FileSpec::new(key.kind, input, path, &|secret| self.hash_secret(key, secret))?;

        if !self.source.overwrite {
            if let Some(current) = self.context.view.object(key) {
                if !self.may_replace(key, &current) {
                    return self.update(key, file, path, current);
                }
            } else if let Some((_, author)) = self.records(key).and_then(|records| records.deleted.as_ref()) {
                if self.base(key, &file).is_some_and(|base| base.digest == file.digest) {
                    self.result
                        .warnings
                        .push(format!("{key} is in the file, but stays deleted (deleted by {author})"));
                    return Ok(());
                }
                if !self.source.pinned.contains(key) {
                    self.conflicts
                        .push(format!("{key} is in the file, but was deleted by {author}"));
                }
            }
        }

        let built = dto::build(key, file.input.clone(), path, self.context)?;
        lifted_lists::check(self.context.view, key, &file.input, &built.spec, path)?;

        let wanted = file.comparable(&built.spec)?;
        self.record(key, &file, &wanted, &wanted, &built.spec)?;
        self.put(key, built);
        Ok(())
    }

    /// Returns whether the file was written for this version of the object, or the object is as a new cluster has it.
    fn may_replace(&self, key: &ObjectKey, current: &Object<Spec>) -> bool {
        self.source.pinned.contains(key)
            || current.revision == cluster_id(self.context.view).first_revision()
            || self
                .export
                .is_some_and(|(revision, at)| current.revision <= revision && current.changed_at <= at)
    }

    fn update(&mut self, key: &ObjectKey, mut file: FileSpec, path: &str, object: Object<Spec>) -> Result<(), Problem> {
        let schema = input_schema(key.kind);
        let base = self.base(key, &file);
        let is_unchanged = base.is_some_and(|base| base.digest == file.digest);
        let applied = base.and_then(|base| applied_fields(schema, base));

        let mut current = file.stored(&object.spec)?;
        if let Some(base) = base {
            comparable::recognize(&mut current, &base.secrets);
        }

        if let Some(applied) = &applied
            && !self.source.is_export
        {
            file.clear_dropped_secrets(applied, &current);
        }

        let mut trial = None;
        let wanted = match &applied {
            // Reuse the applied version of an unchanged file, which need not be valid any more: its key may have been
            // retired, for example.
            Some(applied) if is_unchanged => applied.clone(),
            _ => {
                let built = dto::build(key, file.without_logins(), path, self.context)?;
                file.comparable(&trial.insert(built).spec)?
            }
        };

        let versions = Versions {
            schema,
            applied: if is_unchanged { Some(&wanted) } else { applied.as_ref() },
            file: &wanted,
            current: &current,
            is_tied: false,
        };
        let mut found = Merge::default();
        let mut merged = found.field("", versions);

        // The file has changed to a content that another source has applied. Where that was undone since, either side
        // may be a revocation, so it is a conflict.
        if is_unchanged
            && !comparable::is_key(key.kind)
            && let Some(records) = self.records(key)
            && let Some(own) = records.sources.iter().find(|record| self.is_own(record))
            && own.digest != file.digest
            && let Some(earlier) = applied_fields(schema, own)
        {
            found = Merge::default();
            merged = found.field(
                "",
                Versions {
                    applied: Some(&earlier),
                    ..versions
                },
            );
            found.conflicts.clear();

            let changes = Versions {
                schema,
                applied: None,
                file: &merged,
                current: &current,
                is_tied: false,
            };
            found.field("", changes);
        }

        let label = format!("{key} (last changed by {})", object.changed_by);
        self.conflicts
            .extend(found.conflicts.iter().map(|conflict| format!("{label}: {conflict}")));
        if !found.conflicts.is_empty() && !self.source.force_conflicts {
            return Ok(());
        }

        if !found.kept.is_empty() {
            let names = Vec::from_iter(found.kept).join("`, `");
            self.result
                .warnings
                .push(format!("{label} keeps what differs from the file: `{names}`"));
        }

        let built = match trial {
            Some(trial) if comparable::is_key(key.kind) && !is_unchanged && merged == wanted => trial,
            _ if merged == current => ParsedSpec {
                spec: object.spec,
                secret: None,
                uses_current: true,
            },
            _ => dto::build(key, file.request(&merged, &current), path, self.context)?,
        };
        lifted_lists::check(self.context.view, key, &file.input, &built.spec, path)?;

        self.record(key, &file, &wanted, &merged, &built.spec)?;
        self.put(key, built);
        Ok(())
    }

    /// Returns the records of an object, unless they are of another tenant.
    fn records(&self, key: &ObjectKey) -> Option<&'a ObjectRecords> {
        let view = self.context.view;
        let records = view.operational.last_applied.get(key)?;
        match self.context.tenants {
            Some(tenants) => view.tenant_ids(tenants).contains(&records.tenant?).then_some(records),
            None => Some(records),
        }
    }

    /// Returns whether `record` is what this source has last applied.
    fn is_own(&self, record: &SourceRecord) -> bool {
        // Another export has the changes of other people, which would count as those of the file.
        let export = self.export.map(|(revision, _)| revision);
        record.source == self.source.name && record.by_owner == self.context.owner && record.export == export
    }

    /// Returns the record to compare `file` with: that of its source, or one with the same content under another name.
    fn base(&self, key: &ObjectKey, file: &FileSpec) -> Option<&'a SourceRecord> {
        let sources = &self.records(key)?.sources;
        let mut trusted = sources.iter().filter(|record| record.by_owner || !self.context.owner);
        trusted
            .find(|record| self.is_own(record) || record.digest == file.digest)
            .or_else(|| sources.iter().find(|record| record.digest == file.digest))
    }

    /// Remembers that the file has `wanted`, and that `spec` was built from `merged`.
    fn record(
        &mut self,
        key: &ObjectKey,
        file: &FileSpec,
        wanted: &Value,
        merged: &Value,
        spec: &Spec,
    ) -> Result<(), Problem> {
        let mut secrets = BTreeMap::new();
        comparable::pair_markers(&file.stored(spec)?, merged, &mut secrets);

        let mut fields = wanted.clone();
        omit_defaults(input_schema(key.kind), &mut fields);

        let record = SourceRecord {
            source: self.source.name.clone(),
            by_owner: self.context.owner,
            export: self.export.map(|(revision, _)| revision),
            digest: file.digest.clone(),
            fields: Some(fields.to_string()),
            secrets,
        };

        // Write the record again if the object moves to another tenant, because the move shortens the stored records.
        let stays = self.context.view.tenant_of(key).as_ref() == spec.tenant();
        if !(stays
            && self
                .records(key)
                .is_some_and(|records| records.sources.first() == Some(&record)))
        {
            self.result.records.push((key.clone(), record));
        }

        Ok(())
    }

    /// Adds an object, on the condition that it does not change before the commit.
    fn put(&mut self, key: &ObjectKey, mut built: ParsedSpec) {
        built.uses_current = true;
        self.result
            .built
            .push((key.clone(), built, self.context.view.revision_of(key)));
    }

    /// Hashes a secret of the file at the cost of a password hash.
    ///
    /// Each administrator who is not an owner has a separate salt. A dry run would otherwise confirm a guess of what
    /// another one has applied.
    fn hash_secret(&self, key: &ObjectKey, secret: &str) -> Result<String, Problem> {
        self.hashes.set(self.hashes.get() + 1);
        if self.hashes.get() > limits::MAX_COMPARED_SECRETS {
            let detail = format!(
                "one change may contain at most {} secrets",
                limits::MAX_COMPARED_SECRETS
            );
            return Err(Problem::new(ProblemCode::TooLarge, detail).with_hint("split it into smaller changes"));
        }
        let actor = if self.context.owner {
            ""
        } else {
            self.source.actor.as_str()
        };
        let scope = format!("{}/{}/{}/{actor}", cluster_id(self.context.view), key.kind, key.name);
        let mut salt = [0; 16];
        salt.copy_from_slice(&sha256(scope.as_bytes())[..16]);
        let hash = argosy_crypto::slow_hash(secret.as_bytes(), &salt).map_err(Problem::internal)?;
        Ok(hex::encode(&hash[..16]))
    }
}
