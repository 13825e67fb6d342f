//! A virtual disk with a volatile write cache. A power cut randomly keeps or drops unflushed writes.

use std::collections::{BTreeMap, HashMap};
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use argosy_cluster::sim::SimRng;

/// Unit of atomic writes, in bytes.
pub const SECTOR: usize = 512;
const PAGE: usize = 4096;

type Page = [u8; PAGE];
type Pages = HashMap<u64, Arc<Page>>;

/// An unflushed write.
#[derive(Debug, Clone)]
struct PendingWrite {
    offset: u64,
    bytes: Vec<u8>,
    written_at: Instant,
}

/// How a power cut treats unflushed writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossMode {
    /// All writes are lost.
    All,
    /// Writes survive in order up to a random sector. Everything after it is lost.
    Suffix,
    /// Each write is independently kept or lost as a whole.
    PerWrite,
    /// Each sector independently keeps its flushed content or any content written since.
    PerSector,
}

impl LossMode {
    /// All modes.
    pub const ALL: [Self; 4] = [Self::All, Self::Suffix, Self::PerWrite, Self::PerSector];

    /// Returns the mode for the given round, cycling through all modes.
    pub fn for_round(round: u64) -> Self {
        Self::ALL[usize::try_from(round % 4).unwrap_or(0)]
    }

    /// Returns a short description for reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::All => "all lost",
            Self::Suffix => "suffix lost",
            Self::PerWrite => "random writes lost",
            Self::PerSector => "random sectors lost",
        }
    }
}

/// Statistics of one power cut on one disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LossStats {
    /// Number of bytes that were unflushed at the time of the cut.
    pub pending_bytes: u64,
    /// Number of unflushed sector writes that survived.
    pub surviving_sectors: usize,
    /// Number of unflushed sector writes that were lost. A sector counts once for each write to it.
    pub lost_sectors: usize,
    /// Number of flushes acknowledged since the previous cut.
    pub flushes: u64,
}

/// An in-memory disk. Unwritten bytes read as zero.
#[derive(Debug)]
pub struct Disk {
    size: u64,
    current: Pages,
    durable: Pages,
    pending: Vec<PendingWrite>,
    /// Injected bug: flushes are acknowledged, but only persist writes that are older than this.
    flush_lag: Option<Duration>,
    flushes: u64,
    /// If set, the next flush with pending writes triggers the power cut.
    armed: bool,
    triggered: bool,
}

fn write_pages(pages: &mut Pages, offset: u64, bytes: &[u8]) {
    let mut copied = 0;
    while copied < bytes.len() {
        let (page, page_offset) = split_offset(offset + copied as u64);
        let count = (PAGE - page_offset).min(bytes.len() - copied);
        let page = Arc::make_mut(pages.entry(page).or_insert_with(|| Arc::new([0; PAGE])));
        page[page_offset..page_offset + count].copy_from_slice(&bytes[copied..copied + count]);
        copied += count;
    }
}

/// Splits a disk offset into a page number and an offset within that page.
fn split_offset(offset: u64) -> (u64, usize) {
    let page = PAGE as u64;
    (offset / page, usize::try_from(offset % page).unwrap_or(0))
}

impl Disk {
    /// Creates an empty disk. With `flush_lag`, the disk acknowledges flushes early; see
    /// [`super::PowerCutBug::AckBeforeFlush`].
    pub fn new(size: u64, flush_lag: Option<Duration>) -> Self {
        Self {
            size,
            current: Pages::new(),
            durable: Pages::new(),
            pending: Vec::new(),
            flush_lag,
            flushes: 0,
            armed: false,
            triggered: false,
        }
    }

