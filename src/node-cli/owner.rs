//! Lets `sudo argosy init` and similar commands leave files that the service user can use.

use std::ffi::CString;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use argosy_cli::error::CliError;
use nix::unistd::{self, Gid, Uid, User};

/// If this process runs as root and `data` belongs to another user, permanently switches to that user.
///
/// Read the files named on the command line first, because that user may be unable to. Changing the owner of new files
/// afterwards would be unsafe: root would follow the symbolic links that the user has placed in the directory.
pub fn switch_to_owner(data: &Path) -> Result<(), CliError> {
    // The caller reports a missing directory.
    let Ok(metadata) = std::fs::metadata(data) else {
        return Ok(());
    };
    let uid = Uid::from_raw(metadata.uid());
    if !Uid::effective().is_root() || uid.is_root() {
        return Ok(());
    }
    switch_to(uid, Gid::from_raw(metadata.gid())).map_err(|error| {
        let data = data.display();
        CliError::failed(format!("cannot switch to UID {uid}, which owns {data}"))
            .with_hint("run the command as that user")
            .with_source(error)
    })
}

/// Switches to `uid` and its groups, or to `default_gid` if the user has no entry in the user database.
fn switch_to(uid: Uid, default_gid: Gid) -> nix::Result<()> {
    let user = User::from_uid(uid).ok().flatten();
    let gid = user.as_ref().map_or(default_gid, |user| user.gid);
    let name = user.and_then(|user| CString::new(user.name).ok());

    crate::os::set_groups(name.as_deref(), gid)?;
    unistd::setgid(gid)?;
    unistd::setuid(uid)
}
