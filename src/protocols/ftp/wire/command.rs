//! Parses command lines into typed commands.

use std::net::{SocketAddr, SocketAddrV4};

use argosy_model::clock::UnixMillis;
use argosy_vfs::HashAlgorithm;
use zeroize::Zeroizing;

use super::address::{self, AddressFamily, EprtArgument};
use super::time;

/// The program that a client has named with CLNT, as far as it needs a workaround.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientSoftware {
    /// Cannot resume an upload: version 3.2.6 sends the whole file after REST, and asks for the size before every APPE.
    NcFtp,
    /// Any other program, or one that has not sent its name.
    Other,
}

/// An FTP command. Paths are raw bytes as sent by the client and may be relative.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in the RFCs")]
pub enum Command {
    User(String),
    Pass(Zeroizing<String>),
    Acct,
    Quit,
    Rein,
    Auth(AuthMechanism),
    Pbsz(u32),
    Prot(ProtectionLevel),
    Ccc,
    /// ADAT, MIC, CONF or ENC: RFC 2228 commands that do not apply to TLS.
    Protected,
    Pasv,
    Epsv(EpsvArgument),
    Port(SocketAddrV4),
    Eprt(SocketAddr),
    Type(Representation),
    Stru(bool),
    Mode(bool),
    Rest(u64),
    Allo(u64),
    Retr(Vec<u8>),
    Stor(Vec<u8>),
    Appe(Vec<u8>),
    Stou(Vec<u8>),
    List(ListOptions, Vec<u8>),
    Nlst(ListOptions, Vec<u8>),
    Mlsd(Vec<u8>),
    Mlst(Vec<u8>),
    Size(Vec<u8>),
    Mdtm(Vec<u8>),
    Mfmt(UnixMillis, Vec<u8>),
    Hash(Vec<u8>),
    /// XSHA256 and related commands: the algorithm, the path and an optional byte range (start, exclusive end).
    Xhash(HashAlgorithm, Vec<u8>, Option<(u64, Option<u64>)>),
    Cwd(Vec<u8>),
    Cdup,
    Pwd,
    Mkd(Vec<u8>),
    Rmd(Vec<u8>),
    Dele(Vec<u8>),
    Rnfr(Vec<u8>),
    Rnto(Vec<u8>),
    Abor,
    Stat(Option<(ListOptions, Vec<u8>)>),
    Noop,
    Help(Option<String>),
    Syst,
    Feat,
    OptsUtf8,
    /// The fact names as sent by the client.
    OptsMlst(Vec<String>),
    OptsHash(Option<HashAlgorithm>),
    Clnt(ClientSoftware),
    Lang(Option<String>),
    SiteChmod(u32, Vec<u8>),
    /// Access time, modification time and path.
    SiteUtime(UnixMillis, UnixMillis, Vec<u8>),
    SiteHelp,
}

/// The `ls` options of LIST, NLST and STAT.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ListOptions {
    /// `-a` or `-A`: include names that start with a dot.
    pub all: bool,
    /// `-l`: use the long format.
    pub long: bool,
    /// `-t`: sort by modification time, newest first.
    pub by_time: bool,
    /// `-r`: reverse the order.
    pub reverse: bool,
    /// `-F`: append `/` to the names of folders.
    pub mark_folders: bool,
}

/// The argument of AUTH.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in the RFCs")]
pub enum AuthMechanism {
    /// TLS, TLS-C or SSL. Data connection protection is set separately with PROT.
    Tls,
    /// TLS-P, which also protects data connections.
    TlsP,
    Other,
}

/// The argument of PROT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in the RFCs")]
pub enum ProtectionLevel {
    Clear,
    Private,
    /// Safe or Confidential, neither of which TLS provides.
    Unsupported,
    /// A level that no RFC defines.
    Unknown,
}

/// The argument of EPSV.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EpsvArgument {
    /// No argument: use the address family of the control connection.
    Any,
    /// A specific address family.
    Family(AddressFamily),
    /// An unsupported address family.
    UnsupportedFamily,
    /// `ALL`: the client will use only EPSV from now on.
    All,
}

