//! Charges the writes to an open file.

use std::sync::atomic::{AtomicBool, Ordering};

use argosy_model::catalog::tables::quota_usage::Amount;
use argosy_storage::{Committed, FileState, Location, OpenResult};
use tokio::sync::{Mutex, MutexGuard};

use super::accounting::{Charge, Targets};
use super::is_limited;
use crate::VfsError;
use crate::context::OpContext;
use crate::file::OpenFileInner;

/// The quota state of a file that is open for writing in a folder that has a quota.
pub(crate) struct FileQuota {
    charge: Charge,
    /// The size of the file at the path when it was opened, unless the folder was over its limit.
    replaced: Option<u64>,
    /// Writes pass this lock in order, so that one that waits for a reservation is not overtaken.
    progress: Mutex<Progress>,
    /// Whether the handle has made a change other than an append.
    is_edited: AtomicBool,
}

pub(crate) struct Progress {
    /// The size of the file after the changes that have been admitted.
    size: u64,
    /// The end of the furthest write that has been admitted.
    written_end: u64,
    /// Later writes fail at once, instead of each waiting for a reservation.
    refusal: Option<VfsError>,
}

/// A change to the size of an open file.
pub(crate) enum Growth {
    Write {
        offset: u64,
        length: u64,
    },
    Resize(u64),
    /// The client has announced this size.
    Expect(u64),
}

impl FileQuota {
    /// Returns `None` if the file is read-only or no quota concerns it.
    pub(crate) fn new(context: &OpContext, info: &OpenResult) -> Option<Box<Self>> {
        info.granted.write()?;
        let targets = Some(context.quota_targets(&info.location)).filter(|targets| !targets.is_empty())?;
        let size = match &info.attributes {
            Some(attributes) if info.resumed_size == 0 => attributes.size,
            _ => info.resumed_size,
        };
        let credit = context.credit(&targets, info.existing_size);
        Some(Box::new(Self {
            replaced: if credit != Amount::ZERO {
                info.existing_size
            } else {
                None
            },
            charge: context.inner.quotas.charge(targets),
            progress: Mutex::new(Progress {
                size,
                written_end: 0,
                refusal: None,
            }),
            is_edited: AtomicBool::new(false),
        }))
    }
}

impl OpenFileInner {
    /// Charges a file that has just been created, and discards it if there is no room for another file.
    pub(crate) async fn charge_creation(self) -> Result<Self, VfsError> {
        let info = self.file.open_result();
        if info.existing_size.is_none()
            && info.resumed_size == 0
            && let Err(error) = self.admit(Growth::Expect(0)).await.map(drop)
        {
            self.writer()?.release(false).await;
            return Err(error);
        }
        Ok(self)
    }

    /// Reserves what the file needs after `growth`. The next change is admitted once the result has been dropped.
    pub(crate) async fn admit(&self, growth: Growth) -> Result<Option<MutexGuard<'_, Progress>>, VfsError> {
        let Some(quota) = &self.quota else { return Ok(None) };
        // Request the lock without a cooperative yield, which could change the order of writes.
        let mut progress = tokio::task::unconstrained(quota.progress.lock()).await;
        if let Some(error) = &progress.refusal {
            return Err(error.clone());
        }

        let size = match growth {
            Growth::Write { length, .. } if self.append => progress.size.saturating_add(length),
            Growth::Write { offset, length } => progress.size.max(offset.saturating_add(length)),
            Growth::Resize(size) | Growth::Expect(size) => size,
        };

        let is_first_write = progress.written_end == 0;
        if let Growth::Write { offset, length } = growth {
            progress.written_end = progress.written_end.max(offset.saturating_add(length));
        }

        let staged = match (self.file.state(), &growth) {
            (FileState::Staged, _) => size,
            (FileState::InPlace, _) => 0,
            (_, Growth::Write { offset: 1.., .. }) if is_first_write => 0,
            _ => progress.written_end.min(size),
        };
        let needed = match quota.replaced {
            Some(replaced) => self.context.staging_need(&quota.charge, replaced, size, staged),
            None => Amount::file(size),
        };

