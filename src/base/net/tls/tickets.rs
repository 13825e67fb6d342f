//! TLS session resumption: tickets that every node can decrypt, and a session cache for clients without ticket support.
//!
//! A ticket key is derived from the cluster's shared secret, the current day and the service's trust settings (CAs,
//! CRLs and client certificate mode). Sessions therefore resume on any node, and keys rotate daily without
//! coordination. Changing the trust settings or removing a node invalidates existing tickets everywhere, so every
//! client must present its certificate again.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use argosy_model::clock::Clock;
use aws_lc_rs::aead::{AES_256_GCM, Aad, Nonce, RandomizedNonceKey};
use parking_lot::Mutex;
use rustls::server::{ProducesTickets, StoresServerSessions};
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::limits::{
    MAX_CACHED_SESSION_BYTES, MAX_CACHED_SESSIONS, MAX_CLOCK_SKEW_SECONDS, TICKET_KEY_ROTATION_SECONDS,
    TICKET_LIFETIME_SECONDS,
};

/// A callback that derives a secret from a context, with the same result on every node. Returns `None` if the cluster's
/// secret is not available yet.
pub type SharedSecret = Arc<dyn Fn(&[u8]) -> Option<Zeroizing<[u8; 32]>> + Send + Sync>;

const DAY_BYTES: usize = 4;
const NONCE_BYTES: usize = 12;
const TIME_BYTES: usize = 8;

/// Encrypts and decrypts the session tickets of one service under one set of trust settings.
pub struct Ticketer {
    secret: SharedSecret,
    clock: Clock,
    context: Vec<u8>,
}

impl Ticketer {
    /// Creates a ticketer for `service`, bound to the digest of its trust settings.
    pub fn new(secret: SharedSecret, clock: Clock, service: &str, trust_digest: &[u8; 32]) -> Self {
        let mut context = b"tls-ticket\0".to_vec();
        context.extend_from_slice(trust_digest);
        context.extend_from_slice(service.as_bytes());
        Self { secret, clock, context }
    }

    fn key(&self, day: u32) -> Option<RandomizedNonceKey> {
        let mut context = self.context.clone();
        context.extend_from_slice(&day.to_be_bytes());
        let secret = (self.secret)(&context)?;
        RandomizedNonceKey::new(&AES_256_GCM, &secret[..]).ok()
    }

    fn now(&self) -> u64 {
        u64::try_from(self.clock.now().0 / 1000).unwrap_or_default()
    }
}

fn day_of(seconds: u64) -> u32 {
    u32::try_from(seconds / TICKET_KEY_ROTATION_SECONDS).unwrap_or(u32::MAX)
}

impl ProducesTickets for Ticketer {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        TICKET_LIFETIME_SECONDS
    }

    fn encrypt(&self, plaintext: &[u8]) -> Option<Vec<u8>> {
        let now = self.now();
        let day = day_of(now);
        let mut body = Zeroizing::new(Vec::with_capacity(TIME_BYTES + plaintext.len() + AES_256_GCM.tag_len()));
        body.extend_from_slice(&now.to_be_bytes());
        body.extend_from_slice(plaintext);
        let header = day.to_be_bytes();
        let nonce = self
            .key(day)?
            .seal_in_place_append_tag(Aad::from(header), &mut *body)
            .ok()?;
        let mut ticket = Vec::with_capacity(DAY_BYTES + NONCE_BYTES + body.len());
        ticket.extend_from_slice(&header);
        ticket.extend_from_slice(nonce.as_ref());
        ticket.extend_from_slice(&body);
        Some(ticket)
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let (header, rest) = ticket.split_first_chunk::<DAY_BYTES>()?;
        let (nonce, body) = rest.split_at_checked(NONCE_BYTES)?;
        let day = u32::from_be_bytes(*header);
        let now = self.now();
        // Reject other days before deriving a key, so that an unauthenticated client cannot trigger arbitrary key
        // derivations.
        if day.abs_diff(day_of(now)) > 1 {
            return None;
        }
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let mut body = Zeroizing::new(body.to_vec());
        let plaintext = self
            .key(day)?
            .open_in_place(nonce, Aad::from(*header), &mut body)
            .ok()?;
        let (issued_at, plaintext) = plaintext.split_first_chunk::<TIME_BYTES>()?;
        let issued_at = u64::from_be_bytes(*issued_at);
        let fresh = issued_at <= now.saturating_add(MAX_CLOCK_SKEW_SECONDS)
            && now <= issued_at.saturating_add(u64::from(TICKET_LIFETIME_SECONDS));
        fresh.then(|| plaintext.to_vec())
    }
}

