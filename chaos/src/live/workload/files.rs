//! Partners in load: they upload files that say what they are, download them elsewhere, by another way, and compare.
//!
//! What the outcome means is left to the invariants.

use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::harness_error;
use argosy_cluster::sim::{Dice, HarnessError};
use parking_lot::{Mutex, MutexGuard};

use super::clients::{Clients, Way};
use super::load::Desk;
use crate::live::cluster::ACCOUNT;
use crate::live::limits::{FILE_BYTES_MAX, LOOKED_AT_MAX, SAID_MAX};
use crate::timeline::seconds;

/// A try to come in, and what became of it.
#[derive(Debug, Clone)]
pub struct Login {
    /// The node.
    pub node: usize,
    /// When it began, since the start of the run.
    pub at: Duration,
    /// Why it failed, if it did.
    pub failed: Option<String>,
}

/// How one transfer was made: in which way, at which node, from when until when.
#[derive(Debug, Clone, Copy)]
pub struct By {
    way: Way,
    node: usize,
    from: Duration,
    to: Duration,
}

impl By {
    /// Makes it, and looks at the clock before and after.
    fn timed<T>(desk: &Desk, way: Way, node: usize, transfer: impl FnOnce() -> T) -> (Self, T) {
        let from = desk.begun.elapsed();
        let done = transfer();
        let to = desk.begun.elapsed();
        (Self { way, node, from, to }, done)
    }
}

impl std::fmt::Display for By {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (way, node) = (self.way.word(), self.node + 1);
        write!(f, "{way} at n{node}, {} to {}", seconds(self.from), seconds(self.to))
    }
}

/// How transfers went.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Transfers {
    /// Uploads that were acknowledged.
    pub acknowledged: u64,
    /// Uploads that failed.
    pub failed: u64,
    /// Downloads that were whole.
    pub whole: u64,
    /// Downloads that failed, of what had been acknowledged just before.
    pub unread: u64,
}

/// What was uploaded to one name.
#[derive(Debug, Clone, Default)]
pub struct Name {
    /// The number of the last content that was acknowledged; 0: none.
    pub acknowledged: u64,
    /// How that content came, where it was written down.
    pub came: Option<By>,
    /// The newest number that was tried.
    pub tried: u64,
}

/// What the files show.
#[derive(Debug, Default)]
pub struct Shown {
    /// Every name that was tried.
    pub names: BTreeMap<String, Name>,
    /// Those that were tried last, the newest first.
    newest: VecDeque<String>,
    /// How transfers went.
    pub transfers: Transfers,
    /// What the clients of those that failed said, the first ones.
    pub said: Vec<String>,
    /// Logins, in the order in which they ended.
    pub logins: Vec<Login>,
    /// Files that were not whole: what was seen.
    pub torn: Vec<String>,
}

impl Shown {
    /// An upload of content `number` to `name` begins.
    pub fn begin(&mut self, name: &str, number: u64) {
        self.names.entry(name.to_owned()).or_default().tried = number;
        self.newest.retain(|one| one != name);
        self.newest.push_front(name.to_owned());
        self.newest.truncate(LOOKED_AT_MAX);
    }

    /// An upload of content `number` to `name` has ended.
    pub fn put(&mut self, name: &str, number: u64, by: By, done: &Result<(), HarnessError>) {
        match done {
            Ok(()) => {
                self.transfers.acknowledged += 1;
                let name = self.names.entry(name.to_owned()).or_default();
                (name.acknowledged, name.came) = (number, Some(by));
            }
            Err(said) => {
                self.transfers.failed += 1;
                self.say(format!("{name}, up by {by}: {said}"));
            }
        }
    }

    /// A download of what had been acknowledged has failed.
    pub fn unread(&mut self, name: &str, by: By, said: &str) {
        self.transfers.unread += 1;
        self.say(format!("{name}, down by {by}: {said}"));
    }

    fn say(&mut self, what: String) {
        if self.said.len() < SAID_MAX {
            self.said.push(what);
        }
    }
}

/// All files of a run. Clones are the same.
#[derive(Clone)]
pub struct Files {
    shown: Arc<Mutex<Shown>>,
    clients: Clients,
    folder: PathBuf,
}

/// The bytes of content `number`: its number and length, then noise that follows from the number.
pub fn content(number: u64) -> Vec<u8> {
    let mut dice = Dice::new(number);
    let length = usize::try_from(32 + dice.below(FILE_BYTES_MAX)).unwrap_or(32);
    let mut bytes = format!("{number:015} {length:015}\n").into_bytes();
    while bytes.len() < length {
        bytes.extend_from_slice(&dice.roll().to_be_bytes());
    }
    bytes.truncate(length);
    bytes
}

/// Which content these bytes are, whole.
///
/// # Errors
/// How they are not.
pub fn whole(bytes: &[u8]) -> Result<u64, HarnessError> {
    let head = bytes.get(..15).and_then(|head| std::str::from_utf8(head).ok());
    let number = head.and_then(|head| head.parse().ok());
    let number: u64 = number.ok_or_else(|| harness_error!("{} bytes without a head", bytes.len()))?;
    let expected = content(number);
    match expected == bytes {
        true => Ok(number),
        false => {
            let differs = expected.iter().zip(bytes).position(|(one, other)| one != other);
            Err(harness_error!(
                "content {number} has {} bytes instead of {}, the first other byte at {differs:?}",
                bytes.len(),
                expected.len()
            ))
        }
    }
}