        if let Err(error) = self.context.hold(&quota.charge, needed).await {
            self.mark_incomplete(&error);
            progress.refusal = Some(error.clone());
            return Err(error);
        }

        if !matches!(growth, Growth::Expect(_)) {
            progress.size = size;
            let is_append = self.append && matches!(growth, Growth::Write { .. });
            quota.is_edited.fetch_or(!is_append, Ordering::Relaxed);
        }
        Ok(Some(progress))
    }

    /// Commits the file if it still fits where it is published, and records the change.
    pub(crate) async fn commit_charged(&self) -> Result<Committed, VfsError> {
        let location = self.file.current_location();
        let location = location.as_ref().unwrap_or(&self.file.open_result().location);
        let targets = self.context.quota_targets(location);

        let other;
        let charge = match &self.quota {
            Some(quota) if *quota.charge.targets() == targets => &quota.charge,
            None if targets.is_empty() => return self.writer()?.commit().await,
            // Other quotas apply now, because the upload was renamed or a quota was changed. Replace the charge.
            previous => {
                if let Some(previous) = previous {
                    previous.charge.settle(&Targets::new(), None);
                }
                other = self.context.inner.quotas.charge(targets);
                &other
            }
        };

        if let Err(error) = self.hold_final_size(charge, location).await {
            Box::pin(self.context.keep_refused(self.writer()?, &error)).await;
            return Err(self.refuse(error, false).await);
        }

        let state = self.file.state();
        let races = self.context.check_races(&[location]);
        let result = self.writer()?.commit().await;
        match &result {
            Ok(Committed::Published(published)) => {
                if let Some(races) = races
                    && published.replaced_size.is_some()
                {
                    races.finish();
                }

                self.context.count_orphans(published.replaced_size).await;
                let replaced = published.replaced_size.map_or(Amount::ZERO, Amount::file);
                let change = Amount::file(published.attributes.size) - replaced;
                charge.settle(&self.context.quota_targets(&published.location), Some(change));
            }
            Ok(Committed::InPlace(attributes)) => {
                self.settle_in_place(
                    FileState::InPlace,
                    attributes.as_ref().map(|attributes| attributes.size),
                );
            }
            // After an I/O error the usage is unknown, because the file may have been published before the storage
            // failed.
            Err(VfsError::Io(_)) => charge.settle(charge.targets(), None),
            Err(_) => self.settle_in_place(state, None),
        }

        result
    }

    /// The size can also have been set by name, and the file that the upload was to replace can be gone.
    async fn hold_final_size(&self, charge: &Charge, location: &Location) -> Result<(), VfsError> {
        let state = self.file.state();
        if matches!(state, FileState::InPlace | FileState::Untouched) || !is_limited(charge.targets()) {
            return Ok(());
        }
        let size = self.file.attributes().await?.size;
        let existing = if self.file.open_result().existing_size.is_some() || state == FileState::Published {
            self.context.published_size(location).await?
        } else {
            None
        };
        let credit = self.context.credit(charge.targets(), existing);
        self.context.hold(charge, Amount::file(size) - credit).await
    }

    /// Ends the charge of a file that was closed in `state` without publishing an upload. `size` is its final size.
    pub(crate) fn settle_in_place(&self, state: FileState, size: Option<u64>) {
        let Some(quota) = &self.quota else { return };
        let targets = quota.charge.targets();
        let written = self.bytes_transferred().1;
        let is_edited = quota.is_edited.load(Ordering::Relaxed);
        if state == FileState::Staged || !is_edited && written == 0 {
            return quota.charge.settle(&Targets::new(), None);
        }
        if !is_edited && state == FileState::InPlace {
            return quota.charge.settle(targets, Some(Amount::bytes(written)));
        }
        // Others may have resized, moved or removed the file in the meantime, so this is only an estimate.
        let sizes = size.zip(self.file.open_result().existing_size);
        let estimate = sizes.map_or(Amount::ZERO, |(after, before)| {
            Amount::bytes(after) - Amount::bytes(before)
        });
        quota.charge.settle(targets, Some(estimate));
        self.context.inner.quotas.record(targets, None);
    }
}
