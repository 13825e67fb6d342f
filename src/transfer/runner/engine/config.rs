//! One configuration of a transfer. An attempt at a file uses the one that it started with.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_delivery::{Fault, FaultKind};
use argosy_model::catalog::{
    Budget, Kind, NameTemplate, OverwriteRule, Pattern, StoragePath, Transfer, TransferDestination, TransferPause, View,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::crypto::short_hash;
use argosy_util::error::Message;
use argosy_vfs::Endpoint;
use tokio::sync::Semaphore;

use super::TransferRun;
use super::ledger::CopyAddress;
use crate::endpoint::encode_version;
use crate::endpoint::{Disposal, MAX_NAME_ATTEMPTS, numbered};
use crate::schedule::{ScheduleContext, StateError};
use crate::select::{NameContext, NameError, Namer, Selector, SelectorContext, SourceFile, resolve_name};
use crate::tenants::TransferTenant;
use crate::wakeups::Topic;
use argosy_events::tracking::Tracking;
use argosy_model::catalog::archive::{ArchiveEntry, ArchiveReason, day_of};

/// A destination with its templates compiled.
#[derive(Clone)]
pub(super) struct Route {
    /// Identifies the destination by where its files end up, so that its other settings and its position can be edited.
    pub key: String,
    /// Identifies its folder, which has one sequence whatever the template.
    pub sequence_key: String,
    /// The storage, or what stands for an AS2 partner.
    pub storage: Name,
    pub spec: TransferDestination,
    /// The settings with which its markers are written.
    pub marker_spec: TransferDestination,
    pub name: Option<NameTemplate>,
    pub marker: Option<NameTemplate>,
}

impl Route {
    pub(super) fn label(&self) -> String {
        self.spec.label()
    }

    /// Returns the route into `folder`, which keeps the key and the label of this one.
    pub(super) fn with_folder(&self, folder: &StoragePath) -> Self {
        let mut route = self.clone();
        route.storage = folder.storage.clone();
        route.spec.storage = Some(folder.storage.clone().into());
        route.spec.path = folder.path.clone();
        route
    }

    pub(super) fn has_file_markers(&self) -> bool {
        self.marker.as_ref().is_some_and(NameTemplate::uses_name)
    }

    pub(super) fn has_batch_marker(&self) -> bool {
        self.marker.is_some() && !self.has_file_markers()
    }
}

pub(super) struct Config {
    /// The transfer with the dates of the time at which this was loaded. `paused` is set for any pause at that time.
    pub spec: Transfer,
    /// The transfer as it is configured, if that differs.
    pub dated: Option<Transfer>,
    /// The end of the pause because of which `spec` is paused.
    pub pause_end: Option<UnixMillis>,
    /// The result of [`revisions`].
    pub revisions: Vec<u64>,
    /// The destinations, in the order of delivery.
    pub routes: Vec<Route>,
    pub endpoints: BTreeMap<Name, Endpoint>,
    /// When the source's storage, if it is one of ours, was last found to have another location.
    pub relocated_at: Option<UnixMillis>,
    /// The character set of the names on the source's server, unless that is UTF-8.
    pub source_charset: Option<&'static encoding_rs::Encoding>,
    /// The storage for the only copy of a file that a remote source gives out once.
    copy_storage: Option<Name>,
    /// The folder that holds the default archive.
    archive_base: Option<StoragePath>,
    pub selector: Selector,
    pub schedule: ScheduleContext,
    /// Limits the files whose content is moving. It is closed when the transfer is edited.
    pub slots: Arc<Semaphore>,
    pub tenant: Option<Arc<TransferTenant>>,
    /// The transfer's part of its tenant's budget for records.
    pub max_record_bytes: Option<usize>,
    regex: Option<Pattern>,
}

/// Returns the revisions of the objects that the configuration of the transfer `name` is made from, and a hash of
/// what else it uses. [`topics`] must cover all that it reads.
pub(super) fn revisions(view: &View, name: &Name) -> Vec<u64> {
    let Some(transfer) = view.transfers.get(name) else {
        return Vec::new();
    };

    let mut revisions = vec![transfer.revision];
    revisions.extend(
        transfer
            .spec
            .storages()
            .filter_map(|name| Some(view.storages.get(name)?.revision)),
    );
    revisions
        .extend((transfer.spec.holidays.iter()).filter_map(|name| Some(view.calendars.get(name.name())?.revision)));
    // A new configuration ends every back-off, so the settings and the tenants count only with what the transfer uses.
    let spec = transfer.spec.with_time_zone(view);

    let is_pull = view
        .storages
        .get(spec.source.storage.name())
        .is_some_and(|source| source.spec.is_remote());
    let archive = if spec.uses_default_archive() || is_pull {
        spec.default_archive_base(view).map(|base| base.to_string())
    } else {
        None
    };
    let budget = spec
        .tenant
        .as_deref()
        .map(|tenant| view.budget(tenant, Budget::RecordBytes));
    let used = serde_json::json!([spec.time_zone(), view.settings().temporary_names, archive, budget]);
    revisions.push(short_hash(used.to_string().as_bytes()));

    revisions.push(u64::from(view.partner_pausing(&spec).is_some()));
    for destination in &spec.destinations {
        revisions.push(u64::from(view.disabled_partner_at(destination).is_some()));
    }

    // Pauses that have ended count too, so that the result does not depend on the time.
    let start = UnixMillis(i64::MIN);
    let of_destinations = spec.destinations.iter().map(|to| view.destination_pause(to, start));
    let pauses = of_destinations.chain([view.pause_of(transfer, start)]);
    revisions.extend(pauses.map(|pause| pause.as_ref().map_or(0, pause_revision)));

    revisions
}

/// Returns the topics without which the result of [`revisions`] does not change.
pub(super) fn topics(view: &View, name: &Name) -> Vec<Topic> {
    let mut topics = vec![Topic::object(Kind::Transfer, name), Topic::Settings];
    let Some(transfer) = view.transfers.get(name) else {
        return topics;
    };

    let spec = &transfer.spec;
    topics.extend(spec.storages().map(|name| Topic::object(Kind::Storage, name)));
    topics.extend(spec.holidays.as_deref().map(|name| Topic::object(Kind::Calendar, name)));
    topics.extend(spec.tenant.as_deref().map(|name| Topic::object(Kind::Tenant, name)));

    let mut partners = Vec::from_iter(spec.partner.as_deref());
    partners.extend(spec.destinations.iter().filter_map(|to| to.as2_partner.as_deref()));
    for used in view.objects(Kind::Transfer).folders(name.as_str()) {
        let of_storage = view.partner_of(Kind::Storage, used.folder.storage.as_str());
        let owners = of_storage.into_iter().chain(view.partner_at(&used.folder));
        partners.extend(owners.map(|partner| &partner.name));
    }
    topics.extend(partners.into_iter().map(|name| Topic::object(Kind::Partner, name)));

    topics
}

fn pause_revision(pause: &TransferPause) -> u64 {
    pause.until.map_or(u64::MAX, |end| end.0.cast_unsigned())
}

/// Divides a tenant's budget for records among its transfers.
fn max_record_bytes(view: &View, spec: &Transfer) -> Option<usize> {
    let budget = view.budget(spec.tenant.as_deref()?, Budget::RecordBytes);
    let own = view.transfers.values().filter(|other| other.spec.tenant == spec.tenant);
    Some(budget / own.count().max(1))
}

fn name_fault(error: NameError) -> Fault {
    Fault::new(FaultKind::Permanent, error)
}

impl Config {
    /// Returns whether the name at any destination has `{sender}`.
    pub(super) fn uses_sender(&self) -> bool {
        self.routes
            .iter()
            .flat_map(|route| &route.name)
            .any(NameTemplate::uses_sender)
    }

    /// Builds the current configuration. Returns `None` if the transfer has been deleted.
    pub(super) async fn load(run: &TransferRun) -> Result<Option<Self>, StateError> {
        let view = (run.node.views)();
        let clock = run.node.clock.clone();
        let Some(transfer) = view.transfers.get(&run.name) else {
            return Ok(None);
        };
        let mut configured = transfer.spec.with_time_zone(&view);
        let pause = view.pause_of(transfer, clock.now());
        configured.paused = pause.is_some() || view.partner_pausing(&transfer.spec).is_some();
        let spec = configured.at(clock.now())?;
        let endpoints = spec
            .storages()
            .filter_map(|name| Some((name.clone(), run.endpoint(&view, name)?)));
        let endpoints: BTreeMap<_, _> = endpoints.collect();
        let source = endpoints
            .get(spec.source.storage.name())
            .ok_or("the source storage does not exist")?;
        let relocated_at = run.note_location(source).await?;
        let context = SelectorContext {
            clock: clock.clone(),
            views: run.node.views.clone(),
            arrivals: run.arrivals.clone(),
            used_markers: run.used_markers.clone(),
            has_dated_folder: spec.source.path != configured.source.path,
        };
        let selector = Selector::new(&spec, &view, source.caller().clone(), context)?;
        // Allow fewer parallel copies than connections. A copy holds a connection throughout, and one must remain for
        // listing, renaming and deleting.
        let connections = endpoints
            .values()
            .filter_map(|endpoint| endpoint.capabilities().max_connections);
        let slots = connections.fold(spec.parallel, |slots, max| slots.min(max.saturating_sub(1)));
        let is_own = |name: &&Name| {
            (view.storages.get(*name)).is_some_and(|storage| {
                !storage.spec.is_remote() && !storage.spec.read_only && storage.spec.partner.is_none()
            })
        };

        let encryption = spec
            .storages()
            .find_map(|name| run.endpoint(&view, name)?.caller().encryption());
        // If one of the transfer's storages is encrypted, choose an encrypted storage for the only copy of a file too.
        let copy_storage = spec
            .storages()
            .chain(view.storages.keys())
            .filter(is_own)
            .find(|name| encryption.is_none() || view.is_encrypted(name))
            .cloned();
        run.endpoints.set_encryption(encryption);
        let tenant = spec.tenant.as_deref().map(|name| {
            Arc::new(TransferTenant {
                name: name.clone(),
                limits: run.node.pipeline.tenants.clone(),
                views: run.node.views.clone(),
                undelivered_dir: run.node.undelivered_dir.clone(),
                copy_storage: copy_storage.as_ref().and_then(|storage| run.endpoint(&view, storage)),
            })
        });
        run.endpoints.set_tenant(tenant.clone());
        let schedule = ScheduleContext {
            state: run.ledger.clone(),
            record: run.node.record.clone(),
            clock,
            wakeups: run.node.wakeups.clone(),
            holidays: view.holidays(spec.holidays.as_ref()),
        };
        let regex = spec.source.pattern()?;
        Ok(Some(Self {
            dated: (spec != configured).then(|| configured.clone()),
            pause_end: pause.and_then(|pause| pause.until),
            revisions: revisions(&view, &run.name),
            routes: routes(&configured, &spec, regex.as_ref())?,
            endpoints,
            relocated_at,
            copy_storage,
            archive_base: spec.default_archive_base(&view),
            source_charset: view
                .storages
                .get(spec.source.storage.name())
                .and_then(|storage| storage.spec.name_charset()),
            schedule,
            selector,
            slots: Arc::new(Semaphore::new(slots.max(1) as usize)),
            tenant,
            max_record_bytes: max_record_bytes(&view, &spec),
            regex,
            spec,
        }))
    }

    /// Returns whether the dates that select files have changed since this was loaded.
    pub(super) fn is_outdated(&self, now: UnixMillis) -> bool {
        (self.dated.as_ref()).is_some_and(|dated| dated.at(now).is_ok_and(|spec| spec != self.spec))
    }

    pub(super) fn has_group(&self) -> bool {
        self.routes.iter().any(|route| route.spec.partner_group.is_some())
    }

    pub(super) fn source_storage(&self) -> &Name {
        self.spec.source.storage.name()
    }

    pub(super) fn source_endpoint(&self) -> Result<&Endpoint, StateError> {
        Ok((self.endpoints.get(self.source_storage())).ok_or("the source storage does not exist")?)
    }

    /// Returns a new address for the copy of a file on `endpoint`, if that needs one.
    pub(super) fn new_copy_address(
        &self,
        run: &TransferRun,
        endpoint: &Endpoint,
    ) -> Result<Option<CopyAddress>, Fault> {
        if !endpoint.is_remote() {
            return Ok(None);
        }
        Ok(Some(CopyAddress {
            id: run.endpoints.new_id()?,
            storage: self.copy_storage.clone(),
        }))
    }

    pub(super) fn regex(&self) -> Option<&Pattern> {
        self.regex.as_ref()
    }

    pub(super) fn namer(&self) -> Namer<'_> {
        let transfer = &self.spec;
        let regex = self.regex.as_ref();
        Namer {
            transfer,
            regex,
            allows_unsafe_names: false,
        }
    }

    /// Returns the path at `destination` of the output of `file` with the name `output`.
    pub(super) fn target(
        &self,
        destination: &TransferDestination,
        file: &SourceFile,
        output: &[u8],
        context: NameContext<'_>,
    ) -> Result<VirtualPath, Fault> {
        let mut namer = self.namer();
        let endpoint = self.endpoints.get(&destination.storage_name());
        namer.allows_unsafe_names = endpoint.is_some_and(|endpoint| endpoint.storage().spec.allow_unsafe_names);
        namer.target(destination, file, output, context).map_err(name_fault)
    }

    /// Returns the path in `folder` that `template` gives to the file `name`.
    pub(super) fn name_in(
        &self,
        folder: &VirtualPath,
        template: &str,
        file: &SourceFile,
        name: &[u8],
        now: UnixMillis,
    ) -> Result<VirtualPath, Fault> {
        let name = self.namer().render(template, file, name, NameContext::at(now));
        name.and_then(|name| resolve_name(folder, &name)).map_err(name_fault)
    }

    /// Returns how `file` is moved to `folder`, which is the archive or the error folder.
    pub(super) fn move_to(
        &self,
        folder: &TransferDestination,
        file: &SourceFile,
        now: UnixMillis,
    ) -> Result<Disposal, Fault> {
        let endpoint = self.endpoints.get(&folder.storage_name());
        let endpoint = endpoint.ok_or_else(|| Fault::new(FaultKind::Failed, "the storage does not exist"))?;
        let target = self.target(folder, file, file.name(), NameContext::at(now))?;
        Ok(Disposal::Archive(endpoint.clone(), target))
    }

    /// Returns how `file` is moved to the archive of the transfer `name`.
    pub(super) fn archive(
        &self,
        view: &View,
        file: &SourceFile,
        tracking: Option<&Tracking>,
        now: UnixMillis,
    ) -> Result<Disposal, Fault> {
        if let Some(folder) = self.spec.archive_destination() {
            return self.move_to(&folder, file, now);
        }
        let missing = || {
            let message = Message::hinted("the default archive has no storage", "name a folder in `archive`");
            Fault::new(FaultKind::Failed, message)
        };

        let place = self.archive_place(view, file, tracking, ArchiveReason::Delivered, now)?;
        let (endpoint, path) = place.ok_or_else(missing)?;
        if !endpoint.storage().spec.archive && endpoint.storage().name == *self.source_storage() {
            return Ok(Disposal::Delete);
        }
        Ok(Disposal::Archive(endpoint, path))
    }

    /// Returns where the archive keeps `file` for `reason`, if the transfer has a storage for that. Each attempt on one
    /// day gets the same path.
    pub(super) fn archive_place(
        &self,
        view: &View,
        file: &SourceFile,
        tracking: Option<&Tracking>,
        reason: ArchiveReason,
        now: UnixMillis,
    ) -> Result<Option<(Endpoint, VirtualPath)>, Fault> {
        let Some(base) = self.archive_base.clone() else {
            return Ok(None);
        };
        let Some(endpoint) = self.endpoints.get(&base.storage).cloned() else {
            return Ok(None);
        };

        let original = StoragePath::new(self.source_storage(), &file.path);
        let partner = view.partner_at(&original);
        let partner = partner.or_else(|| Some(&**view.partners.get(self.spec.partner.as_ref()?.name())?));

        let entry = ArchiveEntry {
            base,
            day: day_of(now),
            owner: partner
                .map(|partner| partner.id)
                .or_else(|| view.archive_owner(&original)),
            original,
            tracking_id: tracking.map(|tracking| tracking.id.clone()),
            serial: short_hash(encode_version(file.version).as_bytes()) as u32,
            reason,
            account: None,
        };
        let location = entry.location().map_err(|error| name_fault(error.into()))?;
        Ok(Some((endpoint, location.path)))
    }

    /// Returns how `file` is renamed. The name is numbered before `template` applies, so that it stays recognizable.
    pub(super) fn rename(&self, template: &str, file: &SourceFile, now: UnixMillis) -> Result<Disposal, Fault> {
        let folder = file.path.parent().unwrap_or_default();
        let target = |attempt| {
            let path = numbered(&file.path, attempt)?;
            self.name_in(&folder, template, file, path.file_name().unwrap_or_default(), now)
        };
        let mut targets = vec![target(0)?];
        targets.extend((1..MAX_NAME_ATTEMPTS).filter_map(|attempt| target(attempt).ok()));
        Ok(Disposal::Rename(targets))
    }
}

