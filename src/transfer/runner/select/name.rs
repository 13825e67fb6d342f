//! The paths that files get at a destination.

use argosy_model::catalog::{
    FieldError, NameTemplate, NameTemplateError, NameValues, Pattern, Transfer, TransferDestination, expand_folder,
};
use argosy_model::clock::UnixMillis;
use argosy_model::path::{PathError, VirtualPath, windows};
use argosy_storage::names::{is_reserved, join, split};
use argosy_util::crypto::{format_uuid, random_uuid};
use argosy_util::error::explained;

use super::{RESERVED_PREFIX, SourceFile};
use crate::endpoint::is_aside;

/// A file cannot be given a name at a destination.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum NameError {
    #[error("the name template of the destination {0}")]
    #[hint(transparent)]
    Template(#[from] NameTemplateError),
    #[error("the name at the destination is invalid: {0}")]
    Path(#[from] PathError),
    #[error("the name at the destination is reserved or refers to a folder")]
    #[hint("rename the file or change the name template")]
    Reserved,
    #[error("{0}")]
    Field(#[from] FieldError),
    #[error("failed to generate an ID for the name")]
    Random,
}

/// What a name can use besides the file.
#[derive(Debug, Clone, Copy)]
pub struct NameContext<'a> {
    /// The current time.
    pub now: UnixMillis,
    /// The value of `{seq}`.
    pub sequence: u64,
    /// The value of `{sender}`.
    pub sender: &'a str,
}

impl NameContext<'_> {
    /// Returns the context of a name that is not that of a delivery.
    pub fn at(now: UnixMillis) -> Self {
        Self {
            now,
            sequence: 0,
            sender: "SENDER",
        }
    }
}

/// Names the files of a transfer.
#[derive(Clone, Copy)]
pub struct Namer<'a> {
    /// The transfer.
    pub transfer: &'a Transfer,
    /// Its compiled `source.regex`.
    pub regex: Option<&'a Pattern>,
    /// Whether the destination's storage takes names that mean something else on Windows.
    pub allows_unsafe_names: bool,
}

impl Namer<'_> {
    /// Returns the path of `file` below the source folder, whose date may have changed since.
    pub fn relative_path<'a>(&self, file: &'a SourceFile) -> &'a [u8] {
        let depth = self.transfer.source.path.components().count();
        let mut parts = file.path.as_bytes().splitn(depth + 2, |byte| *byte == b'/');
        match parts.nth(depth + 1) {
            Some(part) if self.transfer.source.recursive => part,
            _ => file.name(),
        }
    }

    /// Renders `template` for the output `name` of `file`.
    pub fn render(
        &self,
        template: &str,
        file: &SourceFile,
        name: &[u8],
        context: NameContext<'_>,
    ) -> Result<Vec<u8>, NameError> {
        let groups = self.regex.map(|regex| regex.groups(self.relative_path(file)));
        let values = NameValues {
            name,
            groups: &groups.unwrap_or_default(),
            time: self.transfer.local_time(context.now)?,
            modified: file.version.modified,
            sequence: context.sequence,
            uuid: &format_uuid(random_uuid().map_err(|_| NameError::Random)?),
            sender: context.sender,
        };
        Ok(NameTemplate::parse(template, self.regex)?.render(&values))
    }

    /// Returns the folder of `destination` at the time `now`.
    pub fn folder(&self, destination: &TransferDestination, now: UnixMillis) -> Result<VirtualPath, NameError> {
        Ok(expand_folder(
            "path",
            &destination.path,
            &self.transfer.local_time(now)?,
        )?)
    }

    /// Returns the path at `destination` of one output of `file`. It is always below the folder of the destination.
    ///
    /// `output` is relative to the folder of `file`; without steps, it is the name of `file`. Subfolders are kept unless
    /// the destination flattens them, and the template replaces the last name. Names that would mean something else on
    /// Windows are escaped.
    pub fn target(
        &self,
        destination: &TransferDestination,
        file: &SourceFile,
        output: &[u8],
        context: NameContext<'_>,
    ) -> Result<VirtualPath, NameError> {
        let output = join(
            split(self.relative_path(file)).0,
            output.strip_prefix(b"/").unwrap_or(output),
        );
        let (folder, name) = split(&output);
        let name = match &destination.name {
            None => name.to_vec(),
            Some(template) => self.render(template, file, name, context)?,
        };
        let relative = if destination.flatten { name } else { join(folder, &name) };
        let relative = if self.allows_unsafe_names {
            relative
        } else {
            windows::escape(&relative)
        };
        resolve_name(&self.folder(destination, context.now)?, &relative)
    }
}

/// Returns the path of the rendered name `relative` below `folder`.
pub fn resolve_name(folder: &VirtualPath, relative: &[u8]) -> Result<VirtualPath, NameError> {
    let is_reserved = |name: &[u8]| {
        matches!(name, b"" | b"." | b"..") || name.starts_with(RESERVED_PREFIX) || is_aside(name) || is_reserved(name)
    };
    if relative.split(|byte| *byte == b'/').any(is_reserved) {
        return Err(NameError::Reserved);
    }
    Ok(VirtualPath::resolve(folder, relative)?)
}
