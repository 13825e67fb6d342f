//! The ciphers of the content, which work on one chunk at a time.

use argosy_model::catalog::As2Cipher;
use aws_lc_rs::cipher::{
    self, AES_128, AES_192, AES_256, DecryptingKey, DecryptionContext, EncryptingKey, EncryptionContext,
    UnboundCipherKey,
};
use cbc::cipher::block_padding::NoPadding;
use cbc::cipher::{BlockModeDecrypt, BlockModeEncrypt, KeyIvInit};
use ghash::GHash;
use ghash::universal_hash::UniversalHash;

pub const GCM_NONCE_BYTES: usize = 12;
pub const AES_BLOCK_BYTES: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Cbc,
    Gcm,
}

/// A block cipher in a mode.
#[derive(Clone, Copy)]
pub struct Cipher {
    pub oid: &'static [u8],
    pub mode: Mode,
    pub key_bytes: usize,
    /// `None` for 3DES.
    aes: Option<&'static cipher::Algorithm>,
}

/// In the order of [`As2Cipher`].
#[rustfmt::skip]
static CIPHERS: [Cipher; 7] = [
    Cipher { oid: b"\x2a\x86\x48\x86\xf7\x0d\x03\x07", mode: Mode::Cbc, key_bytes: 24, aes: None },
    Cipher { oid: b"\x60\x86\x48\x01\x65\x03\x04\x01\x02", mode: Mode::Cbc, key_bytes: 16, aes: Some(&AES_128) },
    Cipher { oid: b"\x60\x86\x48\x01\x65\x03\x04\x01\x16", mode: Mode::Cbc, key_bytes: 24, aes: Some(&AES_192) },
    Cipher { oid: b"\x60\x86\x48\x01\x65\x03\x04\x01\x2a", mode: Mode::Cbc, key_bytes: 32, aes: Some(&AES_256) },
    Cipher { oid: b"\x60\x86\x48\x01\x65\x03\x04\x01\x06", mode: Mode::Gcm, key_bytes: 16, aes: Some(&AES_128) },
    Cipher { oid: b"\x60\x86\x48\x01\x65\x03\x04\x01\x1a", mode: Mode::Gcm, key_bytes: 24, aes: Some(&AES_192) },
    Cipher { oid: b"\x60\x86\x48\x01\x65\x03\x04\x01\x2e", mode: Mode::Gcm, key_bytes: 32, aes: Some(&AES_256) },
];

impl Cipher {
    pub fn of(id: As2Cipher) -> Self {
        CIPHERS[id as usize]
    }

    pub fn from_oid(oid: &[u8]) -> Option<Self> {
        CIPHERS.iter().copied().find(|cipher| cipher.oid == oid)
    }

    pub fn is_weak(self) -> bool {
        self.aes.is_none()
    }

    pub fn block_bytes(self) -> usize {
        if self.aes.is_some() { AES_BLOCK_BYTES } else { 8 }
    }
}

/// The state of one encryption or decryption in CBC mode. Each call takes whole blocks.
pub struct Cbc<'a> {
    pub cipher: Cipher,
    pub key: &'a [u8],
    pub iv: Vec<u8>,
}

impl Cbc<'_> {
    fn last_block(&self, data: &[u8]) -> Vec<u8> {
        data[data.len().saturating_sub(self.cipher.block_bytes())..].to_vec()
    }

    pub fn encrypt(&mut self, data: &mut [u8]) -> Option<()> {
        if let Some(aes) = self.cipher.aes {
            let key = EncryptingKey::cbc(UnboundCipherKey::new(aes, self.key).ok()?).ok()?;
            let iv = EncryptionContext::Iv128(self.iv[..].try_into().ok()?);
            key.less_safe_encrypt(data, iv).ok()?;
        } else {
            let encryptor = cbc::Encryptor::<des::TdesEde3>::new_from_slices(self.key, &self.iv).ok()?;
            encryptor.encrypt_padded::<NoPadding>(data, data.len()).ok()?;
        }
        self.iv = self.last_block(data);
        Some(())
    }

    pub fn decrypt(&mut self, data: &mut [u8]) -> Option<()> {
        let next_iv = self.last_block(data);
        if let Some(aes) = self.cipher.aes {
            let key = DecryptingKey::cbc(UnboundCipherKey::new(aes, self.key).ok()?).ok()?;
            let iv = DecryptionContext::Iv128(self.iv[..].try_into().ok()?);
            key.decrypt(data, iv).ok()?;
        } else {
            let decryptor = cbc::Decryptor::<des::TdesEde3>::new_from_slices(self.key, &self.iv).ok()?;
            decryptor.decrypt_padded::<NoPadding>(data).ok()?;
        }
        self.iv = next_iv;
        Some(())
    }
}

/// The state of one encryption or decryption in GCM (NIST SP 800-38D). Each call but the last takes whole blocks.
///
/// It is composed of CTR and GHASH, because the libraries' GCM needs the whole message in memory.
pub struct Gcm {
    key: EncryptingKey,
    nonce: [u8; GCM_NONCE_BYTES],
    hash: GHash,
    associated_bytes: u64,
    content_bytes: u64,
}

impl Gcm {
    pub fn new(cipher: Cipher, key: &[u8], nonce: &[u8], associated: &[u8]) -> Option<Self> {
        let key = EncryptingKey::ctr(UnboundCipherKey::new(cipher.aes?, key).ok()?).ok()?;
        let mut hash_key = [0; AES_BLOCK_BYTES];
        let zero_counter = EncryptionContext::Iv128([0; AES_BLOCK_BYTES].into());
        key.less_safe_encrypt(&mut hash_key, zero_counter).ok()?;
        let mut hash = GHash::new(&hash_key.into());
        hash.update_padded(associated);
        Some(Self {
            key,
            nonce: nonce.try_into().ok()?,
            hash,
            associated_bytes: associated.len() as u64,
            content_bytes: 0,
        })
    }

    /// Fails if the counter would exceed 32 bits, which is after 64 GiB.
    fn apply_key_stream(&self, counter: u64, data: &mut [u8]) -> Option<()> {
        u32::try_from(counter + data.len().div_ceil(AES_BLOCK_BYTES) as u64).ok()?;
        let block = [&self.nonce[..], &(counter as u32).to_be_bytes()].concat();
        let start = EncryptionContext::Iv128(block[..].try_into().ok()?);
        self.key.less_safe_encrypt(data, start).ok().map(drop)
    }

    fn advance(&mut self, data: &mut [u8]) -> Option<()> {
        self.apply_key_stream(2 + self.content_bytes / AES_BLOCK_BYTES as u64, data)?;
        self.content_bytes += data.len() as u64;
        Some(())
    }

    pub fn encrypt(&mut self, data: &mut [u8]) -> Option<()> {
        self.advance(data)?;
        self.hash.update_padded(data);
        Some(())
    }

    pub fn decrypt(&mut self, data: &mut [u8]) -> Option<()> {
        self.hash.update_padded(data);
        self.advance(data)
    }

    /// Returns the tag of everything so far.
    pub fn tag(&self) -> Option<[u8; AES_BLOCK_BYTES]> {
        let lengths = [self.associated_bytes, self.content_bytes].map(|bytes| (8 * bytes).to_be_bytes());
        let mut hash = self.hash.clone();
        hash.update_padded(lengths.as_flattened());
        let mut tag: [u8; AES_BLOCK_BYTES] = hash.finalize().into();
        self.apply_key_stream(1, &mut tag)?;
        Some(tag)
    }
}
