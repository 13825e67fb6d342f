//! The steps that replace files by other files: OpenPGP, ZIP and text conversion. Everything here blocks.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_model::catalog::{PgpKey, Ref, Step};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_steps::TransformError;
use argosy_steps::archive::{self, ExtractLimits, ExtractOptions, NewEntry};
use argosy_steps::openpgp::{self, Key, ReadOptions, WriteOptions};
use argosy_util::error::Message;
use jiff::Timestamp;
use zeroize::Zeroizing;

use super::spool::{Spool, SpoolFile, SpoolWriter};
use super::{StepError, StepOutput};

/// Maximum number of files that one source file can become.
const MAX_OUTPUTS: usize = super::MAX_ZIP_ENTRIES as usize;
/// The start of the names of temporary files, which an archive must not be able to create.
const RESERVED_PREFIX: &[u8] = b".argosy";

/// A key of the catalog, with its private part if the step needs that.
pub(super) struct StoredKey {
    pub name: Name,
    pub public: String,
    pub private: Option<Zeroizing<Vec<u8>>>,
}

impl StoredKey {
    fn parse(&self) -> Result<Key, TransformError> {
        let name = self.name.to_string();
        match Key::from_stored(&self.public, self.private.as_deref().map(Vec::as_slice)) {
            Ok(mut key) => {
                key.name = name;
                Ok(key)
            }
            Err(problem) => Err(TransformError::Key { name, problem }),
        }
    }
}

/// Returns the keys of which a step needs only the public part.
pub(super) fn public_keys(step: &Step) -> &[Ref<PgpKey>] {
    match step {
        Step::PgpEncrypt(step) => &step.recipients,
        Step::PgpDecrypt(step) => step.signers.items(),
        Step::PgpVerify(step) => &step.signers,
        _ => &[],
    }
}

/// One step, while it is applied to all files of the previous step.
pub(super) struct Transformation {
    spool: Spool,
    public_keys: Vec<Key>,
    private_keys: Vec<Key>,
    /// The password of ZIP archives.
    password: Option<Zeroizing<Vec<u8>>>,
    now: Timestamp,
    outputs: BTreeMap<VirtualPath, Arc<SpoolFile>>,
    /// The size of all outputs.
    bytes: u64,
    /// The keys that were used, for the event.
    detail: String,
}

impl Transformation {
    pub fn new(
        spool: Spool,
        public_keys: &[StoredKey],
        private_keys: &[StoredKey],
        password: Option<Zeroizing<Vec<u8>>>,
    ) -> Result<Self, StepError> {
        let parse = |keys: &[StoredKey]| keys.iter().map(StoredKey::parse).collect::<Result<Vec<_>, _>>();
        Ok(Self {
            spool,
            public_keys: parse(public_keys)?,
            private_keys: parse(private_keys)?,
            password,
            now: Timestamp::now(),
            outputs: BTreeMap::new(),
            bytes: 0,
            detail: String::new(),
        })
    }

    /// Returns the new files, sorted by name, and a description of the keys that were used.
    pub fn run(mut self, step: &Step, inputs: Vec<StepOutput>) -> Result<(Vec<StepOutput>, String), StepError> {
        for input in inputs {
            self.apply(step, &input)?;
        }
        for name in self.outputs.keys() {
            let mut folders = std::iter::successors(name.parent(), VirtualPath::parent);
            if let Some(folder) = folders.find(|folder| self.outputs.contains_key(folder)) {
                return Err(StepError::Rejected(Message::new(format!(
                    "{folder} would be both a file and a folder"
                ))));
            }
        }
        let outputs = self.outputs.into_iter().map(|(name, file)| StepOutput { name, file });
        Ok((outputs.collect(), self.detail))
    }

