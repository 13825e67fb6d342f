//! The version for Linux.

use std::ffi::CStr;

use nix::unistd::{self, Gid};

/// Replaces the supplementary groups with `gid` and those of `user`.
pub(crate) fn set_groups(user: Option<&CStr>, gid: Gid) -> nix::Result<()> {
    match user {
        Some(user) => unistd::initgroups(user, gid),
        None => unistd::setgroups(&[gid]),
    }
}
