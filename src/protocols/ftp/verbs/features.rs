//! Informational and negotiation commands: HELP, FEAT, SYST, NOOP, OPTS, LANG and SITE HELP.

use argosy_vfs::HashAlgorithm;

use crate::listing::FactSet;
use crate::state::{SessionState, TlsMode};
use crate::wire::command::{self, HASHES};
use crate::wire::{Command, ParseError, Reply};

/// Returns whether `command` is allowed before login.
pub(crate) fn is_allowed_before_login(command: &Command) -> bool {
    matches!(
        command,
        Command::User(_)
            | Command::Pass(_)
            | Command::Quit
            | Command::Rein
            | Command::Auth(_)
            | Command::Pbsz(_)
            | Command::Prot(_)
            | Command::Ccc
            | Command::Protected
            | Command::Noop
            | Command::Help(_)
            | Command::Syst
            | Command::Feat
            | Command::OptsUtf8
            | Command::OptsMlst(_)
            | Command::OptsHash(_)
            | Command::Clnt(_)
            | Command::Lang(_)
            | Command::SiteHelp
    )
}

const HELP_LINES: [&str; 7] = [
    "USER PASS ACCT QUIT REIN AUTH PBSZ PROT CCC",
    "PASV EPSV PORT EPRT TYPE STRU MODE REST ALLO",
    "RETR STOR APPE STOU LIST NLST MLSD MLST ABOR",
    "SIZE MDTM MFMT HASH XSHA256 XSHA512 XSHA1 XMD5",
    "CWD CDUP PWD MKD RMD DELE RNFR RNTO",
    "STAT NOOP HELP SYST FEAT OPTS CLNT LANG",
    "SITE CHMOD, SITE UTIME, SITE HELP",
];

/// Returns the reply to a command that does not depend on session state, or `None` for any other command.
pub(crate) fn stateless_reply(command: &Command) -> Option<Reply> {
    Some(match command {
        Command::Noop => Reply::new(200, "NOOP ok."),
        Command::Help(None) => {
            let verbs = HELP_LINES.iter().map(|line| line.as_bytes().to_vec());
            Reply::multiline(214, "The following commands are recognized:", verbs, "End of help.")
        }
        // RFC 959, section 4.1.3 suggests that HELP SITE lists the SITE commands.
        Command::Help(Some(verb)) if verb.eq_ignore_ascii_case("SITE") => return stateless_reply(&Command::SiteHelp),
        Command::Help(Some(verb)) => help(&verb.to_ascii_uppercase()),
        Command::Syst => Reply::new(215, "UNIX Type: L8"),
        Command::OptsUtf8 => Reply::new(200, "Always in UTF8 mode."),
        Command::Lang(None) => Reply::new(200, "Language set to English."),
        Command::Lang(Some(tag)) if tag.to_ascii_lowercase().starts_with("en") => {
            Reply::new(200, "Language set to English.")
        }
        Command::Lang(Some(_)) => Reply::new(504, "Only English is supported."),
        Command::SiteHelp => {
            let verbs = ["CHMOD mode path", "UTIME YYYYMMDDHHMMSS path", "HELP"];
            let verbs = verbs.iter().map(|line| line.as_bytes().to_vec());
            Reply::multiline(
                214,
                "The following SITE commands are recognized:",
                verbs,
                "End of help.",
            )
        }
        _ => return None,
    })
}

/// Returns the reply to `HELP <verb>`. Every verb that the parser accepts is recognized, including legacy aliases such
/// as XCWD.
fn help(topic: &str) -> Reply {
    let verb = topic.split(' ').next().unwrap_or_default();
    if let Err(ParseError::UnknownCommand | ParseError::NotImplemented) = command::parse(verb.as_bytes()) {
        return Reply::new(502, "Unknown command.");
    }
    Reply::new(
        214,
        format!("{verb} is supported; see RFC 959, 2228, 2389, 2428, 3659 and 4217."),
    )
}

/// Returns the name of `hash` as defined by the FTP HASH Internet-Draft.
pub(crate) fn hash_name(hash: HashAlgorithm) -> &'static str {
    let algorithm = HASHES.iter().find(|(_, algorithm)| *algorithm == hash);
    algorithm.map_or("SHA-256", |(name, _)| name)
}

impl SessionState {
    pub(crate) fn feat(&self) -> Reply {
        let mut features = Vec::new();
        if self.policy.tls != TlsMode::Disabled {
            features.extend(["AUTH TLS", "PBSZ", "PROT"].map(str::to_owned));
        }

        features.push("CLNT".to_owned());
        if self.policy.allow_active {
            features.push("EPRT".to_owned());
        }
        if self.policy.allow_epsv {
            features.push("EPSV".to_owned());
        }

        let format_hash =
            |(name, hash): &(&str, HashAlgorithm)| format!("{name}{}", if *hash == self.hash { "*" } else { "" });
        let hashes: Vec<String> = HASHES.iter().map(format_hash).collect();
        features.push(format!("HASH {}", hashes.join(";")));

        features.extend(["LANG EN*", "MDTM"].map(str::to_owned));
        features.extend(self.keeps_times.then(|| "MFMT".to_owned()));
        features.push(format!("MLST {}", self.facts.format_for_feat()));

        let site = if self.keeps_times {
            "SITE CHMOD;UTIME"
        } else {
            "SITE CHMOD"
        };
        let rest = ["REST STREAM", site, "SIZE", "TVFS", "UTF8"];
        features.extend(rest.map(str::to_owned));
        features.extend(["XMD5", "XSHA1", "XSHA256", "XSHA512"].map(str::to_owned));

        Reply::multiline(211, "Features:", features.into_iter().map(String::into_bytes), "End")
    }

    pub(crate) fn opts_mlst(&mut self, facts: &[String]) -> Reply {
        self.facts = FactSet::from_names(facts);
        Reply::new(200, format!("MLST OPTS {}", self.facts.format_enabled()))
    }

    pub(crate) fn opts_hash(&mut self, hash: Option<HashAlgorithm>) -> Reply {
        if let Some(hash) = hash {
            self.hash = hash;
        }
        Reply::new(200, hash_name(self.hash))
    }
}
