//! The [`Resource`] trait, and the macro that turns a list of resources into [`Kind`], [`Spec`] and [`View`].

use std::collections::BTreeSet;
use std::fmt::{Debug, Display};
use std::sync::LazyLock;

use argosy_util::error::{Explain, Message};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::folders::{FolderUse, Place, Role};
use super::{AdminRole, Kind, ObjectKey, Pause, Secret, Spec};
use crate::ids::Name;
use crate::schema;

/// The definition of a resource kind.
///
/// The serde derives define both the stored encoding and the API. Constraints in the schema and
/// [`validate`](Self::validate) apply to API input only. `Deserialize` must accept everything that `Serialize` writes,
/// because a node stops at a log entry that it cannot decode.
pub trait Resource:
    Debug + Clone + PartialEq + Serialize + DeserializeOwned + JsonSchema + Send + Sync + 'static
{
    /// Names and properties of the kind.
    const METADATA: KindMetadata;

    /// Returns defaults that depend on other fields of `spec`, as a partial spec. They override the declared defaults
    /// in API input and exports.
    fn dependent_defaults(_spec: &Value) -> Value {
        Value::Null
    }

    /// Checks the rules that the schema cannot express, and normalizes values.
    fn validate(&mut self) -> Result<(), FieldError> {
        Ok(())
    }

    /// Returns the tenant that the object belongs to. See [`KindMetadata::allows_tenant`].
    fn tenant(&self) -> Option<&Name> {
        None
    }

    /// Returns the partner that the object belongs to. See [`KindMetadata::allows_partner`].
    fn partner(&self) -> Option<&Name> {
        None
    }

    /// Returns the folders that the object names, for the index.
    fn folders(&self) -> Vec<FolderUse> {
        Vec::new()
    }

    /// Returns the special roles under which its destinations are indexed too.
    fn destination_roles(&self) -> Vec<Role> {
        Vec::new()
    }

    /// Returns the root of the object, if it is a storage.
    fn root(&self) -> Option<Place> {
        None
    }

    /// Returns whether the object stops what belongs to it, as a disabled partner does. Such objects are indexed.
    fn is_suspended(&self) -> bool {
        false
    }

    /// Returns the pause that the object has, even if it has ended. Pauses are indexed.
    fn pause_setting(&self) -> Option<Pause> {
        None
    }

    /// Prepares an earlier version for a rollback that must not restore credentials, by taking them from `current`
    /// (`None` if the object has been deleted). Returns the names of the fields concerned.
    ///
    /// [`Secret`] fields need no code here: a rollback always keeps them.
    fn keep_credentials(&mut self, _current: Option<&Self>) -> Vec<&'static str> {
        Vec::new()
    }
}

/// Links a resource type to its [`Kind`] and [`Spec`] variant. Implemented by the registry.
pub trait Registered: Resource + Into<Spec> {
    /// The kind.
    const KIND: Kind;

    /// Returns the content of `spec` if it is of this kind.
    fn from_spec(spec: &Spec) -> Option<&Self>;
}

/// Names and properties of a resource kind.
#[derive(Debug)]
pub struct KindMetadata {
    /// Singular name in files and messages: `host-key`.
    pub name: &'static str,
    /// The command that manages the kind, in one or two words: `service host-key`. The default is `name`.
    pub command: &'static str,
    /// Name of the API collection: `host-keys`.
    pub plural: &'static str,
    /// One line for `argosy --help`.
    pub summary: &'static str,
    /// The role that is needed to create, change or delete an object.
    pub write_role: AdminRole,
    /// Whether objects can belong to a tenant. If not, a tenant's administrators cannot change any, and see only those that
    /// are shared with them.
    pub allows_tenant: bool,
    /// Whether objects can belong to a partner, with which they are disabled, exported and deleted.
    pub allows_partner: bool,
    /// The name of the only object, if there can be only one.
    pub singleton: Option<&'static str>,
    /// Whether a rollback skips these objects unless it is told to revive them.
    pub is_credential: bool,
    /// Whether objects are written from a spec. If not, a dedicated route creates them, they can only be read and
    /// deleted, and exports and rollbacks ignore them.
    pub is_declarative: bool,
    /// The feature level that introduced the kind.
    pub since: u32,
    /// Header and JSON path of each column of `argosy KIND list`.
    pub columns: &'static [(&'static str, &'static str)],
    /// Text below `argosy KIND create --help`.
    pub example: &'static str,
}