/// The argument of TYPE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in the RFCs")]
pub enum Representation {
    Ascii,
    Image,
    Other,
}

/// The reason why a line could not be parsed as a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParseError {
    /// The verb is not a known FTP command.
    UnknownCommand,
    /// The command is not implemented by this server.
    NotImplemented,
    /// The argument is invalid. Holds the usage text.
    InvalidArgument(&'static str),
    /// The address family is not supported.
    UnsupportedFamily,
    /// The OPTS option is not supported.
    UnsupportedOption,
}

/// Verbs that are defined in RFCs but not implemented by this server.
const UNIMPLEMENTED_VERBS: [&str; 14] = [
    "SMNT", "LPRT", "LPSV", "XRSQ", "XRCP", "MAIL", "MSND", "MSOM", "MSAM", "MRSQ", "MRCP", "HOST", "RANG", "ESTP",
];

/// Parses a command line.
///
/// # Errors
/// Fails if the verb is unknown or not implemented, or if its argument is invalid.
pub fn parse(line: &[u8]) -> Result<Command, ParseError> {
    let (verb, argument) = split_at_space(line);
    let verb = std::str::from_utf8(verb)
        .map_err(|_| ParseError::UnknownCommand)?
        .to_ascii_uppercase();
    parse_access_command(&verb, argument)
        .or_else(|| parse_transfer_command(&verb, argument))
        .or_else(|| parse_file_command(&verb, argument))
        .or_else(|| parse_other_command(&verb, argument))
        .unwrap_or(Err(if UNIMPLEMENTED_VERBS.contains(&&*verb) {
            ParseError::NotImplemented
        } else {
            ParseError::UnknownCommand
        }))
}

/// Splits `line` at the first space.
fn split_at_space(line: &[u8]) -> (&[u8], &[u8]) {
    match line.iter().position(|byte| *byte == b' ') {
        Some(index) => (&line[..index], &line[index + 1..]),
        None => (line, &[]),
    }
}

type MaybeParsed = Option<Result<Command, ParseError>>;

/// Parses login and security commands.
fn parse_access_command(verb: &str, argument: &[u8]) -> MaybeParsed {
    let text = || String::from_utf8_lossy(argument);
    Some(Ok(match verb {
        "USER" if argument.is_empty() => return Some(Err(ParseError::InvalidArgument("USER name"))),
        "USER" => Command::User(text().into_owned()),
        "PASS" => Command::Pass(Zeroizing::new(text().into_owned())),
        "ACCT" => Command::Acct,
        "QUIT" => Command::Quit,
        "REIN" => Command::Rein,
        "AUTH" => Command::Auth(match &*text().trim().to_ascii_uppercase() {
            "TLS" | "TLS-C" | "SSL" => AuthMechanism::Tls,
            "TLS-P" => AuthMechanism::TlsP,
            _ => AuthMechanism::Other,
        }),
        "PBSZ" => match parse_number(argument).and_then(|size| u32::try_from(size).ok()) {
            Some(size) => Command::Pbsz(size),
            None => return Some(Err(ParseError::InvalidArgument("PBSZ 0"))),
        },
        "PROT" => Command::Prot(match argument.trim_ascii() {
            b"C" | b"c" => ProtectionLevel::Clear,
            b"P" | b"p" => ProtectionLevel::Private,
            b"S" | b"s" | b"E" | b"e" => ProtectionLevel::Unsupported,
            b"" => return Some(Err(ParseError::InvalidArgument("PROT C or PROT P"))),
            _ => ProtectionLevel::Unknown,
        }),
        "CCC" => Command::Ccc,
        "ADAT" | "MIC" | "CONF" | "ENC" => Command::Protected,
        _ => return None,
    }))
}

