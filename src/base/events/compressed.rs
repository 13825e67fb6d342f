//! The compressed form of a segment: a series of gzip members (RFC 1952), which `zcat` reads as one file.
//!
//! The first member is empty and has the index in its extra field. Each further member holds [`BLOCK_BYTES`] of the
//! segment, so any position can be read without the rest. Positions are the same as in the plain form.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};

use flate2::bufread::{GzDecoder, MultiGzDecoder};
use flate2::write::GzEncoder;
use flate2::{Compression, GzBuilder, GzHeader};

/// The unit of compression. Twice the size would save a tenth of the space, and double the cost of reading a record.
const BLOCK_BYTES: u64 = 32 * 1024;
/// More than a block takes on disk, even together with the largest index.
const MAX_STORED_BLOCK_BYTES: u64 = 128 * 1024;
/// The ID of the subfield that holds the index.
const INDEX_ID: [u8; 2] = *b"Ay";

/// Where the blocks are. It is stored as little-endian numbers of 32 bits.
#[derive(Debug)]
struct Index {
    /// The length of the plain form.
    length: u32,
    /// The offset in the file at which each block ends.
    ends: Vec<u32>,
}

impl Index {
    /// Returns the gzip member. Its size depends only on the number of blocks.
    fn encode(&self) -> io::Result<Vec<u8>> {
        let mut field = INDEX_ID.to_vec();
        let field_bytes = u16::try_from(8 + 4 * self.ends.len()).map_err(io::Error::other)?;
        field.extend((field_bytes - 4).to_le_bytes());
        field.extend(self.length.to_le_bytes());
        field.extend(self.ends.iter().flat_map(|end| end.to_le_bytes()));

        let builder = GzBuilder::new().extra(field);
        builder.write(Vec::new(), Compression::default()).finish()
    }

    fn decode(field: &[u8]) -> Option<Self> {
        let (numbers, _) = field.strip_prefix(&INDEX_ID)?.get(2..)?.as_chunks::<4>();
        let (length, ends) = numbers.split_first()?;

        let length = u32::from_le_bytes(*length);
        let ends = Vec::from_iter(ends.iter().map(|end| u32::from_le_bytes(*end)));
        let is_complete = length > 0 && ends.len() as u64 == u64::from(length).div_ceil(BLOCK_BYTES);
        is_complete.then_some(Self { length, ends })
    }
}

/// Writes the first `length` bytes of `plain` to the empty file `target`, in the compressed form.
pub(super) fn write(mut plain: File, length: u64, mut target: &File) -> io::Result<()> {
    let mut index = Index {
        length: u32::try_from(length).map_err(io::Error::other)?,
        ends: vec![0; length.div_ceil(BLOCK_BYTES) as usize],
    };
    target.write_all(&index.encode()?)?;

    let mut remaining = length;
    for end in &mut index.ends {
        let mut block = vec![0; remaining.min(BLOCK_BYTES) as usize];
        plain.read_exact(&mut block)?;
        remaining -= block.len() as u64;

        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&block)?;
        target.write_all(&encoder.finish()?)?;
        *end = u32::try_from(target.stream_position()?).map_err(io::Error::other)?;
    }

    target.rewind()?;
    target.write_all(&index.encode()?)
}

/// Reads a compressed segment as if it were plain.
///
/// A damaged block reads as a line of zeros, and so does a whole file with a damaged index. As with damage to a plain
/// file, readers therefore skip the line and verification reports it.
#[derive(Debug)]
pub(super) struct CompressedFile {
    file: File,
    index: Index,
    position: u64,
    /// The number of the block in `block`.
    loaded: Option<usize>,
    block: Vec<u8>,
}

impl CompressedFile {
    /// Reads the index of a file that was just opened.
    pub(super) fn new(file: File) -> io::Result<Self> {
        let mut decoder = GzDecoder::new(BufReader::new(&file));
        // Only errors of the disk have a code of the operating system. A later attempt may succeed.
        if let Err(error) = decoder.read(&mut [])
            && error.raw_os_error().is_some()
        {
            return Err(error);
        }

        let index = decoder.header().and_then(GzHeader::extra).and_then(Index::decode);
        drop(decoder);

        Ok(Self {
            file,
            index: index.unwrap_or(Index {
                length: 1,
                ends: Vec::new(),
            }),
            position: 0,
            loaded: None,
            block: Vec::new(),
        })
    }

    /// Returns the length of the plain form.
    pub(super) fn length(&self) -> u64 {
        self.index.length.into()
    }

    /// Returns the gzip members of a block, or nothing if the index is wrong.
    ///
    /// The first block includes the index and the last one extends to the end of the file, so that the file cannot show
    /// anything to `zcat` that verification does not see.
    fn read_members(&mut self, number: usize) -> io::Result<Vec<u8>> {
        let ends = &self.index.ends;
        if number >= ends.len() {
            return Ok(Vec::new());
        }

        let start = if number == 0 { 0 } else { u64::from(ends[number - 1]) };
        let end = if number + 1 == ends.len() {
            self.file.metadata()?.len()
        } else {
            u64::from(ends[number])
        };

        let bytes = end.saturating_sub(start);
        if bytes > MAX_STORED_BLOCK_BYTES {
            return Ok(Vec::new());
        }

        let mut members = Vec::with_capacity(bytes as usize);
        self.file.seek(SeekFrom::Start(start))?;
        (&self.file).take(bytes).read_to_end(&mut members)?;
        Ok(members)
    }

    fn load(&mut self, number: usize) -> io::Result<()> {
        let members = self.read_members(number)?;
        let bytes = (self.length() - number as u64 * BLOCK_BYTES).min(BLOCK_BYTES) as usize;

        let mut block = vec![0; bytes];
        let mut decoder = MultiGzDecoder::new(members.as_slice());
        // The second read checks the CRC, and that nothing follows.
        let is_intact = decoder.read_exact(&mut block).is_ok() && matches!(decoder.read(&mut [0]), Ok(0));
        if !is_intact {
            block.fill(0);
            block[bytes - 1] = b'\n';
        }

        self.block = block;
        self.loaded = Some(number);
        Ok(())
    }
}

impl Read for CompressedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.length() {
            return Ok(0);
        }

        let number = (self.position / BLOCK_BYTES) as usize;
        if self.loaded != Some(number) {
            self.load(number)?;
        }

        let mut rest = &self.block[(self.position % BLOCK_BYTES) as usize..];
        let bytes = rest.read(buffer)?;
        self.position += bytes as u64;
        Ok(bytes)
    }
}

impl Seek for CompressedFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
            SeekFrom::End(distance) => self.length().checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
