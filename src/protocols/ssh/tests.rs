//! Fuzz targets for SFTP and SCP sessions, which run on a real folder.

use std::collections::VecDeque;
use std::fs;
use std::sync::Arc;

use argosy_events::Journal;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{Account, Grant, Mount, Operation, Storage, View};
use argosy_model::clock::Clock;
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use argosy_model::units::ByteSize;
use argosy_session::{RegisteredSession, Registry, testing};
use argosy_vfs::{Vfs, VfsHooks};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::sftp::flow::FlowControl;
use crate::sftp::inbox::Inbox;
use crate::{scp, sftp};

/// The content of the file `secret`, which is outside the home folder.
const SECRET: &str = "4f1c9e7a0b5d3862";

/// A session that may do anything in its home folder.
struct Fixture {
    folder: TempDir,
    vfs: Vfs,
    registered: RegisteredSession,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let name = |text| Name::parse(text).unwrap();
        fs::create_dir(folder.path().join("home")).unwrap();
        fs::write(folder.path().join("secret"), SECRET).unwrap();
        let mut account = Account {
            enabled: true,
            home: Some(Mount {
                path: VirtualPath::root(),
                storage: name("disk").into(),
                folder: VirtualPath::resolve(&VirtualPath::root(), b"home").unwrap(),
                scanner: None,
                after_download: Default::default(),
                grants: vec![Grant {
                    allow: Operation::ALL.into_iter().collect(),
                    ..Grant::full_access()
                }],
                quota: Default::default(),
            }),
            ..Account::default()
        };
        // Otherwise an input could create a huge sparse file and ask for its hash.
        account.restrictions.max_upload_size = Some(ByteSize(1 << 20));
        let mut view = View::default();
        view.storages
            .insert(name("disk"), object("disk", Storage::in_folder(folder.path())));
        view.accounts.insert(name("alice"), object("alice", account));
        let view = Arc::new(view);
        let views = Arc::new(move || view.clone());
        Self {
            folder,
            vfs: Vfs::new(views, Clock::system(), Journal::default(), 1, VfsHooks::default()),
            registered: Arc::new(Registry::default())
                .register(SessionId(1), testing::new())
                .unwrap(),
        }
    }

    /// Runs a session on the files `a` and `d/b`, checks that it has stayed in its home folder, and returns its output.
    fn run(&self, runtime: &Runtime, output: &Output, session: impl Future) -> Bytes {
        let home = self.folder.path().join("home");
        fs::create_dir_all(home.join("d")).unwrap();
        fs::write(home.join("a"), "first line\n").unwrap();
        fs::write(home.join("d/b"), [7; 5000]).unwrap();
        runtime.block_on(async {
            session.await;
            while self.vfs.has_open_handles(self.registered.session()) {
                tokio::task::yield_now().await;
            }
        });
        let output = std::mem::take(&mut *output.0.lock());
        // libFuzzer would learn the secret from an ordinary comparison, and send it for the server to repeat.
        let mut windows = output.windows(SECRET.len());
        assert!(windows.all(|window| verify_slices_are_equal(window, SECRET.as_bytes()).is_err()));
        assert_eq!(fs::read_to_string(self.folder.path().join("secret")).unwrap(), SECRET);
        for entry in fs::read_dir(&self.folder).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(
                ["home", "secret"].contains(&&*name) || name.starts_with(".argosy"),
                "{name}"
            );
        }
        argosy_fuzz::empty_folder(&home);
        output.into()
    }
}

/// All that the server has sent.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl sftp::ReplySink for Output {
    async fn send(&self, chunk: Bytes) -> Result<(), sftp::DisconnectedError> {
        self.0.lock().extend(&chunk);
        Ok(())
    }
}

struct ScriptedChannel {
    input: Mutex<VecDeque<Bytes>>,
    output: Output,
}

impl scp::Channel for ScriptedChannel {
    type BusyGuard = ();

    async fn receive(&self) -> Option<Bytes> {
        self.input.lock().pop_front()
    }

    async fn send(&self, bytes: Bytes) -> Result<(), scp::DisconnectedError> {
        self.output.0.lock().extend(&bytes);
        Ok(())
    }

    async fn send_stderr(&self, text: Bytes) -> Result<(), scp::DisconnectedError> {
        self.send(text).await
    }

    fn mark_busy(&self, _: usize) {}

    fn is_overloaded(&self) -> bool {
        false
    }
}

/// The input is the packets after INIT. Each gets one reply.
#[test]
fn fuzz_sftp() {
    let runtime = argosy_fuzz::runtime();
    let fixture = runtime.block_on(async { Fixture::new() });
    let output = Output::default();
    argosy_fuzz::run("sftp", |input| {
        let flow = FlowControl::new(Arc::default());
        let mut exit = None;
        let inbox = Inbox::new(flow.clone());
        inbox.push(b"\0\0\0\x05\x01\0\0\0\x03");
        argosy_fuzz::frames(input)
            .chunks(50)
            .for_each(|chunk| inbox.push(chunk));
        inbox.mark_eof();
        let packets = inbox.count();
        let channel = sftp::SftpChannel {
            vfs: fixture.vfs.for_client(),
            session: fixture.registered.session().clone(),
            clock: Clock::system(),
            inbox,
            flow,
            sink: output.clone(),
            max_packet_bytes: 32_768,
            link_first: false,
            publish_on_logout: None,
        };
        let mut replies = fixture.run(&runtime, &output, async { exit = Some(sftp::serve(channel).await) });
        let mut count = 0;
        while let Ok(length) = replies.try_get_u32() {
            replies.advance(length as usize);
            count += 1;
        }
        assert!(replies.is_empty() && (count == packets || exit != Some(sftp::SftpExit::Eof)));
    });
}

/// The input is a command and the chunks of its standard input.
#[test]
fn fuzz_scp() {
    let runtime = argosy_fuzz::runtime();
    let fixture = runtime.block_on(async { Fixture::new() });
    let output = Output::default();
    argosy_fuzz::run("scp", |input| {
        let parts = argosy_fuzz::parts(input);
        let Ok(program) = scp::command::parse(parts[0]) else {
            return;
        };
        let chunks = parts[1..].iter().filter(|chunk| !chunk.is_empty());
        let channel = ScriptedChannel {
            input: Mutex::new(chunks.map(|chunk| Bytes::copy_from_slice(chunk)).collect()),
            output: output.clone(),
        };
        let context = scp::ScpContext {
            vfs: fixture.vfs.for_client(),
            session: fixture.registered.session().clone(),
        };
        fixture.run(&runtime, &output, scp::run(program, context, &channel));
    });
}