    fn apply(&mut self, step: &Step, input: &StepOutput) -> Result<(), StepError> {
        let name = input.name.as_bytes();
        let reader = self.spool.open(&input.file)?;
        let mut output = self.spool.create()?;

        let suffix = match step {
            Step::PgpEncrypt(step) => self.write_message(input, &mut output, step.armor)?,
            Step::PgpSign(step) if !step.detached => self.write_message(input, &mut output, step.armor)?,
            Step::PgpSign(step) => {
                for signer in &self.private_keys {
                    openpgp::write_signature(self.spool.open(&input.file)?, &mut output, signer, step.armor, self.now)?;
                    note(&mut self.detail, "signed by", signer);
                }
                self.add(name, input.file.clone())?;
                if step.armor { ".asc" } else { ".sig" }
            }
            Step::PgpDecrypt(decrypt) => return self.read_message(step, input, output, decrypt.max_size.0),
            Step::PgpVerify(verify) => return self.read_message(step, input, output, verify.max_size.0),
            Step::Zip(_) => {
                let entry = NewEntry {
                    name: input.name.file_name().unwrap_or_default(),
                    size: input.size(),
                    modified: self.now,
                    level: super::ZIP_LEVEL,
                };
                let password = self.password.as_deref().map(Vec::as_slice);
                archive::write_archive([Ok((entry, reader))], &mut output, password)?;
                ".zip"
            }
            Step::Unzip(step) => {
                let limits = ExtractLimits {
                    max_entries: super::MAX_ZIP_ENTRIES,
                    max_size: self.remaining(step.max_size.0),
                    max_ratio: step.max_ratio,
                };
                let options = ExtractOptions {
                    password: self.password.as_deref().map(Vec::as_slice),
                    name_encoding: step.name_encoding,
                };

                let mut entries = Vec::new();
                let finish = |name, file: SpoolWriter| file.finish().map(|file| entries.push((name, file)));
                archive::extract(reader, limits, options, || self.spool.create(), finish)?;

                let folder = input.name.parent().unwrap_or_default();
                return entries.into_iter().try_for_each(|(name, file): (String, _)| {
                    self.add(&[folder.as_bytes(), b"/", name.as_bytes()].concat(), file)
                });
            }
            Step::Convert(step) => {
                argosy_steps::text::convert(&mut { reader }, &mut output, step)?;
                ""
            }
            Step::Scan(_) | Step::Script(_) => return self.add(name, input.file.clone()),
        };

        self.add(&[name, suffix.as_bytes()].concat(), output.finish()?)
    }

    /// Returns the suffix of the message's name.
    fn write_message(
        &mut self,
        input: &StepOutput,
        output: &mut SpoolWriter,
        armor: bool,
    ) -> Result<&'static str, StepError> {
        let options = WriteOptions {
            recipients: &self.public_keys,
            signer: self.private_keys.first(),
            armor,
            now: self.now,
        };
        openpgp::write_message(self.spool.open(&input.file)?, output, options)?;
        for (role, keys) in [("signed by", &self.private_keys), ("encrypted to", &self.public_keys)] {
            keys.iter().for_each(|key| note(&mut self.detail, role, key));
        }
        Ok(if armor { ".asc" } else { ".pgp" })
    }

    fn read_message(
        &mut self,
        step: &Step,
        input: &StepOutput,
        mut output: SpoolWriter,
        max_size: u64,
    ) -> Result<(), StepError> {
        let options = ReadOptions {
            keys: &self.private_keys,
            signers: &self.public_keys,
            max_size: self.remaining(max_size),
            allow_weak_signatures: match step {
                Step::PgpDecrypt(step) => step.allow_weak_signatures,
                Step::PgpVerify(step) => step.allow_weak_signatures,
                _ => false,
            },
            allow_missing_integrity_check: matches!(step, Step::PgpDecrypt(step) if step.allow_missing_integrity_check),
            now: self.now,
        };
        if let Some(signer) = openpgp::read_message(self.spool.open(&input.file)?, &mut output, options)? {
            note(&mut self.detail, "signed by", signer);
        }
        self.add(without_pgp_suffix(&input.name), output.finish()?)
    }

    /// Returns what is left of a limit that applies to all outputs together.
    fn remaining(&self, max_size: u64) -> u64 {
        max_size.saturating_sub(self.bytes)
    }

    fn add(&mut self, name: &[u8], file: Arc<SpoolFile>) -> Result<(), StepError> {
        self.bytes += file.size;
        let name = VirtualPath::parse(name);
        let name =
            name.map_err(|error| StepError::Rejected(Message::new(format!("the new name is not valid: {error}"))))?;
        let problem = if name
            .components()
            .any(|part| part.to_ascii_lowercase().starts_with(RESERVED_PREFIX))
        {
            format!("the name {name} is reserved for temporary files")
        } else if self.outputs.len() == MAX_OUTPUTS {
            format!("the file would become more than {MAX_OUTPUTS} files")
        } else if self.outputs.insert(name.clone(), file).is_some() {
            format!("several files would be named {name}")
        } else {
            return Ok(());
        };
        Err(StepError::Rejected(Message::new(problem)))
    }
}

/// Adds the use of a key to `detail`, once.
fn note(detail: &mut String, role: &str, key: &Key) {
    let text = format!("{role} {} ({})", key.name, key.fingerprint());
    if !detail.contains(&text) {
        detail.push_str(if detail.is_empty() { "" } else { ", " });
        detail.push_str(&text);
    }
}

/// Removes `.pgp`, `.gpg` or `.asc`, unless no usable name would remain. The name inside a message is never used.
fn without_pgp_suffix(path: &VirtualPath) -> &[u8] {
    let name = path.file_name().unwrap_or_default();
    let path = path.as_bytes();
    match name.split_last_chunk::<4>() {
        Some((stem, suffix))
            if !matches!(stem, b"" | b"." | b"..")
                && [b".pgp", b".gpg", b".asc"]
                    .iter()
                    .any(|known| suffix.eq_ignore_ascii_case(*known)) =>
        {
            &path[..path.len() - suffix.len()]
        }
        _ => path,
    }
}
