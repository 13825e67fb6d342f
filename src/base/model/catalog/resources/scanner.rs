//! The `scanner` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::StoragePath;
use crate::catalog::folders::{FolderUse, Role};
use crate::catalog::limits::MAX_TEXT_BYTES;
use crate::catalog::{FieldError, KindMetadata, Ref, Resource, Script, Storage, TlsTrust, split_host_port};
use crate::path::VirtualPath;
use crate::units::{ByteSize, TimeSpan};

/// clamd does not scan larger files, whatever its configuration says.
const MAX_CLAMD_SIZE: ByteSize = ByteSize(2000 << 20);

/// A virus scanner that checks uploads before they become visible. A storage or a mount names it in `scanner`.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
// Unknown fields reach the flattened `engine`, which rejects them.
#[serde(default)]
pub struct Scanner {
    /// Free-form description.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("x-multiline" = true))]
    pub description: String,
    /// Time allowed for one scan, including the wait for other scans to finish.
    #[default(TimeSpan::mins(2))]
    #[schemars(extend("x-min" = "1s", "x-max" = "1h"))]
    pub timeout: TimeSpan,
    /// Larger files cannot be scanned. Do not exceed the scanner's own limit, above which it may report files as clean
    /// without reading them; `argosy scanner test` checks this.
    #[default(ByteSize(25 << 20))]
    #[schemars(extend("x-min" = "4KiB", "x-max" = "1TiB"))]
    pub max_size: ByteSize,
    /// Maximum number of files that one node has scanned at the same time.
    #[default(4)]
    #[schemars(range(min = 1, max = 256))]
    pub max_concurrent_scans: u32,
    /// What happens to a file that could not be scanned.
    #[schemars(extend("x-label" = "If it fails"))]
    pub on_failure: ScanFailurePolicy,
    /// Where infected files are kept. Without it, they are only in the archive.
    #[schemars(extend("x-flag-prefix" = "quarantine"))]
    pub quarantine: Option<Quarantine>,
    /// The type of the scanner, with the fields of that type.
    #[serde(flatten)]
    pub engine: ScanEngine,
}

/// What happens to a file that could not be scanned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ScanFailurePolicy {
    /// The upload fails.
    #[default]
    Reject,
    /// The file is published, and an event is written.
    Accept,
}

/// A folder for infected files, which no mount may reach.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Quarantine {
    /// The storage that holds infected files.
    pub storage: Ref<Storage>,
    /// The folder within the storage, created on first use.
    pub folder: VirtualPath,
    /// Maximum total size of the infected files. One account can use a tenth of it, for 100 files. Others are deleted.
    #[serde(default = "default_quarantine_size")]
    #[schemars(extend("x-min" = "4KiB", "x-max" = "1000TiB"))]
    pub max_size: ByteSize,
}

fn default_quarantine_size() -> ByteSize {
    ByteSize(1 << 30)
}

/// The type of a scanner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[allow(clippy::large_enum_variant, reason = "there are few scanners")]
pub enum ScanEngine {
    /// The ClamAV daemon.
    Clamd(ClamdScanner),
    /// An ICAP server (RFC 3507).
    Icap(IcapScanner),
    /// A script.
    Script(ScriptScanner),
}

impl Default for ScanEngine {
    fn default() -> Self {
        Self::Clamd(ClamdScanner::default())
    }
}

/// The ClamAV daemon.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClamdScanner {
    /// `HOST:PORT` of clamd, or the absolute path of its Unix socket on every node.
    #[schemars(length(max = 300))]
    pub address: String,
}

/// An ICAP server (RFC 3507).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["url"]))]
pub struct IcapScanner {
    /// The RESPMOD service: `icap://HOST[:PORT]/SERVICE`, or `icaps://...` for TLS. The default ports are 1344 and 11344.
    #[schemars(length(max = 2048))]
    pub url: String,
    /// Settings for `icaps://`.
    pub tls: TlsTrust,
}

/// The server in the URL of an ICAP service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IcapServer<'a> {
    /// Whether the connection starts with TLS.
    pub is_tls: bool,
    /// The host and port as written in the URL.
    pub authority: &'a str,
    /// A DNS name, or an IP address without brackets.
    pub host: &'a str,
    /// The TCP port.
    pub port: u16,
}

