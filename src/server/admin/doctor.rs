//! Measures this node's disk, links, storages and mail server for `argosy doctor`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use argosy_admin::doctor::measurements::{
    Disk, Link, MEASURE, MEASURE_TIMEOUT, MailTest, Measurements, StorageSample, is_measured, passive_address,
};
use argosy_automation::mail::{self, MailError};
use argosy_cluster::NodeId;
use argosy_model::catalog::{Object, PassiveAddress, Storage, View};
use argosy_model::health::StorageState;
use argosy_model::ids::Name;
use argosy_node::clock_skew::CLOCK_ROUTE;
use argosy_node::peers::PeerRouter;
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

use crate::components::Components;
use crate::config::NodeConfig;

/// Number of samples of each time. The best one counts, so that a busy moment causes no finding.
const SAMPLES: usize = 3;
/// Time allowed for one sample of a link or a storage.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long measurements are reused if the configuration has not changed. This limits the load that a viewer can cause.
const REUSE_PERIOD: Duration = Duration::from_secs(5);
/// Maximum number of storages that are measured at once.
const MAX_CONCURRENT_STORAGES: usize = 16;
/// The file in the data directory that is written and synced.
const TEST_FILE: &str = "sync-test";
/// The types of NFS, SMB (three), CephFS and FUSE in statfs(2).
const REMOTE_FILE_SYSTEMS: [i128; 6] = [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x6573_5546];

/// Lets members request the measurements of this node.
pub fn add_route(router: &mut PeerRouter, cx: &Components, config: &NodeConfig) {
    let meter = Arc::new(Meter {
        cx: cx.clone(),
        config: config.clone(),
        latest: Mutex::default(),
        disk_thread: Arc::default(),
    });
    // In a task of its own, so that a caller cannot avoid the reuse by cancelling its requests.
    router.add(MEASURE, &meter, |meter, _, ()| async move {
        Ok(argosy_util::task::spawn(meter.recent().boxed()).await?)
    });
}

struct Meter {
    cx: Components,
    config: NodeConfig,
    /// Locked during a run.
    latest: Mutex<Option<Run>>,
    /// Locked by the thread that writes to the disk, so that a disk that hangs blocks only one.
    disk_thread: Arc<Mutex<()>>,
}

struct Run {
    revision: u64,
    finished_at: Instant,
    measurements: Measurements,
}

impl Meter {
    /// Returns recent measurements that reflect at least the current configuration.
    async fn recent(self: Arc<Self>) -> Measurements {
        let revision = self.cx.node.view().revision;
        let mut latest = self.latest.lock().await;
        if let Some(run) = &*latest
            && run.revision >= revision
            && run.finished_at.elapsed() < REUSE_PERIOD
        {
            return run.measurements.clone();
        }

        let view = self.cx.node.view();
        let (disk, links, storages, resolved, mail) = tokio::join!(
            self.disk().boxed(),
            self.links().boxed(),
            self.storages(&view).boxed(),
            self.resolve_passive_addresses(&view).boxed(),
            self.mail(&view).boxed()
        );

        let measurements = Measurements {
            site: self.config.site.clone(),
            is_root: rustix::process::geteuid().is_root(),
            is_portable: argosy_util::os::IS_PORTABLE,
            peer_listen: self.config.peer_listen,
            admin_listen: self.config.admin_address,
            own_addresses: own_addresses(),
            disk,
            audit_log: self.cx.replication.forecast(),
            links,
            storages,
            resolved,
            mail,
        };

        *latest = Some(Run {
            revision: view.revision,
            finished_at: Instant::now(),
            measurements: measurements.clone(),
        });
        measurements
    }

    async fn disk(&self) -> Disk {
        let hung = || Disk::Failed("the disk does not respond".to_owned());
        let Ok(guard) = self.disk_thread.clone().try_lock_owned() else {
            return hung();
        };
        let path = self.config.data_dir.join(TEST_FILE);
        let work = argosy_util::task::blocking(move || {
            let _guard = guard;
            time_sync(&path)
        });
        match timeout(MEASURE_TIMEOUT, work).await {
            Ok(Ok(Ok(disk))) => disk,
            Ok(Ok(Err(error)) | Err(error)) => Disk::Failed(error.to_string()),
            Err(_) => hung(),
        }
    }

    async fn links(&self) -> BTreeMap<String, Link> {
        let mut tasks = Vec::new();
        for (id, member) in self.cx.node.status().members {
            if id != self.cx.node.id() {
                tasks.push(self.link(id, member.name));
            }
        }
        join_all(tasks).await.into_iter().flatten().collect()
    }

    async fn link(&self, id: NodeId, name: String) -> Option<(String, Link)> {
        let clock = &self.cx.clocks.system;
        let mut samples = Vec::new();
        for _ in 0..SAMPLES {
            let started = Instant::now();
            let sent_at = clock.now();
            let request = self.cx.node.call(id, CLOCK_ROUTE, &(), SAMPLE_TIMEOUT);
            let Ok(Ok(peer_time)) = timeout(SAMPLE_TIMEOUT, request).await else {
                continue;
            };
            // A correct clock was read between the request and the response.
            let behind = sent_at.0.saturating_sub(peer_time.0);
            let ahead = peer_time.0.saturating_sub(clock.now().0);
            samples.push(Link {
                round_trip: started.elapsed(),
                clock_difference: Duration::from_millis(behind.max(ahead).max(0).unsigned_abs()),
            });
        }
        let best = samples.into_iter().min_by_key(|link| link.round_trip)?;
        Some((name, best))
    }