impl KindMetadata {
    /// Describes a kind that only owners may change. Use struct update syntax for the other properties.
    pub const fn new(name: &'static str, plural: &'static str, summary: &'static str) -> Self {
        Self {
            name,
            command: name,
            plural,
            summary,
            write_role: AdminRole::Owner,
            allows_tenant: false,
            allows_partner: false,
            singleton: None,
            is_credential: false,
            is_declarative: true,
            since: 1,
            columns: &[("NAME", "name")],
            example: "",
        }
    }
}

/// A spec that has the wrong shape.
pub type SpecError = serde_path_to_error::Error<serde_json::Error>;

/// An invalid value in a spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{path}` {reason}")]
pub struct FieldError {
    /// Path of the field within the spec: `mounts[0].path`.
    pub path: String,
    /// A clause that follows the path: `must not be empty`.
    pub reason: Message,
}

impl FieldError {
    /// Creates an error for the field at `path`.
    pub fn new(path: impl Display, reason: impl Explain) -> Self {
        Self {
            path: path.to_string(),
            reason: reason.explain(),
        }
    }

    /// Prefixes the path with that of the enclosing field.
    #[must_use]
    pub fn within(self, parent: impl Display) -> Self {
        Self::new(format_args!("{parent}.{}", self.path), self.reason)
    }
}

