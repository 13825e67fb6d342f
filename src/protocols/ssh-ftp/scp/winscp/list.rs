//! Implements `ls -la` for WinSCP. Timestamps are always printed in full, with or without `--full-time`.

use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, Entry, FileType, Listing, VfsError, full_time_line};
use bytes::Bytes;

use super::{FileError, ShellState, with_path};
use crate::scp::ScpContext;
use crate::scp::limits::ENTRIES_PER_BATCH;
use crate::scp::shell_words::ShellWord;

/// The remaining output of an `ls` command.
pub(super) struct LsOutput<'a> {
    context: &'a ScpContext,
    folder: VirtualPath,
    /// Entries printed before the listing: `.` and `..`, or the only entry if there is no listing.
    leading_entries: Vec<Entry>,
    listing: Option<Listing>,
}

fn entry(name: &[u8], attributes: Attributes) -> Entry {
    Entry {
        name: Bytes::copy_from_slice(name),
        attributes,
    }
}

impl<'a> ShellState<'a> {
    /// Starts listing `path`, or the working directory. With `folder_only`, lists the folder itself instead of its
    /// contents.
    pub(super) async fn start_listing(
        &self,
        path: Option<&ShellWord>,
        folder_only: bool,
    ) -> Result<LsOutput<'a>, FileError> {
        let context = self.context;
        let ScpContext { vfs, session } = context;
        let resolved = match path {
            Some(path) => self.resolve(path)?,
            None => self.cwd.clone(),
        };
        let attributes = vfs
            .attributes(session, &resolved, !folder_only)
            .await
            .map_err(with_path(&resolved))?;
        if folder_only || attributes.file_type != FileType::Folder {
            let name = path.map_or(&b"."[..], |path| path.bytes.as_slice());
            return Ok(LsOutput {
                context,
                // The name is printed as the client sent it, so it is relative to the working directory.
                folder: self.cwd.clone(),
                leading_entries: vec![entry(name, attributes)],
                listing: None,
            });
        }
        let listing = vfs.list(session, &resolved).await.map_err(with_path(&resolved))?;
        let parent = match resolved.parent() {
            Some(parent) => vfs.attributes(session, &parent, true).await.ok(),
            None => None,
        };
        // Always list `..`, even if the parent is not accessible, because users navigate up with it.
        let parent = parent.unwrap_or_else(|| attributes.clone());
        Ok(LsOutput {
            context,
            folder: resolved,
            leading_entries: vec![entry(b".", attributes), entry(b"..", parent)],
            listing: Some(listing),
        })
    }
}

impl LsOutput<'_> {
    /// Returns the folder that entry names are relative to.
    pub(super) fn folder(&self) -> &VirtualPath {
        &self.folder
    }

    /// Returns the next batch of newline-terminated lines, or an empty buffer at the end.
    pub(super) async fn next_batch(&mut self) -> Result<Vec<u8>, VfsError> {
        let mut entries = std::mem::take(&mut self.leading_entries);
        if let (Some(listing), true) = (&mut self.listing, entries.is_empty()) {
            entries = listing.next(ENTRIES_PER_BATCH).await?;
        }
        let mut lines = Vec::new();
        for entry in entries {
            let target = self.link_target(&entry).await;
            lines.extend(full_time_line(
                &entry,
                self.context.session.account(),
                target.as_deref(),
            ));
            lines.push(b'\n');
        }
        Ok(lines)
    }

    /// Returns the target if `entry` is a symbolic link. An unreadable target is returned as empty, because the line of
    /// a link must always have one.
    async fn link_target(&self, entry: &Entry) -> Option<Bytes> {
        if entry.attributes.file_type != FileType::Link {
            return None;
        }
        let ScpContext { vfs, session } = self.context;
        let target = match self.folder.join(&entry.name) {
            Ok(link) => vfs.read_link(session, &link).await.ok(),
            Err(_) => None,
        };
        Some(target.unwrap_or_default())
    }
}
