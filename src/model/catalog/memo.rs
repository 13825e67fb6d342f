//! What is made of a part of the latest view: once per change of that part, not whenever somebody asks.
//!
//! What is made of which part is left to who asks.

use std::sync::Arc;

use parking_lot::Mutex;

/// What was made last, with the part that it was made of: as long as that is held, no other one is taken for it.
#[derive(Debug)]
pub struct Latest<P, T> {
    made: Mutex<Option<(P, Arc<T>)>>,
}

impl<P, T> Default for Latest<P, T> {
    fn default() -> Self {
        Self { made: Mutex::new(None) }
    }
}

impl<P, T> Latest<P, T> {
    /// What was made last, if `is_same` says that the part is still the one it was made of; else what `make` gives,
    /// with the part.
    pub fn of(&self, is_same: impl FnOnce(&P) -> bool, make: impl FnOnce() -> (P, T)) -> Arc<T> {
        let mut latest = self.made.lock();
        if let Some((part, made)) = &*latest
            && is_same(part)
        {
            return made.clone();
        }
        let (part, made) = make();
        let made = Arc::new(made);
        *latest = Some((part, made.clone()));
        made
    }

    /// What was made last, whoever asked for it.
    #[cfg(any(test, feature = "testing"))]
    pub fn known(&self) -> Option<Arc<T>> {
        let latest = self.made.lock();
        latest.as_ref().map(|(_, made)| made.clone())
    }
}
