//! A minimal NBD server for QEMU, with fixed newstyle negotiation and simple replies. FUA is not advertised, so the
//! client must flush to make a write durable.

use std::io::{Error, ErrorKind, Read, Result, Write};

use parking_lot::Mutex;

use super::disk::Disk;
use super::limits::{MAX_OPTION_BYTES, MAX_OPTIONS, MAX_REQUEST_BYTES};

const NBD_MAGIC: u64 = 0x4e42_444d_4147_4943;
const OPTION_MAGIC: u64 = 0x4948_4156_454f_5054;
const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const REPLY_MAGIC: u32 = 0x6744_6698;

const FIXED_NEWSTYLE: u16 = 1;
const NO_ZEROES: u16 = 2;
/// `NBD_FLAG_HAS_FLAGS` and `NBD_FLAG_SEND_FLUSH`.
const EXPORT_FLAGS: u16 = 1 | 4;

const OPTION_EXPORT_NAME: u32 = 1;
const OPTION_ABORT: u32 = 2;
const OPTION_INFO: u32 = 6;
const OPTION_GO: u32 = 7;

const ACK: u32 = 1;
const EXPORT: u32 = 3;
const UNSUPPORTED: u32 = 0x8000_0001;

const OK: u32 = 0;
const EINVAL: u32 = 22;

/// An NBD command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NbdCommand {
    /// `NBD_CMD_READ`.
    Read,
    /// `NBD_CMD_WRITE`. The payload follows the header.
    Write,
    /// `NBD_CMD_DISC`.
    Disconnect,
    /// `NBD_CMD_FLUSH`.
    Flush,
    /// An unsupported command.
    Other(u16),
}

/// The header of an NBD request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request {
    /// The command to execute.
    pub command: NbdCommand,
    /// Opaque value that is echoed in the reply.
    pub cookie: u64,
    /// Offset in bytes.
    pub offset: u64,
    /// Length in bytes.
    pub length: u32,
}

impl Request {
    /// Parses a request header. Returns `None` if the magic number is wrong or the length exceeds the limit.
    pub fn parse(header: &[u8; 28]) -> Option<Self> {
        let magic = u32::from_be_bytes(header[..4].try_into().ok()?);
        let code = u16::from_be_bytes(header[6..8].try_into().ok()?);
        let length = u32::from_be_bytes(header[24..28].try_into().ok()?);
        let valid = magic == REQUEST_MAGIC && length <= MAX_REQUEST_BYTES;
        valid.then_some(Self {
            command: match code {
                0 => NbdCommand::Read,
                1 => NbdCommand::Write,
                2 => NbdCommand::Disconnect,
                3 => NbdCommand::Flush,
                other => NbdCommand::Other(other),
            },
            cookie: u64::from_be_bytes(header[8..16].try_into().ok()?),
            offset: u64::from_be_bytes(header[16..24].try_into().ok()?),
            length,
        })
    }
}

fn option_reply(option: u32, kind: u32, bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).unwrap_or(0);
    let mut reply = OPTION_REPLY_MAGIC.to_be_bytes().to_vec();
    for field in [option, kind, length] {
        reply.extend_from_slice(&field.to_be_bytes());
    }
    reply.extend_from_slice(bytes);
    reply
}

fn reply(cookie: u64, error: u32) -> Vec<u8> {
    let header = [REPLY_MAGIC.to_be_bytes(), error.to_be_bytes()].concat();
    [header, cookie.to_be_bytes().to_vec()].concat()
}

fn protocol_error(message: &str) -> Error {
    Error::new(ErrorKind::InvalidData, message)
}

