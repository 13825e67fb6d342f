//! Where the archive keeps a file, whose it is, and for how long.
//!
//! A file is at `BASE/.argosy-archive/DAY/@OWNER/STORAGE/FOLDER/ID.SERIAL.REASON.ACCOUNT.NAME`. That path says all that is
//! known about it, so the archive has no rows, and outlasts the audit log and a restore of the cluster.
//!
//! Release 0.1.0 has put the files of a transfer into `DAY/TRANSFER`. They are read, and expire, like any other.

use std::ops::Range;
use std::time::Duration;

use schemars::JsonSchema;
use serde::de::IntoDeserializer;
use serde::{Deserialize, Serialize};

use super::folders::{Relation, Role};
use super::{Kind, Object, ObjectId, Partner, StoragePath, View};
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::path::{MAX_COMPONENT_BYTES, PathError, VirtualPath};

/// The folder of the archive, at the root of a storage or in a folder of a tenant. Clients cannot list or access it.
pub const ARCHIVE_FOLDER: &str = ".argosy-archive";

/// The archive expires by whole days in UTC.
pub const DAY: Duration = Duration::from_secs(86_400);
/// Starts the name of an owner's folder. No transfer has such a name.
const OWNER_PREFIX: &str = "@";
/// Stands for an owner, an account or a tracking ID that there is not.
const NONE: &str = "-";
/// Maximum length of a path in the archive, which leaves room for the prefix within the 1,024 bytes of a key.
const MAX_KEY_BYTES: usize = 900;
/// Maximum length of the extension that a shortened name keeps.
const MAX_EXTENSION_BYTES: usize = 16;

/// Why a file is in the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ArchiveReason {
    /// A transfer has delivered it.
    Delivered,
    /// It was removed after its recipient had downloaded it.
    Collected,
    /// A partner has removed it without downloading it.
    Unread,
    /// It was deleted.
    Deleted,
    /// It was replaced, overwritten in part or cut short.
    Replaced,
    /// Its sender has removed or replaced it before a transfer took it.
    Withdrawn,
    /// Its sender has sent all of it, but it was not acknowledged.
    Refused,
    /// A scanner has found malware in it.
    Infected,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl ArchiveReason {
    /// All reasons.
    pub const ALL: [Self; 8] = [
        Self::Delivered,
        Self::Collected,
        Self::Unread,
        Self::Deleted,
        Self::Replaced,
        Self::Withdrawn,
        Self::Refused,
        Self::Infected,
    ];

    /// Returns whether the file has reached its recipient, so that the archive's copy is not the only one.
    pub fn has_arrived(self) -> bool {
        matches!(self, Self::Delivered | Self::Collected)
    }
}

impl std::fmt::Display for ArchiveReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// Keeps the files of a period from being erased, expired or evicted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["reason"]))]
pub struct LegalHold {
    /// Why the files are held, such as the number of a case.
    #[schemars(length(min = 1, max = 200))]
    pub reason: String,
    /// The start of the period. By default, it has none.
    pub since: Option<UnixMillis>,
    /// The end of the period, exclusive. By default, it has none.
    pub until: Option<UnixMillis>,
}

impl LegalHold {
    /// Returns whether its period overlaps `period`.
    pub fn overlaps(&self, period: &Range<UnixMillis>) -> bool {
        self.since.is_none_or(|since| since < period.end) && self.until.is_none_or(|until| period.start < until)
    }
}

/// What the path of an archived file says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveEntry {
    /// The folder that has the archive.
    pub base: StoragePath,
    /// The start of the day on which the file was archived.
    pub day: UnixMillis,
    /// The partner or account to which it belongs.
    pub owner: Option<ObjectId>,
    /// Where it was.
    pub original: StoragePath,
    /// Its tracking ID.
    pub tracking_id: Option<String>,
    /// Tells it from other versions of the file.
    pub serial: u32,
    /// Why it is there.
    pub reason: ArchiveReason,
    /// The account that has caused that.
    pub account: Option<ObjectId>,
}

/// Returns the start of the day of `time`.
pub fn day_of(time: UnixMillis) -> UnixMillis {
    time.start_of_day(&jiff::tz::TimeZone::UTC, 0)
}

/// Returns the start of the day whose folder has this name.
pub fn parse_day(name: &[u8]) -> Option<UnixMillis> {
    UnixMillis::from_rfc3339(&format!("{}T00:00:00Z", str::from_utf8(name).ok()?)).ok()
}

/// Returns the name of the folder of `owner` within that of a day.
pub fn owner_folder(owner: Option<ObjectId>) -> String {
    format!("{OWNER_PREFIX}{}", or_none(owner))
}

fn or_none(value: Option<impl ToString>) -> String {
    value.map_or_else(|| NONE.to_owned(), |value| value.to_string())
}