impl std::fmt::Debug for Ticketer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Ticketer(..)")
    }
}

/// A node-local cache of sessions by ID, for TLS 1.2 clients without ticket support.
///
/// A session stays cached after it is resumed, because FTP clients resume one session for many data connections.
#[derive(Default)]
pub struct TlsSessionCache(Mutex<CacheEntries>);

#[derive(Default)]
struct CacheEntries {
    by_id: HashMap<Vec<u8>, (Instant, Zeroizing<Vec<u8>>)>,
    order: VecDeque<Vec<u8>>,
}

impl TlsSessionCache {
    fn lock(&self) -> parking_lot::MutexGuard<'_, CacheEntries> {
        self.0.lock()
    }
}

impl StoresServerSessions for TlsSessionCache {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        if value.len() > MAX_CACHED_SESSION_BYTES {
            return false;
        }
        let mut entries = self.lock();
        while entries.order.len() >= MAX_CACHED_SESSIONS {
            let Some(oldest) = entries.order.pop_front() else { break };
            entries.by_id.remove(&oldest);
        }
        let now = Instant::now();
        if entries
            .by_id
            .insert(key.clone(), (now, Zeroizing::new(value)))
            .is_none()
        {
            entries.order.push_back(key);
        }
        true
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        let entries = self.lock();
        let (cached_at, value) = entries.by_id.get(key)?;
        (cached_at.elapsed().as_secs() <= u64::from(TICKET_LIFETIME_SECONDS)).then(|| value.to_vec())
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.get(key)
    }

    fn can_cache(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for TlsSessionCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsSessionCache(..)")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use argosy_model::clock::UnixMillis;
    use argosy_util::crypto::sha256;

    use super::*;

    const DAY: i64 = TICKET_KEY_ROTATION_SECONDS as i64;
    const HOUR: i64 = 3600;
    /// The midnight that the times in these tests are relative to.
    const MIDNIGHT: i64 = 20_000 * DAY;

    fn secret() -> SharedSecret {
        Arc::new(|context| Some(Zeroizing::new(sha256(context))))
    }

    /// Returns the ticketer of a node whose clock reads `seconds`.
    fn ticketer_at(seconds: i64) -> Ticketer {
        Ticketer::new(secret(), Clock::fixed(UnixMillis(seconds * 1000)), "ftps", &[1; 32])
    }

    #[test]
    fn ticket_is_valid_for_12_hours_across_key_rotation() {
        let lifetime = i64::from(TICKET_LIFETIME_SECONDS);
        let skew = MAX_CLOCK_SKEW_SECONDS as i64;
        for (case, issued_at, resumed_at, expected) in [
            ("immediately", HOUR, HOUR, true),
            ("at the end of its lifetime", HOUR, HOUR + lifetime, true),
            ("after its lifetime", HOUR, HOUR + lifetime + 1, false),
            ("with yesterday's key", DAY - HOUR, DAY + HOUR, true),
            (
                "with yesterday's key, at the end of its lifetime",
                DAY - 1,
                DAY - 1 + lifetime,
                true,
            ),
            (
                "with yesterday's key, expired",
                DAY - HOUR,
                DAY - HOUR + lifetime + 1,
                false,
            ),
            ("with a key from two days ago", DAY - 1, 2 * DAY, false),
            ("clock behind by the maximum skew", HOUR + skew, HOUR, true),
            ("clock too far behind", HOUR + skew + 1, HOUR, false),
            ("clock behind across midnight", DAY + 1, DAY - 1, true),
        ] {
            let ticket = ticketer_at(MIDNIGHT + issued_at).encrypt(b"session").unwrap();
            let decrypted = ticketer_at(MIDNIGHT + resumed_at).decrypt(&ticket);
            assert_eq!(decrypted, expected.then(|| b"session".to_vec()), "{case}");
        }
    }

    #[test]
    fn rejects_foreign_and_tampered_tickets() {
        let ticket = ticketer_at(MIDNIGHT).encrypt(b"session").unwrap();
        let clock = || Clock::fixed(UnixMillis(MIDNIGHT * 1000));
        let other: SharedSecret = Arc::new(|_| Some(Zeroizing::new([9; 32])));
        let none: SharedSecret = Arc::new(|_| None);
        for (case, ticketer) in [
            ("service", Ticketer::new(secret(), clock(), "https", &[1; 32])),
            ("trust", Ticketer::new(secret(), clock(), "ftps", &[2; 32])),
            ("secret", Ticketer::new(other, clock(), "ftps", &[1; 32])),
            ("no secret", Ticketer::new(none, clock(), "ftps", &[1; 32])),
        ] {
            assert_eq!(ticketer.decrypt(&ticket), None, "{case}");
        }
        for byte in 0..ticket.len() {
            let mut changed = ticket.clone();
            changed[byte] ^= 1;
            assert_eq!(ticketer_at(MIDNIGHT).decrypt(&changed), None, "byte {byte}");
            assert_eq!(ticketer_at(MIDNIGHT).decrypt(&ticket[..byte]), None, "{byte} bytes");
        }
        assert_ne!(
            ticketer_at(MIDNIGHT).encrypt(b"session").unwrap(),
            ticket,
            "a nonce was reused"
        );
    }

    #[test]
    fn ticket_from_distant_day_derives_no_key() {
        let keys = Arc::new(AtomicUsize::new(0));
        let counter = keys.clone();
        let counting: SharedSecret = Arc::new(move |context| {
            counter.fetch_add(1, Ordering::SeqCst);
            Some(Zeroizing::new(sha256(context)))
        });
        let clock = Clock::fixed(UnixMillis(MIDNIGHT * 1000));
        let ticketer = Ticketer::new(counting, clock, "ftps", &[1; 32]);
        let today = u32::try_from(MIDNIGHT / DAY).unwrap();
        for day in [0, today - 2, today + 2, u32::MAX] {
            let ticket = [&day.to_be_bytes()[..], &[0; 100]].concat();
            assert_eq!(ticketer.decrypt(&ticket), None);
        }
        assert_eq!(keys.load(Ordering::SeqCst), 0);
    }

    #[test]
    fn cache_limits_count_and_size_and_evicts_oldest() {
        let sessions = TlsSessionCache::default();
        assert!(!sessions.put(b"long".to_vec(), vec![0; MAX_CACHED_SESSION_BYTES + 1]));
        assert_eq!(sessions.get(b"long"), None);
        let key = |number: usize| number.to_be_bytes().to_vec();
        for number in 0..MAX_CACHED_SESSIONS - 1 {
            assert!(sessions.put(key(number), vec![1; 10]));
        }
        // Storing a key again adds no second entry, and a resumed session remains for the next data connection.
        assert!(sessions.put(key(5), vec![2; 10]));
        assert!(sessions.put(key(MAX_CACHED_SESSIONS - 1), vec![1; 10]));
        assert_eq!(sessions.take(&key(0)), Some(vec![1; 10]));
        assert_eq!(sessions.take(&key(0)), Some(vec![1; 10]));
        assert!(sessions.put(key(MAX_CACHED_SESSIONS), vec![3; 10]));
        assert_eq!(
            (sessions.get(&key(0)), sessions.get(&key(1))),
            (None, Some(vec![1; 10]))
        );
        assert_eq!(sessions.get(&key(5)), Some(vec![2; 10]));
        let entries = sessions.lock();
        assert_eq!(
            (entries.by_id.len(), entries.order.len()),
            (MAX_CACHED_SESSIONS, MAX_CACHED_SESSIONS)
        );
    }
}
