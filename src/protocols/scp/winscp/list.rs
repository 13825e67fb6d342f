//! `ls -la`: what is in a folder, or one thing alone, a line each, with whole dates whether they are asked for or not.

use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, Entry, FileType, Listing, VfsError, dated_line};
use bytes::Bytes;

use super::{Failed, Here, about};
use crate::scp::Context;
use crate::scp::limits::ENTRIES_PER_BATCH;
use crate::scp::shell_words::Word;

/// What is still to be shown.
pub(super) struct Lines<'a> {
    context: &'a Context,
    folder: VirtualPath,
    /// What is shown first, or alone.
    first: Vec<Entry>,
    listing: Option<Listing>,
}

fn entry(name: &[u8], attributes: Attributes) -> Entry {
    Entry {
        name: Bytes::copy_from_slice(name),
        attributes,
    }
}

impl<'a> Here<'a> {
    /// Begins to list `path`, or the folder that the session is in; `itself`: not what is in it.
    pub(super) async fn lines(&self, path: Option<&Word>, itself: bool) -> Result<Lines<'a>, Failed> {
        let context = self.context;
        let Context { vfs, session } = context;
        let asked = match path {
            Some(path) => self.path(path)?,
            None => self.folder.clone(),
        };
        let found = vfs.attributes(session, &asked, !itself).await.map_err(about(&asked))?;
        if itself || found.file_type != FileType::Folder {
            let name = path.map_or(&b"."[..], |path| path.bytes.as_slice());
            return Ok(Lines {
                context,
                // The name is shown as it was sent, and leads on from there.
                folder: self.folder.clone(),
                first: vec![entry(name, found)],
                listing: None,
            });
        }
        let listing = vfs.list(session, &asked).await.map_err(about(&asked))?;
        let above = match asked.parent() {
            Some(above) => vfs.attributes(session, &above, true).await.ok(),
            None => None,
        };
        // Where the way up may not be looked at it is shown all the same: people leave by it.
        let above = above.unwrap_or_else(|| found.clone());
        Ok(Lines {
            context,
            folder: asked,
            first: vec![entry(b".", found), entry(b"..", above)],
            listing: Some(listing),
        })
    }
}

impl Lines<'_> {
    /// Of what folder they are.
    pub(super) fn folder(&self) -> &VirtualPath {
        &self.folder
    }

    /// Further lines, each with its end; none: the end.
    pub(super) async fn next(&mut self) -> Result<Vec<u8>, VfsError> {
        let mut entries = std::mem::take(&mut self.first);
        if let (Some(listing), true) = (&mut self.listing, entries.is_empty()) {
            entries = listing.next(ENTRIES_PER_BATCH).await?;
        }
        let mut lines = Vec::new();
        for entry in entries {
            lines.extend(dated_line(&entry, self.target(&entry).await.as_deref()));
            lines.push(b'\n');
        }
        Ok(lines)
    }

    /// Where a link leads to; nothing where that may not be seen, but no line of a link goes without.
    async fn target(&self, entry: &Entry) -> Option<Bytes> {
        if entry.attributes.file_type != FileType::Link {
            return None;
        }
        let Context { vfs, session } = self.context;
        let read = match self.folder.join(&entry.name) {
            Ok(link) => vfs.read_link(session, &link).await.ok(),
            Err(_) => None,
        };
        Some(read.unwrap_or_default())
    }
}
