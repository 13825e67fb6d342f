//! Holds a file that has the content of one that its route has delivered.
//!
//! A route remembers a file in the commit that allows its publication. So a repeat is also held if the original is in
//! doubt, and whichever node fails.

use std::collections::BTreeMap;
use std::time::Duration;

use argosy_delivery::{Content, Fault, FaultKind};
use argosy_model::catalog::tables::delivered::{DeliveredChange, DeliveredFile, DeliveredKey};
use argosy_model::catalog::{AfterDelivery, Step};
use argosy_model::clock::UnixMillis;
use argosy_model::hold::HoldReason;
use argosy_util::crypto::short_hash;
use argosy_vfs::name_as_sent;
use parking_lot::Mutex;

use super::Attempt;
use crate::engine::TransferRun;
use crate::engine::config::Route;
use crate::steps::Digest;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// How long a repeat can wait in the source, for a schedule or an outage, and still be recognized.
const MAX_WAIT: Duration = DAY.saturating_mul(8);
/// How long a file that stays in its source is remembered, for a transfer that is created again.
const KEPT_TIME: Duration = DAY.saturating_mul(400);

/// What an attempt has found out about repeats.
pub(super) struct Repeats<'a> {
    run: &'a TransferRun,
    /// The content after its decryption, by the key of the destination.
    decrypted: Mutex<BTreeMap<String, Digest>>,
    /// What this attempt has in [`TransferRun::contents_in_flight`].
    in_flight: Mutex<Vec<DeliveredKey>>,
    /// The changes for the next commit.
    changes: Mutex<Vec<DeliveredChange>>,
}

impl<'a> Repeats<'a> {
    pub(super) fn new(run: &'a TransferRun) -> Self {
        Self {
            run,
            decrypted: Mutex::default(),
            in_flight: Mutex::default(),
            changes: Mutex::default(),
        }
    }

    pub(super) fn take_changes(&self) -> Vec<DeliveredChange> {
        std::mem::take(&mut self.changes.lock())
    }
}

impl Drop for Repeats<'_> {
    fn drop(&mut self) {
        for key in self.in_flight.get_mut() {
            self.run.contents_in_flight.lock().remove(key);
        }
    }
}

fn content_hash(digest: &Digest) -> u64 {
    short_hash(digest.sha256.as_bytes())
}

