//! Starts a backup, which includes the history of files.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::Path;

use argosy_cluster::{Attachment, Backup, BackupError, Passphrase};
use argosy_events::{JournalId, JournalStore, Segment};
use argosy_util::task::blocking;

use crate::NodeHandle;

/// Maximum size of the journals in a backup. Each has an equal share.
const MAX_HISTORY_BYTES: u64 = 1 << 30;
/// Maximum number of their files, which are all open at once.
const MAX_HISTORY_FILES: usize = 2_000;

impl NodeHandle {
    /// Starts a backup of this node's state, with the latest events of `journals`.
    pub async fn start_backup(
        &self,
        passphrase: Passphrase,
        journals: Option<JournalStore>,
    ) -> Result<Backup, BackupError> {
        // While a node can go back to 0.1.0, that release must be able to read the backup.
        let journals = if self.feature_level() >= 2 { journals } else { None };
        let history = blocking(move || journals.as_ref().map_or(Ok(Vec::new()), latest_segments)).await;
        let history = history.map_err(io::Error::other).flatten().map_err(BackupError::Io)?;

        self.backup(passphrase, self.clock.now().0, history).await
    }
}

fn latest_segments(store: &JournalStore) -> io::Result<Vec<Attachment>> {
    let journals = store.journals();
    let shares = journals.len().max(1);

    let mut attachments = Vec::new();
    for journal in journals {
        let mut room = MAX_HISTORY_BYTES / shares as u64;
        for segment in store
            .segments(&journal.id)?
            .into_iter()
            .rev()
            .take(MAX_HISTORY_FILES / shares)
        {
            let Some((name, file)) = open(store, &journal.id, &segment)? else {
                break;
            };
            let bytes = file.metadata()?.len();
            let path = Path::new(&journal.id.to_string()).join(name);
            attachments.push(Attachment { path, file, bytes });

            room = room.saturating_sub(bytes);
            if room == 0 {
                break;
            }
        }
    }
    Ok(attachments)
}

/// Opens a segment, which may have been compressed since it was listed. Returns `None` if it has expired.
fn open(store: &JournalStore, journal: &JournalId, listed: &Segment) -> io::Result<Option<(OsString, File)>> {
    let named = |path: &Path| {
        Ok(Some((
            path.file_name().unwrap_or_default().to_owned(),
            File::open(path)?,
        )))
    };
    match named(&listed.path) {
        Err::<_, io::Error>(error) if error.kind() == io::ErrorKind::NotFound => {
            let mut segments = store.segments(journal)?.into_iter();
            segments
                .find(|segment| segment.first == listed.first)
                .map_or(Ok(None), |segment| named(&segment.path))
        }
        opened => opened,
    }
}
