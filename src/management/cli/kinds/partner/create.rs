//! `argosy partner create` and `argosy partner sheet`.

use std::path::{Path, PathBuf};

use argosy_api::diagnostics::Unpinned;
use argosy_api::onboarding::{Answers, Direction, GetPartnerSheet, LoginMethod, OnboardPartner, SheetFileFormat, Via};
use argosy_api::options::DryRun;
use argosy_model::catalog::Kind;
use argosy_model::ids::Name;
use clap::{ArgMatches, Args};
use serde_json::json;

use super::contacts::ContactArgs;
use crate::error::CliError;
use crate::output::{self, Format};
use crate::resource::edit::{self, ChangeArgs};
use crate::resource::{self, CustomFlags, Extension, Fields, NameArg, ToPatch, extract_args};
use crate::{Context, Run, confirm, input, parse};

const HEADINGS: &[(&str, &str)] = &[
    ("Options", "company contact notes tenant enabled"),
    ("How files move", "via direction route"),
    (
        "They connect to us",
        "key-file login allowed-network upload-folder download-folder",
    ),
    (
        "We connect to them",
        "server-url server-user server-password-file server-private-key-file server-ca-file host-key \
         pinned-certificate pull-from delete-pulled push-to gateway",
    ),
    (
        "Our side",
        "our-account our-key-file our-server our-server-url our-server-user our-server-fingerprint our-password-file \
         move-to send-from",
    ),
    (
        "The partner's folder",
        "storage folder quota-size quota-files shares-files-with",
    ),
    ("OpenPGP", "pgp-key-file pgp our-pgp-key"),
    ("Times", "schedule expect-by expect-name time-zone"),
];

/// Makes `create` take the answers about how files move.
pub fn customize(extension: &mut Extension) {
    extension.create = CustomFlags::of::<CreateArgs>();
    extension.headings = HEADINGS;
    extension.run_create = Some(|context, matches, spec| Box::pin(create(context, matches, spec)));
}

