//! Where the files of a folder are, whichever storage names it and however it is spelled.

use std::cmp::Ordering;

use super::Role;
use crate::catalog::{Storage, StoragePath, USERNAME_PLACEHOLDER, View, sample_folders};
use crate::ids::Name;
use crate::path::{VirtualPath, fold_case, windows};

/// A folder in a form that can be compared with any other.
///
/// Case and final dots are ignored on every storage, as SMB does. A name with a date or with `{username}` stands for all
/// names that it can become.
///
/// The storages of different tenants have no place in common. A tenant can name any server and user without having
/// access, and could otherwise discover or block the folders of others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The tenant, and the server, bucket or file system.
    origin: String,
    segments: Vec<Segment>,
}

/// Where a folder is, seen from another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// It contains the other.
    Above,
    /// It is the other.
    Same,
    /// It is inside the other.
    Below,
}

/// One name of a path, case-folded.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Segment {
    Fixed(Vec<u8>),
    /// The [`shape`] of a name with a date.
    Date(Vec<u8>),
    /// Any name with this start and end: one with `{username}`, or with a date in words.
    Between {
        prefix: String,
        suffix: String,
    },
}

/// Returns `name` with one zero in place of each number, and without the spaces that can pad one.
fn shape(name: &[u8]) -> Vec<u8> {
    let unpadded = name.iter().filter(|byte| **byte != b' ');
    let zeroed = unpadded.map(|byte| if byte.is_ascii_digit() { b'0' } else { *byte });
    let mut shape = Vec::from_iter(zeroed);
    shape.dedup_by(|next, previous| *next == b'0' && *previous == b'0');
    shape
}

fn normalize(name: &[u8]) -> Vec<u8> {
    fold_case(windows::trim_end(name))
}

impl Segment {
    fn parse(name: &[u8]) -> Self {
        let name = normalize(name);
        let text = str::from_utf8(&name).unwrap_or_default();

        match text
            .split_once(USERNAME_PLACEHOLDER)
            .zip(text.rsplit_once(USERNAME_PLACEHOLDER))
        {
            Some(((prefix, _), (_, suffix))) => Self::Between {
                prefix: prefix.to_owned(),
                suffix: suffix.to_owned(),
            },
            None => Self::Fixed(name),
        }
    }

    /// Describes a name that is `first` at one time and `second` at another.
    fn of_date(first: &[u8], second: &[u8]) -> Self {
        if shape(first) == shape(second) {
            return Self::Date(shape(first));
        }

        let is_fixed = |(left, right): &(&u8, &u8)| left == right && left.is_ascii() && !left.is_ascii_digit();
        let start = first.iter().zip(second).take_while(is_fixed).count();
        let end = first.iter().rev().zip(second.iter().rev()).take_while(is_fixed).count();

        Self::Between {
            prefix: String::from_utf8_lossy(&first[..start]).into_owned(),
            suffix: String::from_utf8_lossy(&first[first.len() - end..]).into_owned(),
        }
    }

    fn may_equal(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Fixed(left), Self::Fixed(right)) | (Self::Date(left), Self::Date(right)) => left == right,
            (Self::Fixed(name), Self::Date(date)) => shape(name) == *date,
            (Self::Fixed(name), Self::Between { prefix, suffix }) => {
                name.starts_with(prefix.as_bytes()) && name.ends_with(suffix.as_bytes())
            }
            (Self::Date(date), Self::Between { prefix, suffix }) => {
                date.starts_with(&shape(prefix.as_bytes())) && date.ends_with(&shape(suffix.as_bytes()))
            }
            (
                Self::Between { prefix, suffix },
                Self::Between {
                    prefix: start,
                    suffix: end,
                },
            ) => {
                (prefix.starts_with(start) || start.starts_with(prefix))
                    && (suffix.ends_with(end) || end.ends_with(suffix))
            }
            _ => other.may_equal(self),
        }
    }
}

impl Place {
    /// Returns the root of `storage`.
    pub fn root_of(storage: &Storage) -> Self {
        let location = storage.location();
        let tenant = storage.tenant.as_deref().map_or("", Name::as_str);
        let names = location.root_names().map(|name| Segment::Fixed(normalize(name)));

        Self {
            origin: format!("{tenant}\n{}\n{}", location.account, location.origin()),
            segments: names.collect(),
        }
    }