/// Parses data connection, transfer and transfer parameter commands.
fn parse_transfer_command(verb: &str, argument: &[u8]) -> MaybeParsed {
    let path = || argument.to_vec();
    Some(match verb {
        "PASV" => Ok(Command::Pasv),
        "EPSV" => Ok(Command::Epsv(match &*String::from_utf8_lossy(argument.trim_ascii()) {
            "" => EpsvArgument::Any,
            all if all.eq_ignore_ascii_case("ALL") => EpsvArgument::All,
            number => AddressFamily::parse(number).map_or(EpsvArgument::UnsupportedFamily, EpsvArgument::Family),
        })),
        "PORT" => match address::parse_port(argument) {
            Some(address) => Ok(Command::Port(address)),
            None => Err(ParseError::InvalidArgument("PORT h1,h2,h3,h4,p1,p2")),
        },
        "EPRT" => match address::parse_eprt(argument) {
            Some(EprtArgument::Address(address)) => Ok(Command::Eprt(address)),
            Some(EprtArgument::UnsupportedFamily) => Err(ParseError::UnsupportedFamily),
            None => Err(ParseError::InvalidArgument("EPRT |family|address|port|")),
        },
        "TYPE" => parse_type(argument),
        "STRU" => parse_letter_code(argument, b'F', Command::Stru, "STRU F"),
        "MODE" => parse_letter_code(argument, b'S', Command::Mode, "MODE S"),
        "REST" => match parse_number(argument) {
            Some(offset) => Ok(Command::Rest(offset)),
            None => Err(ParseError::InvalidArgument("REST offset")),
        },
        "ALLO" => match parse_number(split_at_space(argument).0) {
            Some(size) => Ok(Command::Allo(size)),
            None => Err(ParseError::InvalidArgument("ALLO size")),
        },
        "RETR" => require_path(argument, Command::Retr, "RETR path"),
        "STOR" => require_path(argument, Command::Stor, "STOR path"),
        "APPE" => require_path(argument, Command::Appe, "APPE path"),
        "STOU" => Ok(Command::Stou(path())),
        "LIST" | "NLST" => {
            let (options, path) = parse_ls_arguments(argument);
            Ok(if verb == "LIST" {
                Command::List(options, path)
            } else {
                Command::Nlst(options, path)
            })
        }
        "MLSD" => Ok(Command::Mlsd(path())),
        "ABOR" => Ok(Command::Abor),
        _ => return None,
    })
}

/// Parses commands that operate on paths and file attributes.
fn parse_file_command(verb: &str, argument: &[u8]) -> MaybeParsed {
    let hash = |hash: HashAlgorithm| parse_xhash(hash, argument);
    Some(match verb {
        "MLST" => Ok(Command::Mlst(argument.to_vec())),
        "SIZE" => require_path(argument, Command::Size, "SIZE path"),
        "MDTM" => require_path(argument, Command::Mdtm, "MDTM path"),
        "MFMT" => match parse_time_and_path(argument) {
            Some((time, path)) => Ok(Command::Mfmt(time, path.to_vec())),
            None => Err(ParseError::InvalidArgument("MFMT YYYYMMDDHHMMSS path")),
        },
        "HASH" => require_path(argument, Command::Hash, "HASH path"),
        "XSHA256" => hash(HashAlgorithm::Sha256),
        "XSHA512" => hash(HashAlgorithm::Sha512),
        "XSHA1" | "XSHA" => hash(HashAlgorithm::Sha1),
        "XMD5" => hash(HashAlgorithm::Md5),
        // Devices with an empty folder setting send CWD without an argument. The working folder then stays unchanged.
        "CWD" | "XCWD" => Ok(Command::Cwd(argument.to_vec())),
        "CDUP" | "XCUP" => Ok(Command::Cdup),
        "PWD" | "XPWD" => Ok(Command::Pwd),
        "MKD" | "XMKD" => require_path(argument, Command::Mkd, "MKD path"),
        "RMD" | "XRMD" => require_path(argument, Command::Rmd, "RMD path"),
        "DELE" => require_path(argument, Command::Dele, "DELE path"),
        "RNFR" => require_path(argument, Command::Rnfr, "RNFR path"),
        "RNTO" => require_path(argument, Command::Rnto, "RNTO path"),
        _ => return None,
    })
}

