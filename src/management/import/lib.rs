//! `argosy import`: converts the accounts of another product to a file for `argosy apply`.
//!
//! Each source fills the model in `model`, and `writer` turns that into objects. An import never grants more than the
//! source did: a restriction that cannot be expressed narrows access or disables the account, and is reported.

mod csv_file;
mod homes;
mod limits;
mod model;
mod openssh;
mod partner_csv;
mod partners;
mod rules;
mod sftpgo;
mod sftpplus;
mod sftpplus_server;
mod writer;

use std::path::{Path, PathBuf};

use argosy_api::onboarding::Answers;
use argosy_cli::error::CliError;
use argosy_cli::limits::{BATCH_SIZE, MAX_MANIFEST_BYTES};
use argosy_cli::output::{self, Format};
use argosy_cli::{RouteArgs, input, sys};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use self::model::{Effect, Finding};
pub use self::partner_csv::convert_partner_csv;
use self::writer::{Converted, StorageRoot};

/// The subcommands of `argosy import`.
#[derive(Debug, Subcommand)]
#[expect(missing_docs, reason = "clap would take a comment on `options` as help")]
pub enum ImportCommand {
    /// Import the accounts, groups and host keys of SFTPPlus
    Sftpplus {
        /// The configuration file; a `server.override.ini` next to it is read too
        #[arg(value_name = "SERVER_INI")]
        input: PathBuf,
        /// Read the key files that the configuration names by absolute paths below this directory
        #[arg(long, value_name = "DIR", default_value = "/")]
        root: PathBuf,
        #[command(flatten)]
        options: Options,
    },
    /// Import the users, groups and virtual folders of an SFTPGo backup
    Sftpgo {
        /// The backup in JSON format
        #[arg(value_name = "DUMP")]
        input: PathBuf,
        #[command(flatten)]
        options: Options,
    },
    /// Import the users, authorized keys and host keys of an OpenSSH server
    ///
    /// Run it as root. Permissions are derived from the owners and modes of the users' folders.
    Openssh {
        /// The root of the server's file system
        #[arg(long, value_name = "DIR", default_value = "/")]
        root: PathBuf,
        /// Leave out users with a lower ID
        #[arg(long, value_name = "UID", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
        min_uid: u32,
        #[command(flatten)]
        options: Options,
    },
    /// Import accounts from a CSV file
    ///
    /// The first row names the columns: name, and any of password, password_hash, keys, totp_secret, required_auth, home,
    /// permissions, groups, allowed_networks, expires_at, enabled, email, description and tenant. The columns partner,
    /// company, identifiers, partner_groups, contact_email, contact_name, contact_purpose and notes create partners; several rows can name the same one.
    /// The columns our_account or our_server, upload_folder and download_folder give it a route.
    /// Without a home, the account of a partner gets the folders that `argosy partner create` would give it.
    Csv {
        /// The CSV file, in UTF-8
        #[arg(value_name = "CSV")]
        input: PathBuf,
        #[command(flatten)]
        options: Options,
    },
}

/// The options of all sources.
#[derive(Debug, Default, Args)]
pub struct Options {
    /// The file to write; it contains secrets, and gets the mode 0600
    #[arg(short, long, value_name = "FILE", default_value = "import.yaml")]
    file: PathBuf,
    /// Overwrite the file if it exists
    #[arg(long)]
    force: bool,
    /// Use the existing storage NAME for the old server's directory DIR; storages for other directories are created
    #[arg(long = "storage", value_name = "NAME=DIR", value_parser = parse_storage)]
    storages: Vec<StorageRoot>,
    /// Also import the private SSH host key in this file
    #[arg(long = "host-key-file", value_name = "FILE")]
    host_keys: Vec<PathBuf>,
    /// Do not disable accounts because of this setting, although it will not be enforced
    #[arg(long, value_name = "SETTING")]
    accept: Vec<String>,
    /// Create a partner for each account, with the same name
    #[arg(long)]
    partners: bool,
    /// Let the file replace objects of the same name; by default, applying it fails if one exists
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    route: RouteArgs,
}

fn parse_storage(text: &str) -> Result<StorageRoot, CliError> {
    let (name, directory) = text
        .split_once('=')
        .ok_or_else(|| CliError::usage("expected NAME=DIR, such as files=/srv/sftp"))?;
    Ok(StorageRoot {
        name: name.parse().map_err(CliError::other)?,
        directory: directory.to_owned(),
    })
}