/// Flags of `argosy partner create`.
#[derive(Debug, Args)]
struct CreateArgs {
    #[command(flatten)]
    contacts: ContactArgs,
    /// They log in to us, we connect to their server, or AS2; implied by --key-file, --login and --server-url
    #[arg(long, value_name = "HOW", value_parser = parse::one_of::<Via>(&["login", "server", "as2"]))]
    via: Option<Via>,
    /// Whether files come in, go out, or both; required with --server-url
    #[arg(long, value_name = "WAY", value_parser = parse::one_of::<Direction>(&["in", "out", "both"]))]
    direction: Option<Direction>,
    /// Add a route with this name to an existing partner
    #[arg(long, value_name = "NAME")]
    route: Option<Name>,
    /// File with their SSH public keys
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// How they log in; a password is generated and shown once
    #[arg(long, value_name = "METHOD", value_parser = parse::one_of::<LoginMethod>(&["key", "password", "invitation"]))]
    login: Option<LoginMethod>,
    /// Let them log in only from this network (repeatable)
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    allowed_network: Vec<String>,
    /// Folder to which they upload, as they see it; by default /inbox
    #[arg(long, value_name = "PATH")]
    upload_folder: Option<String>,
    /// Folder from which they download, as they see it; by default /outbox
    #[arg(long, value_name = "PATH")]
    download_folder: Option<String>,
    /// Their server: `sftp://USER@HOST`, `ftpes://` (FTPS), `ftps://` (implicit FTPS) or `https://` (WebDAV)
    #[arg(long, value_name = "URL")]
    server_url: Option<String>,
    /// Our user name there, unless the URL has it
    #[arg(long, value_name = "NAME")]
    server_user: Option<String>,
    /// File with our password there; `-` reads standard input
    #[arg(long, value_name = "FILE")]
    server_password_file: Option<PathBuf>,
    /// File with our SSH private key; without this or a password, a key pair is generated
    #[arg(long, value_name = "FILE")]
    server_private_key_file: Option<PathBuf>,
    /// File with the passphrase of that key
    #[arg(long, value_name = "FILE", requires = "server_private_key_file")]
    server_key_passphrase_file: Option<PathBuf>,
    /// File with the CA certificates that verify their server
    #[arg(long, value_name = "FILE")]
    server_ca_file: Option<PathBuf>,
    /// Fingerprint of their SFTP server; without it, the server's key is shown for you to confirm
    #[arg(long, value_name = "FINGERPRINT")]
    host_key: Option<String>,
    /// SHA-256 fingerprint of their server's certificate; without it, one that no CA verifies is shown for you to confirm
    #[arg(long, value_name = "FINGERPRINT")]
    pinned_certificate: Option<String>,
    /// Allow SHA-1 and CBC, for an SFTP server that has nothing else
    #[arg(long)]
    legacy_algorithms: bool,
    /// Their folder from which we fetch files: absolute, or relative to the login folder; always below a path in the URL
    #[arg(long, value_name = "PATH")]
    pull_from: Option<String>,
    /// Delete the files that we have fetched from their server
    #[arg(long)]
    delete_pulled: bool,
    /// Their folder to which we send files, given like --pull-from
    #[arg(long, value_name = "PATH")]
    push_to: Option<String>,
    /// Reach them through this gateway
    #[arg(long, value_name = "NAME")]
    gateway: Option<Name>,
    /// Storage of the partner's folder; by default `files` or the only one
    #[arg(long, value_name = "NAME")]
    storage: Option<Name>,
    /// Folder that holds its inbox and outbox; by default /partners/NAME
    #[arg(long, value_name = "PATH")]
    folder: Option<String>,
    /// Account of ours that finds the files in /NAME/inbox and uploads to /NAME/outbox; a key or a password creates it
    #[arg(long, value_name = "NAME")]
    our_account: Option<Name>,
    /// File with the SSH public keys of a new --our-account
    #[arg(long, value_name = "FILE")]
    our_key_file: Option<PathBuf>,
    /// Storage for a server or share of ours, with the folders /NAME/inbox and /NAME/outbox; a URL creates it
    #[arg(long, value_name = "NAME")]
    our_server: Option<Name>,
    /// Address of a new --our-server: `smb://HOST/SHARE`, or like --server-url
    #[arg(long, value_name = "URL")]
    our_server_url: Option<String>,
    /// Our user name there, unless the URL has it
    #[arg(long, value_name = "NAME")]
    our_server_user: Option<String>,
    /// Fingerprint of its SSH host key, or of a certificate that no CA verifies
    #[arg(long, value_name = "FINGERPRINT")]
    our_server_fingerprint: Option<String>,
    /// File with the password of a new --our-account, or for a new --our-server; `-` reads standard input
    #[arg(long, value_name = "FILE")]
    our_password_file: Option<PathBuf>,
    /// Move received files to this folder
    #[arg(long, value_name = "[STORAGE:]PATH")]
    move_to: Option<String>,
    /// Send the files of this folder instead of the outbox
    #[arg(long, value_name = "[STORAGE:]PATH")]
    send_from: Option<String>,
    /// File with their OpenPGP public key; files are then encrypted and signed in both directions
    #[arg(long, value_name = "FILE")]
    pgp_key_file: Option<PathBuf>,
    /// Decrypt their files without having their key, and so without checking a signature
    #[arg(long)]
    pgp: bool,
    /// Use this OpenPGP key of ours instead of generating one
    #[arg(long, value_name = "NAME")]
    our_pgp_key: Option<Name>,
    /// Hold each file that we send until an administrator other than its sender releases it
    #[arg(long)]
    require_release: bool,
    /// Send and fetch files only at these times, such as `0 2 * * *`
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// Report a file as late if none has come by these times
    #[arg(long, value_name = "CRON")]
    expect_by: Option<String>,
    /// Count only files with such a name, such as `*.csv`
    #[arg(long, value_name = "GLOB", requires = "expect_by")]
    expect_name: Option<String>,
    /// Time zone of --schedule and --expect-by; by default that of the settings
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
}