/// Returns at most `max` bytes of `name`, with its extension. Different names stay different.
fn shorten(name: &[u8], max: usize) -> Vec<u8> {
    if name.len() <= max {
        return name.to_vec();
    }

    let mark = format!("~{:08x}", argosy_util::crypto::short_hash(name) >> 32);
    let name = String::from_utf8_lossy(name);
    let dot = name.rfind('.').filter(|dot| name.len() - dot <= MAX_EXTENSION_BYTES);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    format!(
        "{}{mark}{extension}",
        &stem[..stem.floor_char_boundary(max - mark.len() - extension.len())]
    )
    .into_bytes()
}

impl ArchiveEntry {
    /// Returns where the file is kept. A long name is shortened, and a long path loses its last folders.
    ///
    /// # Errors
    /// Fails if the path of `base` leaves no room.
    pub fn location(&self) -> Result<StoragePath, PathError> {
        let start = format!(
            "{}.{:08x}.{}.{}.",
            or_none(self.tracking_id.as_ref()),
            self.serial,
            self.reason,
            or_none(self.account)
        );
        let name = self.original.path.file_name().unwrap_or_default();
        let name = [start.as_bytes(), &shorten(name, MAX_COMPONENT_BYTES - start.len())].concat();

        let mut folder = self.base.path.join(ARCHIVE_FOLDER.as_bytes())?;
        let day = self.day.to_timestamp().strftime("%F").to_string();
        for component in [&day, &owner_folder(self.owner), self.original.storage.as_str()] {
            folder = folder.join(component.as_bytes())?;
        }
        for component in self.original.path.parent().unwrap_or_default().components() {
            if folder.as_bytes().len() + component.len() + name.len() + 2 > MAX_KEY_BYTES {
                break;
            }
            folder = folder.join(component)?;
        }

        Ok(StoragePath::new(&self.base.storage, &folder.join(&name)?))
    }

    /// Returns `None` unless `location` is that of a file in an archive.
    pub fn parse(view: &View, location: &StoragePath) -> Option<Self> {
        let components = Vec::from_iter(location.path.components());
        let index = components.iter().position(|name| *name == ARCHIVE_FOLDER.as_bytes())?;
        let [day, holder, rest @ ..] = &components[index + 1..] else {
            return None;
        };

        let path_of = |components: &[&[u8]]| VirtualPath::parse(&components.join(&b'/')).ok();
        let base = StoragePath::new(&location.storage, &path_of(&components[..index])?);
        let day = parse_day(day)?;
        let holder = str::from_utf8(holder).ok()?;
        let owner = view.owner_of_archive_folder(holder);

        if !holder.starts_with(OWNER_PREFIX) {
            let source = view.transfers.get(holder).map(|transfer| &transfer.spec.source);
            let folder = source.map(|source| StoragePath::new(&source.storage, &source.fixed_path()));
            let mut original = folder.unwrap_or_else(|| base.clone());
            original.path = VirtualPath::resolve(&original.path, &rest.join(&b'/')).ok()?;

            return (!rest.is_empty()).then_some(Self {
                base,
                day,
                owner,
                original,
                tracking_id: None,
                serial: 0,
                reason: ArchiveReason::Delivered,
                account: None,
            });
        }

        let [storage, folders @ .., name] = rest else {
            return None;
        };
        let mut parts = name.splitn(5, |byte| *byte == b'.');
        let mut text = || str::from_utf8(parts.next()?).ok();

        let tracking_id = Some(text()?).filter(|id| *id != NONE).map(str::to_owned);
        let serial = u32::from_str_radix(text()?, 16).ok()?;
        let reason: Result<_, serde::de::value::Error> = ArchiveReason::deserialize(text()?.into_deserializer());
        let account = ObjectId::parse(text()?);
        let original = StoragePath {
            storage: Name::parse(str::from_utf8(storage).ok()?).ok()?,
            path: path_of(folders)?.join(parts.next()?).ok()?,
        };

        Some(Self {
            base,
            day,
            owner,
            original,
            tracking_id,
            serial,
            reason: reason.ok()?,
            account,
        })
    }
}

impl View {
    /// Returns the partner whose file is at `location`, or else the account that has its home there.
    pub fn archive_owner(&self, location: &StoragePath) -> Option<ObjectId> {
        if let Some(partner) = self.partner_at(location) {
            return Some(partner.id);
        }

        // A home that several accounts share, or that lies in another, is no one's own.
        let mut homes = self.folder_users(location, Relation::CONTAINING, &[Role::Home]);
        let only = homes.next().filter(|home| home.key.kind == Kind::Account)?;
        homes.next().is_none().then(|| self.id_of(&only.key))?
    }

