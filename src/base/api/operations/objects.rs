//! Operations on objects of any kind.

use std::collections::BTreeMap;

use argosy_model::catalog::Kind;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::changes::{Changed, Planned};
use crate::limits::MAX_FILTER_BYTES;
use crate::options::{DryRun, Idempotency, Paging, ReadOptions, WriteOptions};

operations! {
    /// List every {kind}.
    ListObjects: GET "/api/v1/{kind}", Viewer + Tenants {
        Path kind: Kind, Query read: ReadOptions, Query page: Paging, Query pattern: NamePattern,
        Query filters: BTreeMap<String, String>,
    } -> ObjectPage;
    /// Read one {kind}.
    GetObject: GET "/api/v1/{kind}/{name}", Viewer + Tenants {
        Path kind: Kind, Path name: Name, Query read: ReadOptions,
    } -> Object;
    /// Create or replace one {kind}.
    PutObject: PUT "/api/v1/{kind}/{name}", WriteRole + Tenants {
        Path kind: Kind, Path name: Name, Query write: WriteOptions,
        Query dry_run: DryRun, Headers idempotency: Idempotency,
        Headers preconditions: Preconditions, Body body: ObjectPut,
    } -> Changed<Planned>;
    /// Update fields of one {kind}.
    ///
    /// The body is a JSON merge patch (RFC 7396) of the form `{"spec": {...}}`.
    PatchObject: PATCH "/api/v1/{kind}/{name}", WriteRole + Tenants {
        Path kind: Kind, Path name: Name, Query write: WriteOptions,
        Query dry_run: DryRun, Headers idempotency: Idempotency,
        Headers preconditions: Preconditions, Body patch: Value,
    } -> Changed<Planned>;
    /// Delete one {kind}.
    DeleteObject: DELETE "/api/v1/{kind}/{name}", WriteRole + Tenants {
        Path kind: Kind, Path name: Name, Query write: WriteOptions,
        Query dry_run: DryRun, Headers idempotency: Idempotency,
        Headers preconditions: Preconditions,
    } -> Changed<Planned>;
}

/// Selects entries by name.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NamePattern {
    /// Only names that match this pattern, which may contain `*` and `?`. Case is ignored.
    #[schemars(length(min = 1, max = MAX_FILTER_BYTES))]
    pub name: Option<String>,
}

/// The preconditions of a change to one object (RFC 9110, section 13).
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Preconditions {
    /// Apply the change only if the object has this revision, in quotes, or, with `*`, if it exists.
    #[serde(rename = "If-Match")]
    #[schemars(pattern(r#"^([*]|"(0|[1-9][0-9]{0,18})")$"#))]
    pub if_match: Option<String>,
    /// Apply the change only if the object does not exist.
    #[serde(rename = "If-None-Match")]
    #[schemars(extend("enum" = ["*"]))]
    pub if_none_match: Option<String>,
}

/// An object of the catalog.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Object {
    /// The resource kind.
    pub kind: Kind,
    /// The name, unique within the kind.
    pub name: Name,
    /// The revision of the last change; 0 for a singleton that was never written.
    pub revision: u64,
    /// Who made the last change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed_by: Option<String>,
    /// The time of the last change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<UnixMillis>,
    /// The source that has last applied the object from a file. The ETag does not cover it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub managed_by: Option<String>,
    /// The fields of the kind, without secrets.
    pub spec: Value,
    /// State that is not part of the revision, and that the ETag does not cover.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<ObjectStatus>")]
    pub status: Option<Value>,
}

impl Object {
    /// Decodes the status, whose type follows from the kind, such as [`AccountStatus`].
    pub fn decode_status<T: DeserializeOwned>(&self) -> Option<T> {
        T::deserialize(self.status.as_ref()?).ok()
    }
}

/// The status of an object. Only some kinds have one.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum ObjectStatus {
    /// The status of an account.
    Account(AccountStatus),
    /// The status of a certificate.
    Certificate(CertificateStatus),
    /// The status of an OpenPGP key. Lists leave it out.
    PgpKey(PgpKeyStatus),
}

/// The status of an OpenPGP key.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PgpKeyStatus {
    /// Why nothing can be encrypted to the key.
    pub encryption_error: Option<String>,
}

/// The status of an account.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AccountStatus {
    /// The last day (UTC) with a session, which can lag by a minute.
    pub last_login: Option<String>,
    /// Whether it cannot log in because its partner is disabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partner_disabled: bool,
}

/// The status of a certificate.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CertificateStatus {
    /// Why the last attempt to renew the certificate failed.
    pub renewal_error: Option<String>,
}

/// One page of objects.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ObjectPage {
    /// The revision of the catalog.
    pub revision: u64,
    /// The objects, ordered by name.
    pub objects: Vec<Object>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// The new state of an object. A response can be sent back unchanged.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-ignored" = ["revision", "changed_by", "changed_at", "managed_by", "status"]))]
pub struct ObjectPut {
    /// Must match the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Must match the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The fields of the kind.
    pub spec: Value,
}
