//! Changes to several objects, their history, and the export and backup of the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use argosy_model::catalog::limits::MAX_TRANSACTION_STEPS;
use argosy_model::catalog::{Justification, Kind, MIN_BACKUP_PASSPHRASE_CHARS, ObjectKey};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Open;
use crate::findings::Finding;
use crate::objects::{NamePattern, Object};
use crate::options::{Binary, DryRun, Idempotency, Paging, ReadOptions, WriteOptions};

operations! {
    /// Apply several changes atomically.
    ///
    /// Each object also requires the write role of its kind.
    Apply: POST "/api/v1/apply", Operator + Tenants {
        Query write: WriteOptions, Query dry_run: DryRun, Headers idempotency: Idempotency,
        Body document: ApplyDocument,
    } -> Changed<Planned>;
    /// Roll objects back to a revision.
    ///
    /// Each object also requires the write role of its kind.
    Rollback: POST "/api/v1/rollback", Operator + Tenants {
        Query write: WriteOptions, Query dry_run: DryRun, Headers idempotency: Idempotency, Body target: RollbackTarget,
    } -> Changed<Planned>;
    /// Undo one change, and keep all later ones.
    ///
    /// Each object also requires the write role of its kind.
    Undo: POST "/api/v1/undo", Operator + Tenants {
        Query write: WriteOptions, Query dry_run: DryRun, Headers idempotency: Idempotency, Body target: UndoTarget,
    } -> Changed<Planned>;
    /// Export the catalog as a document that can be applied.
    Export: GET "/api/v1/export", Viewer + Tenants {
        Query read: ReadOptions, Query page: Paging, Query options: ExportOptions,
    } -> ExportPage;
    /// Download a backup that is encrypted with a passphrase.
    CreateBackup: POST "/api/v1/backups", Owner { Query read: ReadOptions, Body options: BackupOptions } -> Binary;
    /// List changes, newest first.
    ListHistory: GET "/api/v1/history", Viewer + Tenants {
        Query filter: HistoryFilter, Query pattern: NamePattern, Query page: Paging,
    } -> HistoryPage;
    /// Compare two revisions of an object.
    CompareRevisions: GET "/api/v1/history/diff", Viewer + Tenants { Query query: ComparisonQuery } -> Comparison;
    /// Get the objects that a revision changed, before and after.
    GetRevision: GET "/api/v1/history/{revision}", Viewer + Tenants { Path revision: u64, Query page: Paging } -> RevisionPage;
}

/// The result of a change to the catalog.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Changed<T = NoDetails> {
    /// The revision of the change, or the current one if nothing was proposed.
    pub revision: u64,
    /// The request ID, if a change was proposed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// The effects that the fields do not show, the most serious first. A dry run has them in its plan, if it returns one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
    /// What the operation could not do, or has done differently than it was asked to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The secrets that were generated. They are returned only once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<NewSecret>,
    /// With `wait=enforced`, the state of each node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub enforced: BTreeMap<String, Enforcement>,
    /// What the operation adds.
    #[serde(flatten)]
    pub details: T,
}

/// The details of a change that has none.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct NoDetails {}

impl Changed {
    /// Adds the details of an operation.
    pub fn with<T>(self, details: T) -> Changed<T> {
        Changed {
            revision: self.revision,
            request: self.request,
            findings: self.findings,
            warnings: self.warnings,
            secrets: self.secrets,
            enforced: self.enforced,
            details,
        }
    }
}

/// A secret that was generated for an object.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct NewSecret {
    /// The kind of the object.
    pub kind: Open<Kind>,
    /// The name of the object.
    pub name: Name,
    /// Null in the response to a repeated request.
    pub secret: Option<String>,
}

/// How far a node has enforced a change, with the reason if it has not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", tag = "state", content = "reason")]
pub enum Enforcement {
    /// The node has swapped its view, closed sessions and tried to open its ports.
    Enforced,
    /// The node has not reached the revision yet, or is still probing a storage.
    Pending(String),
    /// The node tried to enforce the revision, but a step failed.
    Failed(String),
    /// The node did not respond.
    Unreachable(String),
    /// A state of a later release. No node sends it.
    #[serde(untagged)]
    #[schemars(skip)]
    Unknown {
        /// The name of the state.
        state: String,
        /// Why the node is in that state.
        reason: Option<String>,
    },
}

