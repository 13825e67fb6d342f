//! The steps of `argosy storage test`.

use std::sync::Arc;

use argosy_admin::routes::monitoring::diagnostics::StorageTester;
use argosy_api::diagnostics::{SourceTest, StorageTest, StorageTestOptions};
use argosy_model::catalog::{Object, RemoteSettings, Storage, StorageBackend};
use argosy_model::clock::Clock;
use argosy_model::path::VirtualPath;
use argosy_net::dial::DialStep;
use argosy_node::logins::{Initiator, Logins};
use argosy_remote::client::{Client, Connector, Observer, RemoteError, Step, WriteMode};
use argosy_remote::connect::unobserved;
use argosy_remote::limited::LimitedConnector;
use argosy_remote::pool::Pool;
use argosy_storage::object::Unseal;
use argosy_storage::{Behaviour, FileType, Restriction};
use argosy_util::error::{Explain, Message, explained};
use argosy_vfs::{ProbeError, Vfs, VfsError};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::limits::{MAX_STORAGE_TEST_ENTRIES, MAX_STORAGE_TEST_STEPS, STORAGE_TEST_TIMEOUT};

/// The content of the file that a test writes to a remote server.
const CONTENT: &[u8] = b"This file tests the connection from Argosy, and can be deleted.\n";

