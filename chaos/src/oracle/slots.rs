//! Selects the registers that clients operate on. Only a few are active at a time, so that clients contend. Each is
//! retired after a fixed number of operations, because unknown outcomes slow down the linearizability check.

use std::sync::Arc;

use argosy_cluster::sim::SimRng;
use parking_lot::{Mutex, MutexGuard};

/// Number of registers that are active at a time.
const SLOTS: usize = 3;

/// The active registers and the latest revision observed in each. Clones share the same state.
#[derive(Clone)]
pub struct RegisterPool {
    max_operations: u64,
    slots: Arc<Mutex<[Slot; SLOTS]>>,
}

#[derive(Clone, Copy, Default)]
struct Slot {
    generation: u64,
    operations: u64,
    last_revision: u64,
}

/// A register selected for an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SelectedRegister {
    /// Register number.
    pub register: u64,
    /// Latest revision observed in the register, or 0 if there is none.
    pub last_revision: u64,
}

impl RegisterPool {
    /// Creates a pool that retires each register after `max_operations` operations.
    pub fn new(max_operations: u64) -> Self {
        Self {
            max_operations,
            slots: Arc::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, [Slot; SLOTS]> {
        self.slots.lock()
    }

    /// Picks a random active register.
    pub fn pick(&self, rng: &mut SimRng) -> SelectedRegister {
        let index = usize::try_from(rng.below(SLOTS as u64)).unwrap_or(0);
        let mut slots = self.lock();
        let slot = &mut slots[index];
        slot.operations += 1;
        if slot.operations > self.max_operations {
            *slot = Slot {
                generation: slot.generation + 1,
                ..Slot::default()
            };
        }
        SelectedRegister {
            register: register_number(index, slot.generation),
            last_revision: slot.last_revision,
        }
    }

    /// Records a revision observed in a register. Retired registers are ignored.
    pub fn observe(&self, register: u64, revision: u64) {
        for (index, slot) in self.lock().iter_mut().enumerate() {
            if register_number(index, slot.generation) == register {
                slot.last_revision = slot.last_revision.max(revision);
            }
        }
    }

    /// Returns all registers used so far.
    pub fn used(&self) -> Vec<u64> {
        let slots = *self.lock();
        let indexed = slots.iter().enumerate();
        indexed
            .flat_map(|(index, slot)| (0..=slot.generation).map(move |generation| register_number(index, generation)))
            .collect()
    }
}

fn register_number(index: usize, generation: u64) -> u64 {
    generation * SLOTS as u64 + index as u64
}
