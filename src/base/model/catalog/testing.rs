//! Catalog fixtures for the tests of all crates.

use std::sync::Arc;

use super::Object;
use crate::clock::UnixMillis;
use crate::ids::Name;

/// Creates an object at revision 1.
pub fn object<T>(name: &str, spec: T) -> Arc<Object<T>> {
    Arc::new(Object {
        name: Name::parse(name).unwrap(),
        spec,
        revision: 1,
        id: Default::default(),
        changed_by: "root@test".to_owned(),
        changed_at: UnixMillis(0),
    })
}
