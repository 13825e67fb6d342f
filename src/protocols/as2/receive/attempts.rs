//! Limits how many different ciphertexts a node decrypts with one wrapped key.
//!
//! The time that altered CBC ciphertext takes to be refused depends on what it decrypts to, and cannot be hidden completely.
//! An attacker who withholds a message, so that the cluster has no binding for its key, gets only a few guesses.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use parking_lot::Mutex;

use crate::Refusal;
use crate::cms::EnvelopeId;

/// This leaves room for the genuine message after copies that were damaged by accident.
const MAX_CIPHERTEXTS: usize = 3;
/// To have one forgotten, an attacker must have as many messages refused, each of which takes a fixed time.
const MAX_KEYS: usize = 50_000;

/// The ciphertexts that this node has decrypted with each of the latest wrapped keys.
#[derive(Default)]
pub struct Attempts {
    /// Shortens the IDs. Its key is secret, so nobody can make them collide.
    hasher: RandomState,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    ciphertexts: HashMap<u64, Vec<u64>>,
    oldest_first: VecDeque<u64>,
}

impl Attempts {
    /// Notes that `envelope` is about to be decrypted, unless its key has been tried with too many others.
    pub fn admit(&self, envelope: &EnvelopeId) -> Result<(), Refusal> {
        let key = self.hasher.hash_one(&envelope.key);
        let content = self.hasher.hash_one(&envelope.content);
        let table = &mut *self.table.lock();
        let tried = table.ciphertexts.entry(key).or_default();
        if tried.contains(&content) {
            return Ok(());
        }
        if tried.len() == MAX_CIPHERTEXTS {
            return Err(Refusal::ReusedEnvelope.concealed());
        }
        if tried.is_empty() {
            table.oldest_first.push_back(key);
        }
        tried.push(content);
        if table.oldest_first.len() > MAX_KEYS
            && let Some(oldest) = table.oldest_first.pop_front()
        {
            table.ciphertexts.remove(&oldest);
        }
        Ok(())
    }
}
