//! Compressed data (RFC 3274).

use std::io::Write;

use argosy_model::expansion::ExpansionLimit;
use flate2::{Compression, Decompress, FlushDecompress, Status};

use super::{
    COMPRESSED_DATA, DATA, MAX_STRUCTURE_BYTES, VERSION_0, content_of_type, enter_container, oid, unsupported,
};
use crate::ber::{self, Cursor, FIRST, OCTETS, OID, SEQUENCE, encode, malformed, wrap};
use crate::blob::{Blob, CHUNK_BYTES, Spool};
use crate::{Error, Refusal};

const ZLIB: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x10\x03\x08";
/// Room for the ends of the enclosing elements, and for line breaks.
const MAX_TRAILER_BYTES: usize = 32;

/// Compresses `content` with zlib.
pub fn compress(content: &Blob, spool: &Spool) -> Result<Blob, Error> {
    let mut encoder = flate2::write::ZlibEncoder::new(spool.writer(), Compression::default());
    content.chunks().try_for_each(|chunk| encoder.write_all(&chunk?))?;
    let compressed = content_of_type(DATA, wrap(OCTETS, &[], encoder.finish()?.finish()));
    let algorithm = encode(SEQUENCE, &[&oid(ZLIB)]);
    Ok(content_of_type(
        COMPRESSED_DATA,
        wrap(SEQUENCE, &[VERSION_0, &algorithm], compressed),
    ))
}

/// Decompresses `input`, up to `limit` and the limit of `spool`. No field of it may have arbitrary content.
pub fn decompress(input: &Blob, limit: ExpansionLimit, spool: &Spool) -> Result<Blob, Error> {
    let head = input.read(0, MAX_STRUCTURE_BYTES)?;
    let mut fields = Cursor(&head);
    enter_container(&mut fields)?;

    let (ZLIB, parameters) = fields.algorithm()? else {
        return Err(unsupported("compression", "zlib"));
    };
    parameters.expect_no_parameters()?;

    if fields.enter(SEQUENCE)?.take(OID)?.contents != DATA {
        return Err(malformed());
    }
    fields.enter(FIRST)?;

    let max_output = limit.max_output(input.len());
    let mut inflater = Decompress::new(true);
    let mut output = spool.writer();
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut has_ended = false;

    let rest = ber::copy_string(&input.tail((head.len() - fields.0.len()) as u64), &mut |mut piece| {
        while !has_ended {
            let read_before = inflater.total_in();
            let written_before = inflater.total_out();
            let status = inflater.decompress(piece, &mut buffer, FlushDecompress::None);
            has_ended = status.map_err(|_| Refusal::DamagedCompression)? == Status::StreamEnd;
            let read = (inflater.total_in() - read_before) as usize;
            let written = (inflater.total_out() - written_before) as usize;

            if inflater.total_out() > max_output {
                return Err(Refusal::RatioTooHigh(limit.max_ratio).into());
            }

            output.write_all(&buffer[..written])?;
            piece = &piece[read..];
            if read + written == 0 {
                break;
            }
        }

        if !piece.is_empty() {
            return Err(Refusal::DamagedCompression.into());
        }
        Ok(())
    })?;

    let trailer = rest.read(0, MAX_TRAILER_BYTES + 1)?;
    if !has_ended || trailer.len() > MAX_TRAILER_BYTES || !trailer.iter().all(|byte| b"\0\r\n".contains(byte)) {
        return Err(Refusal::DamagedCompression.into());
    }

    Ok(output.finish())
}