    /// Returns `folder` as if its storage had no files in common with another.
    pub(super) fn on_own_storage(folder: &StoragePath) -> Self {
        let root = Self {
            origin: folder.storage.to_string(),
            segments: Vec::new(),
        };
        root.join(&folder.path)
    }

    pub(super) fn join(mut self, path: &VirtualPath) -> Self {
        let Some([first, second]) = sample_folders(path) else {
            self.segments.extend(path.components().map(Segment::parse));
            return self;
        };

        for (name, other) in first.components().zip(second.components()) {
            self.segments.push(if name == other {
                Segment::parse(name)
            } else {
                Segment::of_date(&normalize(name), &normalize(other))
            });
        }
        self
    }

    /// Returns where `other` can be, for some date and user, or `None` if the two never have a file in common.
    pub fn relation(&self, other: &Self) -> Option<Relation> {
        let mut pairs = self.segments.iter().zip(&other.segments);
        if self.origin != other.origin || !pairs.all(|(own, other)| own.may_equal(other)) {
            return None;
        }

        Some(match other.depth().cmp(&self.depth()) {
            Ordering::Less => Relation::Above,
            Ordering::Equal => Relation::Same,
            Ordering::Greater => Relation::Below,
        })
    }

    /// Returns whether one of the two can be or contain the other.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.relation(other).is_some()
    }

    /// Returns whether this can be or contain `other`, for some date and user.
    pub fn may_contain(&self, other: &Self) -> bool {
        matches!(self.relation(other), Some(Relation::Same | Relation::Below))
    }

    /// Returns whether this is or contains `other` for every date and user.
    pub fn contains(&self, other: &Self) -> bool {
        self.origin == other.origin && other.segments.starts_with(&self.segments)
    }

    pub(super) fn origin(&self) -> &str {
        &self.origin
    }

    pub(super) fn depth(&self) -> usize {
        self.segments.len()
    }

    /// Iterates over the names before the first placeholder.
    pub(super) fn fixed_names(&self) -> impl Iterator<Item = &[u8]> {
        self.segments.iter().map_while(|segment| match segment {
            Segment::Fixed(name) => Some(name.as_slice()),
            Segment::Date(_) | Segment::Between { .. } => None,
        })
    }

    /// Iterates over the names for which `{username}` would have to stand for this to overlap `other`.
    pub(super) fn user_names<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a str> {
        self.segments.iter().zip(&other.segments).filter_map(|pair| match pair {
            (Segment::Between { prefix, suffix }, Segment::Fixed(name)) => {
                str::from_utf8(name).ok()?.strip_prefix(prefix)?.strip_suffix(suffix)
            }
            _ => None,
        })
    }

    /// Returns whether it has a date or `{username}`.
    pub(super) fn has_placeholder(&self) -> bool {
        self.fixed_names().count() < self.depth()
    }
}

impl View {
    /// Returns the place of `folder`.
    pub fn place(&self, folder: &StoragePath) -> Place {
        match self.storages.get(&folder.storage) {
            Some(storage) => Place::root_of(&storage.spec).join(&folder.path),
            None => Place::on_own_storage(folder),
        }
    }

    /// Returns the locations under which other storages have the file at `location`.
    pub fn aliases(&self, location: &StoragePath) -> Vec<StoragePath> {
        let Some(own) = self.storages.get(&location.storage) else {
            return Vec::new();
        };
        let names = Vec::from_iter(own.spec.location().root_names().chain(location.path.components()));

        let mut aliases = Vec::new();
        for user in self.folder_users(location, &[Relation::Above], &[Role::Root]) {
            let mut below_root = names.iter().skip(user.place.depth());
            let path = below_root.try_fold(VirtualPath::root(), |path, name| path.join(name));
            aliases.extend(path.ok().map(|path| StoragePath::new(&user.key.name, &path)));
        }

        aliases.retain(|alias| alias.storage != location.storage);
        aliases
    }
}