    /// Returns the owner of the files in the folder `name` of a day.
    pub fn owner_of_archive_folder(&self, name: &str) -> Option<ObjectId> {
        match name.strip_prefix(OWNER_PREFIX) {
            Some(owner) => ObjectId::parse(owner),
            None => Some(self.partner_of(Kind::Transfer, name)?.id),
        }
    }
}

/// How long the files of each owner are kept.
pub struct ArchiveRules<'a> {
    period: Duration,
    /// The partners that have a period or a hold.
    exceptions: std::collections::BTreeMap<ObjectId, &'a Object<Partner>>,
}

impl<'a> ArchiveRules<'a> {
    /// Collects the rules. It takes time in proportion to the number of partners.
    pub fn new(view: &'a View) -> Self {
        let partners = view.partners.values();
        let exceptions =
            partners.filter(|partner| partner.spec.archive_period.is_some() || !partner.spec.legal_holds.is_empty());

        Self {
            period: view.settings().archive_period.0,
            exceptions: exceptions.map(|partner| (partner.id, &**partner)).collect(),
        }
    }

    fn partner(&self, owner: Option<ObjectId>) -> Option<&'a Partner> {
        Some(&self.exceptions.get(&owner?)?.spec)
    }

    /// Returns when the files expire that were archived for `owner` on `day`.
    pub fn expiry(&self, owner: Option<ObjectId>, day: UnixMillis) -> UnixMillis {
        let own = self.partner(owner).and_then(|partner| partner.archive_period);
        day + DAY + own.map_or(self.period, |period| period.0)
    }

    /// Returns when the first of the files of `day` expire.
    pub fn earliest_expiry(&self, day: UnixMillis) -> UnixMillis {
        let own = self.exceptions.keys().map(|owner| self.expiry(Some(*owner), day));
        own.fold(self.expiry(None, day), Ord::min)
    }

    /// Returns the hold on a file of `owner` that Argosy had during `period`.
    pub fn hold(&self, owner: Option<ObjectId>, period: &Range<UnixMillis>) -> Option<&'a LegalHold> {
        let holds = &self.partner(owner)?.legal_holds;
        holds.iter().find(|hold| hold.overlaps(period))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn place(storage: &str, path: &[u8]) -> StoragePath {
        StoragePath::new(&Name::parse(storage).unwrap(), &VirtualPath::parse(path).unwrap())
    }

    fn entry(path: &[u8]) -> ArchiveEntry {
        ArchiveEntry {
            base: place("files", b"/finance"),
            day: parse_day(b"2027-01-08").unwrap(),
            owner: ObjectId::parse("12-ab"),
            original: place("bank", path),
            tracking_id: Some("6b4a0c00aabbccddeeff".to_owned()),
            serial: 7,
            reason: ArchiveReason::Replaced,
            account: None,
        }
    }

    #[test]
    fn layout_is_pinned() {
        assert_eq!(
            entry(b"/in/a.b.csv").location().unwrap().to_string(),
            "files:/finance/.argosy-archive/2027-01-08/@12-00000000000000ab/bank/in/\
             6b4a0c00aabbccddeeff.00000007.replaced.-.a.b.csv"
        );
    }

    #[test]
    fn long_name_keeps_its_extension_and_long_path_its_start() {
        let folders = format!("/{}", "f".repeat(200)).repeat(10);
        let long = entry(format!("{folders}/{}.csv", "ü".repeat(125)).as_bytes());

        let location = long.location().unwrap();
        assert!(location.path.as_bytes().len() <= MAX_KEY_BYTES);

        let path = ArchiveEntry::parse(&View::default(), &location).unwrap().original.path;
        assert!(path.to_string().contains("üü~") && path.as_bytes().ends_with(b".csv"));
        assert!(long.original.path.is_within(&path.parent().unwrap()));

        let [first, second] = [1, 2].map(|number| entry(format!("/{}{number}.csv", "a".repeat(220)).as_bytes()));
        assert_ne!(first.location().unwrap(), second.location().unwrap());
    }

    #[test]
    fn file_of_the_first_release_counts_as_delivered() {
        let location = place("files", b"/.argosy-archive/2027-01-08/gone/sub/a.csv");
        let entry = ArchiveEntry::parse(&View::default(), &location).unwrap();

        assert_eq!(entry.reason, ArchiveReason::Delivered);
        assert_eq!(entry.original, place("files", b"/sub/a.csv"));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn location_says_what_the_entry_does(path in "(/[-@a-z ü][-@.a-z ü]{0,20}){1,5}", reason in 0..8_usize) {
            let entry = ArchiveEntry { reason: ArchiveReason::ALL[reason], ..entry(path.as_bytes()) };
            prop_assert_eq!(ArchiveEntry::parse(&View::default(), &entry.location().unwrap()), Some(entry));
        }
    }
}