    async fn storages(&self, view: &View) -> BTreeMap<Name, StorageSample> {
        let deadline = Instant::now() + MEASURE_TIMEOUT;
        let (_, reports) = self.cx.probes.reports();
        let permits = Semaphore::new(MAX_CONCURRENT_STORAGES);
        let mut tasks = Vec::new();
        for (name, report) in reports {
            // A storage that hangs would block another thread in each run.
            if let Some(storage) = view.storages.get(&name)
                && report.state == StorageState::Healthy
                && is_measured(&storage.spec)
            {
                tasks.push(self.storage(storage, &permits, deadline));
            }
        }
        join_all(tasks).await.into_iter().collect()
    }

    async fn storage(
        &self,
        storage: &Arc<Object<Storage>>,
        permits: &Semaphore,
        deadline: Instant,
    ) -> (Name, StorageSample) {
        let _permit = permits.acquire().await;
        let mut sample = StorageSample::default();
        if Instant::now() < deadline {
            // What is missing at the deadline makes its check incomplete.
            let _ = timeout_at(deadline, self.sample_storage(storage, &mut sample)).await;
        }
        (storage.name.clone(), sample)
    }

    async fn sample_storage(&self, storage: &Arc<Object<Storage>>, sample: &mut StorageSample) {
        if self.cx.node.view().operational.may_be_copy() {
            return;
        }

        let target = self.cx.vfs.probe_target(storage);
        for _ in 0..SAMPLES {
            let started = Instant::now();
            let marker = match timeout(SAMPLE_TIMEOUT, target.create_marker("test".to_owned())).await {
                Ok(Ok(marker)) => Some(marker),
                Ok(Err(_)) => continue,
                Err(_) => None,
            };
            let time = started.elapsed();
            sample.write_time = Some(sample.write_time.unwrap_or(time).min(time));
            if let Some(marker) = marker {
                // The cleanup of the staging folder removes a marker that is left behind.
                let _ = target.remove_marker(marker).await;
            }
        }
        if let Some(store) = target.object_store() {
            sample.free = store.free_space.map(|free| free.0);
            return;
        }
        let files = self.cx.vfs.for_administrator(storage);
        let stats = files.space().await.ok();
        sample.free = stats.map(|stats| stats.bavail.saturating_mul(stats.frsize));
    }

    async fn resolve_passive_addresses(&self, view: &View) -> BTreeMap<String, IpAddr> {
        let mut hosts = BTreeSet::new();
        for service in view.services.values() {
            if let Some(PassiveAddress::Name(host)) = passive_address(&service.spec, &self.config.name) {
                hosts.insert(host.clone());
            }
        }
        let resolved = join_all(hosts.into_iter().map(resolve)).await;
        resolved.into_iter().flatten().collect()
    }

    /// Logs in to the mail server, and sends no message.
    async fn mail(&self, view: &View) -> Option<MailTest> {
        let server = view.smtp_servers.get(view.mail_server()?)?;
        let mut steps = Vec::new();
        let result = timeout(MEASURE_TIMEOUT, mail::test(&self.cx.node, server, None, &mut steps)).await;
        Some(match result.unwrap_or(Err(MailError::Timeout(MEASURE_TIMEOUT))) {
            Ok(()) => MailTest::Passed,
            Err(error) => MailTest::Failed(error.to_string()),
        })
    }
}

async fn resolve(host: String) -> Option<(String, IpAddr)> {
    let lookup = tokio::net::lookup_host(format!("{host}:0"));
    let mut addresses = timeout(MEASURE_TIMEOUT, lookup).await.ok()?.ok()?;
    let address = addresses.find(SocketAddr::is_ipv4)?;
    Some((host, address.ip()))
}

/// Appends to a temporary file and syncs it, as the Raft log does.
fn time_sync(path: &Path) -> io::Result<Disk> {
    let mut file = File::create(path)?;
    let best = best_sync_time(&mut file);
    std::fs::remove_file(path)?;
    // The width of the field depends on the platform.
    let file_system = i128::from(rustix::fs::fstatfs(&file)?.f_type);
    Ok(Disk::Synced {
        time: best?,
        is_local: !REMOTE_FILE_SYSTEMS.contains(&file_system),
    })
}

fn best_sync_time(file: &mut File) -> io::Result<Duration> {
    let mut best = Duration::MAX;
    for _ in 0..SAMPLES {
        let started = Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        best = best.min(started.elapsed());
    }
    Ok(best)
}

/// Returns the source addresses of the default routes, by which the machine would reach two addresses that are reserved for
/// documentation. Connecting a UDP socket neither sends nor waits.
fn own_addresses() -> Vec<IpAddr> {
    let source = |local: IpAddr, remote: IpAddr| -> Option<IpAddr> {
        let socket = UdpSocket::bind(SocketAddr::new(local, 0)).ok()?;
        socket.connect(SocketAddr::new(remote, 9)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    let v4 = source(Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::new(192, 0, 2, 1).into());
    let v6 = source(
        Ipv6Addr::UNSPECIFIED.into(),
        Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
    );
    v4.into_iter().chain(v6).collect()
}
