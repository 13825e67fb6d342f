//! The name of a staged file: whose it is, where it goes, which generation it has.
//!
//! `FFFFFFFFFFFFFFFFPPPPPPPPPPPPPPPPNNNNNNNNNNNNNNNN-GGGGGGGG-OOOOOOOOOOOOOOOO-RRRRRRRRRRRRRRRR-S-name`, in hexadecimal:
//! hashes of the target's folder itself, of its path and of the target's name, generation, node, randomness, state (`a`
//! held open, `k` kept, `t` taken aside), and the target's name itself where it fits. Making and moving such files is left
//! to `staged`.

use aws_lc_rs::digest;

use crate::local::FileState;

/// Bytes before the target's name.
const HEAD_BYTES: usize = 48 + 1 + 8 + 1 + 16 + 1 + 16 + 1 + 1 + 1;
/// Bytes of a name on the usual file systems.
const NAME_BYTES_MAX: usize = 255;

/// The folder of uploads in steps; no real folder has this hash.
const UPLOADS: Folder = Folder { itself: 0, path: 1 };

/// A folder into which uploads go, as two hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Folder {
    /// Of what it is, whatever it and those above it are called: no other has or had it. 0: the file system does not
    /// tell.
    itself: u64,
    /// Of its path on the storage when the upload began.
    path: u64,
}

impl Folder {
    /// The folder at `path` (relative to the storage's root), and what was seen there.
    pub(crate) fn new(path: &[u8], seen: Option<&FileState>) -> Self {
        let itself = seen.and_then(|seen| {
            let (seconds, nanos) = seen.made?;
            let parts = [seen.identity.1.to_be_bytes(), seconds.to_be_bytes()].concat();
            Some(hash(&[&parts[..], &nanos.to_be_bytes()].concat()))
        });
        Self {
            itself: itself.unwrap_or(0),
            path: hash(path),
        }
    }

    /// The same folder at another path.
    pub(crate) fn renamed(self, path: &[u8]) -> Self {
        Self {
            path: hash(path),
            ..self
        }
    }

    /// Whether both are one folder. Its path counts only where that is all that is known.
    pub(crate) fn is(self, other: Self) -> bool {
        match (self.itself, other.itself) {
            (0, _) | (_, 0) => self.path == other.path,
            (one, two) => one == two,
        }
    }
}

/// The target of an upload on its storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Target {
    pub(crate) folder: Folder,
    /// The hash of its name.
    pub(crate) name: u64,
}

impl Target {
    /// Of a short copy under way, and of what goes into a folder that nobody sees: no account is shown it, and nobody goes on
    /// with it. No real name has this hash.
    pub(crate) const UNDER_WAY: Self = Self {
        folder: Folder { itself: 0, path: 0 },
        name: 0,
    };

    /// Of what was taken aside while its name is freed, and of the note that says where it was.
    pub(crate) const ASIDE: Self = Self {
        name: 1,
        ..Self::UNDER_WAY
    };

    /// Of what was copied so far of a large upload that another node may still write to. Instead of a name it shows of what
    /// it is the copy.
    pub(crate) const COPY: Self = Self {
        name: 2,
        ..Self::UNDER_WAY
    };

    /// The target `name` in `folder`.
    pub(crate) fn new(folder: Folder, name: &[u8]) -> Self {
        Self {
            folder,
            name: hash(name),
        }
    }

    /// The target of an upload in steps, wherever it goes: it is found by its id alone, and no folder shows it.
    pub(crate) fn of_upload(id: u128) -> Self {
        Self {
            folder: UPLOADS,
            name: hash(&id.to_be_bytes()),
        }
    }

    /// Whether both are one target.
    pub(crate) fn is(self, other: Self) -> bool {
        self.name == other.name && self.folder.is(other.folder)
    }

    /// Whether it is that of an upload in steps.
    pub(crate) fn is_of_upload(self) -> bool {
        self.folder == UPLOADS
    }
}

/// The first 64 bits of SHA-256.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    let digest = digest::digest(&digest::SHA256, bytes);
    digest
        .as_ref()
        .iter()
        .take(8)
        .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// A staged file's name, taken apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StagedName {
    pub(crate) target: Target,
    /// Rises with each takeover.
    pub(crate) generation: u32,
    /// The node that made or took it.
    pub(crate) node: u64,
    pub(crate) random: u64,
    /// Interrupted, and kept for resume.
    pub(crate) kept: bool,
    /// The target's name; empty where it is too long to stand here.
    pub(crate) shown: Vec<u8>,
}

