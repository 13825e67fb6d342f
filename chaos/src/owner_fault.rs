//! The faults of the node that runs a transfer.

/// A fault of the node that runs a transfer. Both test levels implement each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OwnerFault {
    /// The process is killed.
    Kill,
    /// The process is paused, and later continues where it was.
    Pause,
    /// The node is isolated from the other nodes, but still reaches the storages.
    Partition,
}

impl OwnerFault {
    /// All faults.
    pub const ALL: [Self; 3] = [Self::Kill, Self::Pause, Self::Partition];
}
