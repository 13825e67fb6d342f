//! `argosy storage decrypt`, and the search for files whose key a restored backup lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_catalog::Catalog;
use argosy_cli::backup::BackupFileArgs;
use argosy_cli::error::CliError;
use argosy_cli::output::{self, Format};
use argosy_cli::sys::AtomicFile;
use argosy_cli::{input, sys};
use argosy_cluster::BackupContent;
use argosy_encryption::{KeyError, KeyStore};
use argosy_model::catalog::tables::migrations::MigrationMode;
use argosy_model::catalog::{HttpUrl, Object, View};
use argosy_storage::encrypted::{BLOCK_BYTES, Cipher, DecryptError, HEADER_BYTES, Header, Key};
use argosy_storage::names::{KEYS_FOLDER, MOVED_FOLDER, is_staging};
use argosy_storage::object::Unseal;
use clap::Args;
use serde_json::json;

/// How long a restore searches the storages. The job that it starts has no limit.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// Arguments of `argosy storage decrypt`.
#[derive(Debug, Args)]
pub struct DecryptArgs {
    #[command(flatten)]
    backup: BackupFileArgs,
    /// An encrypted file, or a folder of them; copy a bucket to a folder first
    #[arg(long, value_name = "PATH")]
    from: PathBuf,
    /// The folder that receives the files; without it, they are only verified
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Reach Vault at this URL instead of the one in the backup
    #[arg(long, value_name = "URL")]
    vault_url: Option<HttpUrl>,
    /// Read the Vault token from this file instead of from the backup
    #[arg(long, value_name = "FILE")]
    vault_token_file: Option<PathBuf>,
}

/// Iterates over the regular files at or below `root`, and the folders that cannot be listed. Skips unfinished uploads
/// and key markers.
fn walk(root: &Path) -> impl Iterator<Item = (PathBuf, io::Result<File>)> + use<> {
    let mut pending = vec![root.to_owned()];
    std::iter::from_fn(move || {
        loop {
            let path = pending.pop()?;
            if !path.is_dir() {
                return Some((path.clone(), File::open(path)));
            }

            let listed = fs::read_dir(&path).and_then(|mut entries| {
                entries.try_for_each(|entry| {
                    let entry = entry?;
                    if (entry.file_type()?.is_file() || entry.file_type()?.is_dir())
                        && !is_staging(entry.file_name().as_bytes())
                        && entry.file_name() != KEYS_FOLDER
                        && entry.file_name() != MOVED_FOLDER
                    {
                        pending.push(entry.path());
                    }
                    Ok(())
                })
            });

            if let Err(error) = listed {
                return Some((path, Err(error)));
            }
        }
    })
}

fn read_up_to(file: &File, length: usize) -> io::Result<Vec<u8>> {
    let mut data = Vec::with_capacity(length);
    file.take(length as u64).read_to_end(&mut data).map(|_| data)
}

type Keys = BTreeMap<String, Result<Key, KeyError>>;

fn read_keys(args: &DecryptArgs) -> Result<Keys, CliError> {
    let (file, passphrase) = crate::backup::open(&args.backup)?;
    let backup = BackupContent::<Catalog>::read(file, &passphrase)
        .map_err(|error| crate::backup::read_error(&args.backup, &error))?;
    let mut view = backup.view.clone();
    for (server, url) in backup.view.vault_servers.values().zip(args.vault_url.iter().cycle()) {
        let mut server = Object::clone(server);
        server.spec.url = url.clone();
        server.spec.url.trim_final_slashes();
        view.vault_servers.insert(server.name.clone(), Arc::new(server));
    }

    let unseal: Unseal =
        Arc::new(move |context, secret| Box::pin(std::future::ready(backup.unseal(&context, &secret.sealed))));
    let token = args
        .vault_token_file
        .as_deref()
        .map(input::read_secret_file)
        .transpose()?;
    let store = KeyStore {
        view: &view,
        unseal: &unseal,
        token: token.as_deref(),
    };

    let runtime = sys::runtime()?;
    Ok(view
        .storage_keys
        .values()
        .map(|key| (key.name.to_string(), runtime.block_on(store.open(key))))
        .collect())
}

