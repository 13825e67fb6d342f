//! An attempt's place among the files whose content is moving.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use argosy_delivery::{Fault, FaultKind};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::engine::queue::Progress;
use crate::tenants::{TenantPermit, TransferTenant};

enum SlotState {
    Free,
    Taken {
        _permit: OwnedSemaphorePermit,
        _tenant_permit: Option<TenantPermit>,
    },
    /// An edit came before the file's turn.
    Refused,
}

pub(super) struct Slot {
    slots: Arc<Semaphore>,
    tenant: Option<Arc<TransferTenant>>,
    file_size: u64,
    state: Mutex<SlotState>,
    /// What the status shows.
    pub progress: Arc<Progress>,
}

impl Slot {
    pub(super) fn new(slots: Arc<Semaphore>, tenant: Option<Arc<TransferTenant>>, file_size: u64) -> Self {
        Self {
            slots,
            tenant,
            file_size,
            state: Mutex::new(SlotState::Free),
            progress: Arc::default(),
        }
    }

    /// Waits until fewer than `parallel` files are moving, unless this one already is.
    pub(super) async fn take(&self) -> Result<(), Fault> {
        if matches!(*self.state.lock(), SlotState::Taken { .. }) {
            return Ok(());
        }
        let Some(taken) = self.acquire().await else {
            *self.state.lock() = SlotState::Refused;
            return Err(Fault::new(FaultKind::Outage, "the transfer was changed or paused"));
        };
        *self.state.lock() = taken;
        self.progress.size.store(self.file_size, Ordering::Relaxed);
        self.progress.is_moving.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns `None` if the transfer is edited first.
    async fn acquire(&self) -> Option<SlotState> {
        let permit = self.slots.clone().acquire_owned().await.ok()?;
        let mut tenant_permit = None;
        if let Some(tenant) = &self.tenant {
            tenant_permit = tenant.limits.files.acquire(Some(&tenant.name)).await;
            if self.slots.is_closed() {
                return None;
            }
        }
        Some(SlotState::Taken {
            _permit: permit,
            _tenant_permit: tenant_permit,
        })
    }

    pub(super) fn release(&self) {
        self.progress.is_moving.store(false, Ordering::Relaxed);
        let mut state = self.state.lock();
        if matches!(*state, SlotState::Taken { .. }) {
            *state = SlotState::Free;
        }
    }

    /// Returns whether an edit came before the file's turn.
    pub(super) fn was_refused(&self) -> bool {
        matches!(*self.state.lock(), SlotState::Refused)
    }
}