/// Parses informational commands and SITE.
fn parse_other_command(verb: &str, argument: &[u8]) -> MaybeParsed {
    let text = String::from_utf8_lossy(argument).trim().to_owned();
    let optional_text = || (!text.is_empty()).then(|| text.clone());
    Some(match verb {
        "STAT" => Ok(Command::Stat(
            (!argument.is_empty()).then(|| parse_ls_arguments(argument)),
        )),
        "NOOP" => Ok(Command::Noop),
        "HELP" => Ok(Command::Help(optional_text())),
        "SYST" => Ok(Command::Syst),
        "FEAT" => Ok(Command::Feat),
        "OPTS" => parse_opts(&text),
        "CLNT" if text.starts_with("NcFTP") => Ok(Command::Clnt(ClientSoftware::NcFtp)),
        "CLNT" => Ok(Command::Clnt(ClientSoftware::Other)),
        "LANG" => Ok(Command::Lang(optional_text())),
        "SITE" => parse_site(argument),
        _ => return None,
    })
}

fn require_path(
    argument: &[u8],
    constructor: fn(Vec<u8>) -> Command,
    usage: &'static str,
) -> Result<Command, ParseError> {
    if argument.is_empty() {
        return Err(ParseError::InvalidArgument(usage));
    }
    Ok(constructor(argument.to_vec()))
}

fn parse_letter_code(
    argument: &[u8],
    supported: u8,
    constructor: fn(bool) -> Command,
    usage: &'static str,
) -> Result<Command, ParseError> {
    match argument.trim_ascii() {
        [letter] if letter.is_ascii_alphabetic() => Ok(constructor(letter.eq_ignore_ascii_case(&supported))),
        _ => Err(ParseError::InvalidArgument(usage)),
    }
}

/// Parses the argument of TYPE. Supported values are `A`, `A N`, `I`, `L 8` and `L8`.
fn parse_type(argument: &[u8]) -> Result<Command, ParseError> {
    let text = String::from_utf8_lossy(argument).to_ascii_uppercase();
    let args: Vec<&str> = text.split_ascii_whitespace().collect();
    Ok(Command::Type(match args[..] {
        ["A"] | ["A", "N"] => Representation::Ascii,
        ["I"] | ["L8"] | ["L", "8"] => Representation::Image,
        ["E" | "A" | "I" | "L", ..] => Representation::Other,
        _ => return Err(ParseError::InvalidArgument("TYPE A, TYPE I or TYPE L 8")),
    }))
}

/// Parses an unsigned decimal number.
fn parse_number(text: &[u8]) -> Option<u64> {
    argosy_util::text::parse_decimal(text.trim_ascii())
}

/// Parses `ls` options followed by a path. Unknown options are ignored, and `--` ends the options.
fn parse_ls_arguments(mut argument: &[u8]) -> (ListOptions, Vec<u8>) {
    let mut options = ListOptions::default();
    while argument.first() == Some(&b'-') {
        let (letters, rest) = split_at_space(argument);
        argument = rest;
        if letters == b"--" {
            break;
        }
        options.all |= letters.contains(&b'a') || letters.contains(&b'A');
        options.long |= letters.contains(&b'l');
        options.by_time |= letters.contains(&b't');
        options.reverse |= letters.contains(&b'r');
        options.mark_folders |= letters.contains(&b'F');
    }
    (options, argument.to_vec())
}

/// Parses `path` or `"path" [start [end]]`.
fn parse_xhash(hash: HashAlgorithm, argument: &[u8]) -> Result<Command, ParseError> {
    const USAGE: ParseError = ParseError::InvalidArgument("XSHA256 path [start end]");
    let (path, rest) = match argument {
        [] => return Err(USAGE),
        [b'"', quoted @ ..] => {
            let end = quoted.iter().position(|byte| *byte == b'"').ok_or(USAGE)?;
            (&quoted[..end], quoted[end + 1..].trim_ascii())
        }
        // An unquoted name may itself end in numbers, so the whole argument is the path.
        _ => (argument, &[][..]),
    };
    let range = match rest {
        [] => None,
        _ => {
            let (start, end) = split_at_space(rest);
            let end = (!end.is_empty()).then(|| parse_number(end).ok_or(USAGE)).transpose()?;
            Some((parse_number(start).ok_or(USAGE)?, end))
        }
    };
    Ok(Command::Xhash(hash, path.to_vec(), range))
}