    /// Creates a disk whose durable content is read from an image file.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn load(image: &Path, flush_lag: Option<Duration>) -> Result<Self, HarnessError> {
        let with_context = |error: std::io::Error| harness_error!("{}: {error}", image.display());
        let mut file = std::fs::File::open(image).map_err(with_context)?;
        let size = file.metadata().map_err(with_context)?.len();
        let mut disk = Self::new(size, flush_lag);
        let mut page = [0; PAGE];
        for number in 0..size / PAGE as u64 {
            std::io::Read::read_exact(&mut file, &mut page).map_err(with_context)?;
            if page.iter().any(|byte| *byte != 0) {
                disk.durable.insert(number, Arc::new(page));
            }
        }
        disk.current = disk.durable.clone();
        Ok(disk)
    }

    /// Saves the durable content to a sparse image file.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn save(&self, image: &Path) -> Result<(), HarnessError> {
        let with_context = |error: std::io::Error| harness_error!("{}: {error}", image.display());
        let mut file = std::fs::File::create(image).map_err(with_context)?;
        file.set_len(self.size).map_err(with_context)?;
        for (number, page) in &self.durable {
            std::io::Seek::seek(&mut file, std::io::SeekFrom::Start(number * PAGE as u64)).map_err(with_context)?;
            file.write_all(page.as_slice()).map_err(with_context)?;
        }
        Ok(())
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    fn in_bounds(&self, offset: u64, length: usize) -> bool {
        offset.checked_add(length as u64).is_some_and(|end| end <= self.size)
    }

    /// Reads the current content, including unflushed writes. Returns `None` if the range is out of bounds.
    pub fn read(&self, offset: u64, length: usize) -> Option<Vec<u8>> {
        if !self.in_bounds(offset, length) {
            return None;
        }
        let mut bytes = vec![0; length];
        let mut copied = 0;
        while copied < length {
            let (page, page_offset) = split_offset(offset + copied as u64);
            let count = (PAGE - page_offset).min(length - copied);
            if let Some(page) = self.current.get(&page) {
                bytes[copied..copied + count].copy_from_slice(&page[page_offset..page_offset + count]);
            }
            copied += count;
        }
        Some(bytes)
    }

    /// Writes to the cache. Returns `false` if the range is out of bounds.
    pub fn write(&mut self, offset: u64, bytes: Vec<u8>) -> bool {
        if !self.in_bounds(offset, bytes.len()) {
            return false;
        }
        write_pages(&mut self.current, offset, &bytes);
        let written_at = Instant::now();
        self.pending.push(PendingWrite {
            offset,
            bytes,
            written_at,
        });
        true
    }

    /// Stalls the next flush that has pending writes, so that the power can be cut while those writes are still in the
    /// cache.
    pub fn arm(&mut self) {
        self.armed = true;
    }

    /// Returns `true` if a flush has stalled since the disk was armed.
    pub fn is_triggered(&self) -> bool {
        self.triggered
    }

    /// Makes pending writes durable. With `flush_lag`, the most recent writes stay in the cache.
    ///
    /// Returns `false` if the flush stalled because the disk is armed. The power is then about to be cut, and the
    /// caller must not reply to any more requests.
    pub fn flush(&mut self) -> bool {
        if self.armed && !self.pending.is_empty() {
            self.triggered = true;
            return false;
        }
        self.flushes += 1;
        let now = Instant::now();
        let is_due = |write: &PendingWrite| {
            self.flush_lag
                .is_none_or(|flush_lag| now - write.written_at > flush_lag)
        };
        let count = self.pending.iter().take_while(|write| is_due(write)).count();
        for write in self.pending.drain(..count) {
            write_pages(&mut self.durable, write.offset, &write.bytes);
        }
        true
    }

    /// Simulates a power cut. Only the durable content and the surviving writes are visible after the next boot.
    pub fn cut(&mut self, loss_mode: LossMode, rng: &mut SimRng) -> LossStats {
        self.armed = false;
        self.triggered = false;

        // A disk that acknowledges flushes early must still persist writes in order, or no file system would survive.
        let loss_mode = if self.flush_lag.is_some() {
            LossMode::All
        } else {
            loss_mode
        };

        let pending = std::mem::take(&mut self.pending);
        let writes: Vec<_> = pending
            .iter()
            .map(|write| (write.offset, write.bytes.as_slice()))
            .collect();
        let sectors: usize = writes.iter().map(|(_, bytes)| bytes.len().div_ceil(SECTOR)).sum();

        let survived = survivors(loss_mode, &writes, rng);
        for (offset, bytes) in &survived {
            write_pages(&mut self.durable, *offset, bytes);
        }
        self.current = self.durable.clone();

        LossStats {
            pending_bytes: pending.iter().map(|write| write.bytes.len() as u64).sum(),
            surviving_sectors: survived.len(),
            lost_sectors: sectors - survived.len(),
            flushes: std::mem::take(&mut self.flushes),
        }
    }
}