impl Attempt<'_> {
    /// Returns whether the record says that the file is a repeat, and that still matters.
    pub(super) fn is_held_as_repeat(&self) -> bool {
        let release = self.record.release();
        release.is_some_and(|release| release.reason == HoldReason::Repeat) && self.config.spec.holds_repeats()
    }

    /// Fails if the source repeats a file. One that is decrypted for `route` is [checked later](Self::check_decrypted).
    pub(super) async fn check_repeat(&self, route: &Route, content: Content<'_>) -> Result<(), Fault> {
        let size = self.file.version.size;
        if !self.may_be_repeat(route) || self.decrypts_for(route) {
            return Ok(());
        }

        // Most files have a new name or another size, and need not be read for this.
        let endpoint = self.source.endpoint();
        let has_known_size = endpoint.capabilities().exact_sizes;
        let namesake = self.recent(&self.name_key(route));
        if !self.config.spec.repeats.any_name && namesake.is_none_or(|earlier| has_known_size && earlier.size != size) {
            return Ok(());
        }

        let sha256 = self.pin_source(content).await?.clone();
        self.check_content(route, &Digest { sha256, size }, content).await
    }

    /// Fails if `plain`, which the steps for `route` have decrypted, repeats a file.
    pub(super) async fn check_decrypted(
        &self,
        route: &Route,
        plain: &Digest,
        content: Content<'_>,
    ) -> Result<(), Fault> {
        self.repeats.decrypted.lock().insert(route.key.clone(), plain.clone());
        if !self.may_be_repeat(route) {
            return Ok(());
        }
        self.check_content(route, plain, content).await
    }

    async fn check_content(&self, route: &Route, digest: &Digest, content: Content<'_>) -> Result<(), Fault> {
        let Some(original) = self.find_original(route, digest)? else {
            return Ok(());
        };

        let sha256 = self.pin_source(content).await?;
        let release = self.record.release();
        let granted = release.filter(|release| release.is_granted && release.reason == HoldReason::Repeat);
        if granted.is_some_and(|release| release.sha256 == *sha256) {
            return Ok(());
        }
        Err(self.await_release(sha256, HoldReason::Repeat, original.tracking_id.map(String::from)))
    }

    /// Returns the file that `route` has delivered with this content.
    ///
    /// # Errors
    /// Fails while the same content is on its way under another name.
    fn find_original(&self, route: &Route, digest: &Digest) -> Result<Option<DeliveredFile>, Fault> {
        if digest.size == 0 {
            return Ok(None);
        }

        // Another attempt leaves this set only after its commit, so one of the two shows its file.
        let mut all_in_flight = self.run.contents_in_flight.lock();
        let is_same = |earlier: &DeliveredFile| earlier.content == content_hash(digest);
        let namesake = self.recent(&self.name_key(route)).filter(is_same);
        let namesake = namesake.filter(|earlier| !self.is_brought_back(earlier));
        if namesake.is_some() || !self.config.spec.repeats.any_name {
            return Ok(namesake);
        }

        let key = self.content_key(route, digest);
        let original = self.recent(&key);
        let mut own = self.repeats.in_flight.lock();
        if original.is_none() && !own.contains(&key) {
            if !all_in_flight.insert(key) {
                self.note_own_outage();
                return Err(Fault::new(
                    FaultKind::Outage,
                    "a file with the same content is being delivered",
                ));
            }
            own.push(key);
        }
        Ok(original)
    }

    /// Has the next commit say that `route` has the file, or may have it.
    pub(super) fn remember_delivery(&self, route: &Route) {
        let name_key = self.name_key(route);
        let spec = &self.config.spec;
        if !self.is_file() || !spec.holds_repeats() || self.record.is_remembered_by(name_key.route) {
            return;
        }

        let size = self.file.version.size;
        let decrypted = self.repeats.decrypted.lock().get(&route.key).cloned();
        let Some(digest) = decrypted.or_else(|| self.source.sha256().map(|sha256| Digest { sha256, size })) else {
            return;
        };

        let is_kept = spec.after == AfterDelivery::Keep;
        let time = if is_kept { KEPT_TIME } else { spec.repeats.window.0 };
        let file = DeliveredFile {
            content: content_hash(&digest),
            size: digest.size,
            arrived: self.arrival(),
            kept_version: self.kept_version(),
            tracking_id: self.tracking.as_ref().map(|tracking| tracking.id.as_str().into()),
            expires: self.run.node.clock.now() + time + MAX_WAIT,
        };

        let key = if spec.repeats.any_name {
            self.content_key(route, &digest)
        } else {
            name_key
        };
        let file = Some(file);
        self.repeats.changes.lock().push(DeliveredChange { key, file });
        self.record.set_remembered_by(key.route);
    }

    /// Has the next commit say that no route has delivered a file of this name, because an operator wants it sent again.
    pub fn forget_deliveries(&self) {
        let view = (self.run.node.views)();
        let keys = self.routes().map(|route| self.name_key(route));
        let known = keys.filter(|key| view.operational.delivered.get(key).is_some());

        let changes = known.map(|key| DeliveredChange { key, file: None });
        self.repeats.changes.lock().extend(changes);
    }

    /// Returns whether this is the file `earlier` itself, which a person has restored or had resent into the source.
    fn is_brought_back(&self, earlier: &DeliveredFile) -> bool {
        let own_id = self.tracking.as_ref().map(|tracking| tracking.id.as_str());
        let has_left = earlier.kept_version.is_none();
        has_left && self.record.is_announced() && own_id.is_some() && own_id == earlier.tracking_id.as_deref()
    }

    fn may_be_repeat(&self, route: &Route) -> bool {
        self.is_file() && self.config.spec.holds_repeats() && !self.record.is_remembered_by(self.route_hash(route))
    }

    fn decrypts_for(&self, route: &Route) -> bool {
        let mut steps = self.config.spec.steps.iter().chain(&route.spec.steps);
        steps.any(|step| matches!(step, Step::PgpDecrypt(_)))
    }

    /// Returns the file that is remembered under `key`, if this one has come soon enough after it to be its repeat.
    fn recent(&self, key: &DeliveredKey) -> Option<DeliveredFile> {
        let view = (self.run.node.views)();
        let earlier = view.operational.delivered.get(key)?;

        let is_soon = self.arrival() < earlier.arrived + self.config.spec.repeats.window.0;
        let is_untouched = earlier.kept_version.is_some() && earlier.kept_version == self.kept_version();
        (is_soon || is_untouched).then(|| earlier.clone())
    }

    /// Returns when the file has come to the route. The times of another program's file do not say that.
    fn arrival(&self) -> UnixMillis {
        if self.record.is_announced() {
            self.record.arrived()
        } else {
            self.run.node.clock.now()
        }
    }

    /// Returns the time that shows a later transfer that nobody has put the file into the source again.
    fn kept_version(&self) -> Option<UnixMillis> {
        let modified = self.file.version.modified;
        (self.config.spec.after == AfterDelivery::Keep && modified.0 != 0).then_some(modified)
    }

    fn route_hash(&self, route: &Route) -> u64 {
        let view = (self.run.node.views)();
        let spec = self.config.dated.as_ref().unwrap_or(&self.config.spec);

        let tenant = spec.tenant.as_deref().and_then(|name| view.tenants.get(name));
        let tenant = tenant.map(|tenant| tenant.id).unwrap_or_default();
        let start = format!("{tenant} {} {}", route.key, self.config.source_storage());
        short_hash(&[start.as_bytes(), spec.source.path.as_bytes()].concat())
    }

    fn name_key(&self, route: &Route) -> DeliveredKey {
        let path = name_as_sent(&self.file.path);
        DeliveredKey {
            route: self.route_hash(route),
            file: short_hash(path.as_bytes()),
        }
    }

    fn content_key(&self, route: &Route, digest: &Digest) -> DeliveredKey {
        DeliveredKey {
            route: self.route_hash(route),
            file: content_hash(digest),
        }
    }
}