/// Compiles the destinations of `spec`. Their keys come from `configured`, which has the same dates every day.
fn routes(configured: &Transfer, spec: &Transfer, regex: Option<&Pattern>) -> Result<Vec<Route>, StateError> {
    let key_of = |parts: &[&[u8]]| format!("{:x}", short_hash(&parts.join(&0)));

    let mut routes = Vec::new();
    for (destination, spec) in configured.destinations.iter().zip(&spec.destinations) {
        let name = destination.name.as_deref().unwrap_or_default();
        let place = if destination.has_fixed_place() {
            destination.storage_name().to_string()
        } else {
            destination.label()
        };
        let mut parts = vec![place.as_bytes(), destination.path.as_bytes(), name.as_bytes()];

        if configured
            .destinations
            .iter()
            .filter(|other| other.has_same_names(destination))
            .count()
            > 1
        {
            for patterns in [&destination.include, &destination.exclude] {
                parts.extend(
                    patterns
                        .iter()
                        .map(|pattern| pattern.source().as_bytes())
                        .chain([&b"/"[..]]),
                );
            }
        }

        routes.push(Route {
            key: key_of(&parts),
            sequence_key: key_of(&parts[..2]),
            storage: spec.storage_name(),
            spec: spec.clone(),
            marker_spec: TransferDestination {
                overwrite: OverwriteRule::Replace,
                ..spec.clone()
            },
            name: spec
                .name
                .as_deref()
                .map(|name| NameTemplate::parse(name, regex))
                .transpose()?,
            marker: spec.marker_template(),
        });
    }

    Ok(routes)
}
