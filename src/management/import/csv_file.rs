//! Reads accounts from a CSV file whose first row names the columns.

use std::collections::BTreeSet;
use std::io::Read as _;

use argosy_cli::error::CliError;
use argosy_model::catalog::{Network, Operation, Operations, RequiredAuth};
use argosy_model::ids::Name;
use serde_json::json;

use super::limits::MAX_CSV_COLUMNS;
use super::model::{Account, AddressRule, Effect, Import, items, parse_bool};
use super::rules::Rule;

/// The separators of a list within one cell.
const SEPARATORS: &[char] = &[';', ',', '\n'];
/// The separators of cells. Excel uses semicolons in many locales, and tabs for "Unicode Text".
const DELIMITERS: [u8; 4] = *b",;\t|";

/// No longer heading resembles a known one.
const MAX_HEADING_BYTES: usize = 64;
/// The columns, each with the other headings that stand for it.
const COLUMNS: &str = "name=user_name=login password password_hash keys=ssh_keys=public_keys=ssh_public_keys totp_secret \
    required_auth home=home_directory=home_dir=home_folder permissions groups \
    allowed_networks=allowed_ips=allowed_addresses expires_at enabled email=email_address description tenant \
    partner company identifiers partner_groups notes contact_email contact_name contact_purpose \
    our_account our_server upload_folder download_folder";

/// Returns the letters of a heading, in the singular.
fn letters(heading: &str) -> String {
    let letters = heading
        .to_lowercase()
        .replace(|letter: char| !letter.is_alphanumeric(), "");
    letters.trim_end_matches('s').to_owned()
}

/// Returns the column of which one heading `is_match`.
fn find_column(is_match: impl Fn(String) -> bool) -> Option<&'static str> {
    let mut columns = COLUMNS.split_whitespace();
    let column = columns.find(|headings| headings.split('=').map(letters).any(&is_match))?;
    column.split('=').next()
}

/// Returns the column that `heading` names, whatever its case and its separators.
fn column_name(heading: &str) -> String {
    let wanted = letters(heading);
    find_column(|known| known == wanted).map_or_else(|| heading.trim().to_lowercase(), str::to_owned)
}

/// Refuses a heading that differs from a known one in one letter, or in the order of two. Ignoring it could lift a limit.
fn check_spelling(heading: &str) -> Result<(), CliError> {
    let shortened = |word: &str| {
        let without = |(index, letter): (usize, char)| [&word[..index], &word[index + letter.len_utf8()..]].concat();
        BTreeSet::from_iter(word.char_indices().map(without).chain([word.to_owned()]))
    };
    let typed = shortened(&letters(heading));

    match find_column(|known| known.len() > 5 && !shortened(&known).is_disjoint(&typed)) {
        Some(column) if find_column(|known| known == letters(heading)).is_none() => {
            Err(CliError::failed(format!("the column `{heading}` is unknown"))
                .with_hint(format!("did you mean `{column}`?")))
        }
        _ => Ok(()),
    }
}

pub fn read(text: &str) -> Result<Import, CliError> {
    read_limited(text, usize::MAX)
}

/// Like [`read`], but fails if the file has more than `max_accounts`.
pub fn read_limited(text: &str, max_accounts: usize) -> Result<Import, CliError> {
    let invalid = |error: csv::Error| CliError::failed("invalid CSV").with_source(error);

    // Excel reads the delimiter from a first line such as `sep=;`.
    let text = match text.split_once('\n') {
        Some((first, rest)) if first.trim_start_matches('"').starts_with("sep=") => rest,
        _ => text,
    };

    let header = DELIMITERS.into_iter().find_map(|delimiter| {
        let mut reader = csv::ReaderBuilder::new()
            .delimiter(delimiter)
            .from_reader(text.as_bytes());
        let columns: Vec<_> = reader.headers().ok()?.iter().map(column_name).collect();
        let name_column = columns.iter().position(|column| column == "name")?;
        Some((delimiter, columns, name_column))
    });
    let (delimiter, mut columns, name_column) = header.ok_or_else(|| {
        CliError::failed("the first row must name the columns, including `name`")
            .with_hint("separate them with commas, semicolons or tabs")
    })?;

    if columns.len() > MAX_CSV_COLUMNS {
        return Err(CliError::failed(format!(
            "the file has more than {MAX_CSV_COLUMNS} columns"
        )));
    }

    let mut seen = BTreeSet::new();
    for (number, column) in (1_usize..).zip(&mut columns) {
        if column.is_empty() {
            *column = format!("column {number}");
        } else if !seen.insert(column.clone()) {
            return Err(CliError::failed(format!("the column `{column}` appears twice")).with_hint("remove one"));
        } else if column.len() <= MAX_HEADING_BYTES {
            check_spelling(column)?;
        }
    }

    check_quotes(text, delimiter)?;
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(delimiter)
        .flexible(true)
        .from_reader(text.as_bytes());
    let is_padded = |cell: &str| cell.starts_with(' ');
    let has_padded_headings = reader.headers().map_err(invalid)?.iter().any(is_padded);

    let mut import = Import::default();
    for (row, record) in (2_usize..).zip(reader.records()) {
        let record = record.map_err(invalid)?;
        if record.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        if record.iter().skip(columns.len()).any(|cell| !cell.trim().is_empty()) {
            let error = CliError::failed(format!("row {row} has more cells than the first row"));
            return Err(
                error.with_hint("put a cell that has the separator in double quotes, with no blank before them")
            );
        }
        if import.accounts.len() == max_accounts {
            let error = CliError::failed(format!("the file has more than {max_accounts} accounts"));
            return Err(error.with_hint("split it, or use `argosy import csv`"));
        }

        let mut account = Account::new(record.get(name_column).unwrap_or_default().trim());
        account.row = row;
        account.rules = Rule::folder("/", Operations::FULL_ACCESS);
        account.has_default_rules = true;
        let is_spaced = has_padded_headings || record.iter().filter(|cell| is_padded(cell)).count() > 1;
        for (column, cell) in columns.iter().zip(&record).filter(|(_, cell)| !cell.trim().is_empty()) {
            let value = cell.trim();
            if column == "password" && value != cell && (!is_spaced || value.starts_with('"')) {
                let advice = format!("row {row} has a blank before or after it; remove that, or give `password_hash`");
                account.report(Effect::Narrowed, column, advice);
            } else if set_column(&mut account, column, value).is_none() {
                let advice = format!("row {row} has the invalid value `{value}`; use {}", choices(column));
                account.report(Effect::Disabled, column, advice);
            }
        }

        import.accounts.push(account);
    }

    Ok(import)
}

