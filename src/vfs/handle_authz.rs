//! The rights of an open file: asked for at each read, write and end, judged anew where the view has changed.
//!
//! What is decided is left to `access`; what a rate costs in time, to `rate_limit`.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};

use argosy_model::access::Access;
use argosy_model::catalog::Operation;
use parking_lot::Mutex;

use super::VfsError;
use super::file::OpenFileInner;
use super::rate_limit::{Direction, Paid, rates};

/// A right that an open file needs, with the view's revision on which it was judged last, and what that view said
/// besides.
pub(super) struct CachedPermission {
    operation: Operation,
    /// Revision plus one; 0: not judged yet.
    judged: AtomicU64,
    /// Held while what follows is noted with its revision: of two calls that judge on two views, one's stands whole.
    noting: Mutex<()>,
    /// When the account expires, in Unix milliseconds.
    expires: AtomicI64,
    /// The most bytes of an uploaded file; `u64::MAX`: no limit.
    max_upload_size: AtomicU64,
    /// A rate is set for this direction.
    paced: AtomicBool,
    /// Calls that wait for their turn. As long as there are any, later ones go behind them, so that the order stays.
    waiting: AtomicUsize,
    /// The line of these: one at a time goes on to the lines that are shared with other files.
    line: tokio::sync::Mutex<()>,
}

impl CachedPermission {
    pub(super) fn new(operation: Operation) -> Self {
        Self {
            operation,
            judged: AtomicU64::new(0),
            noting: Mutex::new(()),
            expires: AtomicI64::new(i64::MAX),
            max_upload_size: AtomicU64::new(u64::MAX),
            paced: AtomicBool::new(false),
            waiting: AtomicUsize::new(0),
            line: tokio::sync::Mutex::new(()),
        }
    }

    /// The most bytes that the file may have as an upload, by the view on which the right was judged last.
    pub(super) fn max_upload_size(&self) -> Option<u64> {
        let max = self.max_upload_size.load(Ordering::Relaxed);
        (max != u64::MAX).then_some(max)
    }

    /// Whether bytes pass without waiting: no rate is set, and nobody is in line.
    pub(super) fn is_free(&self) -> bool {
        !self.paced.load(Ordering::Relaxed) && self.waiting.load(Ordering::Relaxed) == 0
    }
}

/// One that waits; counted as long as it lives.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl OpenFileInner {
    /// The session, the account and the right are still good. Judged anew only on a new view.
    pub(super) fn judge(&self, right: Option<&CachedPermission>) -> Result<(), VfsError> {
        let asker = &self.asker;
        asker.session.check().map_err(VfsError::Revoked)?;
        let Some(right) = right else {
            return Err(VfsError::Unsupported("the file was not opened for this".to_owned()));
        };
        let view = (asker.inner.view)();
        let known = right.judged.load(Ordering::Acquire) == view.revision.wrapping_add(1);
        if known && asker.inner.clock.now().0 < right.expires.load(Ordering::Relaxed) {
            return asker.inner.fresh(&view);
        }
        let access = asker.access()?;
        self.judge_on(&access, right)
    }

    /// Judges a right on what the account has in one view, and notes what that view says besides.
    pub(super) fn judge_on(&self, access: &Access, right: &CachedPermission) -> Result<(), VfsError> {
        let asker = &self.asker;
        // While the upload is being published by another handle, where it began is judged: nobody waits here.
        let target = self.staged.as_ref().and_then(|staged| staged.target_now());
        let (place, path) = match &target {
            Some((place, path)) => (place, path),
            None => (&self.place, &self.path),
        };
        place.check_mounted(access, right.operation)?;
        let behind_link = Some(path).filter(|path| **path != place.path);
        for path in [Some(&place.path), behind_link].into_iter().flatten() {
            super::resolve::authorize(access, right.operation, path)?;
            asker.check_file_filters(access, path)?;
        }
        let service = &asker.session.service;
        let max = access.max_upload_size(service).unwrap_or(u64::MAX);
        let direction = match right.operation {
            Operation::Read => Direction::Down,
            _ => Direction::Up,
        };
        let paced = rates(access.view(), &asker.session, direction)
            .iter()
            .any(Option::is_some);
        let expires = access.expires_at().map_or(i64::MAX, |at| at.0);
        let judged = access.view().revision.wrapping_add(1);
        let _noting = right.noting.lock();
        right.max_upload_size.store(max, Ordering::Relaxed);
        right.paced.store(paced, Ordering::Relaxed);
        right.expires.store(expires, Ordering::Relaxed);
        right.judged.store(judged, Ordering::Release);
        Ok(())
    }

    /// Waits until `bytes` may pass, where a rate is set; then judges again. Costs nothing where none is.
    pub(super) async fn pace(&self, direction: Direction, bytes: u64) -> Result<Paid, VfsError> {
        let right = match direction {
            Direction::Up => self.writes.as_ref(),
            Direction::Down => self.reads.as_ref(),
        };
        let Some(right) = right else {
            return Ok(Paid::default());
        };
        if right.is_free() {
            return Ok(Paid::default());
        }
        let _waiting = Waiting::new(&right.waiting);
        let inner = &self.asker.inner;
        let session = &self.asker.session;
        let pass = async {
            let turn = right.line.lock().await;
            (turn, inner.pace.pass(&inner.view, session, direction, bytes).await)
        };
        let (_turn, paid) = tokio::select! {
            passed = pass => passed,
            reason = session.closed() => return Err(VfsError::Revoked(reason)),
        };
        self.judge(Some(right))?;
        Ok(paid)
    }
}