impl Files {
    /// Load for the nodes at these addresses. `folder` is for local copies, `key` lets in.
    pub fn new(addresses: Vec<Ipv4Addr>, folder: PathBuf, key: PathBuf) -> Self {
        Self {
            shown: Arc::default(),
            clients: Clients::new(addresses, key),
            folder,
        }
    }

    /// Where local copies lie.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// What was shown so far.
    pub fn shown(&self) -> MutexGuard<'_, Shown> {
        self.shown.lock()
    }

    /// The partners' clients.
    pub fn clients(&self) -> &Clients {
        &self.clients
    }

    /// One partner, until the load ends: uploads at one node, then downloads at another and compares.
    pub fn transfer(&self, desk: &Desk, process: u64, seed: u64) {
        let mut dice = Dice::new(seed ^ (process << 40));
        let nodes = self.clients.nodes() as u64;
        let (up, down) = (
            self.folder.join(format!("up-{process}")),
            self.folder.join(format!("down-{process}")),
        );
        for count in 1_u64.. {
            if desk.is_over() {
                return;
            }
            let number = (process << 32) | count;
            // Every third file replaces one that is there already.
            let name = match count % 3 {
                0 => format!("again-{process}"),
                _ => format!("file-{process}-{count}"),
            };
            if std::fs::write(&up, content(number)).is_err() {
                continue;
            }
            let node = usize::try_from(dice.below(nodes)).unwrap_or(0);
            self.shown().begin(&name, number);
            let way = Way::any(&mut dice);
            let (sent, put) = By::timed(desk, way, node, || self.clients.put(way, node, ACCOUNT, &up, &name));
            self.shown().put(&name, number, sent, &put);
            let node = usize::try_from(dice.below(nodes)).unwrap_or(0);
            let way = Way::any(&mut dice);
            let (back, got) = By::timed(desk, way, node, || self.clients.get(way, node, ACCOUNT, &name, &down));
            match got {
                // Nothing says what stands there.
                _ if put.is_err() => {}
                Ok(()) => self.compare(&down, &format!("{name}, up by {sent}, down by {back}"), number),
                Err(said) => self.shown().unread(&name, back, &said.to_string()),
            }
            drop(std::fs::remove_file(&down));
            std::thread::sleep(Duration::from_millis(50 + dice.below(200)));
        }
    }

    fn compare(&self, copy: &Path, name: &str, number: u64) {
        let bytes = std::fs::read(copy).unwrap_or_default();
        let mut shown = self.shown();
        match whole(&bytes) {
            Ok(found) if found == number => shown.transfers.whole += 1,
            Ok(found) => shown
                .torn
                .push(format!("{name}: content {found} was read after {number}")),
            Err(wrong) => shown.torn.push(format!("{name}: {wrong}")),
        }
    }

    /// Comes in at one node after the other, until the load ends.
    pub fn come_in(&self, desk: &Desk) {
        for turn in 0.. {
            if desk.is_over() {
                return;
            }
            let (node, way) = (turn % self.clients.nodes(), turn / self.clients.nodes());
            let way = Way::ALL[way % Way::ALL.len()];
            let at = desk.begun.elapsed();
            let failed = self.clients.come_in(way, node, ACCOUNT).err();
            let failed = failed.map(|said| format!("{}: {said}", way.word()));
            self.shown().logins.push(Login { node, at, failed });
            std::thread::sleep(Duration::from_millis(150));
        }
    }

    /// Looks at names in the storage itself while they are uploaded, until the load ends: whole files only.
    pub fn look(&self, desk: &Desk, home: &Path) {
        while !desk.is_over() {
            let names = self.shown().newest.clone();
            for name in &names {
                // A name that is not there is no half file.
                let Ok(bytes) = std::fs::read(home.join(name)) else {
                    continue;
                };
                if let Err(wrong) = whole(&bytes) {
                    let at = seconds(desk.begun.elapsed());
                    let what = format!("{name} in the storage at {at}: {wrong}");
                    self.shown().torn.push(what);
                }
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_that_were_tried_last_are_looked_at_whatever_they_are() {
        let mut shown = Shown::default();
        for number in 1..=200 {
            let name = match number % 3 {
                0 => "again-1".to_owned(),
                _ => format!("file-1-{number}"),
            };
            shown.begin(&name, number);
        }
        let newest: Vec<&str> = shown.newest.iter().map(String::as_str).collect();
        assert_eq!(newest[..3], ["file-1-200", "file-1-199", "again-1"]);
        assert_eq!(newest.len(), LOOKED_AT_MAX);
        assert_eq!(shown.names["again-1"].tried, 198);
    }

    #[test]
    fn an_upload_that_nobody_can_read_back_counts_as_a_transfer_that_failed() {
        let by = |way, node| By {
            way,
            node,
            from: Duration::from_secs(1),
            to: Duration::from_secs(2),
        };
        let mut shown = Shown::default();
        shown.put("a", 1, by(Way::Sftp, 0), &Ok(()));
        shown.unread("a", by(Way::Ftp, 1), "550");
        shown.put("b", 2, by(Way::Scp, 2), &Err(harness_error!("refused")));
        let expected = Transfers {
            acknowledged: 1,
            failed: 1,
            whole: 0,
            unread: 1,
        };
        assert_eq!(shown.transfers, expected);
        let said = [
            "a, down by FTP at n2, 1.00 s to 2.00 s: 550",
            "b, up by SCP at n3, 1.00 s to 2.00 s: refused",
        ];
        assert_eq!(shown.said, said);
        let came = shown.names["a"].came.map(|by| by.to_string());
        assert_eq!(came.as_deref(), Some("SFTP at n1, 1.00 s to 2.00 s"));
    }
}
