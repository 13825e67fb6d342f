//! The conversion of a CSV file of partners to objects for [`Apply`](crate::changes::Apply).
//!
//! `argosy-import` converts the file. The console gets that as a function, because it must not depend on the server.

use std::collections::BTreeMap;

use argosy_model::ids::Name;

use crate::Problem;
use crate::changes::DesiredObject;
use crate::onboarding::Answers;

/// Maximum size of a file, in bytes.
pub const MAX_CSV_BYTES: usize = 512 * 1024;
/// Maximum number of accounts in a file. They are created in one change, together with their partners.
pub const MAX_CSV_ROWS: usize = 250;

/// Converts a file without I/O. It fails if the file as a whole is invalid or too large.
pub type CsvConverter = fn(&CsvFile) -> Result<ConvertedCsv, Problem>;

/// A file with the columns of `argosy import csv`.
pub struct CsvFile {
    /// The content, which can have secrets.
    pub text: String,
    /// The storage of the home folders.
    pub storage: Name,
    /// The tenant of the rows that name none.
    pub tenant: Option<Name>,
    /// The account of ours at which the route of a row ends, unless that names its own.
    pub our_account: Option<Name>,
}

/// What a file would create.
pub struct ConvertedCsv {
    /// The objects. Their passwords are in plain text, so that the API checks them against the policy.
    pub objects: Vec<DesiredObject>,
    /// The route that each account then gets.
    pub routes: BTreeMap<String, Answers>,
    /// The result for each row.
    pub rows: Vec<CsvRow>,
    /// The remarks that belong to no single row.
    pub notes: Vec<String>,
}

/// The result for one row, without secrets.
pub struct CsvRow {
    /// Its number as in a spreadsheet, where the names of the columns are row 1.
    pub number: usize,
    /// The name of the account, which may be invalid.
    pub account: String,
    /// The partner of the account, unless the row is skipped.
    pub partner: Option<Name>,
    /// What happens to the account.
    pub outcome: RowOutcome,
    /// Whether the row gives neither a password nor a key, and has no error that would restrict the account.
    pub needs_login: bool,
    /// What is wrong, and what to do about it.
    pub problems: Vec<String>,
}

/// What happens to the account of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowOutcome {
    /// It is created.
    Created,
    /// It is created, but disabled.
    Disabled,
    /// It is left out.
    Skipped,
    /// The cluster refuses it, and so the whole file.
    Rejected,
}