/// Returns the sectors of `writes` that survive, in the order in which they must be applied.
fn survivors<'a>(loss_mode: LossMode, writes: &[(u64, &'a [u8])], rng: &mut SimRng) -> Vec<(u64, &'a [u8])> {
    let sectors_of = |(offset, bytes): &(u64, &'a [u8])| {
        let offset = *offset;
        let sectors = bytes.chunks(SECTOR).enumerate();
        sectors.map(move |(number, sector)| (offset + (number * SECTOR) as u64, sector))
    };

    match loss_mode {
        LossMode::All => Vec::new(),
        LossMode::Suffix => {
            let all: Vec<_> = writes.iter().flat_map(sectors_of).collect();
            let surviving = usize::try_from(rng.below(all.len() as u64 + 1)).unwrap_or(0);
            all.into_iter().take(surviving).collect()
        }
        LossMode::PerWrite => {
            let mut surviving = Vec::new();
            for write in writes {
                if rng.below(2) == 0 {
                    surviving.extend(sectors_of(write));
                }
            }
            surviving
        }
        LossMode::PerSector => {
            let mut contents: BTreeMap<u64, Vec<&[u8]>> = BTreeMap::new();
            for (offset, sector) in writes.iter().flat_map(sectors_of) {
                contents.entry(offset).or_default().push(sector);
            }
            let pick = |(offset, contents): (u64, Vec<&'a [u8]>)| {
                let choice = rng.below(contents.len() as u64 + 1).checked_sub(1)?;
                Some((offset, *contents.get(usize::try_from(choice).ok()?)?))
            };
            contents.into_iter().filter_map(pick).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECTOR_U64: u64 = SECTOR as u64;

    fn sector(byte: u8) -> Vec<u8> {
        vec![byte; SECTOR]
    }

    fn disk() -> Disk {
        Disk::new(1 << 20, None)
    }

    fn first_byte(disk: &Disk, offset: u64) -> u8 {
        disk.read(offset, 1).unwrap()[0]
    }

    #[test]
    fn reads_span_pages_and_unwritten_bytes_are_zero() {
        let mut disk = disk();
        assert!(disk.write(PAGE as u64 - 2, vec![1, 2, 3, 4]));
        assert_eq!(disk.read(PAGE as u64 - 3, 6).unwrap(), [0, 1, 2, 3, 4, 0]);
    }

    #[test]
    fn rejects_out_of_bounds_access() {
        let mut disk = disk();
        assert!(!disk.write((1 << 20) - 1, vec![1, 2]));
        assert!(disk.read((1 << 20) - 1, 2).is_none());
        assert!(disk.read(u64::MAX, 2).is_none());
    }

    #[test]
    fn flushed_writes_survive_every_loss_mode() {
        for loss_mode in LossMode::ALL {
            for seed in 0..50 {
                let mut disk = disk();
                disk.write(0, sector(1));
                disk.write(SECTOR_U64, sector(1));
                disk.flush();
                disk.write(SECTOR_U64, sector(2));
                disk.cut(loss_mode, &mut SimRng::new(seed));
                assert_eq!(first_byte(&disk, 0), 1, "{loss_mode:?}");
                assert!([1, 2].contains(&first_byte(&disk, SECTOR_U64)), "{loss_mode:?}");
            }
        }
    }

    #[test]
    fn armed_disk_stalls_flush_until_power_cut() {
        let mut disk = disk();
        disk.write(0, sector(1));
        disk.arm();
        assert!(!disk.is_triggered() && !disk.flush() && disk.is_triggered());
        disk.cut(LossMode::All, &mut SimRng::new(1));
        assert_eq!((first_byte(&disk, 0), disk.is_triggered()), (0, false));
        assert!(disk.flush());
    }

    #[test]
    fn all_mode_drops_unflushed_writes() {
        let mut disk = disk();
        disk.write(0, sector(7));
        assert_eq!(first_byte(&disk, 0), 7);
        let stats = disk.cut(LossMode::All, &mut SimRng::new(1));
        assert_eq!(
            (first_byte(&disk, 0), stats.surviving_sectors, stats.lost_sectors),
            (0, 0, 1)
        );
    }

    #[test]
    fn suffix_mode_preserves_write_order() {
        for seed in 0..200 {
            let mut disk = disk();
            for number in 0..10 {
                disk.write(number * SECTOR_U64, sector(9));
            }
            disk.cut(LossMode::Suffix, &mut SimRng::new(seed));
            let surviving: Vec<u8> = (0..10).map(|number| first_byte(&disk, number * SECTOR_U64)).collect();
            assert!(
                surviving.is_sorted_by(|earlier, later| earlier >= later),
                "{surviving:?}"
            );
        }
    }

    #[test]
    fn per_sector_mode_tears_writes_at_sector_boundaries() {
        let mut torn = false;
        let mut older = false;
        for seed in 0..200 {
            let mut disk = disk();
            disk.write(0, [sector(1), sector(1)].concat());
            disk.write(0, [sector(2), sector(2)].concat());
            disk.cut(LossMode::PerSector, &mut SimRng::new(seed));
            let bytes = disk.read(0, 2 * SECTOR).unwrap();
            for half in bytes.chunks(SECTOR) {
                assert!(half.iter().all(|byte| *byte == half[0]), "a sector is torn");
            }
            torn |= bytes[0] != bytes[SECTOR];
            older |= bytes[0] == 1;
        }
        assert!(torn && older);
    }

    #[test]
    fn per_write_mode_keeps_writes_atomic() {
        let writes = [(0, [sector(1), sector(1)].concat()), (4 * SECTOR_U64, sector(2))];
        let writes: Vec<_> = writes
            .iter()
            .map(|(offset, bytes)| (*offset, bytes.as_slice()))
            .collect();
        for seed in 0..50 {
            let survived = survivors(LossMode::PerWrite, &writes, &mut SimRng::new(seed));
            assert_ne!(
                survived.iter().filter(|(offset, _)| *offset < 2 * SECTOR_U64).count(),
                1
            );
        }
    }

    #[test]
    fn flush_lag_loses_flushed_writes() {
        let mut disk = Disk::new(1 << 20, Some(Duration::from_secs(60)));
        disk.write(0, sector(3));
        disk.flush();
        assert_eq!(first_byte(&disk, 0), 3);
        disk.cut(LossMode::Suffix, &mut SimRng::new(1));
        assert_eq!(first_byte(&disk, 0), 0);
    }

    #[test]
    fn save_and_load_round_trip() {
        let file = std::env::temp_dir().join(format!("argosy-disk-{}", std::process::id()));
        let mut disk = disk();
        disk.write(3 * PAGE as u64 + 5, vec![5; 5000]);
        disk.flush();
        disk.save(&file).unwrap();
        let reloaded = Disk::load(&file, None).unwrap();
        std::fs::remove_file(&file).unwrap();
        assert_eq!(reloaded.read(0, 1 << 20), disk.read(0, 1 << 20));
    }
}