impl ToPatch for CreateArgs {
    const REPLACES: &'static [&'static str] = &["contacts", "our_accounts"];

    fn to_patch(self, label: &str) -> Result<Fields, CliError> {
        self.contacts.to_patch(label)
    }
}

impl CreateArgs {
    fn into_answers(self, spec: Fields) -> Result<Answers, CliError> {
        let read_secret = |file: Option<PathBuf>| file.as_deref().map(input::read_secret_file).transpose();
        let read_pgp_key = |file: &Path| input::read_pem(file, "PGP PUBLIC KEY BLOCK");
        let keys = self.key_file.as_deref().map(input::read_public_keys).transpose()?;
        let our_keys = self.our_key_file.as_deref().map(input::read_public_keys).transpose()?;

        Ok(Answers {
            spec: Some(spec.into()),
            route: self.route,
            via: self.via,
            direction: self.direction,
            storage: self.storage,
            folder: self.folder,
            account: None,
            upload_folder: self.upload_folder,
            download_folder: self.download_folder,
            deliver_waiting: false,
            move_to: self.move_to,
            send_from: self.send_from,
            our_account: self.our_account,
            our_keys: our_keys.unwrap_or_default(),
            our_server: self.our_server,
            our_server_url: self.our_server_url,
            our_server_user: self.our_server_user,
            our_server_fingerprint: self.our_server_fingerprint,
            our_password: read_secret(self.our_password_file)?,
            login: self.login,
            keys: keys.unwrap_or_default(),
            allowed_networks: self.allowed_network,
            invitation: None,
            server_url: self.server_url,
            server_user: self.server_user,
            server_password: read_secret(self.server_password_file)?,
            server_private_key: read_secret(self.server_private_key_file)?,
            server_key_passphrase: read_secret(self.server_key_passphrase_file)?,
            server_ca: self
                .server_ca_file
                .as_deref()
                .map(input::read_certificates)
                .transpose()?,
            host_key: self.host_key,
            pinned_certificate: self.pinned_certificate,
            legacy_algorithms: self.legacy_algorithms,
            pull_from: self.pull_from,
            delete_pulled: self.delete_pulled,
            push_to: self.push_to,
            gateway: self.gateway,
            pgp: self.pgp,
            pgp_key: self.pgp_key_file.as_deref().map(read_pgp_key).transpose()?,
            our_pgp_key: self.our_pgp_key,
            require_release: self.require_release,
            schedule: self.schedule,
            expect_by: self.expect_by,
            expect_name: self.expect_name,
            time_zone: self.time_zone,
        })
    }
}

/// Names the flag of a rejected answer.
pub(super) fn name_flag(error: CliError) -> CliError {
    let Some(path) = error.field.as_ref().map(|field| field.path.clone()) else {
        return error;
    };
    let flag = match path.as_str() {
        "keys" => "key_file".to_owned(),
        "our_keys" => "our_key_file".to_owned(),
        "allowed_networks" => "allowed_network".to_owned(),
        "our_password"
        | "server_password"
        | "server_private_key"
        | "server_key_passphrase"
        | "server_ca"
        | "pgp_key" => format!("{path}_file"),
        answer if json!(Answers::default()).get(answer).is_some() => answer.to_owned(),
        _ => return error,
    };
    error.with_flag(&path, &format!("--{}", flag.replace('_', "-")))
}

