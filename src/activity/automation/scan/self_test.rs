//! The samples of `argosy scanner test`.

use argosy_model::units::{ByteSize, TimeSpan};
use argosy_util::error::{Explain, Message, explained};
use bytes::Bytes;
use futures_util::{StreamExt, stream};

use super::{ScanContext, ScanError, ScanFile, Scanners, Verdict};

/// The size of the largest sample, if `max_size` is larger.
const MAX_SAMPLE_BYTES: u64 = 2 << 30;
/// Time allowed for all samples. The CLI waits slightly longer for a response.
const TEST_TIMEOUT: TimeSpan = TimeSpan::secs(125);
/// The size of the chunks in which a sample is padded.
const PADDING_CHUNK_BYTES: usize = 256 * 1024;

/// The result of testing a scanner.
#[derive(Debug, Default)]
pub struct TestReport {
    /// One line for each sample that was sent.
    pub steps: Vec<String>,
    /// Why the test failed.
    pub error: Option<Message>,
}

/// Why a scanner has failed its test.
#[explained]
#[derive(Debug, thiserror::Error)]
enum TestError {
    #[error(transparent)]
    Scan(#[from] ScanError),
    #[error("the test did not finish within {TEST_TIMEOUT}")]
    Timeout,
    #[error("a clean file was reported as infected: {0}")]
    CleanFileRejected(String),
    #[error("the EICAR test file was reported as clean")]
    #[hint("check the scanner's signatures")]
    EicarAccepted,
    #[error(
        "an archive of {0} with the EICAR test file was reported as clean, so the scanner skips large files or \
         archives"
    )]
    #[hint(
        "lower `max_size`, or raise the scanner's own limit (for clamd, set MaxFileSize and \
         `AlertExceedsMax yes`)"
    )]
    ArchiveAccepted(ByteSize),
}

impl Scanners {
    /// Scans a clean file, the EICAR test file, and an archive of `max_size` that contains the latter.
    pub async fn test(&self, context: &ScanContext<'_>) -> TestReport {
        let mut steps = Vec::new();
        let detached = context
            .scanner
            .is_draft()
            .then(|| Self::new(self.scripts.clone(), &Default::default()));
        let result = tokio::time::timeout(
            TEST_TIMEOUT.0,
            detached.as_deref().unwrap_or(self).send_samples(context, &mut steps),
        )
        .await;
        let error = result
            .unwrap_or(Err(TestError::Timeout))
            .err()
            .map(|error| error.explain());
        TestReport { steps, error }
    }

    async fn send_samples(&self, context: &ScanContext<'_>, steps: &mut Vec<String>) -> Result<(), TestError> {
        let scan = |name, start, size| self.run(context, sample(name, start, size));
        let clean = b"This file tests a virus scanner, and is harmless.\n".to_vec();
        match scan("clean.txt", clean, 0).await? {
            Verdict::Clean => steps.push("a clean file is accepted".to_owned()),
            Verdict::Infected(threat) => return Err(TestError::CleanFileRejected(threat)),
        }
        match scan("eicar.com", eicar(), 0).await? {
            Verdict::Infected(threat) => steps.push(format!("the EICAR test file is detected as {threat}")),
            Verdict::Clean => return Err(TestError::EicarAccepted),
        }
        let size = ByteSize(context.scanner.spec.max_size.0.min(MAX_SAMPLE_BYTES));
        match scan("eicar.tar", tar("eicar.com", &eicar()), size.0).await {
            Ok(Verdict::Infected(_)) => steps.push(format!("it is also detected in an archive of {size}")),
            // This is safe, because `on_failure` applies to such files.
            Err(error) => steps.push(format!("warning: an archive of {size} could not be scanned: {error}")),
            Ok(Verdict::Clean) => return Err(TestError::ArchiveAccepted(size)),
        }
        Ok(())
    }
}

/// Returns a file that begins with `start`, padded with zeros to at least `size` bytes.
fn sample(name: &'static str, start: Vec<u8>, size: u64) -> ScanFile<'static> {
    let length = start.len() as u64;
    let zeros = Bytes::from(vec![0; PADDING_CHUNK_BYTES]);
    let offsets = (length..size).step_by(PADDING_CHUNK_BYTES);
    let padding = offsets.map(move |offset| zeros.slice(..PADDING_CHUNK_BYTES.min((size - offset) as usize)));
    ScanFile {
        name: name.as_bytes(),
        size: size.max(length),
        content: stream::iter(std::iter::once(Bytes::from(start)).chain(padding).map(Ok)).boxed(),
    }
}

/// Returns the EICAR test file. It is stored reversed, so that scanners do not flag the source or the executable.
fn eicar() -> Vec<u8> {
    let reversed = std::hint::black_box(r"*H+H$!ELIF-TSET-SURIVITNA-DRADNATS-RACIE$}7)CC7)^P(45XZP\4[PA@%P!O5X");
    reversed.bytes().rev().collect()
}

/// Returns the beginning of a ustar archive with one file. The rest of an archive consists of zeros.
fn tar(name: &str, content: &[u8]) -> Vec<u8> {
    let mut archive = vec![0; 512];
    let size = format!("{:011o}", content.len());
    // The name, mode, size, checksum (blank at first), type and format.
    for (offset, field) in [
        (0, name),
        (100, "0000644"),
        (124, size.as_str()),
        (148, "        0"),
        (257, "ustar\x0000"),
    ] {
        archive[offset..offset + field.len()].copy_from_slice(field.as_bytes());
    }
    let checksum: u32 = archive.iter().copied().map(u32::from).sum();
    archive[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    archive.extend_from_slice(content);
    archive
}