/// Declares the module of each resource, and generates everything that has one case per kind.
///
/// Each line is `module::Type in field`, where `field` is the name of the kind's map in [`View`](super::View).
macro_rules! registry {
    (@store $type:ident) => { $crate::catalog::ObjectMap<$type> };
    (@store $type:ident, $store:ty) => { $store };
    ($($module:ident::$type:ident in $field:ident $(as $store:ty)?,)*) => {
        $(
            pub mod $module;
            pub use $module::*;
        )*

        /// A resource kind.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[allow(missing_docs, reason = "named after the resource types")]
        pub enum Kind {
            $($type,)*
        }

        impl Kind {
            /// All kinds, in the order of the registry. `kind as usize` is an index into this array.
            pub const ALL: [Self; [$(Kind::$type),*].len()] = [$(Self::$type),*];

            /// Returns the names and properties of the kind.
            pub fn metadata(self) -> &'static KindMetadata {
                match self {
                    $(Self::$type => &<$type as Resource>::METADATA,)*
                }
            }

            /// Returns the simplified JSON Schema of the kind's spec.
            pub fn schema(self) -> &'static Value {
                match self {
                    $(Self::$type => {
                        static SCHEMA: LazyLock<Value> = LazyLock::new($crate::schema::of::<$type>);
                        &SCHEMA
                    })*
                }
            }

            /// Returns the schema of the kind's spec with the names of its types.
            pub fn definitions(self) -> Value {
                match self {
                    $(Self::$type => $crate::schema::with_definitions::<$type>(),)*
                }
            }

            /// Deserializes a spec of this kind. The error has the path of the field that failed.
            ///
            /// This is not generic, because each further deserializer would compile the code of every kind again.
            pub fn deserialize_spec(self, from: &Value) -> Result<Spec, $crate::catalog::SpecError> {
                match self {
                    $(Self::$type => serde_path_to_error::deserialize(from).map(Spec::$type),)*
                }
            }

            /// See [`Resource::dependent_defaults`].
            pub fn dependent_defaults(self, spec: &Value) -> Value {
                match self {
                    $(Self::$type => <$type>::dependent_defaults(spec),)*
                }
            }
        }

        /// The spec of an object of any kind.
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
        #[serde(untagged)]
        #[allow(missing_docs, reason = "named after the resource types")]
        #[allow(clippy::large_enum_variant, reason = "short-lived: the view stores each kind in its own map")]
        pub enum Spec {
            $($type($type),)*
        }

        impl Spec {
            /// Returns the kind of the spec.
            pub fn kind(&self) -> Kind {
                match self {
                    $(Self::$type(_) => Kind::$type,)*
                }
            }

            /// See [`Resource::tenant`].
            pub fn tenant(&self) -> Option<&$crate::ids::Name> {
                match self {
                    $(Self::$type(spec) => spec.tenant(),)*
                }
            }

            /// See [`Resource::partner`].
            pub fn partner(&self) -> Option<&$crate::ids::Name> {
                match self {
                    $(Self::$type(spec) => spec.partner(),)*
                }
            }

            /// See [`Resource::folders`].
            pub fn folders(&self) -> Vec<$crate::catalog::folders::FolderUse> {
                match self {
                    $(Self::$type(spec) => Resource::folders(spec),)*
                }
            }

            /// See [`Resource::validate`].
            pub fn validate(&mut self) -> Result<(), FieldError> {
                match self {
                    $(Self::$type(spec) => spec.validate(),)*
                }
            }

            /// See [`Resource::keep_credentials`].
            pub fn keep_credentials(&mut self, current: Option<&Self>) -> Vec<&'static str> {
                match self {
                    $(Self::$type(spec) => spec.keep_credentials(current.and_then(<$type>::from_spec)),)*
                }
            }
        }

        $(
            impl From<$type> for Spec {
                fn from(spec: $type) -> Self {
                    Self::$type(spec)
                }
            }

            impl Registered for $type {
                const KIND: Kind = Kind::$type;

                fn from_spec(spec: &Spec) -> Option<&Self> {
                    match spec {
                        Spec::$type(spec) => Some(spec),
                        _ => None,
                    }
                }
            }
        )*

        /// An immutable snapshot of the catalog at one revision. Cloning is O(1).
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        #[allow(missing_docs, reason = "one map per kind")]
        pub struct View {
            /// The last applied log index. No object has a higher revision.
            pub revision: u64,
            $(pub $field: registry!(@store $type $(, $store)?),)*
            /// The day on which each account was last used on any node.
            pub last_used: $crate::catalog::tables::Table<$crate::catalog::tables::LastUse>,
            /// WebDAV locks and revoked web sessions.
            pub ephemeral: EphemeralState,
            /// The leases of jobs.
            pub operational: $crate::catalog::OperationalState,
            /// The changes that wait for approval, and those that were decided recently.
            pub change_requests: $crate::catalog::tables::change_requests::ChangeRequests,
            /// The history of automatic bans, of which less is retained, is complete after this revision.
            pub ban_history_complete_after: u64,
            /// The stored size of the objects of each tenant.
            pub tenant_sizes: $crate::catalog::TenantSizes,
            /// The part of the history that counts towards the budgets of tenants.
            pub tenant_history: $crate::catalog::history::TenantHistory,
            /// Changes whenever an object does.
            pub revision_sums: $crate::catalog::RevisionSums,
            /// Recently deleted objects.
            pub deleted: Tombstones,
        }

        impl View {
            /// Returns the objects of one kind.
            pub fn objects(&self, kind: Kind) -> &dyn ObjectStore {
                match kind {
                    $(Kind::$type => &self.$field,)*
                }
            }

            /// Returns the objects of one kind, to change them without any check.
            pub fn objects_mut(&mut self, kind: Kind) -> &mut dyn ObjectStore {
                match kind {
                    $(Kind::$type => &mut self.$field,)*
                }
            }

            /// Inserts an object of `source`, if it exists.
            pub(crate) fn copy_from(&mut self, source: &Self, kind: Kind, name: &str) {
                match kind {
                    $(Kind::$type => self.$field.copy_from(&source.$field, name),)*
                }
            }

            /// Lists the objects of `kind` that differ in `next`. The cost is proportional to the number of changes.
            pub fn changed(&self, next: &Self, kind: Kind) -> Vec<Changed> {
                match kind {
                    $(Kind::$type => self.$field.changed(&next.$field),)*
                }
            }
        }
    };
}

pub(super) use registry;