/// The effects of a dry run or a rollback.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Planned {
    /// Whether the change was only planned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Whether the planned change would need approval.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_approval: bool,
    /// The effect on each object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
    /// The fields that a rollback has not restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<Vec<SkippedFields>>,
}

/// The effects of a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    /// The effects that the fields do not show, the most serious first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
    /// The effect on each object.
    pub changes: Vec<ObjectDiff>,
    /// The number of objects for each action.
    #[schemars(with = "BTreeMap<String, usize>")]
    pub counts: BTreeMap<Action, usize>,
    /// The effect on what users may do. Only a dry run reports it.
    #[serde(default)]
    pub access: AccessReview,
}

/// How a change affects what users may do.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct AccessReview {
    /// The number of local accounts whose access changes.
    pub accounts: usize,
    /// Whether anyone may do something that they could not do before, apart from new accounts in their own folders.
    pub widens: bool,
    /// One entry for each set of users who are affected alike. Those that widen access come first.
    pub changes: Vec<AccessChange>,
}

impl AccessReview {
    /// Summarizes the review in a sentence.
    pub fn headline(&self) -> String {
        let mut effects = self.changes.iter().flat_map(|change| &change.effects);
        let verb = if self.widens {
            "widens"
        } else if effects.all(|effect| effect.initial) {
            "sets up"
        } else {
            "narrows"
        };
        match self.accounts {
            0 => format!("This change {verb} access."),
            count => format!(
                "This change {verb} access, and affects {}.",
                argosy_util::text::plural(count as u64, "account")
            ),
        }
    }
}

/// The same change to the access of one or more users.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct AccessChange {
    /// All of them: accounts, administrators, or the users of an identity provider.
    pub users: Vec<String>,
    /// What changes.
    pub effects: Vec<Effect>,
    /// The permissions in each folder in which they change.
    pub folders: Vec<FolderChange>,
}

impl AccessChange {
    /// The number of users that [`Self::subject`] names.
    const NAMED: usize = 5;

    /// Names the first users: `acme, bob and 12 more`.
    pub fn subject(&self) -> String {
        let count = self.further_users().len();
        let more = (count > 0).then(|| format!("{count} more"));
        argosy_util::text::enumerate(self.users.iter().take(Self::NAMED).chain(&more).map(String::as_str))
    }

    /// Returns the users that [`Self::subject`] only counts.
    pub fn further_users(&self) -> &[String] {
        self.users.get(Self::NAMED..).unwrap_or_default()
    }
}

/// One consequence for a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Effect {
    /// What follows the user's name: `can now download from /inbox`.
    pub text: String,
    /// Whether it allows something new, and is not `initial`.
    pub widens: bool,
    /// Whether it describes a new account that reaches only its own folders.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub initial: bool,
}

/// The effective permissions in a folder, in words.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct FolderChange {
    /// The folder as the user sees it.
    pub folder: String,
    /// The permissions before the change.
    pub before: String,
    /// The permissions after the change.
    pub after: String,
}

/// What a change does to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// The object is new.
    Create,
    /// Some of its fields change.
    Update,
    /// The object is deleted.
    Delete,
    /// The object stays as it is.
    Unchanged,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The effect of a change on one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ObjectDiff {
    /// The kind of the object.
    pub kind: Open<Kind>,
    /// The name of the object.
    pub name: Name,
    /// What happens to it.
    pub action: Action,
    /// The changed fields. Of a created or deleted object, those that differ from their defaults.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<FieldDiff>,
    /// The names of the changed secrets, hashes and other stored values that are never returned.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets_changed: Vec<String>,
}

/// A changed field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FieldDiff {
    /// The path of the field, such as `spec.home.folder`.
    pub field: String,
    /// The old value.
    #[serde(default)]
    pub before: Value,
    /// The new value.
    #[serde(default)]
    pub after: Value,
}

/// The fields of an object that a rollback has not restored.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SkippedFields {
    /// The kind of the object.
    pub kind: Open<Kind>,
    /// The name of the object.
    pub name: Name,
    /// The names of the fields.
    pub fields: Vec<String>,
}