impl IcapScanner {
    /// Parses `url`.
    pub fn server(&self) -> Result<IcapServer<'_>, FieldError> {
        let parse = || {
            let (is_tls, default_port, rest) = match self.url.split_once("://")? {
                ("icap", rest) => (false, 1344, rest),
                ("icaps", rest) => (true, 11344, rest),
                _ => return None,
            };
            let (authority, _) = rest.split_once('/')?;
            let (host, port) = split_host_port(authority)?;
            rest.bytes().all(|byte| byte.is_ascii_graphic()).then_some(IcapServer {
                is_tls,
                authority,
                host,
                port: port.unwrap_or(default_port),
            })
        };
        parse().ok_or_else(|| {
            FieldError::new(
                "url",
                "must be icap://HOST[:PORT]/SERVICE or icaps://HOST[:PORT]/SERVICE",
            )
        })
    }
}

/// A script.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScriptScanner {
    /// The script, which reads the file from standard input. It exits with 0 if the file is clean, and with 1 if it is
    /// infected, after writing the name of the threat to standard error.
    pub script: Ref<Script>,
}

impl Resource for Scanner {
    const METADATA: KindMetadata = KindMetadata {
        columns: &[
            ("NAME", "name"),
            ("TYPE", "spec.type"),
            ("MAX SIZE", "spec.max_size"),
            ("ON FAILURE", "spec.on_failure"),
            ("QUARANTINE", "spec.quarantine.storage"),
        ],
        example: "Example:\n  argosy scanner create clamav --type clamd --address /run/clamav/clamd.ctl",
        ..KindMetadata::new("scanner", "scanners", "Manage the virus scanners that check uploads")
    };

    fn folders(&self) -> Vec<FolderUse> {
        let folder = self
            .quarantine
            .as_ref()
            .map(|at| StoragePath::new(&at.storage, &at.folder));
        Vec::from_iter(folder.map(|folder| FolderUse::new(Role::Quarantine, folder)))
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        match &self.engine {
            ScanEngine::Clamd(ClamdScanner { address }) => {
                if !address.starts_with('/') && !matches!(split_host_port(address), Some((_, Some(_)))) {
                    let reason = "must be HOST:PORT, such as 127.0.0.1:3310, or the absolute path of a Unix socket";
                    return Err(FieldError::new("address", reason));
                }
                if self.max_size.0 > MAX_CLAMD_SIZE.0 {
                    let reason = format!("must not exceed {MAX_CLAMD_SIZE}, because clamd cannot scan larger files");
                    return Err(FieldError::new("max_size", reason));
                }
                Ok(())
            }
            ScanEngine::Icap(icap) => {
                if !icap.server()?.is_tls && icap.tls != TlsTrust::default() {
                    return Err(FieldError::new(
                        "tls",
                        "has no effect unless `url` starts with icaps://",
                    ));
                }
                icap.tls.validate().map_err(|error| error.within("tls"))
            }
            ScanEngine::Script(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn validates_addresses() {
        let clamd = |address: &str| json!({"type": "clamd", "address": address});
        let icap = |url: &str| json!({"type": "icap", "url": url});
        for (spec, invalid_field) in [
            (clamd("/run/clamav/clamd.ctl"), None),
            (clamd("av.example.org:3310"), None),
            (clamd("[::1]:3310"), None),
            (clamd("av.example.org"), Some("address")),
            (clamd("tcp://av:3310"), Some("address")),
            (clamd("av:0"), Some("address")),
            (
                json!({"type": "clamd", "address": "/s", "max_size": "2GiB"}),
                Some("max_size"),
            ),
            (icap("icap://av/avscan?mode=simple"), None),
            (icap("icaps://[::1]/avscan"), None),
            (icap("http://av/avscan"), Some("url")),
            (icap("icap://av:1344"), Some("url")),
            (icap("icap://user@av/avscan"), Some("url")),
            (icap("icap://av/a b"), Some("url")),
        ] {
            let error = Scanner::deserialize(&spec).unwrap().validate().err();
            assert_eq!(error.as_ref().map(|error| error.path.as_str()), invalid_field, "{spec}");
        }
    }
}
