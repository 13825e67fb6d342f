//! The faults of a storage. Each lasts for an amount of work, so that a busy machine tests as much as an idle one.

use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};

use super::garage::Garage;
use super::workload::{EXPORT, IMPORT, Workload};
use super::{MIB, NODES, RESERVE_BYTES, Storage, wait_until};
use crate::faults::clocks::{OFFSET_TOLERANCE, wait_for_offset};
use crate::faults::disk::Disk;
use crate::faults::nemesis::ActiveFault;
use crate::faults::syscall_faults::{FILE_WRITES, SYNCS, fail_storage_calls};
use crate::transfers::owner;

/// The load during one stage of a fault, in bytes. It takes about eight seconds.
const STAGE_BYTES: u64 = 10 * MIB;
/// The space that is left on Garage's disks for uploads to fill, in bytes. It lasts for half a minute, because Garage
/// measures its free space only every ten seconds.
const GARAGE_ROOM_BYTES: u64 = 40 * MIB;
/// The offset of the fast clock, in seconds.
const CLOCK_OFFSET: i64 = 30;
/// Number of races while the clock is fast. Its node takes part in two thirds of them.
const CLOCK_RACES: u64 = 30;

/// A fault of the storage or of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum StorageFault {
    /// The disks of the storage fill.
    DisksFill,
    /// Disks return I/O errors.
    IoErrors,
    /// A mount vanishes on the machine that runs a transfer.
    MountVanishes,
    /// The clock of one machine is 30 s fast.
    FastClock,
}

impl std::fmt::Display for StorageFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let value = clap::ValueEnum::to_possible_value(self).ok_or(std::fmt::Error)?;
        f.write_str(value.get_name())
    }
}

/// Injects `fault`, and returns when it is healed.
///
/// # Errors
/// Fails if the fault cannot be injected or has no effect.
pub(super) fn inject_and_heal(
    fault: StorageFault,
    storage: &Storage,
    workload: &Workload<'_>,
) -> Result<(), HarnessError> {
    match (fault, storage) {
        (StorageFault::DisksFill, Storage::Folder(disk)) => fill_folder(disk, workload),
        (StorageFault::DisksFill, Storage::Garage(garage)) => fill_garage(garage, workload),
        (StorageFault::IoErrors, Storage::Folder(_)) => break_folder(workload),
        (StorageFault::IoErrors, Storage::Garage(garage)) => break_garage(garage, workload),
        (StorageFault::MountVanishes, Storage::Folder(disk)) => unmount_folder(disk, workload),
        (StorageFault::MountVanishes, Storage::Garage(garage)) => unmount_garage(garage, workload),
        (StorageFault::FastClock, _) => set_clock_fast(storage, workload),
    }
}

/// Waits until the clients have offered `bytes` more.
fn continue_for(workload: &Workload<'_>, bytes: u64) -> Result<(), HarnessError> {
    let target = workload.counts().offered_bytes + bytes;
    loop {
        let offered = workload.counts().offered_bytes;
        if offered >= target {
            return Ok(());
        }
        let progress = wait_until("the load continues", || workload.counts().offered_bytes > offered);
        progress.map_err(|violation| violation.message)?;
    }
}

/// Returns the node that runs `transfer`.
fn find_owner(workload: &Workload<'_>, transfer: &str) -> Result<usize, HarnessError> {
    let find = || owner(workload.cluster, transfer, 0);
    wait_until("the transfer has an owner", || find().is_some()).map_err(|violation| violation.message)?;
    find().ok_or_else(|| harness_error!("the {transfer} has lost its owner"))
}

/// Checks that `transfer` leaves `node`, which cannot use the storage, and delivers files again.
fn expect_move(workload: &Workload<'_>, transfer: &str, node: usize) {
    let description = format!("the {transfer} leaves n{}, which cannot use the storage", node + 1);
    let has_moved = || owner(workload.cluster, transfer, (node + 1) % NODES).is_some_and(|owner| owner != node);
    let moved = wait_until(&description, has_moved).and_then(|()| workload.await_delivery(transfer));
    if moved.is_ok() {
        workload.log(&format!("another node continues the {transfer}"));
    }
    workload.record(moved);
}

fn expect_deletions(workload: &Workload<'_>) {
    for node in 0..NODES {
        workload.record(workload.delete_one(node));
    }
}

fn fill_folder(disk: &Disk, workload: &Workload<'_>) -> Result<(), HarnessError> {
    let failed = workload.counts().failed;
    workload.log("uploads reach the reserve");
    disk.fill_except(RESERVE_BYTES + STAGE_BYTES / 4)?;
    continue_for(workload, STAGE_BYTES)?;
    expect_deletions(workload);
    workload.log("another program takes the rest of the disk");
    disk.fill()?;
    continue_for(workload, STAGE_BYTES)?;
    expect_deletions(workload);
    if workload.counts().failed == failed {
        return Err(harness_error!("no upload failed on the full disk"));
    }
    disk.free()
}