impl StagedName {
    /// The name for `target`, whose last component is `name`.
    pub(crate) fn new(target: Target, name: &[u8], node: u64, random: u64) -> Self {
        Self {
            target,
            generation: 1,
            node,
            random,
            kept: false,
            shown: fitting(name),
        }
    }

    /// The same file on its way to another target.
    pub(crate) fn moved(&self, target: Target, name: &[u8]) -> Self {
        Self {
            target,
            shown: fitting(name),
            ..self.clone()
        }
    }

    /// The same upload in the hands of `node`.
    pub(crate) fn taken(&self, node: u64, random: u64) -> Self {
        Self {
            generation: self.generation.saturating_add(1),
            node,
            random,
            kept: false,
            ..self.clone()
        }
    }

    /// As a file's name.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let Self {
            target: Target {
                folder: Folder { itself, path },
                name,
            },
            generation,
            node,
            random,
            ..
        } = self;
        let state = match self.target {
            // An older release knows no such target, and would clean away somebody's finished file as an upload. What has a
            // state that it does not know it leaves alone.
            Target::ASIDE => 't',
            _ if self.kept => 'k',
            _ => 'a',
        };
        let mut bytes =
            format!("{itself:016x}{path:016x}{name:016x}-{generation:08x}-{node:016x}-{random:016x}-{state}-")
                .into_bytes();
        bytes.extend_from_slice(&self.shown);
        bytes
    }

    /// Reads a file's name; `None`: it is none of ours.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let (head, shown) = bytes.split_at_checked(HEAD_BYTES)?;
        let head = std::str::from_utf8(head).ok()?;
        let number = |from: usize, to: usize| u64::from_str_radix(head.get(from..to)?, 16).ok();
        let name = Self {
            target: Target {
                folder: Folder {
                    itself: number(0, 16)?,
                    path: number(16, 32)?,
                },
                name: number(32, 48)?,
            },
            generation: u32::try_from(number(49, 57)?).ok()?,
            node: number(58, 74)?,
            random: number(75, 91)?,
            kept: head.get(92..93)? == "k",
            shown: shown.to_vec(),
        };
        (name.to_bytes() == bytes).then_some(name)
    }
}

fn fitting(name: &[u8]) -> Vec<u8> {
    if HEAD_BYTES + name.len() <= NAME_BYTES_MAX {
        name.to_vec()
    } else {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_staged_name_is_read_back_as_it_was_made() {
        let long = [b'n'; 255];
        for name in [&b"report.csv"[..], b"\xff\n-", b"", &long] {
            let made = StagedName::new(Target::new(Folder::new(b"in/box", None), name), name, 7, u64::MAX);
            let bytes = made.to_bytes();
            assert!(bytes.len() <= NAME_BYTES_MAX);
            assert_eq!(StagedName::parse(&bytes).unwrap(), made);
            let taken = made.taken(9, 1);
            assert_eq!((taken.generation, taken.node), (2, 9));
            assert_eq!(StagedName::parse(&taken.to_bytes()).unwrap(), taken);
        }
    }

    #[test]
    fn a_name_that_is_not_ours_is_left_alone() {
        let ours = StagedName::new(Target::new(Folder::new(b"", None), b"a"), b"a", 1, 2).to_bytes();
        let mut other_state = ours.clone();
        other_state[92] = b'x';
        for name in [&b""[..], b"README", &ours[..40], &other_state, &[0xff; 100]] {
            assert_eq!(StagedName::parse(name), None);
        }
    }

    #[test]
    fn what_was_taken_aside_has_no_name_that_an_older_release_takes_for_an_uploads() {
        let note = StagedName::new(Target::ASIDE, b"report.csv", 7, 9);
        for name in [note.taken(7, 9), note] {
            let bytes = name.to_bytes();
            assert!(!b"ak".contains(&bytes[92]), "{}", String::from_utf8_lossy(&bytes));
            assert_eq!(StagedName::parse(&bytes), Some(name));
        }
    }

    #[test]
    fn a_folder_is_known_by_itself_and_by_its_path_only_where_that_is_all_there_is() {
        let folder = |itself, path: &[u8]| Folder {
            itself,
            path: hash(path),
        };
        for (one, other, same) in [
            (folder(7, b"a"), folder(7, b"b"), true),
            (folder(7, b"a"), folder(8, b"a"), false),
            (folder(0, b"a"), folder(8, b"a"), true),
            (folder(7, b"a"), folder(0, b"b"), false),
        ] {
            assert_eq!((one.is(other), other.is(one)), (same, same), "{one:?} {other:?}");
        }
    }
}
