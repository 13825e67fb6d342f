//! Caches a value derived from part of the latest view, so that it is computed once per change instead of once per use.

use std::sync::Arc;

use parking_lot::Mutex;

/// A single-entry cache of a value `T` and the part `P` of a view from which it was computed.
///
/// Retaining the part keeps it alive, so a different part cannot be mistaken for it.
#[derive(Debug)]
pub struct Memo<P, T> {
    cached: Mutex<Option<(P, Arc<T>)>>,
}

impl<P, T> Default for Memo<P, T> {
    fn default() -> Self {
        Self {
            cached: Mutex::new(None),
        }
    }
}

impl<P, T> Memo<P, T> {
    /// Returns the cached value if `is_same` reports that its part is still current. Otherwise calls `compute`, and
    /// caches the part and value that it returns.
    pub fn get_or_compute(&self, is_same: impl FnOnce(&P) -> bool, compute: impl FnOnce() -> (P, T)) -> Arc<T> {
        let mut cached = self.cached.lock();
        if let Some((part, value)) = &*cached
            && is_same(part)
        {
            return value.clone();
        }
        let (part, value) = compute();
        let value = Arc::new(value);
        *cached = Some((part, value.clone()));
        value
    }

    /// Returns the cached value without checking that it is current.
    pub fn peek(&self) -> Option<Arc<T>> {
        let cached = self.cached.lock();
        cached.as_ref().map(|(_, value)| value.clone())
    }
}