/// Changes that are applied together. An export can be sent back unchanged.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(extend("x-ignored" = ["revision", "omitted", "next"]))]
pub struct ApplyDocument {
    /// The objects to create or replace. An unchanged one keeps its revision, unless it is also in `expected`.
    #[schemars(length(max = MAX_TRANSACTION_STEPS))]
    pub objects: Vec<DesiredObject>,
    /// The objects to delete.
    #[schemars(length(max = MAX_TRANSACTION_STEPS))]
    pub deletes: Vec<ObjectKey>,
    /// The preconditions.
    #[schemars(length(max = MAX_TRANSACTION_STEPS))]
    pub expected: Vec<Expected>,
    /// What the objects need. All that is missing is reported in one error.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_TRANSACTION_STEPS))]
    pub requires: Vec<Prerequisite>,
    /// The name under which the objects are remembered. Only what differs from the last document of that name is changed.
    /// Without it, the objects are replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_SOURCE_CHARS))]
    pub source: Option<String>,
    /// With `source`: use the document's value where it conflicts with another change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force_conflicts: bool,
    /// With `source`: replace the objects, which undoes all other changes to them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overwrite: bool,
    /// The objects that may be enabled or get revoked access back. Restoring a credential requires the owner role.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_TRANSACTION_STEPS))]
    pub revive: Vec<ObjectKey>,
    /// The `origin` of an export. Objects that have not changed since are replaced without a conflict.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 100))]
    pub origin: Option<String>,
}

/// Maximum length of [`ApplyDocument::source`].
pub const MAX_SOURCE_CHARS: usize = 64;
/// The source of a file without a name. Its objects are not shown as managed.
pub const UNNAMED_SOURCE: &str = "stdin";

/// An object, or a secret of one, that must be in the cluster or in the document that is applied.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Prerequisite {
    /// The kind of the object.
    pub kind: String,
    /// The name of the object.
    pub name: Name,
    /// The dotted path of the secret in the spec, such as `as2.password`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 200))]
    pub field: Option<String>,
}

impl std::fmt::Display for Prerequisite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(field) = &self.field {
            write!(f, "`{field}` of ")?;
        }
        write!(f, "{} `{}`", self.kind, self.name)
    }
}

/// An object to create or replace.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-ignored" = ["revision", "changed_by", "changed_at", "managed_by", "status"]))]
pub struct DesiredObject {
    /// The resource kind.
    pub kind: Kind,
    /// The name, unique within the kind.
    pub name: Name,
    /// The fields of the kind.
    pub spec: Value,
}

/// A precondition, with exactly one of `revision`, `absent` and `present`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Expected {
    /// The kind of the object.
    pub kind: Kind,
    /// The name of the object.
    pub name: Name,
    /// The object must have this revision, or be absent if it is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The object must not exist.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub absent: bool,
    /// The object must exist.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub present: bool,
}

/// The state to restore.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RollbackTarget {
    /// The revision to return to.
    pub revision: u64,
    /// Only these objects. The default is all that have changed.
    #[serde(default)]
    #[schemars(length(max = MAX_TRANSACTION_STEPS))]
    pub objects: Vec<ObjectKey>,
    /// The objects whose credentials, keys and `enabled` flags are rolled back too. A deleted partner stands for what
    /// belonged to it. Restoring a revoked credential requires the owner role.
    #[serde(default)]
    #[schemars(length(max = MAX_TRANSACTION_STEPS))]
    pub revive: Vec<ObjectKey>,
    /// Also revokes the passwords, keys, tokens, second factors and authorities that were added or replaced since.
    #[serde(default)]
    pub revoke_new: bool,
}

/// The change to undo.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct UndoTarget {
    /// The revision of the change.
    pub revision: u64,
    /// The objects that may be enabled again or get revoked credentials back. A deleted partner stands for what belonged
    /// to it. Restoring a revoked credential requires the owner role.
    #[serde(default)]
    #[schemars(length(max = MAX_TRANSACTION_STEPS))]
    pub revive: Vec<ObjectKey>,
}

/// The options of an export.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExportOptions {
    /// Include password hashes and keys. Requires the owner role.
    pub with_credentials: bool,
    /// Only the objects of this kind.
    pub kind: Option<Kind>,
    /// Only the object with this name. Requires `kind`.
    pub name: Option<Name>,
    /// Only this partner and the objects that belong to it, in a form that another cluster accepts.
    pub partner: Option<Name>,
}

/// One page of an export.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ExportPage {
    /// The revision of the catalog.
    pub revision: u64,
    /// Identifies the cluster and its state, so that applying an edited export notices later changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// The objects, each after those that it refers to.
    pub objects: Vec<Open<DesiredObject>>,
    /// What the objects lack.
    pub omitted: Vec<Omission>,
    /// With `partner`: the shared objects and the secrets that another cluster must have or be given.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub requires: BTreeSet<Prerequisite>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