fn read_array<const N: usize>(stream: &mut impl Read) -> Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn read_bytes(stream: &mut impl Read, length: u32) -> Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Serves the disk on one connection until the client disconnects.
///
/// # Errors
/// Fails if the connection breaks or the client violates the protocol.
pub fn serve<S: Read + Write>(stream: &mut S, disk: &Mutex<Disk>) -> Result<()> {
    let size = disk.lock().size();
    if !negotiate(stream, size)? {
        return Ok(());
    }

    let mut stalled = false;
    loop {
        let request = Request::parse(&read_array(stream)?).ok_or_else(|| protocol_error("invalid NBD request"))?;
        let length = usize::try_from(request.length).unwrap_or(0);
        let payload = match request.command {
            NbdCommand::Write => read_bytes(stream, request.length)?,
            _ => Vec::new(),
        };

        let mut data = Vec::new();
        let error = {
            let mut disk = disk.lock();
            match request.command {
                NbdCommand::Disconnect => return Ok(()),
                NbdCommand::Flush => {
                    stalled |= !disk.flush();
                    OK
                }
                NbdCommand::Write if disk.write(request.offset, payload) => OK,
                NbdCommand::Read => match disk.read(request.offset, length) {
                    Some(bytes) => {
                        data = bytes;
                        OK
                    }
                    None => EINVAL,
                },
                NbdCommand::Write | NbdCommand::Other(_) => EINVAL,
            }
        };

        // Once a flush has stalled, requests are still processed but get no reply until the power is cut.
        if stalled {
            continue;
        }

        let mut response = reply(request.cookie, error);
        response.append(&mut data);
        stream.write_all(&response)?;
    }
}

