//! State machine of the receiving side (`scp -t`). It maps each record to an action and performs no I/O.

use argosy_model::path::{PathError, VirtualPath};

use super::limits::MAX_DEPTH;
use super::wire::{Record, Times};

/// An invalid destination for a received file or folder.
#[derive(Debug, thiserror::Error)]
enum ScpTargetError {
    #[error("the target ends with a slash but is not a folder")]
    NotFolder,
    #[error("the name must be a single path component")]
    NotSingleComponent,
    #[error(transparent)]
    Path(#[from] PathError),
}

/// Permission bits cleared on files and folders unless `-p` is given (write access for group and others).
const UMASK: u32 = 0o022;

/// The destination of an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SinkTarget {
    /// The path given on the command line.
    pub path: VirtualPath,
    /// Whether the path is an existing folder. If so, received entries are created inside it under their own names.
    pub is_folder: bool,
    /// Whether the path was given with a trailing slash.
    pub has_trailing_slash: bool,
}

/// A folder that is being received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncomingFolder {
    /// The destination path.
    pub path: VirtualPath,
    /// The permission bits sent by the client.
    pub mode: u32,
    /// The times sent by the client, if any.
    pub times: Option<Times>,
}

impl IncomingFolder {
    /// Returns the mode to give the folder.
    pub fn effective_mode(&self, preserve: bool) -> u32 {
        if preserve { self.mode } else { self.mode & !UMASK }
    }
}

/// A file that is about to be received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncomingFile {
    /// The destination path.
    pub path: VirtualPath,
    /// Permission bits for a new file.
    pub mode: u32,
    /// The number of data bytes that follow the record.
    pub size: u64,
    /// The times sent by the client, if any.
    pub times: Option<Times>,
}

/// The action to perform for a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SinkAction {
    /// Acknowledge the record.
    Ack,
    /// Receive this file.
    ReceiveFile(IncomingFile),
    /// Create or enter this folder, then call [`SinkState::push_folder`].
    EnterFolder(IncomingFolder),
    /// Apply the final attributes of this folder.
    LeaveFolder(IncomingFolder),
    /// Acknowledge the record and end the transfer.
    Finish,
    /// The client reported an error, which is not acknowledged.
    ClientError,
    /// Reject this file or folder and continue.
    Reject {
        /// The name sent by the client.
        name: Vec<u8>,
        /// The error message.
        reason: String,
    },
    /// Abort the transfer, because the client aborted (`None`) or violated the protocol (`Some`).
    Abort(Option<String>),
}

/// The state of an SCP upload.
#[derive(Debug)]
pub struct SinkState {
    target: SinkTarget,
    recursive: bool,
    preserve: bool,
    folders: Vec<IncomingFolder>,
    times: Option<Times>,
}

impl SinkState {
    /// Creates the state for a new transfer.
    pub fn new(target: SinkTarget, recursive: bool, preserve: bool) -> Self {
        Self {
            target,
            recursive,
            preserve,
            folders: Vec::new(),
            times: None,
        }
    }

    /// Returns `true` if a folder has been entered and not yet left.
    pub fn is_inside_folder(&self) -> bool {
        !self.folders.is_empty()
    }

    /// Processes a record and returns the action to perform.
    pub fn handle_record(&mut self, record: Record) -> SinkAction {
        match record {
            Record::Times(times) => {
                self.times = Some(times);
                SinkAction::Ack
            }
            Record::File { mode, size, name } => {
                let times = self.times.take();
                match self.destination(&name, false) {
                    Ok(path) => SinkAction::ReceiveFile(IncomingFile {
                        path,
                        mode: if self.preserve { mode } else { mode & !UMASK },
                        size,
                        times,
                    }),
                    Err(error) => SinkAction::Reject {
                        name,
                        reason: error.to_string(),
                    },
                }
            }
            Record::Folder { mode, name } => self.handle_folder(mode, name),
            Record::EndFolder => match self.folders.pop() {
                Some(folder) => SinkAction::LeaveFolder(folder),
                // Some Java libraries end every upload with this record, which OpenSSH accepts.
                None => SinkAction::Finish,
            },
            Record::Error => {
                // The entry that the times belonged to will not be sent.
                self.times = None;
                SinkAction::ClientError
            }
            Record::Fatal => SinkAction::Abort(None),
        }
    }

    fn handle_folder(&mut self, mode: u32, name: Vec<u8>) -> SinkAction {
        let times = self.times.take();
        if !self.recursive {
            return SinkAction::Abort(Some("received a folder without -r".to_owned()));
        }
        if self.folders.len() >= MAX_DEPTH {
            let reason = format!("folders are nested more than {MAX_DEPTH} levels deep");
            return SinkAction::Reject { name, reason };
        }
        match self.destination(&name, true) {
            Ok(path) => SinkAction::EnterFolder(IncomingFolder { path, mode, times }),
            Err(error) => SinkAction::Reject {
                name,
                reason: error.to_string(),
            },
        }
    }

    /// Makes the folder from [`SinkAction::EnterFolder`] the current one. Call this once the folder exists.
    pub fn push_folder(&mut self, folder: IncomingFolder) {
        self.folders.push(folder);
    }