fn fill_garage(garage: &Garage, workload: &Workload<'_>) -> Result<(), HarnessError> {
    let failed = workload.counts().failed;
    workload.log("uploads fill the disks of all sites");
    for site in &garage.sites {
        site.disk.fill_except(GARAGE_ROOM_BYTES)?;
    }
    continue_for(workload, GARAGE_ROOM_BYTES + STAGE_BYTES)?;
    let free = garage.sites[0].disk.free_bytes()?;
    workload.log(&format!("{} MiB are free at the first site", free / MIB));
    if workload.counts().failed == failed && free > RESERVE_BYTES {
        return Err(harness_error!("the uploads did not reach the reserve"));
    }
    expect_deletions(workload);
    garage.sites.iter().try_for_each(|site| site.disk.free())
}

fn break_folder(workload: &Workload<'_>) -> Result<(), HarnessError> {
    for calls in [FILE_WRITES, SYNCS] {
        workload.log(&format!("{calls} fail on every node"));
        let mut fault = ActiveFault::default();
        let injected = fail_storage_calls(workload.cluster, calls, &mut fault);
        let continued = injected.and_then(|()| continue_for(workload, STAGE_BYTES));
        let mut violations = Vec::new();
        fault.revert(workload.cluster, &mut SimRng::new(1), &mut violations)?;
        for violation in violations {
            workload.record(Err(violation));
        }
        continued?;
    }
    Ok(())
}

fn break_garage(garage: &Garage, workload: &Workload<'_>) -> Result<(), HarnessError> {
    let first = find_owner(workload, IMPORT)?;
    for count in 1..=NODES {
        let mut bytes = STAGE_BYTES;
        // Each upload now takes some seconds to fail.
        if count == NODES {
            bytes /= 4;
        }
        workload.log(&format!("writes of blocks fail at {count} of {NODES} sites"));
        let site = &garage.sites[(first + count - 1) % NODES];
        site.break_disk()?;
        continue_for(workload, bytes)?;
        wait_until("a write fails", || site.failed_writes() > 0).map_err(|violation| violation.message)?;
    }
    for site in &garage.sites {
        site.repair_disk()?;
    }
    Ok(())
}

/// Unmounts the storage first as the destination of a transfer, and then as the source of one.
fn unmount_folder(disk: &Disk, workload: &Workload<'_>) -> Result<(), HarnessError> {
    for transfer in [IMPORT, EXPORT] {
        let node = find_owner(workload, transfer)?;
        let pid = workload.cluster.nodes[node].pid().ok_or("the node is not running")?;
        workload.log(&format!(
            "the root is unmounted on n{}, which runs the {transfer}",
            node + 1
        ));
        disk.unmount_for(pid)?;
        continue_for(workload, STAGE_BYTES)?;
        expect_move(workload, transfer, node);
        disk.mount_for(pid)?;
        workload.log("the root is mounted again");
        if transfer == IMPORT {
            workload.record(workload.await_service());
        }
    }
    Ok(())
}

fn unmount_garage(garage: &Garage, workload: &Workload<'_>) -> Result<(), HarnessError> {
    let node = find_owner(workload, IMPORT)?;
    let site = &garage.sites[node];
    workload.log(&format!(
        "Garage's disk is unmounted on n{}, which runs the {IMPORT}",
        node + 1
    ));
    site.disk.unmount_for(site.pid()?)?;
    continue_for(workload, STAGE_BYTES)?;
    // systemd does this to a unit with `RequiresMountsFor`.
    workload.log("that Garage stops");
    site.kill();
    expect_move(workload, IMPORT, node);
    expect_move(workload, EXPORT, node);
    // The new process gets a new mount namespace, which has the disk.
    garage.restart(workload.cluster, node)
}

fn set_clock_fast(storage: &Storage, workload: &Workload<'_>) -> Result<(), HarnessError> {
    let clocks = workload
        .cluster
        .clocks
        .as_ref()
        .ok_or("the nodes have no fake clocks")?;
    let index = find_owner(workload, IMPORT)?;
    let node = &workload.cluster.nodes[index];
    workload.log(&format!("the clock of {} is {CLOCK_OFFSET} s fast", node.name));
    clocks.set_offset(&node.name, CLOCK_OFFSET)?;
    wait_for_offset(&node.data, CLOCK_OFFSET)?;
    if let Storage::Garage(garage) = storage {
        let is_near = |offset: i64| (offset - CLOCK_OFFSET).abs() < OFFSET_TOLERANCE;
        let is_fast = || garage.sites[index].clock_offset().is_some_and(is_near);
        wait_until("Garage's clock is fast", is_fast).map_err(|violation| violation.message)?;
    }
    let races = workload.counts().races;
    for count in 1..=CLOCK_RACES {
        let raced = wait_until("the races continue", || workload.counts().races >= races + count);
        raced.map_err(|violation| violation.message)?;
    }
    clocks.set_offset(&node.name, 0)
}
