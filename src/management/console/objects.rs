//! Reads and patches the objects of the catalog.

use argosy_api::changes::{Changed, HistoryEntry, HistoryFilter, ListHistory, Planned};
use argosy_api::kinds::{Extended, Shown};
use argosy_api::objects::{GetObject, ListObjects, NamePattern, PatchObject, Preconditions};
use argosy_api::options::Consistency;

use crate::prelude::*;

/// An object whose spec has the type of its kind.
pub struct Typed<T: Extended> {
    /// The object as the API returned it.
    pub object: Object,
    /// The decoded spec.
    pub spec: Box<Shown<T>>,
}

impl<T: Extended> Typed<T> {
    fn new(object: Object) -> Result<Self> {
        let spec = serde_json::from_value(object.spec.clone()).map_err(Error::internal)?;
        Ok(Self { object, spec })
    }

    /// Decodes the specs of `objects`.
    pub fn all(objects: Vec<Object>) -> Result<Vec<Self>> {
        objects.into_iter().map(Self::new).collect()
    }
}

impl<T: Extended> std::ops::Deref for Typed<T> {
    type Target = Object;

    fn deref(&self) -> &Object {
        &self.object
    }
}

/// Returns the undecoded spec, also of a [`Typed`] object.
pub fn spec_of(object: &Object) -> &Value {
    &object.spec
}

/// Returns the operation that lists a page of `kind` without filters.
pub fn list(kind: Kind, page: Paging) -> ListObjects {
    ListObjects {
        kind,
        page,
        read: Default::default(),
        pattern: Default::default(),
        filters: Default::default(),
    }
}

/// Like [`list`], but reads this node's own state, and so does not wait for a leader.
pub fn list_local(kind: Kind, page: Paging) -> ListObjects {
    let mut operation = list(kind, page);
    operation.read.consistency = Consistency::Local;
    operation
}

impl Context {
    /// Reads an object of any kind.
    pub async fn object(&self, kind: Kind, name: &str) -> Result<Object> {
        let name = name.parse()?;
        let read = Default::default();
        self.call(GetObject { kind, name, read }).await
    }

    /// Reads an object and decodes its spec.
    pub async fn read<T: Extended>(&self, name: &str) -> Result<Typed<T>> {
        Typed::new(self.object(T::KIND, name).await?)
    }

    /// Reads the first `limit` objects of a kind.
    pub async fn objects(&self, kind: Kind, limit: usize) -> Result<Vec<Object>> {
        Ok(self.call(list(kind, first(limit))).await?.objects)
    }

    /// Fills the page that `list` selects with objects whose name contains `text`. Each request examines a limited
    /// number of objects, so this sends up to `max_requests`.
    pub async fn search(&self, mut list: ListObjects, text: &str, max_requests: usize) -> Result<ObjectPage> {
        list.pattern.name = Some(format!("*{text}*"));
        let limit = list.page.limit.unwrap_or_default();
        let mut found = self.call(list.clone()).await?;
        for _ in 1..max_requests {
            if found.next.is_none() || found.objects.len() >= limit {
                break;
            }
            list.page = Paging {
                limit: Some(limit - found.objects.len()),
                after: found.next,
            };
            let page = self.call(list.clone()).await?;
            found.objects.extend(page.objects);
            found.next = page.next;
        }
        Ok(found)
    }

    /// Merges `spec` into an object without a review, provided that it still has `revision` if one is given.
    pub async fn patch(&self, kind: Kind, name: &str, spec: Value, revision: Option<&str>) -> Result<Changed<Planned>> {
        let if_match = revision.map(|revision| format!("\"{revision}\""));
        let operation = PatchObject {
            kind,
            name: name.parse()?,
            write: Default::default(),
            dry_run: Default::default(),
            idempotency: Default::default(),
            preconditions: Preconditions {
                if_match,
                if_none_match: None,
            },
            patch: json!({ "spec": spec }),
        };
        self.call(operation).await
    }

    /// Returns the newest entry in the history of an object.
    pub async fn last_change(&self, kind: Kind, name: &str) -> Result<Option<HistoryEntry>> {
        let history = ListHistory {
            filter: HistoryFilter {
                kind: Some(kind),
                actor: None,
            },
            pattern: NamePattern {
                name: Some(name.to_owned()),
            },
            page: first(1),
        };
        Ok(self.call(history).await?.entries.pop())
    }
}
