//! Uploads are atomic (guarantee 6): an acknowledged upload exists in full, and a partial file is never visible.

use argosy_cluster::sim::HarnessError;

use super::Violation;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "no acknowledged upload is lost, truncated or corrupt, and a partial file is never visible";

/// Upload history and final content of one file. Each upload to the file has a higher version number.
pub struct FinalFileState {
    /// File name.
    pub name: String,
    /// Last acknowledged version, or 0 if there is none.
    pub acknowledged: u64,
    /// Protocol, node and time of the last acknowledged upload, if known.
    pub origin: Option<String>,
    /// Last version that a client attempted to upload.
    pub attempted: u64,
    /// Version found on the storage, an error if the file is incomplete or corrupt, or `None` if it does not exist.
    pub found: Option<Result<u64, HarnessError>>,
}

/// Checks the final state of each file. `torn` describes the partial files observed during the run.
pub fn check(torn: &[String], files: &[FinalFileState]) -> Vec<Violation> {
    let mut violations: Vec<Violation> = torn
        .iter()
        .map(|message| Violation::new("atomic-uploads", message.clone()))
        .collect();
    for file in files {
        let message = match &file.found {
            Some(Err(error)) => error.to_string(),
            None if file.acknowledged > 0 => {
                format!("version {} was acknowledged but the file is missing", file.acknowledged)
            }
            Some(Ok(found)) if *found < file.acknowledged => {
                format!(
                    "found version {found}, but the newer version {} was acknowledged",
                    file.acknowledged
                )
            }
            Some(Ok(found)) if *found > file.attempted => {
                format!("found version {found}, which was never uploaded to this file")
            }
            _ => continue,
        };

        let origin = file
            .origin
            .as_ref()
            .map(|origin| format!("; last acknowledged upload: {origin}"));
        let message = format!("{}: {message}{}", file.name, origin.unwrap_or_default());
        violations.push(Violation::new("atomic-uploads", message));
    }

    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_wrong_content_with_upload_origin() {
        let origin = "; last acknowledged upload: SFTP at n2";
        for (acknowledged, found, expected) in [
            (0, None, None),
            (4, Some(Ok(4)), None),
            (4, Some(Ok(5)), None),
            (4, None, Some("version 4 was acknowledged but the file is missing")),
            (
                4,
                Some(Ok(3)),
                Some("found version 3, but the newer version 4 was acknowledged"),
            ),
            (
                4,
                Some(Ok(6)),
                Some("found version 6, which was never uploaded to this file"),
            ),
            (4, Some(Err("torn".into())), Some("torn")),
        ] {
            let file = FinalFileState {
                name: "a".to_owned(),
                acknowledged,
                origin: Some("SFTP at n2".to_owned()),
                attempted: 5,
                found,
            };
            let messages: Vec<String> = check(&[], &[file])
                .into_iter()
                .map(|violation| violation.message)
                .collect();
            let expected: Vec<String> = expected
                .map(|message| format!("a: {message}{origin}"))
                .into_iter()
                .collect();
            assert_eq!(messages, expected);
        }
    }
}
