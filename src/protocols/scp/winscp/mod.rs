//! WinSCP's SCP mode. It asks for a shell and sends a fixed set of commands there, one a line; each is looked up and done
//! by the Vfs, as any other protocol would ask for it. There is no shell behind it, and nothing of a line is run.
//!
//! What lines mean is left to `line`; copies, to `sink` and `source`; who is answered like this, to `ssh`.

mod change;
mod line;
mod list;
mod mode;

use argosy_model::path::VirtualPath;
use argosy_vfs::{FileType, VfsError, put_name};
use bytes::Bytes;

use self::line::{Ask, BEGIN, END, Line, MARK};
use super::command::{OFFERED, Refused};
use super::input::Input;
use super::limits::MARKED_BYTES_MAX;
use super::shell_words::{Unreadable, Word};
use super::{Channel, Context, FAILED, Stop, glob, run_one, status, wire};

/// Whether an SSH client is WinSCP, by what it calls itself.
pub fn is_winscp(version: &[u8]) -> bool {
    version.starts_with(b"SSH-2.0-WinSCP")
}

/// Answers line by line until the peer sends no more; what the last command ended with.
pub(super) async fn run<C: Channel>(context: &Context, input: &mut Input<'_, C>) -> u32 {
    input.mark = Some(MARK);
    let channel = input.channel();
    let here = Here {
        context,
        folder: VirtualPath::root(),
    };
    let mut dialogue = Dialogue {
        here,
        channel,
        input,
        status: 0,
    };
    loop {
        match dialogue.next().await {
            Ok(true) => {}
            Ok(false) => return dialogue.status,
            Err(Stop::Refused(reason) | Stop::Broken(reason)) => {
                let _ = channel.complain(status::line(NAME, b"", &reason).into()).await;
                return FAILED;
            }
            Err(Stop::Gone | Stop::GivenUp) => return FAILED,
        }
    }
}

/// Who complains where no command does.
const NAME: &str = "argosy";

/// Why a command did not do what it was asked for: with what, and why not.
type Failed = (Vec<u8>, VfsError);

/// Of a refusal that is about `path`.
fn about(path: &VirtualPath) -> impl Fn(VfsError) -> Failed {
    move |error| (path.as_bytes().to_vec(), error)
}

/// Who gives a command, and where.
struct Here<'a> {
    context: &'a Context,
    /// Where relative paths begin.
    folder: VirtualPath,
}

impl Here<'_> {
    /// What a word names.
    fn path(&self, word: &Word) -> Result<VirtualPath, Failed> {
        let word = glob::at_home(word, self.context.session.account().as_str());
        let path = VirtualPath::resolve(&self.folder, &word.bytes);
        path.map_err(|error| (word.bytes, VfsError::InvalidName(error.to_string())))
    }

    /// Goes to a folder, or to where the session began.
    async fn enter(&mut self, folder: Option<&Word>) -> Result<(), Failed> {
        let Context { vfs, session } = self.context;
        let folder = folder.map_or(Ok(VirtualPath::root()), |folder| self.path(folder))?;
        match vfs.attributes(session, &folder, true).await {
            Ok(found) if found.file_type == FileType::Folder => {
                self.folder = folder;
                Ok(())
            }
            Ok(_) => Err(about(&folder)(VfsError::NotFolder)),
            Err(error) => Err(about(&folder)(error)),
        }
    }
}

struct Dialogue<'a, 'c, C> {
    here: Here<'a>,
    channel: &'c C,
    input: &'a mut Input<'c, C>,
    /// Of the last command.
    status: u32,
}

impl<C: Channel> Dialogue<'_, '_, C> {
    /// Answers one line; `false`: there is no more.
    async fn next(&mut self) -> Result<bool, Stop> {
        let sent = self.input.line_within(MARKED_BYTES_MAX, Unreadable::TooLong).await?;
        let Some(sent) = sent else { return Ok(false) };
        // Answers to a copy that had ended before they came.
        let late = sent.iter().take_while(|byte| **byte == wire::OK).count();
        let sent = &sent[late..];
        if matches!(sent.first(), Some(&(wire::ERROR | wire::FATAL))) {
            return Ok(true);
        }
        let Some(line) = Line::parse(sent) else {
            let refused = Refused {
                status: 127,
                text: format!("only WinSCP is answered here; {OFFERED}"),
            };
            self.refuse(&refused).await?;
            return Ok(true);
        };
        if line.begins {
            self.say([BEGIN, b"\n"].concat()).await?;
        }
        match Ask::parse(line.command) {
            Ok(ask) => self.answer(ask).await?,
            Err(refused) => self.refuse(&refused).await?,
        }
        let status = if line.tells_status { self.status } else { 0 };
        self.say([END, status.to_string().as_bytes(), b"\n"].concat()).await?;
        Ok(true)
    }

    async fn say(&self, text: impl Into<Bytes>) -> Result<(), Stop> {
        Ok(self.channel.send(text.into()).await?)
    }

    async fn refuse(&mut self, refused: &Refused) -> Result<(), Stop> {
        self.status = refused.status;
        let line = status::line(NAME, b"", &refused.text);
        Ok(self.channel.complain(line.into()).await?)
    }

    async fn answer(&mut self, ask: Ask) -> Result<(), Stop> {
        let (name, done) = match ask {
            Ask::Nothing => (NAME, Ok(())),
            Ask::Text(text) => (NAME, Ok(self.say([text.as_bytes(), b"\n"].concat()).await?)),
            Ask::Status => (NAME, Ok(self.say(format!("{}\n", self.status)).await?)),
            Ask::Where => {
                let mut line = Vec::new();
                put_name(&mut line, self.here.folder.as_bytes());
                line.push(b'\n');
                (NAME, Ok(self.say(self.input.unmarked(line)).await?))
            }
            Ask::Enter(folder) => {
                let _held = self.channel.hold(0);
                ("cd", self.here.enter(folder.as_ref()).await)
            }
            Ask::List { itself, path } => ("ls", self.list(itself, path.as_ref()).await?),
            Ask::Change(change) => {
                let _held = self.channel.hold(0);
                self.here.change(change).await
            }
            Ask::Program(program) => {
                let program = program.within(&self.here.folder);
                let ended = run_one(program, self.here.context, self.input).await;
                self.status = ended.status;
                // What comes next could be the rest of a file: no command may be read out of that.
                return if ended.in_step { Ok(()) } else { Err(Stop::Gone) };
            }
        };
        self.status = u32::from(done.is_err());
        let Err((path, error)) = done else { return Ok(()) };
        self.here.context.note(&error);
        let line = status::line(name, &path, &status::text(&error));
        Ok(self.channel.complain(line.into()).await?)
    }

    async fn list(&self, itself: bool, path: Option<&Word>) -> Result<Result<(), Failed>, Stop> {
        let begun = {
            let _held = self.channel.hold(0);
            self.here.lines(path, itself).await
        };
        let mut lines = match begun {
            Ok(lines) => lines,
            Err(failed) => return Ok(Err(failed)),
        };
        loop {
            let next = {
                let _held = self.channel.hold(0);
                lines.next().await
            };
            match next {
                Ok(next) if next.is_empty() => return Ok(Ok(())),
                Ok(next) => self.say(self.input.unmarked(next)).await?,
                Err(error) => return Ok(Err(about(lines.folder())(error))),
            }
        }
    }
}