impl Kind {
    /// Returns the singular name: `host-key`.
    pub fn as_str(self) -> &'static str {
        self.metadata().name
    }

    /// Returns the command that manages the kind, without the program's name: `service host-key`.
    pub fn command(self) -> &'static str {
        self.metadata().command
    }

    /// Returns the kind with this singular name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == name)
    }

    /// Returns the kinds that objects of this kind can refer to.
    pub fn referenced_kinds(self) -> &'static BTreeSet<Self> {
        static KINDS: LazyLock<[BTreeSet<Kind>; Kind::ALL.len()]> = LazyLock::new(|| {
            Kind::ALL.map(|kind| {
                let mut kinds = BTreeSet::new();
                schema::for_each_node(&mut kind.schema().clone(), &mut |node| {
                    kinds.extend(referenced_kind(node))
                });
                kinds
            })
        });
        &KINDS[self as usize]
    }

    /// Returns all kinds, each after the kinds that it refers to, so that an export can be applied in batches.
    /// Tenants and partners refer to kinds that can belong to them, so a client that makes batches must follow references.
    pub fn export_order() -> &'static [Self] {
        fn add(kind: Kind, visited: &mut BTreeSet<Kind>, order: &mut Vec<Kind>) {
            if visited.insert(kind) {
                for referenced in kind
                    .referenced_kinds()
                    .iter()
                    .filter(|to| **to != Kind::Tenant || !kind.metadata().allows_tenant)
                    .filter(|to| **to != Kind::Partner || !kind.metadata().allows_partner)
                {
                    add(*referenced, visited, order);
                }
                order.push(kind);
            }
        }

        static ORDER: LazyLock<Vec<Kind>> = LazyLock::new(|| {
            let mut visited = BTreeSet::new();
            let mut order = Vec::new();
            // Tenants, services and identity providers refer to each other in a cycle. Entering it here puts providers
            // before services.
            add(Kind::Tenant, &mut visited, &mut order);
            for kind in Kind::ALL {
                add(kind, &mut visited, &mut order);
            }
            order
        });

        &ORDER
    }
}

fn referenced_kind(schema: &Value) -> Option<Kind> {
    Kind::parse(schema.get("x-ref")?.as_str()?)
}

impl Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl schemars::JsonSchema for Kind {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Kind".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "enum": Self::ALL.as_slice() })
    }
}

impl Serialize for Kind {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> serde::Deserialize<'de> for Kind {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).ok_or_else(|| {
            let known = Self::ALL.map(Self::as_str).join(", ");
            serde::de::Error::custom(format_args!("unknown kind; expected one of {known}"))
        })
    }
}

impl Spec {
    /// Returns the spec as JSON with every field, including hashes and sealed secrets. Not for API responses.
    pub fn to_value(&self) -> Value {
        // Fails only for a map whose keys are not strings; null would then be rejected by the decoder.
        serde_json::to_value(self).unwrap_or_default()
    }

    /// Returns the objects that this spec refers to through [`Ref`](super::Ref) fields.
    pub fn references(&self) -> Vec<ObjectKey> {
        match self {
            // Most objects are accounts, so they skip the conversion to JSON.
            Self::Account(account) => account.references(),
            _ => self.references_by_schema(),
        }
    }

    pub(super) fn references_by_schema(&self) -> Vec<ObjectKey> {
        let mut found = Vec::new();
        if !self.kind().referenced_kinds().is_empty() {
            schema::walk(self.kind().schema(), &self.to_value(), &mut |schema, value| {
                if let Some(text) = value.as_str()
                    && let Some(kind) = referenced_kind(schema)
                {
                    found.extend(Name::parse(text).map(|name| ObjectKey { kind, name }));
                }
            });
        }
        found
    }

    /// Returns every [`Secret`] in the spec, wherever it is nested, with its JSON pointer (RFC 6901).
    pub fn secrets(&self) -> Vec<(String, Secret)> {
        Secret::find_all(&self.to_value())
    }

    /// Returns a copy in which the secrets at the given JSON pointers are replaced. Unknown pointers are ignored.
    pub fn with_secrets(&self, secrets: &[(String, Secret)]) -> Result<Self, serde_json::Error> {
        let mut value = self.to_value();
        for (pointer, secret) in secrets {
            if let Some(field) = value.pointer_mut(pointer) {
                *field = serde_json::to_value(secret)?;
            }
        }
        self.kind().deserialize_spec(&value).map_err(SpecError::into_inner)
    }
}

/// Returns true. For `#[serde(default = "enabled")]` in structs that cannot implement `Default`.
pub(super) fn enabled() -> bool {
    true
}
