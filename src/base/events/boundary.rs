//! Keeps what is outside a tenant out of the tenant's events.
//!
//! This happens before an event is written, so it holds for searches, filters, event handlers and reports alike. The
//! tracking ID still leads an administrator of the cluster to the other events of a file.

use std::borrow::Cow;
use std::time::Duration;

use argosy_model::catalog::{Kind, ObjectKey, StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

use crate::tracking::{PendingTransfer, Tracking};
use crate::{Attribution, Event, FileOrigin};

/// How long a request to a storage or a mail server can outlast the object for which it was made.
const MAX_EVENT_DELAY: Duration = Duration::from_secs(300);

impl Tracking {
    /// Forgets the sender unless it is an account of `tenant`, or an administrator who is not limited to other tenants.
    pub fn limit_to(&mut self, tenant: &Name, view: &View) {
        if let Some(name) = self.administrator() {
            let administrator = view.administrators.get(name);
            if administrator.is_none_or(|administrator| administrator.spec.rights().covers(Some(tenant))) {
                return;
            }
        }

        let accounts = view.objects(Kind::Account);
        let is_own = |name: &str| accounts.id(name) == self.sender_id && accounts.tenant(name).as_ref() == Some(tenant);
        if !self.sender.as_deref().is_some_and(is_own) {
            self.sender = None;
            self.sender_id = None;
        }
    }
}

struct Boundary<'a> {
    view: &'a View,
    tenant: &'a Name,
}

impl Boundary<'_> {
    fn has(&self, kind: Kind, name: &Name) -> bool {
        self.view.objects(kind).tenant(name.as_str()).as_ref() == Some(self.tenant)
    }

    fn is_in_other_tenant(&self, location: &StoragePath) -> bool {
        let tenant = self.view.tenants.get(self.tenant);
        let is_own =
            self.has(Kind::Storage, &location.storage) || tenant.is_some_and(|own| own.spec.contains(location));
        !is_own && self.view.is_in_tenant(location)
    }

    /// Returns whether `event` is about work that its object began before it was moved into the tenant.
    fn is_crossed_by(&self, event: &Event) -> bool {
        let locations = match event {
            Event::As2Received { account, .. } => return !self.has(Kind::Account, account),
            Event::FileOperation(operation) => [operation.location(), operation.target_location()],
            Event::TransferStep {
                storage,
                storage_path: Some(path),
                ..
            } => [Some(StoragePath::new(storage, path)), None],
            _ => match event.transferred_file() {
                Some(file) => [Some(file.location()), file.target_location()],
                None => return false,
            },
        };
        locations
            .iter()
            .flatten()
            .any(|location| self.is_in_other_tenant(location))
    }

    /// Returns whether `event`, whose source knows only a name, may be about a deleted object of that name.
    fn may_be_of_predecessor(&self, event: &Event, now: UnixMillis) -> bool {
        let key = match event {
            // Links end with their account.
            Event::ShareDenied { share, account, .. }
            | Event::ShareMailed { share, account, .. }
            | Event::ShareConfirmed { share, account, .. }
                if !self.view.operational.shares.all().contains_key(share) =>
            {
                ObjectKey::new(Kind::Account, account)
            }
            Event::AccountThrottled { account, .. } => ObjectKey::new(Kind::Account, account),
            Event::StorageUnhealthy { storage, .. }
            | Event::StorageBanner { storage, .. }
            | Event::FileUndecryptable { storage, .. } => ObjectKey::new(Kind::Storage, storage),
            _ => return false,
        };
        let may_be_new = self
            .view
            .object(&key)
            .is_some_and(|object| now < object.changed_at + MAX_EVENT_DELAY);
        may_be_new && self.view.deleted.contains(&key)
    }

    fn limit_pending(&self, pending: &mut Vec<PendingTransfer>) {
        pending.retain(|next| self.has(Kind::Transfer, &next.transfer));
    }

    fn limit_origin(&self, origin: &mut FileOrigin, attribution: &mut Attribution) {
        let Some(mut tracking) = origin.tracking.take() else {
            return;
        };
        tracking.limit_to(self.tenant, self.view);
        attribution.account_id = tracking.sender_id;
        *origin = FileOrigin::new(Some(&tracking), self.view);
    }
}

