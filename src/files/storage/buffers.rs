//! Pool of buffers for file data in transit between storage and network.
//!
//! Reusing buffers avoids allocating and zeroing pages for every read or large packet. The protocols limit how much
//! data is in flight.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::limits::{BUFFER_SIZES, MAX_HEADER_BYTES, MAX_POOLED_BYTES};

/// Pool of idle buffers. The most recently used buffer is reused first, because it is likely still in the CPU cache.
#[derive(Debug, Default)]
pub struct BufferPool {
    /// One free list for each size in [`BUFFER_SIZES`].
    free_lists: [Mutex<Vec<Vec<u8>>>; BUFFER_SIZES.len()],
}

impl BufferPool {
    /// Returns a chunk of `length` bytes. The chunk still contains data from its previous use, so the caller must
    /// overwrite or truncate it.
    pub fn take(self: &Arc<Self>, length: usize) -> Chunk {
        let size_class = BUFFER_SIZES.iter().position(|size| length <= *size);
        let reused = size_class.and_then(|size_class| self.free_list(size_class).pop());
        let size = size_class.map_or(length, |size_class| BUFFER_SIZES[size_class]);
        Chunk {
            bytes: reused.unwrap_or_else(|| vec![0; MAX_HEADER_BYTES + size]),
            start: MAX_HEADER_BYTES,
            end: MAX_HEADER_BYTES + length,
            pool: self.clone(),
        }
    }

    fn free_list(&self, size_class: usize) -> parking_lot::MutexGuard<'_, Vec<Vec<u8>>> {
        self.free_lists[size_class].lock()
    }

    fn recycle(&self, bytes: Vec<u8>) {
        let size = bytes.len() - MAX_HEADER_BYTES;
        if let Some(size_class) = BUFFER_SIZES.iter().position(|class_size| *class_size == size) {
            let mut free_list = self.free_list(size_class);
            if (free_list.len() + 1) * size <= MAX_POOLED_BYTES {
                free_list.push(bytes);
            }
        }
    }
}

/// A buffer of file data with space reserved in front for a protocol header.
#[derive(Debug)]
pub struct Chunk {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    pool: Arc<BufferPool>,
}

impl Chunk {
    /// Returns the length in bytes.
    pub fn len(&self) -> usize {
        self.end - self.start
    }

    /// Returns whether the chunk is empty, as after a read at the end of the file.
    pub fn is_empty(&self) -> bool {
        self.end == self.start
    }

    /// Prepends `header` without moving the data. If the header is longer than
    /// [`MAX_HEADER_BYTES`](super::limits::MAX_HEADER_BYTES), both are copied instead.
    pub fn with_header(mut self, header: &[u8]) -> Bytes {
        match self.start.checked_sub(header.len()) {
            Some(start) => {
                self.bytes[start..self.start].copy_from_slice(header);
                self.start = start;
                Bytes::from_owner(self)
            }
            None => [header, self.as_ref()].concat().into(),
        }
    }

    /// Returns the data as a mutable slice.
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..self.end]
    }

    /// Shortens the chunk to at most `length` bytes.
    pub fn truncate(&mut self, length: usize) {
        self.end = self.end.min(self.start + length);
    }
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }
}

impl From<Chunk> for Bytes {
    fn from(chunk: Chunk) -> Self {
        chunk.with_header(&[])
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.pool.recycle(std::mem::take(&mut self.bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(buffers: &Arc<BufferPool>, content: &[u8]) -> Chunk {
        let mut chunk = buffers.take(content.len() + 10);
        chunk.as_mut_slice()[..content.len()].copy_from_slice(content);
        chunk.truncate(content.len());
        chunk
    }

    #[test]
    fn header_of_any_length_precedes_data() {
        let buffers = Arc::new(BufferPool::default());
        for header in [0, 1, 13, MAX_HEADER_BYTES, MAX_HEADER_BYTES + 1] {
            let header = vec![7; header];
            let sent = filled(&buffers, b"content").with_header(&header);
            assert_eq!(sent, [&header[..], b"content"].concat());
        }
    }

    #[test]
    fn reused_buffer_does_not_leak_old_data() {
        let buffers = Arc::new(BufferPool::default());
        let first = Bytes::from(filled(&buffers, b"another user's secret data"));
        let part = first.slice(2..8);
        drop(first);
        assert_eq!(
            buffers.free_list(0).len(),
            0,
            "buffer was recycled while a slice was in use"
        );
        drop(part);
        assert_eq!(buffers.free_list(0).len(), 1);
        let second = Bytes::from(filled(&buffers, b"mine"));
        assert_eq!(buffers.free_list(0).len(), 0);
        assert_eq!(second, &b"mine"[..]);
    }

    #[test]
    fn pool_respects_limit_and_drops_oversized_buffers() {
        let buffers = Arc::new(BufferPool::default());
        let pooled_count = |buffers: &BufferPool| -> usize {
            (0..BUFFER_SIZES.len())
                .map(|size_class| buffers.free_list(size_class).len())
                .sum()
        };
        for (size_class, size) in BUFFER_SIZES.into_iter().enumerate() {
            let before = pooled_count(&buffers);
            let limit = MAX_POOLED_BYTES / size;
            let chunks: Vec<Chunk> = (0..limit + 5).map(|_| buffers.take(size)).collect();
            drop(chunks);
            assert_eq!(buffers.free_list(size_class).len(), limit, "{size}");
            assert_eq!(pooled_count(&buffers), before + limit, "{size}");
        }
        let before = pooled_count(&buffers);
        drop(buffers.take(BUFFER_SIZES[3] + 1));
        assert_eq!(pooled_count(&buffers), before);
    }
}