/// Refuses a quote that is not closed. The parser would take all later rows for a part of that cell, so this checks that
/// it finds an appended row.
fn check_quotes(text: &str, delimiter: u8) -> Result<(), CliError> {
    let extended = text.as_bytes().chain(&b"\nend"[..]);
    let reader = csv::ReaderBuilder::new()
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .from_reader(extended);
    match (1_usize..).zip(reader.into_records()).last() {
        Some((row, Ok(record))) if !record.iter().eq(["end"]) => {
            Err(CliError::failed(format!("row {row} has a quote that is not closed")).with_hint("close or remove it"))
        }
        _ => Ok(()),
    }
}

/// Describes the valid values of a column that `set_column` can reject. None of these columns holds a secret.
fn choices(column: &str) -> String {
    match column {
        "permissions" => format!("any of {}", Operation::ALL.map(Operation::as_str).join(", ")),
        "required_auth" => "any, password, key or password+key".to_owned(),
        "contact_purpose" => "technical, business or security".to_owned(),
        "enabled" => "yes or no".to_owned(),
        "our_account" | "our_server" => "a name".to_owned(),
        _ => "names of groups, separated by semicolons".to_owned(),
    }
}

/// Returns `None` if the value is invalid.
fn set_column(account: &mut Account, column: &str, value: &str) -> Option<()> {
    match column {
        "name" => {}
        "password" | "password_hash" if account.password.is_some() => {
            account.report(Effect::Disabled, column, "give either `password` or `password_hash`");
        }
        "password" => account.set_plain_password(value),
        "password_hash" => account.set_hash(value),
        "keys" => account.add_keys(column, &value.replace(';', "\n"), None),
        "totp_secret" => account.set_totp(column, value),
        "required_auth" => {
            account.required_auth = serde_json::from_value::<RequiredAuth>(json!(value.to_lowercase())).ok()?
        }
        "home" => _ = account.folders.insert("/".to_owned(), Some(value.to_owned())),
        "permissions" => {
            account.rules.clear();
            account.has_default_rules = false;
            let names: Vec<_> = items(value, SEPARATORS).map(str::to_lowercase).collect();
            account.rules = Rule::folder("/", serde_json::from_value::<Operations>(json!(names)).ok()?);
        }
        "groups" => {
            for name in items(value, SEPARATORS) {
                account.groups.insert(name.parse::<Name>().ok()?.to_string());
            }
        }
        "allowed_networks" => {
            let mut filter = Vec::new();
            for text in items(value, &[';', ',', '\n', ' ']) {
                match Network::parse_exact(text) {
                    Ok(Network(network)) => filter.push(AddressRule { allow: true, network }),
                    Err(error) => account.report(Effect::Narrowed, column, format!("`{text}` {error}")),
                }
            }
            account.restrict_networks(&filter);
        }
        "expires_at" => account.set_expiry(column, value),
        "enabled" => account.disabled = !parse_bool(value)?,
        "email" => value.clone_into(&mut account.email),
        "description" => value.clone_into(&mut account.description),
        "our_account" => account.route.our_account = Some(value.parse().ok()?),
        "our_server" => account.route.our_server = Some(value.parse().ok()?),
        "upload_folder" => account.route.upload_folder = Some(value.to_owned()),
        "download_folder" => account.route.download_folder = Some(value.to_owned()),
        "tenant" => account.set(column, value),
        "partner" => value.clone_into(&mut account.partner.name),
        "company" => value.clone_into(&mut account.partner.company),
        "identifiers" => value.clone_into(&mut account.partner.identifiers),
        "partner_groups" => value.clone_into(&mut account.partner.groups),
        "notes" => value.clone_into(&mut account.partner.notes),
        "contact_email" => value.clone_into(&mut account.partner.contact.email),
        "contact_name" => value.clone_into(&mut account.partner.contact.name),
        "contact_purpose" => {
            account.partner.contact.purpose = serde_json::from_value(json!(value.to_lowercase())).ok()?
        }
        _ => account.unsupported(column),
    }

    Some(())
}
