//! Injects faults into a real cluster: network, disks, clocks, system calls and membership.

pub(super) mod changes;
pub(super) mod clocks;
pub(super) mod disk;
pub(super) mod fault_loop;
pub(super) mod links;
pub(super) mod nemesis;
pub(super) mod net;
pub(super) mod netns;
pub(super) mod proxy;
pub(super) mod syscall_faults;