    /// Returns the destination path of a received file or folder.
    fn destination(&self, name: &[u8], is_folder: bool) -> Result<VirtualPath, ScpTargetError> {
        let parent = match self.folders.last() {
            Some(open) => &open.path,
            None if self.target.is_folder => &self.target.path,
            None if self.target.has_trailing_slash && !is_folder => {
                return Err(ScpTargetError::NotFolder);
            }
            None => return Ok(self.target.path.clone()),
        };
        let joined = parent.join(name)?;
        // `wire` has already validated the name. Check again, because a bad name could escape the target here.
        if joined.parent().as_ref() != Some(parent) {
            return Err(ScpTargetError::NotSingleComponent);
        }
        Ok(joined)
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::UnixMillis;
    use proptest::prelude::*;

    use super::*;

    const TIMES: Times = Times {
        modified: UnixMillis(5_000),
        accessed: UnixMillis(6_000),
    };

    fn path(text: &str) -> VirtualPath {
        VirtualPath::parse(text.as_bytes()).unwrap()
    }

    fn sink(is_folder: bool, recursive: bool, preserve: bool) -> SinkState {
        let target = SinkTarget {
            path: path("/t"),
            is_folder,
            has_trailing_slash: false,
        };
        SinkState::new(target, recursive, preserve)
    }

    fn file(name: &str) -> Record {
        Record::File {
            mode: 0o666,
            size: 7,
            name: name.as_bytes().to_vec(),
        }
    }

    fn folder(name: &str) -> Record {
        Record::Folder {
            mode: 0o577,
            name: name.as_bytes().to_vec(),
        }
    }

    fn expect_file(action: SinkAction) -> IncomingFile {
        match action {
            SinkAction::ReceiveFile(file) => file,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn file_goes_into_folder_or_becomes_target() {
        for (is_folder, expected) in [(true, "/t/a"), (false, "/t")] {
            let file = expect_file(sink(is_folder, false, false).handle_record(file("a")));
            assert_eq!(file.path, path(expected));
            assert_eq!((file.mode, file.size, file.times), (0o644, 7, None));
        }
        let mut named = sink(false, true, true);
        named.target.has_trailing_slash = true;
        assert!(matches!(named.handle_record(file("a")), SinkAction::Reject { .. }));
        assert!(matches!(named.handle_record(folder("a")), SinkAction::EnterFolder(_)));
    }

    #[test]
    fn times_apply_only_to_next_entry() {
        let mut sink = sink(true, true, true);
        assert_eq!(sink.handle_record(Record::Times(TIMES)), SinkAction::Ack);
        assert_eq!(expect_file(sink.handle_record(file("a"))).times, Some(TIMES));
        assert_eq!(expect_file(sink.handle_record(file("b"))).times, None);
        sink.handle_record(Record::Times(TIMES));
        assert_eq!(sink.handle_record(Record::Error), SinkAction::ClientError);
        assert_eq!(expect_file(sink.handle_record(file("c"))).times, None);
        assert_eq!(
            expect_file(sink.handle_record(file("c"))).mode,
            0o666,
            "-p did not preserve the mode"
        );
    }

    #[test]
    fn enters_and_leaves_folders_in_order() {
        let mut sink = sink(true, true, false);
        sink.handle_record(Record::Times(TIMES));
        let SinkAction::EnterFolder(outer) = sink.handle_record(folder("d")) else {
            panic!("the folder was not entered");
        };
        assert_eq!((outer.path.clone(), outer.times), (path("/t/d"), Some(TIMES)));
        assert_eq!(
            (outer.effective_mode(false), outer.effective_mode(true)),
            (0o555, 0o577)
        );
        sink.push_folder(outer.clone());
        assert!(sink.is_inside_folder());
        assert_eq!(expect_file(sink.handle_record(file("a"))).path, path("/t/d/a"));
        assert_eq!(sink.handle_record(Record::EndFolder), SinkAction::LeaveFolder(outer));
        assert!(!sink.is_inside_folder());
        assert_eq!(sink.handle_record(Record::EndFolder), SinkAction::Finish);
    }

    #[test]
    fn folders_require_recursive_and_respect_max_depth() {
        assert!(matches!(
            sink(true, false, false).handle_record(folder("d")),
            SinkAction::Abort(Some(_))
        ));
        let mut sink = sink(true, true, false);
        for _ in 0..MAX_DEPTH {
            let SinkAction::EnterFolder(folder) = sink.handle_record(folder("d")) else {
                panic!("the folder was not entered");
            };
            sink.push_folder(folder);
        }
        assert!(matches!(sink.handle_record(folder("d")), SinkAction::Reject { .. }));
        assert!(
            matches!(sink.handle_record(file("f")), SinkAction::ReceiveFile(_)),
            "a file at the maximum depth was rejected"
        );
    }

    /// Systems that limit names by characters can send names that exceed the byte limit here.
    #[test]
    fn overlong_name_rejects_only_that_entry() {
        let mut sink = sink(true, true, false);
        let long = "n".repeat(256);
        for record in [file(&long), folder(&long)] {
            assert!(matches!(sink.handle_record(record), SinkAction::Reject { .. }));
        }
        assert_eq!(expect_file(sink.handle_record(file("a"))).path, path("/t/a"));
    }

    #[test]
    fn fatal_record_aborts_transfer() {
        assert_eq!(
            sink(true, true, true).handle_record(Record::Fatal),
            SinkAction::Abort(None)
        );
    }

    proptest! {
        #[test]
        fn paths_never_escape_target(names in prop::collection::vec((any::<bool>(), prop::collection::vec(any::<u8>(), 0..8)), 0..50)) {
            let mut sink = sink(true, true, false);
            for (is_folder, name) in names {
                let record = if is_folder {
                    Record::Folder { mode: 0, name }
                } else {
                    Record::File { mode: 0, size: 0, name }
                };
                match sink.handle_record(record) {
                    SinkAction::ReceiveFile(file) => prop_assert!(file.path.is_within(&path("/t")) && file.path != path("/t")),
                    SinkAction::EnterFolder(folder) => {
                        prop_assert!(folder.path.is_within(&path("/t")) && folder.path != path("/t"));
                        sink.push_folder(folder);
                    }
                    SinkAction::Reject { .. } => {}
                    other => prop_assert!(false, "{other:?}"),
                }
            }
        }
    }
}