/// Performs the handshake. Returns `true` if the transmission phase follows.
fn negotiate<S: Read + Write>(stream: &mut S, size: u64) -> Result<bool> {
    let export = [size.to_be_bytes().as_slice(), &EXPORT_FLAGS.to_be_bytes()].concat();
    let greeting = [NBD_MAGIC.to_be_bytes(), OPTION_MAGIC.to_be_bytes()].concat();
    stream.write_all(&greeting)?;
    stream.write_all(&(FIXED_NEWSTYLE | NO_ZEROES).to_be_bytes())?;

    let flags = u32::from_be_bytes(read_array(stream)?);
    for _ in 0..MAX_OPTIONS {
        let magic = u64::from_be_bytes(read_array(stream)?);
        let option = u32::from_be_bytes(read_array(stream)?);
        let length = u32::from_be_bytes(read_array(stream)?);
        if magic != OPTION_MAGIC || length > MAX_OPTION_BYTES {
            return Err(protocol_error("invalid NBD option"));
        }

        // The export name is ignored, because there is only one disk.
        read_bytes(stream, length)?;

        match option {
            OPTION_EXPORT_NAME => {
                stream.write_all(&export)?;
                if flags & u32::from(NO_ZEROES) == 0 {
                    stream.write_all(&[0; 124])?;
                }
                return Ok(true);
            }
            OPTION_GO | OPTION_INFO => {
                let export = [&0_u16.to_be_bytes(), export.as_slice()].concat();
                stream.write_all(&option_reply(option, EXPORT, &export))?;
                stream.write_all(&option_reply(option, ACK, &[]))?;
                if option == OPTION_GO {
                    return Ok(true);
                }
            }
            OPTION_ABORT => {
                stream.write_all(&option_reply(option, ACK, &[]))?;
                return Ok(false);
            }
            _ => stream.write_all(&option_reply(option, UNSUPPORTED, &[]))?,
        }
    }

    Err(protocol_error("too many options"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use argosy_cluster::sim::SimRng;

    use super::super::disk::LossMode;
    use super::*;

    fn request(command: u16, cookie: u64, offset: u64, length: u32) -> Vec<u8> {
        let mut bytes = REQUEST_MAGIC.to_be_bytes().to_vec();
        bytes.extend_from_slice(&0_u16.to_be_bytes());
        bytes.extend_from_slice(&command.to_be_bytes());
        bytes.extend_from_slice(&cookie.to_be_bytes());
        bytes.extend_from_slice(&offset.to_be_bytes());
        bytes.extend_from_slice(&length.to_be_bytes());
        bytes
    }

    fn option(number: u32, bytes: &[u8]) -> Vec<u8> {
        let length = u32::try_from(bytes.len()).unwrap();
        [
            OPTION_MAGIC.to_be_bytes().as_slice(),
            &number.to_be_bytes(),
            &length.to_be_bytes(),
            bytes,
        ]
        .concat()
    }

    /// Sends `messages` to a server with a 64 KiB disk. Returns the server's output after the greeting, and the disk.
    fn exchange(messages: &[Vec<u8>]) -> (Vec<u8>, Disk) {
        let (mut client, mut server) = UnixStream::pair().unwrap();
        let disk = Mutex::new(Disk::new(1 << 16, None));
        let mut received = Vec::new();
        std::thread::scope(|scope| {
            let disk = &disk;
            scope.spawn(move || drop(serve(&mut server, disk)));
            client.write_all(&3_u32.to_be_bytes()).unwrap();
            for bytes in messages {
                client.write_all(bytes).unwrap();
            }
            client.shutdown(std::net::Shutdown::Write).unwrap();
            client.read_to_end(&mut received).unwrap();
        });
        (received.split_off(18), disk.into_inner())
    }

    #[test]
    fn parses_request_header() {
        let check = |bytes: Vec<u8>, expected: Option<Request>| {
            assert_eq!(Request::parse(&bytes.try_into().unwrap()), expected);
        };
        let expected = |command| Request {
            command,
            cookie: 7,
            offset: 4096,
            length: 512,
        };
        check(request(0, 7, 4096, 512), Some(expected(NbdCommand::Read)));
        check(request(1, 7, 4096, 512), Some(expected(NbdCommand::Write)));
        check(request(2, 7, 4096, 512), Some(expected(NbdCommand::Disconnect)));
        check(request(3, 7, 4096, 512), Some(expected(NbdCommand::Flush)));
        check(request(6, 7, 4096, 512), Some(expected(NbdCommand::Other(6))));
        check(request(1, 7, 4096, MAX_REQUEST_BYTES + 1), None);
        check([vec![0], request(1, 7, 4096, 512)[1..].to_vec()].concat(), None);
    }

    #[test]
    fn rejects_unknown_option_and_sends_export_on_go() {
        let (received, _) = exchange(&[option(8, &[]), option(OPTION_GO, &[0; 6]), request(2, 1, 0, 0)]);
        let export = [&[0, 0], (1_u64 << 16).to_be_bytes().as_slice(), &[0, 5]].concat();
        let expected = [
            option_reply(8, UNSUPPORTED, &[]),
            option_reply(OPTION_GO, EXPORT, &export),
            option_reply(OPTION_GO, ACK, &[]),
        ];
        assert_eq!(received, expected.concat());
    }

    #[test]
    fn serves_write_flush_read_and_rejects_invalid_requests() {
        let (received, mut disk) = exchange(&[
            option(OPTION_EXPORT_NAME, b"any"),
            request(1, 1, 10, 3),
            b"abc".to_vec(),
            request(3, 2, 0, 0),
            request(0, 3, 9, 5),
            request(0, 4, 1 << 16, 1),
            request(4, 5, 0, 512),
            request(2, 6, 0, 0),
        ]);
        let expected = [
            [(1_u64 << 16).to_be_bytes().as_slice(), &[0, 5]].concat(),
            reply(1, OK),
            reply(2, OK),
            [reply(3, OK), b"\0abc\0".to_vec()].concat(),
            reply(4, EINVAL),
            reply(5, EINVAL),
        ];
        assert_eq!(received, expected.concat());
        let stats = disk.cut(LossMode::All, &mut SimRng::new(1));
        assert_eq!((stats.flushes, stats.pending_bytes), (1, 0));
    }

    #[test]
    fn disconnects_non_nbd_client() {
        let (received, _) = exchange(&[b"GET / HTTP/1.1\r\n".to_vec()]);
        assert!(received.is_empty());
    }
}
