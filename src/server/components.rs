//! Constructs the components of a node and connects them to each other.

use std::path::PathBuf;
use std::sync::Arc;

use argosy_as2::As2;
use argosy_audit::AuditIndex;
use argosy_audit::replication::Replication;
use argosy_audit::tracking::FileTracker;
use argosy_auth::provider::{ProviderFactory, ProviderMonitor, Providers};
use argosy_auth::{Authenticator, AuthenticatorDeps};
use argosy_automation::LocalPolicy;
use argosy_model::health::NodeFailure;

use argosy_automation::actions::{FileContent, FilePreparer, unsealer};
use argosy_automation::engine::{Engine, EngineDeps};
use argosy_automation::scan::Scanners;
use argosy_automation::script::ScriptPolicy;
use argosy_backup::BackupTimes;
use argosy_encryption::Keyring;
use argosy_events::{Journal, JournalStore};
use argosy_gateway::Links;
use argosy_node::NodeHandle;
use argosy_node::clock_skew::Clocks;
use argosy_node::logins::Logins;
use argosy_node::supervisor::{RestartPolicy, Supervisor};
use argosy_protocol_core::lock_service::LockService;
use argosy_reports::Reminders;
use argosy_session::Registry;
use argosy_storage::object::{Coordinator, MemoryBudget};
use argosy_transfer::job::{ArrivalForwarder, TransferDeps, TransferJob, Transfers};
use argosy_transfer::wakeups::Wakeups;
use argosy_vfs::storages::probe::StorageProbes;
use argosy_vfs::{Vfs, VfsError, VfsHooks};
use futures_util::{StreamExt, TryStreamExt};
use tokio::sync::watch;

use crate::cluster::data_dirs;
use crate::config::NodeConfig;
use crate::drain::NodeDrain;
use crate::reconcile::EnforcementStatus;
use crate::scanning::NodeScanner;
use crate::{StartError, mail, object_stores};

/// The parts of a node that exist before its cluster starts.
pub struct LocalState {
    pub clocks: Clocks,
    pub journals: JournalStore,
    pub drain: Arc<NodeDrain>,
    pub enforced: watch::Receiver<EnforcementStatus>,
}

/// The components of a running node. Clones share them.
#[derive(Clone)]
pub struct Components {
    /// Why the file that this node applies by itself could not be applied.
    pub apply_failure: watch::Sender<Option<String>>,
    pub node: NodeHandle,
    pub service_address: std::net::IpAddr,
    pub clocks: Clocks,
    pub drain: Arc<NodeDrain>,
    pub enforced: watch::Receiver<EnforcementStatus>,
    pub supervisor: Supervisor,
    pub data_dirs: Vec<PathBuf>,
    pub replica_problems: watch::Sender<Vec<NodeFailure>>,
    pub resources: watch::Sender<argosy_model::health::NodeResources>,
    pub replication: Arc<Replication>,
    pub index: Arc<AuditIndex>,
    pub tracker: Arc<FileTracker>,
    pub reminders: Reminders,
    pub console_url: String,
    pub registry: Arc<Registry>,
    pub authenticator: Authenticator,
    pub provider_monitor: Arc<ProviderMonitor>,
    pub locks: Arc<LockService>,
    pub gateways: Arc<Links>,
    pub logins: Logins,
    pub as2: Arc<As2>,
    pub vfs: Vfs,
    pub keyring: Arc<Keyring>,
    /// Where transfers keep the only copies of files.
    pub undelivered_dir: PathBuf,
    pub probes: StorageProbes,
    pub gate: crate::admission::Gate,
    pub object_store_memory: MemoryBudget,
    pub coordinator: Arc<Coordinator>,
    pub scanners: Arc<Scanners>,
    pub handlers: Arc<Engine>,
    pub transfers: Transfers,
    pub transfer_job: TransferJob,
    pub arrivals: Arc<ArrivalForwarder>,
    pub wakeups: Arc<Wakeups>,
    pub backup_times: BackupTimes,
}

