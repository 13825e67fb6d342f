//! # Upgrades
//!
//! Nodes are upgraded one at a time while the others keep serving.
//!
//! ## Feature levels
//!
//! Behaviour that must be identical on all nodes is gated by the cluster's *feature level*. The leader raises the level
//! automatically once every member, including learners, reports that it supports the next one. Until then, settings
//! that need the higher level are rejected. A node that receives an unknown command, level or snapshot format stops
//! with an error. The only level so far is 1.
//!
//! ## Rolling upgrade
//!
//! On each node in turn: replace the binary, restart the node, and wait for `/health/ready`. Nodes of either release
//! can be the leader in the meantime. On its first start, a node may rebuild its applied state from the snapshot and
//! the log, which takes a few seconds.
//!
//! If the level does not rise afterwards (`feature_level` in `argosy status --output json`), a member is down or still
//! runs the older release. Start it, upgrade it, or remove it.
//!
//! ## Downgrade
//!
//! A node can be downgraded until the level has been raised, which happens right after the last node is upgraded. To
//! keep that option, try a new release on all nodes but one first. A node whose release does not support the current
//! level stops, and works again once it is upgraded.
//!
//! ## For developers
//!
//! Everything stored or sent starts with a format version, and every released format must stay readable. A new command,
//! or a change to the result of applying an existing one, requires a new feature level.
