//! Power cuts: the real node in virtual machines whose disks keep by chance what nobody flushed. Under load the power
//! goes, for all machines at once; they start again from their disks, and what was acknowledged must be there.
//!
//! A killed process loses nothing that it wrote: only a lost page cache and a disk's lost cache show a missing sync.
//!
//! * `disk`, `nbd`: the disk, and how QEMU reaches it.
//! * `guest`, `machine`: what is started, and how.
//! * `cluster`, `workload`: the cluster on the machines, and who uploads.
//! * `run`, `verify`: load and cuts, and what is judged after each.
//! * `report`: for a person to read.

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

pub use disk::{Loss, Lost};
pub use run::{Asked, Cut, Planted, Verdict, run};