impl Components {
    /// Constructs the components. None of their workers runs yet.
    pub fn new(config: &NodeConfig, node: NodeHandle, local: LocalState) -> Result<Self, StartError> {
        let metrics = &node.metrics;
        let data_dirs = data_dirs::of_this_node(config);
        let replication = Replication::new(&node, local.journals.clone(), config.audit_dir());
        let index = AuditIndex::new(
            &config.audit_dir(),
            local.journals.clone(),
            replication.completeness(),
            metrics,
        );
        let tracker = FileTracker::new(node.clone(), index.clone());
        let keyring = Keyring::new(node.clone(), object_stores::unsealer(&node));

        let scanners = Scanners::new(script_policy(config), metrics);
        let object_store_memory = MemoryBudget::new(node.view().settings().object_store_memory.0);
        let arrivals = Arc::<ArrivalForwarder>::default();
        let cluster = node.cluster.clone();
        let coordinator = argosy_vfs::storages::coordination::coordinator(&node);
        let gateways = Links::new(node.clone());
        let logins = Logins::new(node.clone());
        let hooks = VfsHooks {
            keys: Some(keyring.clone()),
            leader_contact_age: Some(Arc::new(move || cluster.leader_contact_age())),
            scanner: Some(Arc::new(NodeScanner {
                scanners: scanners.clone(),
                unsealer: unsealer(node.clone()),
            })),
            arrival_hook: Some(arrivals.hook(node.clone())),
            node: Some(node.clone()),
            tracker: Some(tracker.clone()),
            pending_transfers: Some(argosy_transfer::select::pending_transfers),
            ..object_stores::hooks(
                &node,
                &object_store_memory,
                coordinator.clone(),
                gateways.clone(),
                logins.clone(),
            )
        };
        let id = node.id().0;
        let vfs = Vfs::new(node.views(), node.clock.clone(), node.journal.clone(), id, hooks);
        data_dirs::mark(&data_dirs)?;
        vfs.set_data_dirs(id, data_dirs.clone());
        let roots_file = config.data_dir.join("storage-roots.json");
        vfs.verify_roots(roots_file.clone())
            .map_err(|source| StartError::StorageRoots {
                path: roots_file,
                source,
            })?;

        let handlers = engine(
            config,
            &node.journal,
            &local.journals,
            &local.clocks,
            tracker.clone(),
            file_preparer(vfs.clone()),
        );

        let wakeups = Wakeups::new(node.views(), node.clock.clone());
        let subscribers = wakeups.clone();
        tracker.on_movement(move |location| subscribers.note_movement(location));

        let transfers = Transfers::default();
        let links = gateways.clone();
        let as2 = As2::new(
            node.clone(),
            logins.clone(),
            &config.data_dir,
            Box::new(move |name| links.gateway(name)),
        );
        let deps = TransferDeps {
            as2: as2.clone(),
            node: &node,
            data_dir: &config.data_dir,
            vfs: vfs.clone(),
            scanners: scanners.clone(),
            scripts: script_policy(config),
            tracker: tracker.clone(),
            wakeups: wakeups.clone(),
        };
        let transfer_job = TransferJob::new(transfers.clone(), deps).map_err(StartError::TransferSpool)?;

        let journal = node.journal.clone();
        let provider_monitor = ProviderMonitor::new(metrics, move |event| journal.record(event));
        let authenticator = Authenticator::new(AuthenticatorDeps {
            node: node.clone(),
            providers: Providers::new(provider_factory(node.clone()), provider_monitor.clone()),
            mailer: mail::mailer(node.clone()),
            leader: Arc::new(node.clone()),
            account_writer: Arc::new(node.clone()),
        })?;
        Ok(Self {
            apply_failure: watch::Sender::default(),
            service_address: config.service_address,
            clocks: local.clocks,
            drain: local.drain,
            enforced: local.enforced,
            supervisor: Supervisor::new(RestartPolicy::default(), metrics),
            data_dirs,
            replica_problems: watch::Sender::default(),
            resources: watch::Sender::default(),
            replication,
            index,
            tracker,
            reminders: Reminders::default(),
            console_url: mail::console_url(config),
            registry: Arc::new(Registry::new(Arc::new(node.clone()), crate::capacity::sessions())),
            authenticator,
            provider_monitor,
            locks: LockService::new(node.clone()),
            gateways,
            logins,
            as2,
            vfs,
            keyring,
            undelivered_dir: config.data_dir.join(argosy_transfer::job::UNDELIVERED_DIR),
            probes: StorageProbes::default(),
            gate: Default::default(),
            object_store_memory,
            coordinator,
            scanners,
            handlers,
            transfers,
            transfer_job,
            arrivals,
            wakeups,
            backup_times: BackupTimes::default(),
            node,
        })
    }
}

/// Returns the function that builds a provider's client from its spec.
fn provider_factory(node: NodeHandle) -> ProviderFactory {
    Arc::new(move |provider| {
        let node = node.clone();
        Box::pin(async move { argosy_identity::build(&provider, &node).await })
    })
}

/// Returns the function with which scripts get the files of encrypted storages.
fn file_preparer(vfs: Vfs) -> FilePreparer {
    Arc::new(move |storage, path| {
        let files = vfs.for_job("script", &storage);
        Box::pin(async move {
            if !storage.spec.encryption.enabled {
                return files.publish(&path).await.map(|()| None).map_err(std::io::Error::other);
            }

            let file = match files.open(&path).await {
                Ok(file) => file,
                Err(error @ (VfsError::Io(_) | VfsError::Busy(_))) => return Err(std::io::Error::other(error)),
                Err(_) => return Ok(None),
            };
            let size = file.open_result().existing_size.unwrap_or(0);
            Ok(Some(FileContent {
                size,
                data: argosy_storage::stream_file(file, 0)
                    .map_err(std::io::Error::other)
                    .boxed(),
            }))
        })
    })
}

/// Creates the engine of this node's event handlers.
fn engine(
    config: &NodeConfig,
    journal: &Journal,
    journals: &JournalStore,
    clocks: &Clocks,
    tracker: Arc<FileTracker>,
    prepare_file: FilePreparer,
) -> Arc<Engine> {
    Engine::new(EngineDeps {
        node: config.name.clone(),
        journal: journal.clone(),
        journals: journals.clone(),
        cluster_clock: clocks.cluster.clone(),
        system_clock: clocks.system.clone(),
        local: Arc::new(LocalPolicy {
            data_dir: config.data_dir.clone(),
            output_dir: config.output_dir(),
            prepare_file: Some(prepare_file),
            scripts: script_policy(config),
        }),
        progress_file: config.data_dir.join("event-handlers.json"),
        tracker: Some(tracker),
    })
}

/// Returns what scripts may do on this node.
fn script_policy(config: &NodeConfig) -> ScriptPolicy {
    let mut denied = data_dirs::of_this_node(config);
    denied.extend(config.passphrase_file.clone());
    denied.extend(std::env::var_os("CREDENTIALS_DIRECTORY").map(Into::into));
    ScriptPolicy {
        enabled: config.enable_scripts,
        folders: config.script_folders.clone(),
        // Scripts have another working directory.
        denied: denied.iter().flat_map(std::path::absolute).collect(),
    }
}
