//! Tracks the time since the last contact with a leader that had a quorum.
//!
//! The time is measured in boot time and persists across restarts and reboots. The application decides what to reject
//! once it grows too long.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use argosy_util::os;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::envelope::wire::{Framed, framed};

const FILE: &str = "leader-contact";

/// On-disk record of the last leader contact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LeaderContactV1 {
    /// Kernel boot ID at the time of writing. Empty if the system has none.
    boot_id: String,
    /// Boot time of the last contact, in milliseconds. Negative if the contact preceded that boot.
    contact_ms: i64,
    /// Boot time at which the record was written, in milliseconds.
    written_ms: i64,
    /// Wall-clock time of the last contact, in Unix milliseconds.
    contact_wall_ms: i64,
}

framed! {
    90 "leader contact record" LeaderContactV1,
}

/// Time of the last contact with a leader that had a quorum.
#[derive(Debug)]
pub(super) struct LeaderContact {
    path: PathBuf,
    boot_id: String,
    contact_ms: Mutex<i64>,
}

/// A reading of this machine's clocks.
#[derive(Debug, Clone)]
struct ClockReading {
    boot_id: String,
    since_boot_ms: i64,
    wall_ms: i64,
}

impl ClockReading {
    fn read() -> Self {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            boot_id: os::boot_id().unwrap_or_default(),
            since_boot_ms: since_boot_ms(),
            wall_ms: i64::try_from(wall.as_millis()).unwrap_or(i64::MAX),
        }
    }
}

fn since_boot_ms() -> i64 {
    i64::try_from(os::since_boot().as_millis()).unwrap_or(i64::MAX)
}

impl LeaderContact {
    /// Loads the stored record. If it is missing or unreadable, the last contact is taken to be now.
    pub(super) fn open(dir: &Path) -> Self {
        let path = dir.join(FILE);
        let now = ClockReading::read();
        let stored = fs::read(&path)
            .ok()
            .and_then(|bytes| LeaderContactV1::decode(&Bytes::from(bytes)).ok());
        Self {
            contact_ms: Mutex::new(stored.map_or(now.since_boot_ms, |stored| restore_contact_ms(&stored, &now))),
            boot_id: now.boot_id,
            path,
        }
    }

    /// Records that this node has just heard from, or is itself, a leader with a quorum.
    pub(super) fn record(&self) {
        *self.contact_ms.lock() = since_boot_ms();
    }

    /// Returns the time since the last contact.
    pub(super) fn age(&self) -> Duration {
        let contact_ms = *self.contact_ms.lock();
        Duration::from_millis(u64::try_from(since_boot_ms().saturating_sub(contact_ms)).unwrap_or(0))
    }

    /// Writes the record durably. Blocks.
    pub(super) fn save(&self) -> io::Result<()> {
        let contact_ms = *self.contact_ms.lock();
        let now = ClockReading::read();
        let stored = LeaderContactV1 {
            boot_id: self.boot_id.clone(),
            contact_ms,
            written_ms: now.since_boot_ms,
            contact_wall_ms: now.wall_ms.saturating_sub(now.since_boot_ms.saturating_sub(contact_ms)),
        };
        let temp_path = self.path.with_extension("part");
        let mut file = fs::File::create(&temp_path)?;
        file.write_all(&stored.encode())?;
        file.sync_all()?;
        fs::rename(temp_path, &self.path)
    }
}

/// Converts the stored contact time to the boot time of `now`.
///
/// After a reboot, the age is the stored age plus the time since boot, or the age according to the wall clock if that
/// is greater. Setting the wall clock back therefore cannot reduce the age, and setting it forward errs on the safe
/// side.
fn restore_contact_ms(stored: &LeaderContactV1, now: &ClockReading) -> i64 {
    let is_known = !now.boot_id.is_empty();
    if is_known && stored.boot_id == now.boot_id {
        return stored.contact_ms.min(now.since_boot_ms);
    }

    // Without a boot ID, this may still be the same boot, unless the boot time has gone back.
    let since_written = if is_known || now.since_boot_ms < stored.written_ms {
        now.since_boot_ms
    } else {
        now.since_boot_ms - stored.written_ms
    };
    let stored_age = stored.written_ms.saturating_sub(stored.contact_ms).max(0);
    let age_by_boot_time = stored_age.saturating_add(since_written);
    let age_by_wall_clock = now.wall_ms.saturating_sub(stored.contact_wall_ms);
    now.since_boot_ms
        .saturating_sub(age_by_boot_time.max(age_by_wall_clock))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reboot_or_clock_change_never_reduces_age() {
        let stored = LeaderContactV1 {
            boot_id: "one".to_owned(),
            contact_ms: 50_000,
            written_ms: 70_000,
            contact_wall_ms: 1_000_000,
        };
        let check = |boot_id: &str, since_boot_ms: i64, wall_ms: i64, age_ms: i64| {
            let now = ClockReading {
                boot_id: boot_id.to_owned(),
                since_boot_ms,
                wall_ms,
            };
            assert_eq!(since_boot_ms - restore_contact_ms(&stored, &now), age_ms, "{now:?}");
        };
        check("one", 80_000, 1_030_000, 30_000);
        check("one", 80_000, 0, 30_000);
        // After a reboot: a stored age of 20 s plus 10 s since boot. Only the wall clock covers the downtime.
        check("two", 10_000, 1_100_000, 100_000);
        check("two", 10_000, 0, 30_000);
        // Without a boot ID.
        check("", 80_000, 1_030_000, 30_000);
        check("", 80_000, 0, 30_000);
        check("", 80_000, 1_100_000, 100_000);
        check("", 10_000, 0, 30_000);
    }

    #[test]
    fn restores_saved_contact_and_defaults_to_now() {
        let dir = tempfile::tempdir().unwrap();
        let contact = LeaderContact::open(dir.path());
        assert!(contact.age() < Duration::from_secs(5));
        *contact.contact_ms.lock() -= 3_600_000;
        contact.save().unwrap();
        let reopened = LeaderContact::open(dir.path());
        assert!(reopened.age() >= Duration::from_secs(3_600));
        reopened.record();
        assert!(reopened.age() < Duration::from_secs(5));
        fs::write(dir.path().join(FILE), b"not readable").unwrap();
        assert!(LeaderContact::open(dir.path()).age() < Duration::from_secs(5));
    }
}
