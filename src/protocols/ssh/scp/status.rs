//! Formats VFS errors in the style of `scp` and coreutils.

use argosy_vfs::VfsError;

use super::limits::MAX_MESSAGE_BYTES;

/// Returns the error message for the client.
///
/// Uses the `strerror` wording where there is one, because scripts match on it. The details of a storage failure are
/// only logged.
pub fn error_message(error: &VfsError) -> String {
    match error {
        VfsError::NotFound => "No such file or directory".to_owned(),
        VfsError::Denied(operation) => format!(
            "Permission denied: `{}` is not granted for this path",
            operation.as_str()
        ),
        VfsError::IsFolder => "Is a directory".to_owned(),
        VfsError::NotFolder => "Not a directory".to_owned(),
        VfsError::Exists => "File exists".to_owned(),
        VfsError::Full => "No space left on device".to_owned(),
        VfsError::QuotaExceeded(quota) => format!("Disk quota exceeded: {quota}"),
        VfsError::Io(_) => "Input/output error; see the server log for details".to_owned(),
        VfsError::OutOfMount
        | VfsError::Forbidden(_)
        | VfsError::Undecryptable(_)
        | VfsError::StorageDenied(_)
        | VfsError::OutOfTokenScope(_)
        | VfsError::Revoked(_)
        | VfsError::Filtered(_)
        | VfsError::Infected { .. }
        | VfsError::Stale(_)
        | VfsError::TakenOver => format!("Permission denied: {error}"),
        VfsError::NotEmpty
        | VfsError::Limit(_)
        | VfsError::Busy(_)
        | VfsError::InUse
        | VfsError::NotScanned(_)
        | VfsError::Unaudited(_)
        | VfsError::Unsupported(_)
        | VfsError::CrossesStorages
        | VfsError::InvalidName(_)
        | VfsError::Interrupted(_) => error.to_string(),
    }
}

/// Formats a `PROGRAM: NAME: MESSAGE` line. Control characters are replaced with `?` so that they cannot end the line
/// or forge another one.
pub fn error_line(program: &str, name: &[u8], message: &str) -> Vec<u8> {
    let mut line = format!("{program}: ").into_bytes();
    if !name.is_empty() {
        line.extend(name.iter().take(MAX_MESSAGE_BYTES / 2));
        line.extend_from_slice(b": ");
    }
    line.extend_from_slice(message.as_bytes());
    line.truncate(MAX_MESSAGE_BYTES);
    for byte in &mut line {
        if byte.is_ascii_control() {
            *byte = b'?';
        }
    }
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::Operation;
    use argosy_session::CloseReason;

    use super::*;

    #[test]
    fn errors_use_strerror_wording() {
        for (error, expected) in [
            (VfsError::NotFound, "No such file or directory"),
            (VfsError::Denied(Operation::Write), "Permission denied"),
            (VfsError::Filtered("a rule".into()), "Permission denied: a rule"),
            (VfsError::Revoked(CloseReason::Administrator), "Permission denied"),
            (VfsError::IsFolder, "Is a directory"),
            (VfsError::NotFolder, "Not a directory"),
            (VfsError::Full, "No space left on device"),
            (VfsError::QuotaExceeded("1 GiB".into()), "Disk quota exceeded"),
            (VfsError::Limit("at most 3".into()), "at most 3"),
        ] {
            assert!(error_message(&error).contains(expected), "{error:?}");
        }
        assert!(!error_message(&VfsError::Io("/srv/secret/disk: EIO".into())).contains("secret"));
    }

    #[test]
    fn name_cannot_inject_line() {
        let actual = error_line("scp", b"a\n\x01scp: forged\xff", "text");
        assert_eq!(actual, b"scp: a??scp: forged\xff: text\n");
        assert_eq!(error_line("scp", b"", "x"), b"scp: x\n");
        let long = error_line("scp", &[b'n'; 5000], &"t".repeat(5000));
        assert_eq!(long.len(), MAX_MESSAGE_BYTES + 1);
    }
}
