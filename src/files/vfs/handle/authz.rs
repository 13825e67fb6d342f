//! Authorizes an open file on each read, write and commit, caching the result until the view or the
//! identity of an external user changes.
//!
//! Decisions come from `access`, and throttling from `rate_limit`.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};

use argosy_model::access::Access;
use argosy_model::catalog::Operation;
use parking_lot::Mutex;

use super::rate_limit::{Charge, Direction, rates};
use crate::VfsError;
use crate::context::{authorize, check_mounted};
use crate::file::OpenFileInner;

/// A permission that an open file needs, with the revision at which it was last checked and the limits in that view.
pub(crate) struct CachedPermission {
    operation: Operation,
    /// Revision of the last successful check plus one, or 0 if there was none.
    checked_revision: AtomicU64,
    /// The version of the session's identity at the last successful check.
    checked_identity: AtomicU64,
    /// Held while the fields below are stored with their revision, so that concurrent checks against different views do
    /// not mix their results.
    update_lock: Mutex<()>,
    /// When the account expires, in Unix milliseconds.
    expires_at: AtomicI64,
    /// Maximum size of an uploaded file in bytes. `u64::MAX` means unlimited.
    max_upload_size: AtomicU64,
    /// Whether a rate limit applies to this direction.
    rate_limited: AtomicBool,
    /// Number of calls waiting for the rate limiter. While it is non-zero, later calls also queue, which preserves
    /// their order.
    waiting: AtomicUsize,
    /// Queue of the waiting calls. Only one at a time proceeds to the queues that are shared with other files.
    queue: tokio::sync::Mutex<()>,
}

impl CachedPermission {
    pub(crate) fn new(operation: Operation) -> Self {
        Self {
            operation,
            checked_revision: AtomicU64::new(0),
            checked_identity: AtomicU64::new(0),
            update_lock: Mutex::new(()),
            expires_at: AtomicI64::new(i64::MAX),
            max_upload_size: AtomicU64::new(u64::MAX),
            rate_limited: AtomicBool::new(false),
            waiting: AtomicUsize::new(0),
            queue: tokio::sync::Mutex::new(()),
        }
    }

    /// Returns the upload size limit in bytes, as of the last check.
    pub(crate) fn max_upload_size(&self) -> Option<u64> {
        let max = self.max_upload_size.load(Ordering::Relaxed);
        (max != u64::MAX).then_some(max)
    }

    /// Returns whether data can pass without waiting, because no rate limit applies and no call is queued.
    pub(crate) fn is_unthrottled(&self) -> bool {
        !self.rate_limited.load(Ordering::Relaxed) && self.waiting.load(Ordering::Relaxed) == 0
    }
}

/// Guard that counts one waiting call until it is dropped.
struct WaitGuard<'a>(&'a AtomicUsize);

impl<'a> WaitGuard<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl OpenFileInner {
    /// Checks that the session, the account and the permission are still valid. The permission is re-evaluated only if
    /// the view or the identity has changed.
    pub(crate) fn check_permission(&self, permission: Option<&CachedPermission>) -> Result<(), VfsError> {
        let context = &self.context;
        context.session.check().map_err(VfsError::Revoked)?;
        let Some(permission) = permission else {
            return Err(VfsError::Unsupported(
                "the file was not opened for this operation".into(),
            ));
        };
        let view = (context.inner.view)();
        let identity = context.session.identity_version();
        let is_cached = permission.checked_revision.load(Ordering::Acquire) == view.revision.wrapping_add(1)
            && permission.checked_identity.load(Ordering::Acquire) == identity;
        if is_cached && context.inner.clock.now().0 < permission.expires_at.load(Ordering::Relaxed) {
            return context.inner.check_serving(&view);
        }
        let access = context.access()?;
        self.check_permission_in(&access, permission)?;
        permission.checked_identity.store(identity, Ordering::Release);
        Ok(())
    }

    /// Checks `permission` against `access` and caches the result with the limits of that view.
    pub(crate) fn check_permission_in(&self, access: &Access, permission: &CachedPermission) -> Result<(), VfsError> {
        let context = &self.context;
        // If another handle is publishing the upload, check the original path rather than block on the lock.
        let location = self.file.current_location();
        let location = location.as_ref().unwrap_or(&self.file.open_result().location);

        check_mounted(access, &location.mounted, permission.operation, "file")?;
        // An allowance is checked when the data is published, so that an upload can outlast it.
        let is_allowed_write = permission.operation != Operation::Read && !context.allowances.is_empty();
        for path in location.paths() {
            let operation = if is_allowed_write {
                Operation::Write
            } else {
                context.required_permission(access, permission.operation, path)
            };
            authorize(access, operation, path)?;
            context.check_file_filters_in(access, path)?;
        }

        let service = &context.session.service;
        let max = access.max_upload_size(service).unwrap_or(u64::MAX);
        let direction = match permission.operation {
            Operation::Read => Direction::Download,
            _ => Direction::Upload,
        };
        let rate_limited = rates(access.view(), &context.session, direction)
            .iter()
            .any(Option::is_some);
        let expires_at = access.expires_at().map_or(i64::MAX, |at| at.0);
        let checked_revision = access.view().revision.wrapping_add(1);

        let _guard = permission.update_lock.lock();
        permission.max_upload_size.store(max, Ordering::Relaxed);
        permission.rate_limited.store(rate_limited, Ordering::Relaxed);
        permission.expires_at.store(expires_at, Ordering::Relaxed);
        permission.checked_revision.store(checked_revision, Ordering::Release);
        Ok(())
    }

    /// Waits until the rate limits admit `bytes`, then checks the permission again. Returns immediately if no limit
    /// applies.
    pub(crate) async fn throttle(&self, direction: Direction, bytes: u64) -> Result<Charge, VfsError> {
        let permission = match direction {
            Direction::Upload => self.write_permission.as_ref(),
            Direction::Download => self.read_permission.as_ref(),
        };
        let Some(permission) = permission else {
            return Ok(Charge::default());
        };
        if permission.is_unthrottled() {
            return Ok(Charge::default());
        }

        let _waiting = WaitGuard::new(&permission.waiting);
        let inner = &self.context.inner;
        let session = &self.context.session;
        let acquire = async {
            let queue_guard = permission.queue.lock().await;
            (
                queue_guard,
                inner.rate_limiter.acquire(&inner.view, session, direction, bytes).await,
            )
        };

        let admitted = async {
            tokio::select! {
                acquired = acquire => Ok(acquired),
                reason = session.closed() => Err(VfsError::Revoked(reason)),
            }
        };

        // Join the queue without a cooperative yield, during which a later call could overtake this one.
        let (_queue_guard, charge) = tokio::task::unconstrained(admitted).await?;
        self.check_permission(Some(permission))?;
        Ok(charge)
    }
}
