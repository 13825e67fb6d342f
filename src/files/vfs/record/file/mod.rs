//! The open files of the [layer](super::layer).

mod download;
mod upload;

pub(super) use self::download::Download;
pub(super) use self::upload::Upload;