/// Returns `event` as the tenant in `attribution` may read it, or removes the tenant if it may read none of it.
pub(crate) fn confine<'a>(
    event: &'a Event,
    attribution: &mut Attribution,
    view: &View,
    now: UnixMillis,
) -> Cow<'a, Event> {
    let Some(tenant) = attribution.tenant.clone() else {
        return Cow::Borrowed(event);
    };

    let boundary = Boundary { view, tenant: &tenant };
    if boundary.is_crossed_by(event) || boundary.may_be_of_predecessor(event, now) {
        attribution.tenant = None;
        attribution.tenant_id = None;
        attribution.retain_partners(&|_| false);
        return Cow::Borrowed(event);
    }

    // A change has a tenant only if all its objects are in it, and its partner may be deleted by now.
    if !matches!(event, Event::CatalogChanged { .. }) {
        attribution.retain_partners(&|partner| boundary.has(Kind::Partner, partner));
    }

    let mut event = event.clone();
    match &mut event {
        Event::FileOperation(operation) => {
            boundary.limit_pending(&mut operation.details.pending);
            if let Some(tracking) = &mut operation.details.tracking {
                tracking.limit_to(&tenant, view);
            }
        }
        Event::AdminFileRenamed { file, .. }
        | Event::AdminFileMoved { file, .. }
        | Event::AdminFileDeleted { file, .. }
        | Event::AdminFileRestored { file, .. }
        | Event::AdminFileErased { file, .. }
        | Event::AdminFileDownloaded { file, .. }
        | Event::AdminFileUploaded { file, .. } => {
            boundary.limit_pending(&mut file.pending);
            if let Some(tracking) = &mut file.tracking {
                tracking.limit_to(&tenant, view);
                attribution.account_id = tracking.sender_id;
            }
        }
        Event::TransferStep { origin, .. } => boundary.limit_origin(origin, attribution),
        Event::FileFound { file }
        | Event::TransferDelivered { file }
        | Event::TransferCompleted { file, .. }
        | Event::TransferSkipped { file, .. }
        | Event::TransferRetrying { file, .. }
        | Event::TransferFailed { file, .. }
        | Event::TransferInDoubt { file, .. }
        | Event::TransferHeld { file, .. }
        | Event::TransferReleased { file, .. }
        | Event::TransferResending { file, .. } => {
            boundary.limit_pending(&mut file.pending);
            boundary.limit_origin(&mut file.origin, attribution);
        }
        _ => {}
    }

    Cow::Owned(event)
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::{Object, ObjectId};
    use argosy_model::path::VirtualPath;
    use serde_json::json;

    use super::*;
    use crate::TransferredFile;

    #[test]
    fn freed_name_and_moved_transfer_reveal_nothing() {
        let name = |text: &str| Name::parse(text).unwrap();
        let at = |path: &str| json!({"storage": "files", "path": path});
        let id =
            |kind, text: &str, revision| ObjectId::new(&ObjectKey::new(kind, &name(text)), revision, UnixMillis(0));
        let transfer =
            json!({"tenant": "a", "source": at("/a/in"), "destinations": [at("/a/out")], "after": "archive"});
        let mut view = View::default();
        for (kind, text, spec) in [
            (Kind::Tenant, "a", json!({"folders": [at("/a")]})),
            (Kind::Tenant, "b", json!({"folders": [at("/b")]})),
            (Kind::Account, "own", json!({"tenant": "a"})),
            (Kind::Account, "other", json!({"tenant": "b"})),
            (Kind::Transfer, "t", transfer),
        ] {
            let object = Object {
                id: id(kind, text, 2),
                name: name(text),
                spec: kind.deserialize_spec(&spec).unwrap(),
                revision: 2,
                changed_by: String::new(),
                changed_at: UnixMillis(0),
            };
            view.restore(&ObjectKey::new(kind, &object.name), Some(&object))
                .unwrap();
        }
        for (sender, revision, path, has_tenant, has_sender) in [
            ("own", 2, "/a/in/f", true, true),
            ("own", 1, "/a/in/f", true, false),
            ("other", 2, "/a/in/f", true, false),
            ("other", 2, "/b/f", false, true),
        ] {
            let sender_id = id(Kind::Account, sender, revision);
            let tracking = Tracking::generate(UnixMillis(0), sender.to_owned(), Some(sender_id));
            let location = StoragePath::new(&name("files"), &VirtualPath::parse(path.as_bytes()).unwrap());
            let mut file = TransferredFile::new(name("t"), location, 1);
            *file.origin = FileOrigin::new(tracking.as_ref(), &view);
            let event = Event::FileFound { file };
            let mut attribution = Attribution::new(&event, &view);
            let event = confine(&event, &mut attribution, &view, UnixMillis(0));
            let text = serde_json::to_string(&event).unwrap();
            assert_eq!(attribution.tenant_id.is_some(), has_tenant, "{text}");
            assert_eq!(attribution.account_id.is_some(), has_sender, "{text}");
            assert_eq!(text.contains(sender), has_sender, "{text}");
        }
    }
}
