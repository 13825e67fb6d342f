//! Upload workload for the power-cut tests. A login takes seconds on an emulated machine, so each OpenSSH `sftp`
//! session sends several files, most of them small.

use argosy_cluster::sim::SimRng;

use super::limits::{MAX_SMALL_UPLOAD_BYTES, UPLOADS_PER_LOGIN};
use crate::cluster::ACCOUNT;
use crate::limits::MAX_FILE_BYTES;
use crate::workload::files::{FileWorkload, content};
use crate::workload::load::LoadContext;

/// One upload in an `sftp` batch.
struct Upload {
    name: String,
    number: u64,
    /// Path of the local source file.
    source: String,
    /// Path of a marker file that the client creates once the upload is acknowledged.
    ack_marker: String,
}

/// Uploads to a node until the load stops. `process` must be unique within a run, because file names are derived from
/// it.
pub fn upload(files: &FileWorkload, load: &LoadContext, process: u64, seed: u64) {
    let mut rng = SimRng::new(seed ^ (process << 40));
    let mut count = 0;
    while !load.is_stopped() {
        let uploads: Vec<Upload> = (0..UPLOADS_PER_LOGIN)
            .filter_map(|index| prepare(files, process, index, &mut count, &mut rng))
            .collect();
        let batch: String = uploads
            .iter()
            .map(|upload| format!("put {} {}\n!touch {}\n", upload.source, upload.name, upload.ack_marker))
            .collect();
        // The first failure aborts the batch. Uploads acknowledged before it still count.
        let result = files.clients().sftp(0, ACCOUNT, &batch);

        let mut results = files.results();
        for upload in &uploads {
            if std::fs::remove_file(&upload.ack_marker).is_ok() {
                results.transfers.acknowledged += 1;
                results.names.entry(upload.name.clone()).or_default().acknowledged = upload.number;
            }
        }
        if result.is_err() {
            results.transfers.failed += 1;
        }
    }
}

/// Writes the source file for an upload. About one upload in three reuses a name, to replace an earlier file of this
/// client.
fn prepare(files: &FileWorkload, process: u64, index: usize, count: &mut u64, rng: &mut SimRng) -> Option<Upload> {
    let large = rng.below(6) == 0;
    // The content number determines the length, so search for a number with a suitable length.
    let (number, bytes) = loop {
        *count += 1;
        let number = (process << 32) | *count;
        if large || content_length(number) <= MAX_SMALL_UPLOAD_BYTES {
            break (number, content(number));
        }
    };
    let name = match rng.below(3) {
        0 => format!("again-{process}-{}", rng.below(2)),
        _ => format!("file-{process}-{count}"),
    };
    let source = files.folder().join(format!("up-{process}-{index}"));
    std::fs::write(&source, bytes).ok()?;
    files.results().record_upload_start(&name, number);
    Some(Upload {
        name,
        number,
        ack_marker: format!("{}.acked", source.display()),
        source: source.display().to_string(),
    })
}

/// Returns the length of content `number` in bytes.
fn content_length(number: u64) -> u64 {
    32 + SimRng::new(number).below(MAX_FILE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_length_matches_generated_content() {
        for number in [1, 7 << 32 | 1, 7 << 32 | 2, 7 << 32 | 3] {
            assert_eq!(content(number).len() as u64, content_length(number));
        }
    }
}