impl ExportPage {
    /// Returns the content of a file for `argosy apply`.
    pub fn document(&self) -> Value {
        let mut document = json!({ "revision": self.revision, "objects": self.objects });
        if let Some(origin) = &self.origin {
            document["origin"] = json!(origin);
        }
        if !self.requires.is_empty() {
            document["requires"] = json!(self.requires);
        }
        document
    }

    /// Returns the YAML comment at the start of the export of `partners`.
    pub fn header(&self, partners: &[Name]) -> String {
        let required = |is_secret: bool| {
            let items = self.requires.iter().filter(|item| item.field.is_some() == is_secret);
            Vec::from_iter(items.map(ToString::to_string))
        };

        let omitted = self
            .omitted
            .iter()
            .map(|item| format!("{} `{}`: {}", item.kind, item.name, item.description));

        let mut text = String::new();
        for partner in partners {
            text += &format!("# Partner `{partner}`.\n");
        }
        text += "# Review this file on the other cluster with `argosy apply --dry-run -f FILE`.\n";
        text += "# Addresses, and the partner's keys and certificates, are those that this cluster uses.\n";

        for (title, lines) in [
            ("These shared objects must exist there", required(false)),
            ("Add these secrets below, unless they are stored there", required(true)),
            ("Also not included", omitted.collect()),
        ] {
            if !lines.is_empty() {
                text += &format!("#\n# {title}:\n");
            }
            for line in lines {
                text += &format!("#   {}\n", line.replace(char::is_whitespace, " "));
            }
        }

        text
    }
}

/// A part of an object that an export leaves out.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Omission {
    /// The kind of the object.
    pub kind: Open<Kind>,
    /// The name of the object.
    pub name: Name,
    /// What is missing.
    pub description: String,
}

/// The options of a backup.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct BackupOptions {
    /// The passphrase that encrypts it.
    #[schemars(length(min = MIN_BACKUP_PASSPHRASE_CHARS), extend("writeOnly" = true))]
    pub passphrase: String,
}

/// Selects changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HistoryFilter {
    /// Only changes to objects of this kind.
    pub kind: Option<Kind>,
    /// Only changes made by this administrator.
    pub actor: Option<String>,
}

/// One page of the history.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HistoryPage {
    /// The changes, newest first.
    pub entries: Vec<HistoryEntry>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// A past change to one object.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HistoryEntry {
    /// The revision of the change.
    pub revision: u64,
    /// The time of the change.
    pub at: UnixMillis,
    /// Who made the change.
    pub actor: String,
    /// The actor's address.
    pub from: Option<IpAddr>,
    /// The reason for the change, and its approval.
    #[serde(flatten)]
    pub justification: Justification,
    /// The kind of the object.
    pub kind: Open<Kind>,
    /// The name of the object.
    pub name: Name,
    /// What happened to it.
    pub action: Action,
    /// The paths of the fields and secrets that an update changed.
    pub changed_fields: Vec<String>,
}

/// One page of the changes of a revision.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RevisionPage {
    /// The revision.
    pub revision: u64,
    /// The time of the change.
    pub at: UnixMillis,
    /// Who made the change.
    pub actor: String,
    /// The actor's address.
    pub from: Option<IpAddr>,
    /// The reason for the change, and its approval.
    #[serde(flatten)]
    pub justification: Justification,
    /// The changed objects.
    pub objects: Vec<ObjectChange>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// An object before and after a change.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ObjectChange {
    /// The difference.
    #[serde(flatten)]
    pub diff: ObjectDiff,
    /// Null if the change created the object.
    pub before: Option<Open<Object>>,
    /// Null if the change deleted the object.
    pub after: Option<Open<Object>>,
}

/// Selects two revisions of an object.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ComparisonQuery {
    /// The kind of the object.
    pub kind: Kind,
    /// The name of the object.
    pub name: Name,
    /// The revision to compare from.
    pub from: u64,
    /// The revision to compare to. The default is the current revision.
    pub to: Option<u64>,
}

/// The difference between two revisions of an object.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Comparison {
    /// The difference.
    #[serde(flatten)]
    pub diff: ObjectDiff,
    /// The first revision.
    pub from: u64,
    /// The second revision.
    pub to: u64,
    /// The effect of the difference on what users may do, with all other objects as they are now.
    #[serde(default)]
    pub access: AccessReview,
}

display_as_serialized!(Action);
