//! The version that needs only POSIX.

use std::ffi::CStr;

use nix::unistd::Gid;

/// Fails, so that a process never keeps the groups of root.
pub(crate) fn set_groups(_user: Option<&CStr>, _gid: Gid) -> nix::Result<()> {
    Err(nix::Error::ENOTSUP)
}