async fn create(context: &Context, matches: &ArgMatches, spec: Fields) -> Result<(), CliError> {
    let NameArg { name } = extract_args(matches)?;
    let change: ChangeArgs = extract_args(matches)?;
    let answers = extract_args::<CreateArgs>(matches)?.into_answers(spec)?;

    let outcome = if answers.route.is_some() { "updated" } else { "created" };
    let message = format!("{} {outcome}", resource::label(Kind::Partner, &name));
    let may_connect = answers.server_url.is_some() || answers.via == Some(Via::As2);
    let may_lack_pin = may_connect && answers.host_key.is_none() && answers.pinned_certificate.is_none();

    let mut operation = OnboardPartner {
        name,
        write: change.options(),
        dry_run: DryRun { dry_run: true },
        query: Default::default(),
        idempotency: change.idempotency()?,
        answers,
    };

    if may_lack_pin && !change.dry_run && confirm::is_interactive() {
        let planned = context.call(operation.clone()).await.map_err(name_flag)?;
        if let Some(unpinned) = planned.details.unpinned() {
            confirm::prompt(&format!(
                "The server presents the {} {}. Has the partner confirmed it?",
                unpinned.noun(),
                unpinned.fingerprint()
            ))?;
            match unpinned {
                Unpinned::HostKey(fingerprint) => operation.answers.host_key = Some(fingerprint),
                Unpinned::Certificate(fingerprint) => operation.answers.pinned_certificate = Some(fingerprint),
            }
        }
    }

    operation.dry_run.dry_run = change.dry_run;
    let changed = context.call(operation).await.map_err(name_flag)?;

    // The password must be shown even if a node has not enforced the change.
    let result = edit::print_result(context, &message, &changed);
    if context.format != Format::Table {
        return result;
    }

    let details = &changed.details;
    let mut lines = details.summary.clone();
    if let Some(unpinned) = details.unpinned() {
        lines.push(format!(
            "Confirm the server's {} with the partner, and add {}",
            unpinned.noun(),
            unpinned.flag()
        ));
    }
    if let Some(password) = &details.password {
        lines.extend(details.account.iter().map(|name| format!("User name: {name}")));
        lines.push(format!("Password (shown only now; send it separately): {password}"));
    }

    if let Some(invitation) = &details.invitation {
        if let Some(reason) = &invitation.mail_error {
            output::warn(format!("the invitation could not be sent: {reason}"));
        }
        lines.extend(
            invitation
                .sent_to
                .iter()
                .map(|address| format!("The invitation was sent to {address}.")),
        );
        lines.extend(
            invitation
                .url
                .iter()
                .map(|url| format!("Invitation (shown only now; pass it on): {url}")),
        );
    }

    if let Some(sheet) = &details.sheet
        && !sheet.sections.is_empty()
    {
        sheet.warnings.iter().for_each(output::warn);
        lines.push(format!("\n{}", sheet.to_text()));
    }

    if !lines.is_empty() {
        context.print(&lines.join("\n"), &changed.json)?;
    }
    result
}

/// Arguments of `argosy partner sheet`.
#[derive(Debug, Args)]
pub struct SheetArgs {
    // `describe_names` adds the help text.
    name: Name,
    /// Print only our AS2 certificate
    #[arg(long, group = "only")]
    certificate: bool,
    /// Print only our OpenPGP public key
    #[arg(long, group = "only")]
    pgp_key: bool,
    /// Print only the SSH public key with which we log in to their server
    #[arg(long, group = "only")]
    ssh_key: bool,
}

impl Run for SheetArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let operation = GetPartnerSheet {
            name: self.name.clone(),
            read: Default::default(),
            query: Default::default(),
        };
        let sheet = context.call(operation).await?;

        let choices = [
            (self.certificate, SheetFileFormat::Certificate, "AS2 certificate"),
            (self.pgp_key, SheetFileFormat::PgpKey, "OpenPGP key"),
            (self.ssh_key, SheetFileFormat::SshKey, "SSH key"),
        ];
        let Some((_, format, noun)) = choices.into_iter().find(|(is_chosen, ..)| *is_chosen) else {
            sheet.warnings.iter().for_each(output::warn);
            return context.print(&sheet.to_text(), &sheet.json);
        };

        let files = Vec::from_iter(sheet.files.iter().filter(|file| file.format == format));
        if files.is_empty() {
            return Err(CliError::failed(format!(
                "we use no {noun} with the partner `{}`",
                self.name
            )));
        }

        let contents = Vec::from_iter(files.iter().map(|file| file.content.trim_end()));
        context.print(&contents.join("\n"), &json!(files))
    }
}