/// Reads the source, writes the file and prints the report.
pub fn run(command: &ImportCommand, format: Format) -> Result<(), CliError> {
    let (ImportCommand::Sftpplus { options, .. }
    | ImportCommand::Sftpgo { options, .. }
    | ImportCommand::Openssh { options, .. }
    | ImportCommand::Csv { options, .. }) = command;
    let file = options.file.display();
    if !options.force && options.file.symlink_metadata().is_ok() {
        return Err(
            CliError::failed(format!("{file} already exists")).with_hint("choose another --file, or use --force")
        );
    }
    let (source, mut import) = match command {
        ImportCommand::Sftpplus { input, root, .. } => ("sftpplus", sftpplus::read(input, root)?),
        ImportCommand::Sftpgo { input, .. } => ("sftpgo", sftpgo::read(&read_source(input)?)?),
        ImportCommand::Openssh { root, min_uid, .. } => ("openssh", openssh::read(root, *min_uid)?),
        ImportCommand::Csv { input, .. } => ("csv", csv_file::read(&read_source(input)?)?),
    };
    import.route = options.route.to_answers()?;
    for path in &options.host_keys {
        import.add_host_key(&path.display().to_string(), &Zeroizing::new(input::read_text(path)?));
    }
    let Converted {
        objects,
        folders,
        routes,
        findings,
        ..
    } = writer::convert(import, source, options);
    if objects.is_empty() {
        output::emit(&describe(&findings))?;
        return Err(CliError::failed("found nothing to import"));
    }

    let accounts = || objects.iter().filter(|object| object["kind"] == "account");
    let disabled = accounts().filter(|account| account["spec"]["enabled"] == false).count();
    let count = accounts().count();
    let partners = objects.iter().filter(|object| object["kind"] == "partner").count();
    let batched = if objects.len() > BATCH_SIZE { " --batched" } else { "" };
    let absent = |object: &Value| json!({ "kind": object["kind"], "name": object["name"], "absent": true });
    let expected: Vec<_> = if options.replace {
        Vec::new()
    } else {
        objects.iter().map(absent).collect()
    };
    let mut manifest = json!({ "objects": objects, "expected": expected, "adopt_files": true });
    if !folders.is_empty() {
        manifest["folders"] = json!(folders);
    }
    let defaults = json!(Answers::default());
    for (account, answers) in &routes {
        let mut answers = json!(answers);
        if let Some(fields) = answers.as_object_mut() {
            fields.retain(|name, value| *value != defaults[name.as_str()]);
        }
        manifest["routes"][account.as_str()] = answers;
    }
    let text = Zeroizing::new(output::render(Format::Yaml, &manifest)?);
    sys::write_file(&options.file, text.as_bytes(), 0o600)?;

    if format != Format::Table {
        let report = json!({ "file": file.to_string(), "accounts": count, "disabled": disabled,
            "partners": partners, "findings": findings });
        return output::print_value(format, &report);
    }
    output::emit(&describe(&findings))?;
    output::emit(&format!(
        "Wrote {count} account(s) to {file}, {disabled} of them disabled.\n"
    ))?;
    if partners > 0 {
        output::emit(&format!("Applying it also creates {partners} partner(s).\n"))?;
    }
    if !routes.is_empty() {
        output::emit(&format!("It then gives a route to {} account(s).\n", routes.len()))?;
    }
    for storage in findings.iter().filter(|finding| finding.effect == Effect::NewStorage) {
        let warning = format!(
            "Applying it creates the {}, and nodes will write to {}.",
            storage.object, storage.setting
        );
        output::emit(&format!("{}\n", output::sanitize(&warning)))?;
    }
    output::emit(&format!(
        "Review it with: argosy apply -f {file} --dry-run\nThen run: argosy apply -f {file}{batched}\n"
    ))
}

/// Formats sorted findings. Those that differ only in their object are printed together.
fn describe(findings: &[Finding]) -> String {
    let mut text = String::new();
    for section in findings.chunk_by(|left, right| left.effect == right.effect) {
        text += match section[0].effect {
            Effect::NewStorage => "Storages that will be created (to use an existing one, pass --storage NAME=DIR):\n",
            Effect::Disabled => "Imported disabled (to do without a setting, import again with --accept SETTING):\n",
            Effect::Narrowed => "Imported with less access:\n",
            Effect::Skipped => "Not imported:\n",
            Effect::Note => "Notes:\n",
        };
        for same in section.chunk_by(|left, right| left.setting == right.setting && left.advice == right.advice) {
            let objects: Vec<_> = same.iter().map(|finding| finding.object.as_str()).collect();
            let problem = output::sanitize(&format!("{}: {}", same[0].setting, same[0].advice));
            text += &format!("  {problem}\n      {}\n", output::sanitize(&objects.join(", ")));
        }
        text.push('\n');
    }
    text
}

/// Reads a file of the source, without its byte order mark.
fn read_source(path: &Path) -> Result<Zeroizing<String>, CliError> {
    let text = Zeroizing::new(input::read_text_limited(path, MAX_MANIFEST_BYTES)?);
    if text.contains('\0') {
        let reason = "it has NUL characters, as in UTF-32 or in UTF-16 without a byte order mark";
        return Err(CliError::failed(format!("cannot read {}: {reason}", path.display())).with_hint("save it as UTF-8"));
    }
    Ok(Zeroizing::new(text.trim_start_matches('\u{feff}').to_owned()))
}

/// Returns the location of the old server's absolute `path` if its file system is at `root`.
fn under(root: &Path, path: &str) -> PathBuf {
    root.join(path.trim_start_matches('/'))
}

#[cfg(test)]
mod tests;