/// Supported hash algorithms, with their names from the FTP HASH Internet-Draft.
pub const HASHES: [(&str, HashAlgorithm); 4] = [
    ("SHA-256", HashAlgorithm::Sha256),
    ("SHA-512", HashAlgorithm::Sha512),
    ("SHA-1", HashAlgorithm::Sha1),
    ("MD5", HashAlgorithm::Md5),
];

fn parse_opts(text: &str) -> Result<Command, ParseError> {
    let (option, value) = text.split_once(' ').unwrap_or((text, ""));
    let value = value.trim();
    match &*option.to_ascii_uppercase() {
        "UTF8" | "UTF-8" if matches!(&*value.to_ascii_uppercase(), "" | "ON" | "NLST") => Ok(Command::OptsUtf8),
        "MLST" => {
            let facts = value.split(';').filter(|fact| !fact.is_empty()).take(32);
            Ok(Command::OptsMlst(facts.map(str::to_owned).collect()))
        }
        "HASH" if value.is_empty() => Ok(Command::OptsHash(None)),
        "HASH" => {
            let entry = HASHES.iter().find(|(name, _)| name.eq_ignore_ascii_case(value));
            entry.map_or(Err(ParseError::UnsupportedOption), |(_, hash)| {
                Ok(Command::OptsHash(Some(*hash)))
            })
        }
        _ => Err(ParseError::UnsupportedOption),
    }
}

fn parse_site(argument: &[u8]) -> Result<Command, ParseError> {
    let (verb, rest) = split_at_space(argument);
    match &*String::from_utf8_lossy(verb).to_ascii_uppercase() {
        "CHMOD" => {
            let (mode, path) = split_at_space(rest);
            let octal = std::str::from_utf8(mode).ok().filter(|text| !text.starts_with('+'));
            let mode = octal.and_then(|text| u32::from_str_radix(text, 8).ok());
            // Scripts pass the whole `st_mode`, which includes the file type.
            match mode.filter(|mode| *mode <= 0o177_777) {
                Some(mode) if !path.is_empty() => Ok(Command::SiteChmod(mode & 0o7777, path.to_vec())),
                _ => Err(ParseError::InvalidArgument("SITE CHMOD 644 path")),
            }
        }
        "UTIME" => parse_site_utime(rest).ok_or(ParseError::InvalidArgument("SITE UTIME YYYYMMDDHHMMSS path")),
        "HELP" | "" => Ok(Command::SiteHelp),
        _ => Err(ParseError::NotImplemented),
    }
}

/// Parses `YYYYMMDDHHMMSS path`. An MDTM argument in this form may also be a plain file name, which only a lookup in
/// the storage can determine.
pub fn parse_time_and_path(argument: &[u8]) -> Option<(UnixMillis, &[u8])> {
    let (timestamp, path) = split_at_space(argument);
    let time = time::parse(&String::from_utf8_lossy(timestamp))?;
    (!path.is_empty()).then_some((time, path))
}

/// Parses `time path` or `path atime mtime ctime UTC`, where `ctime` is the creation time. The path may contain spaces.
fn parse_site_utime(argument: &[u8]) -> Option<Command> {
    if let Some((time, path)) = parse_time_and_path(argument) {
        return Some(Command::SiteUtime(time, time, path.to_vec()));
    }
    let mut args = argument.rsplitn(5, |byte| *byte == b' ');
    let zone = args.next()?;
    let mut next_time = || time::parse(&String::from_utf8_lossy(args.next()?));
    let _created = next_time()?;
    let modified = next_time()?;
    let accessed = next_time()?;
    let path = args.next().filter(|path| !path.is_empty())?;
    zone.eq_ignore_ascii_case(b"UTC")
        .then(|| Command::SiteUtime(accessed, modified, path.to_vec()))
}