fn decrypt_file(keys: &Keys, file: &File, target: Option<PathBuf>) -> Result<(), Box<dyn Error>> {
    let mut block = read_up_to(file, BLOCK_BYTES)?;
    let header = Header::parse(&block)?;
    let key = keys
        .get(&header.key_id().to_string())
        .ok_or(DecryptError::UnknownKey(header.key_id()))?;
    let cipher = Cipher::new(
        header,
        key.as_ref()
            .map_err(|error| format!("{error} (--vault-url and --vault-token-file replace those in the backup)"))?,
    )?;

    let mut output = None;
    if let Some(target) = target {
        if target.symlink_metadata().is_ok() {
            return Err(format!("skipped, because {} exists", target.display()).into());
        }

        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(target.parent().unwrap_or(&target))?;
        output = Some(AtomicFile::create(&target, 0o600)?);
    }

    for index in 0.. {
        let is_last = block.len() < BLOCK_BYTES;
        let chunk = cipher.open(index, is_last, &mut block)?;
        output.iter_mut().try_for_each(|output| output.write(chunk))?;
        if is_last {
            break;
        }
        block = read_up_to(file, BLOCK_BYTES)?;
    }

    let Some(output) = output else { return Ok(()) };
    output.file.set_modified(file.metadata()?.modified()?)?;
    Ok(output.commit()?)
}

/// Runs the command.
pub fn run(args: &DecryptArgs, format: Format) -> Result<(), CliError> {
    let keys = read_keys(args)?;

    let mut files = 0;
    let mut failed = 0;
    let base = match args.from.parent() {
        Some(parent) if !args.from.is_dir() => parent,
        _ => &args.from,
    };

    for (path, file) in walk(&args.from) {
        let target = args
            .to
            .as_ref()
            .zip(path.strip_prefix(base).ok())
            .map(|(to, relative)| to.join(relative));
        match file
            .map_err(Into::into)
            .and_then(|file| decrypt_file(&keys, &file, target))
        {
            Ok(()) => files += 1,
            Err(error) => {
                failed += 1;
                output::warn(format!("{}: {error}", path.display()));
            }
        }
    }

    let verb = if args.to.is_some() { "Decrypted" } else { "Verified" };
    output::print_message(
        format,
        &format!("{verb} {files} of {} files.", files + failed),
        &json!({ "files": files, "failed": failed }),
    )?;

    if failed > 0 {
        return Err(CliError::failed("some files cannot be recovered")
            .with_hint("the warnings give the reasons; see docs/how-to/encryption.md"));
    }

    Ok(())
}

/// Returns the names of the key markers in the storage at `root`.
fn key_markers(root: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(root.join(KEYS_FOLDER)).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}

/// Warns of each file below `root` whose key `is_missing`. Returns whether there is one, or `None` at the `deadline`.
fn warn_of_files(root: &Path, deadline: Instant, is_missing: impl Fn(&str) -> bool) -> Option<bool> {
    let mut is_found = false;
    for (path, file) in walk(root) {
        if Instant::now() >= deadline {
            return None;
        }
        let Ok(start) = file.and_then(|file| read_up_to(&file, HEADER_BYTES)) else {
            continue;
        };
        if let Ok(header) = Header::parse(&start)
            && is_missing(&header.key_id().to_string())
        {
            is_found = true;
            output::warn(format!(
                "{} cannot be read: it needs storage key {}, which only a newer backup can have",
                path.display(),
                header.key_id()
            ));
        }
    }
    Some(is_found)
}

/// Warns of each file on this machine's storages whose key is not in `view`. Returns whether one of them is on a storage
/// that `view` takes for a plain one.
///
/// Where clients may have stored plain files, one that looks encrypted counts only with the marker of its key.
pub fn warn_of_missing_keys(view: &View) -> bool {
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let mut unaware = Vec::new();
    for storage in view.storages.values() {
        let Some(posix) = storage.spec.posix() else { continue };
        let root = Path::new(&posix.root);

        let is_unknown = |key: &str| view.storage_keys.get(key).is_none();
        let migration = view.operational.migrations.running(&storage.name);
        let is_encrypted = storage.spec.encryption.enabled;
        if is_encrypted && migration.is_none_or(|migration| migration.mode != MigrationMode::Encrypt) {
            warn_of_files(root, deadline, is_unknown);
            continue;
        }

        let mut markers = key_markers(root);
        markers.retain(|key| is_unknown(key));
        if !markers.is_empty()
            && warn_of_files(root, deadline, |key| markers.contains(key)) != Some(false)
            && !is_encrypted
        {
            unaware.push(&storage.name);
        }
    }

    for name in &unaware {
        output::warn(format!(
            "storage {name} was encrypted after this backup, so clients and transfers would get those files as \
             ciphertext, and new files would not be encrypted. The node starts drained: restore a newer backup. If \
             there is none, run `argosy storage set {name} --encryption-enabled true`, which cannot be undone, \
             before `argosy node undrain` and `argosy node job resume`"
        ));
    }

    for name in view.storages.keys().filter(|name| view.is_encrypted(name)) {
        output::warn(format!(
            "storage {name} is checked for files with newer keys once jobs are resumed; see \
             `argosy storage encryption {name}`"
        ));
    }

    !unaware.is_empty()
}
