//! Converts the names of a server that does not use UTF-8.

use argosy_model::clock::UnixMillis;
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use encoding_rs::Encoding;

use crate::client::{Client, Listing, Reader, RemoteAttributes, RemoteEntry, RemoteError, WriteMode, Writer};

/// A client whose paths and listings are in UTF-8, although those of its server are in `charset`.
pub(crate) struct CharsetClient {
    pub inner: Box<dyn Client>,
    pub charset: &'static Encoding,
}

fn encode(charset: &'static Encoding, path: &[u8]) -> Option<Vec<u8>> {
    let (encoded, _, is_lossy) = charset.encode(str::from_utf8(path).ok()?);
    (!is_lossy).then(|| encoded.into_owned())
}

/// Returns `None` unless the result leads back to `name`. Shift JIS has two forms of some characters.
fn decode(charset: &'static Encoding, name: &[u8]) -> Option<Vec<u8>> {
    let decoded = charset.decode_without_bom_handling_and_without_replacement(name)?;
    (encode(charset, decoded.as_bytes())? == name).then(|| decoded.into_owned().into_bytes())
}

impl CharsetClient {
    fn path(&self, path: &[u8]) -> Result<Vec<u8>, RemoteError> {
        // Some characters become another one, such as a yen sign the backslash.
        let is_exact = |encoded: &Vec<u8>| decode(self.charset, encoded).is_some_and(|decoded| decoded == path);

        encode(self.charset, path).filter(is_exact).ok_or_else(|| {
            RemoteError::InvalidName(Message::hinted(
                format!(
                    "the name has a character that the server's character set {} lacks",
                    self.charset.name()
                ),
                "rename the file, or correct `name_charset` on the storage",
            ))
        })
    }
}

#[dyn_async]
impl Client for CharsetClient {
    fn is_usable(&self) -> bool {
        self.inner.is_usable()
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        self.inner.ping().await
    }

    async fn stat(&self, path: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        self.inner.stat(&self.path(path)?).await
    }

    async fn list(&self, path: &[u8]) -> Result<Box<dyn Listing>, RemoteError> {
        let inner = self.inner.list(&self.path(path)?).await?;
        let charset = self.charset;
        Ok(Box::new(CharsetListing { inner, charset }))
    }

    async fn read(&self, path: &[u8], offset: u64) -> Result<Box<dyn Reader>, RemoteError> {
        self.inner.read(&self.path(path)?, offset).await
    }

    async fn write(&self, path: &[u8], mode: WriteMode) -> Result<Box<dyn Writer>, RemoteError> {
        self.inner.write(&self.path(path)?, mode).await
    }

    async fn rename(&self, from: &[u8], to: &[u8], replace: bool) -> Result<(), RemoteError> {
        self.inner.rename(&self.path(from)?, &self.path(to)?, replace).await
    }

    async fn remove(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.inner.remove(&self.path(path)?).await
    }

    async fn create_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.inner.create_folder(&self.path(path)?).await
    }

    async fn remove_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.inner.remove_folder(&self.path(path)?).await
    }

    async fn set_times(&self, path: &[u8], accessed: UnixMillis, modified: UnixMillis) -> Result<(), RemoteError> {
        self.inner.set_times(&self.path(path)?, accessed, modified).await
    }
}

struct CharsetListing {
    inner: Box<dyn Listing>,
    charset: &'static Encoding,
}

#[dyn_async]
impl Listing for CharsetListing {
    async fn next(&mut self) -> Result<Vec<RemoteEntry>, RemoteError> {
        let mut entries = self.inner.next().await?;
        for entry in &mut entries {
            // The backslash of an escape makes the name unusable, so the backend reports it.
            let escaped = || entry.name.escape_ascii().collect();
            entry.name = decode(self.charset, &entry.name).unwrap_or_else(escaped).into();
        }
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use encoding_rs::{SHIFT_JIS, WINDOWS_1252};

    use super::*;

    #[test]
    fn names_are_converted_exactly_or_not_at_all() {
        for (charset, name, bytes) in [
            (WINDOWS_1252, "März €.csv", b"M\xe4rz \x80.csv".as_slice()),
            (SHIFT_JIS, "表.csv", b"\x95\x5c.csv"),
        ] {
            assert_eq!(encode(charset, name.as_bytes()).unwrap(), bytes);
            assert_eq!(decode(charset, bytes).unwrap(), name.as_bytes());
        }

        assert_eq!(encode(WINDOWS_1252, "表".as_bytes()), None);
        assert_eq!(decode(SHIFT_JIS, b"\x95"), None);
        assert_eq!(decode(SHIFT_JIS, b"\x87\x90"), None);
    }
}
