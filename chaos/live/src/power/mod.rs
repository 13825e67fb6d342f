//! Power-cut tests. Real nodes run in virtual machines whose disks randomly keep or drop unflushed writes. All machines
//! lose power at once while under load. They then reboot from their disks, and all acknowledged data must still be
//! present.
//!
//! Killing a process loses none of its writes. A missing sync only shows when the page cache and the disk cache are
//! lost.
//!
//! * `disk`, `nbd`: the virtual disk and the NBD server that exposes it to QEMU.
//! * `guest`, `machine`: the boot image and the QEMU process.
//! * `cluster`, `workload`: cluster setup and the upload workload.
//! * `run`, `verify`: the loop of load and power cuts, and the checks after each cut.
//! * `report`: the HTML report.

mod cluster;
mod disk;
mod guest;
mod limits;
mod machine;
mod nbd;
mod report;
mod run;
mod verify;
mod workload;

pub use disk::{LossMode, LossStats};
pub use run::{PowerCut, PowerCutBug, PowerCutConfig, PowerCutReport, run};