#[explained]
#[derive(Debug, thiserror::Error)]
enum TestError {
    #[error(transparent)]
    Connect(RemoteError),
    #[error("failed to {0}: {1}")]
    #[hint(transparent)]
    Remote(&'static str, RemoteError),
    #[error(transparent)]
    Probe(#[from] ProbeError),
    #[error(transparent)]
    Storage(#[from] VfsError),
    #[error("the test file is missing or has changed after it was written")]
    Mismatch,
    #[error(transparent)]
    Quirk(Message),
    #[error("the next step did not finish within the test's limit of {} seconds", STORAGE_TEST_TIMEOUT.as_secs())]
    TimedOut,
}

/// One test in progress. Clones share the report.
#[derive(Clone, Default)]
struct Test(Arc<Mutex<StorageTest>>);

/// Returns the function with which the admin API tests a storage.
pub fn tester(vfs: Vfs, unseal: Unseal, gateways: Arc<argosy_gateway::Links>, logins: Logins) -> StorageTester {
    Arc::new(move |storage, request: StorageTestOptions| {
        let vfs = vfs.clone();
        let unseal = unseal.clone();
        let logins = logins.clone();
        let test = Test::default();
        let gateways = gateways.gateways_of(&storage.spec);

        Box::pin(async move {
            test.step(format!("testing {}", storage.spec.location()));

            let run = async {
                match storage.spec.remote() {
                    Some(settings) => {
                        let connector = argosy_remote::factory::connector(storage.clone(), unseal.clone(), gateways);
                        let connector =
                            LimitedConnector::new(connector, storage.clone(), unseal, logins, Initiator::Test);
                        test.remote(Arc::new(connector), &storage.spec, settings, &request)
                            .await
                    }
                    None => test.own(&vfs, &storage, request.write).await,
                }
            };
            let result = tokio::time::timeout(STORAGE_TEST_TIMEOUT, run).await;

            let mut outcome = std::mem::take(&mut *test.0.lock());
            if let Err(error) = result.unwrap_or(Err(TestError::TimedOut)) {
                if matches!(&error, TestError::Connect(cause) if cause.is_refused_login()) {
                    outcome.login_refused = true;
                    outcome.refused_public_key = storage.spec.sftp().and_then(|sftp| sftp.public_key.clone());
                }
                let message = match error {
                    // A test report is about the settings, so it omits the prefix that says so.
                    TestError::Connect(RemoteError::Settings(message)) => message,
                    error => error.explain(),
                };
                outcome.report.error = Some(message.detail);
                outcome.report.hint = message.hint;
            }

            outcome
        })
    })
}

fn failed_to(action: &'static str) -> impl Fn(RemoteError) -> TestError {
    move |error| TestError::Remote(action, error)
}

/// Like [`failed_to`], with the advice for `suspected` if the server has refused.
fn refused_to(action: &'static str, suspected: Restriction) -> impl Fn(RemoteError) -> TestError {
    move |error| {
        let is_refusal = error.is_refusal();
        let error = TestError::Remote(action, error);
        if is_refusal {
            TestError::Quirk(suspected.message(error))
        } else {
            error
        }
    }
}

impl Test {
    fn step(&self, text: impl Into<String>) {
        let report = &mut self.0.lock().report;
        if report.steps.len() < MAX_STORAGE_TEST_STEPS {
            report.steps.push(text.into());
        }
    }

    /// Tests a folder or a bucket.
    async fn own(&self, vfs: &Vfs, storage: &Arc<Object<Storage>>, write: bool) -> Result<(), TestError> {
        let files = vfs.for_administrator(storage);
        let probe = files.probe_target();
        probe.check().await?;
        self.step("the storage responds");

        if let Some(free) = probe.object_store().and_then(|store| store.free_space) {
            self.step(format!(
                "the fullest disk of Garage has {} free",
                argosy_util::text::format_size(free.0)
            ));
        }

        if let Some(store) = probe.object_store() {
            let cause = if store.failed_over {
                ", because its own endpoint has failed"
            } else {
                ""
            };
            self.step(format!("this node uses {}{cause}", store.endpoint));
        }

        let mut folder = files.list(&VirtualPath::root()).await?;
        self.listed(folder.next(MAX_STORAGE_TEST_ENTRIES).await?.len());

        if write {
            files.check_writable()?;
            let marker = probe.create_marker("test".to_owned()).await?;
            self.step("wrote a test file");
            let found = probe.has_marker(marker).await;
            probe.remove_marker(marker).await?;
            found?.then_some(()).ok_or(TestError::Mismatch)?;
            self.step("found and removed it");
            self.report_behaviours(probe.test_behaviours().await?)?;
        }

        if let Some(coordination) = probe.object_store().and_then(|store| store.coordination) {
            self.step(format!("concurrent changes are coordinated {coordination}"));
        }

        Ok(())
    }

    /// Adds a step for each behaviour, and fails with the first that the storage lacks.
    fn report_behaviours(&self, behaviours: Vec<Behaviour>) -> Result<(), TestError> {
        let mut first_failure = None;
        for Behaviour { description, failure } in behaviours {
            let Some(failure) = failure else {
                self.step(format!("the store {description}"));
                continue;
            };
            self.step(format!("FAILED: the store {description}: {}", failure.detail));
            first_failure.get_or_insert(Message::caused(
                format!("it is not confirmed that the store {description}"),
                &failure,
            ));
        }
        first_failure.map_or(Ok(()), |failure| Err(TestError::Quirk(failure)))
    }

    fn listed(&self, entries: usize) {
        self.step(match entries {
            0 => "listed the root folder, which is empty",
            _ => "listed the root folder, which has entries",
        });
    }

    /// Tests a remote server on a new connection, so that neither an open connection nor the pause after a refused
    /// login hides its present state.
    async fn remote(
        &self,
        connector: Arc<dyn Connector>,
        storage: &Storage,
        settings: &RemoteSettings,
        request: &StorageTestOptions,
    ) -> Result<(), TestError> {
        let test = self.clone();
        let observer: Observer = Arc::new(move |step| test.observe(step));
        if request.verify_only {
            return connector.verify(&observer).await.map_err(TestError::Connect);
        }
        let pool = Pool::new(connector.clone(), 1, settings.timeout.0, observer);
        let client = pool.get().await.map_err(TestError::Connect)?;

        if storage.is_api() {
            self.step("nothing was posted, because the API would take it for a delivery");
            return Ok(());
        }

        let root = if settings.root.is_empty() { "." } else { &settings.root };
        if matches!(storage.backend, StorageBackend::Http(_)) {
            self.step("plain HTTP has no listings");
        } else {
            let list = async {
                let mut listing = client.list(root.as_bytes()).await?;
                let mut entries = Vec::new();
                while entries.len() < MAX_STORAGE_TEST_ENTRIES {
                    match listing.next().await? {
                        batch if batch.is_empty() => break,
                        batch => entries.extend(batch),
                    }
                }
                Ok(entries
                    .iter()
                    .filter(|entry| !matches!(&*entry.name, b"." | b".."))
                    .count())
            };
            self.listed(
                list.await
                    .map_err(refused_to("list the root folder", Restriction::NoListing))?,
            );
        }

        if !request.write && request.source.is_none() {
            return Ok(());
        }

        // An unfinished listing can make a connection unusable.
        drop(client);
        let client = pool.get().await.map_err(TestError::Connect)?;

        let folder = request.folder.to_string();
        let folder = match (settings.root.trim_end_matches('/'), folder.trim_matches('/')) {
            (_, "") if settings.root.is_empty() => String::new(),
            (root, "") => format!("{root}/"),
            (_, folder) if settings.root.is_empty() => format!("{folder}/"),
            (root, folder) => format!("{root}/{folder}/"),
        };
        let path = format!("{folder}.argosy-test-{:08x}.tmp", argosy_storage::names::random_bits()?);

        match request.source {
            Some(source) => self.source(&*client, source, &folder, &path).await?,
            None => self.destination(&*client, storage, settings, path).await?,
        }

        // A second login shows a limit on sessions.
        if request.write && !storage.is_http() && !pool.has_one_session() {
            drop(connector.connect(&unobserved()).await);
        }
        if pool.has_one_session() {
            self.step("the server allows only one session, so the nodes take turns with one connection");
        }
        Ok(())
    }

    /// Checks that a transfer can find all files in `folder`, and remove them if it has to. `path` is a free name there.
    async fn source(&self, client: &dyn Client, source: SourceTest, folder: &str, path: &str) -> Result<(), TestError> {
        let list = async {
            let folder = match folder {
                "" => ".",
                "/" => folder,
                _ => folder.trim_end_matches('/'),
            };
            let mut listing = client.list(folder.as_bytes()).await?;
            while !listing.next().await?.is_empty() {}
            Ok(())
        };
        list.await.map_err(|error| match error {
            RemoteError::Truncated(_) => TestError::Quirk(Message::hinted(
                format!("the folder has too many entries, so some files cannot be found ({error})"),
                "have old files removed, or let the transfer delete or archive them",
            )),
            error => TestError::Remote("list the folder", error),
        })?;
        self.step("listed all of the folder");

        if source == SourceTest::Listing {
            return Ok(());
        }

        let created = async { client.write(path.as_bytes(), WriteMode::Replace).await?.finish().await };
        let is_created = created.await.is_ok();
        match client.remove(path.as_bytes()).await {
            Ok(()) => self.step("created and deleted a test file"),
            Err(error) if is_created => {
                self.step(format!("{path} may remain on the server"));
                return Err(refused_to("delete a file", Restriction::NoDelete)(error));
            }
            // A server that allows deleting would have said that there is no such file.
            Err(error @ RemoteError::Denied(_)) => {
                return Err(refused_to("delete a file", Restriction::NoDelete)(error));
            }
            Err(_) => self.step("deleting was not tested, because the server refuses a test file"),
        }
        Ok(())
    }

    /// Writes a file at `path`, tries what a transfer does with one, and removes it.
    async fn destination(
        &self,
        client: &dyn Client,
        storage: &Storage,
        settings: &RemoteSettings,
        mut path: String,
    ) -> Result<(), TestError> {
        let writer = client.write(path.as_bytes(), WriteMode::Replace).await;
        let mut writer = writer.map_err(failed_to("create a file"))?;

        let used = async {
            let written = writer.write(Bytes::from_static(CONTENT)).await;
            written.and(writer.finish().await).map_err(failed_to("write a file"))?;
            self.step(format!("wrote {path}"));
            if client.refuses_dot_names() {
                self.step("the server refuses a leading dot, so temporary names begin with `_argosy-`");
            }
            self.use_file(client, storage, settings, &mut path).await?;
            self.read_file(client, settings, &path).await
        };
        let used = used.await;

        if matches!(used, Ok(false)) {
            return Ok(());
        }

        let removed = client.remove(path.as_bytes()).await;
        self.step(match removed {
            Ok(()) => "removed it".to_owned(),
            Err(_) => format!("{path} may remain on the server"),
        });
        used.and(removed.map_err(refused_to("remove the file", Restriction::NoDelete)))
    }

    /// Tries the operations that can be turned off. `path` follows the file.
    async fn use_file(
        &self,
        client: &dyn Client,
        storage: &Storage,
        settings: &RemoteSettings,
        path: &mut String,
    ) -> Result<(), TestError> {
        if settings.stat {
            self.query_file(client, storage, settings, path).await?;
        }

        let now = Clock::system().now();
        self.step(match client.set_times(path.as_bytes(), now, now).await {
            Ok(()) => "set its time".to_owned(),
            Err(error) => format!("could not set its time, which only `preserve_time` needs: {error}"),
        });

        if settings.rename {
            // The name stays temporary, so that the server does not take the file for a delivery.
            let renamed = format!("{path}.renamed.tmp");
            match client.rename(path.as_bytes(), renamed.as_bytes(), false).await {
                Ok(()) => {
                    *path = renamed;
                    self.step("renamed it");
                }
                Err(error @ RemoteError::Unsupported(_)) if matches!(storage.backend, StorageBackend::Http(_)) => {
                    self.step(error.to_string());
                }
                Err(error) => return Err(refused_to("rename the file", Restriction::NoRename)(error)),
            }
        }

        Ok(())
    }

    /// Checks that lookups can be relied on.
    async fn query_file(
        &self,
        client: &dyn Client,
        storage: &Storage,
        settings: &RemoteSettings,
        path: &str,
    ) -> Result<(), TestError> {
        let query = async |path: &str| match client.stat(path.as_bytes()).await {
            Err(RemoteError::NotFound) => Ok(None),
            found => found.map(Some).map_err(refused_to("query a file", Restriction::NoStat)),
        };

        let gone = || {
            TestError::Quirk(Message::hinted(
                "the file was gone after its upload",
                Restriction::CollectsUploads.hint(),
            ))
        };

        let found = query(path).await?.ok_or_else(gone)?;
        let again = query(path).await?.ok_or_else(gone)?;

        let is_http = matches!(storage.backend, StorageBackend::Http(_));
        let folder = path
            .rsplit_once('/')
            .map_or(".", |(folder, _)| if folder.is_empty() { "/" } else { folder });
        let problem = if found.file_type != FileType::File {
            return Err(TestError::Mismatch);
        } else if found.size != Some(CONTENT.len() as u64) && storage.capabilities().exact_sizes {
            Message::hinted(
                "the server reports no size or a wrong one",
                Restriction::WrongSizes.hint(),
            )
        } else if found.modified != again.modified && !settings.ignore_times {
            Message::hinted("each lookup reports a different time", Restriction::WrongTimes.hint())
        } else if !is_http
            && client
                .stat(folder.as_bytes())
                .await
                .is_ok_and(|found| found.file_type == FileType::File)
        {
            Message::hinted("the server reports a folder as a file", Restriction::NoStat.hint())
        } else if query(&format!("{path}.missing")).await?.is_some() {
            Message::hinted(
                "the server reports a file that does not exist",
                Restriction::NoStat.hint(),
            )
        } else {
            self.step("queried its size");
            return Ok(());
        };

        Err(TestError::Quirk(problem))
    }

    /// Downloads the file, if the login may. Returns whether it is still there.
    async fn read_file(&self, client: &dyn Client, settings: &RemoteSettings, path: &str) -> Result<bool, TestError> {
        let read = async {
            let mut reader = client.read(path.as_bytes(), 0).await?;
            let mut content = Vec::new();
            while content.len() <= CONTENT.len()
                && let Some(data) = reader.next().await?
            {
                content.extend(data);
            }
            Ok::<_, RemoteError>(content)
        };

        match read.await {
            Ok(content) if content == CONTENT => self.step("read it back"),
            Ok(_) => return Err(TestError::Mismatch),
            Err(error) => self.step(format!("could not read it back, which only pulls need: {error}")),
        }

        let is_gone = settings.stat && client.stat(path.as_bytes()).await == Err(RemoteError::NotFound);
        if is_gone {
            self.step(
                Restriction::ReadOnce
                    .message("the server deleted it after the download")
                    .to_string(),
            );
        }

        Ok(!is_gone)
    }

    fn observe(&self, step: Step) {
        self.step(match step {
            Step::Dial(DialStep::Resolved(addresses)) => {
                let addresses: Vec<_> = addresses.iter().map(|address| address.ip().to_string()).collect();
                format!("resolved the name to {}", addresses.join(", "))
            }
            Step::Dial(DialStep::Connected(address)) => format!("connected to {address}"),
            Step::Dial(DialStep::Relayed(gateway, address)) => format!("gateway {gateway} connected to {address}"),
            Step::Dial(DialStep::Proxied) => "the proxy connected to the server".to_owned(),
            Step::HostKey {
                algorithm,
                fingerprint,
                trusted,
            } => {
                self.0.lock().unpinned_host_key = (!trusted).then(|| fingerprint.clone());
                let state = if trusted { "pinned" } else { "not pinned" };
                format!("the host key {algorithm} {fingerprint} is {state}")
            }
            Step::Tls { version, fingerprint } => {
                format!("verified the certificate with the SHA-256 {fingerprint} ({version})")
            }
            Step::UntrustedCertificate { fingerprint } => {
                self.0.lock().unpinned_certificate = Some(fingerprint.clone());
                format!("the certificate with the SHA-256 {fingerprint} is not trusted")
            }
            Step::Banner(text) => format!("the server sent the banner: {text}"),
            Step::LoggedIn(method) => format!("logged in ({method})"),
        });
    }
}
