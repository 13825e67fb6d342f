//! Reads accounts from a CSV file whose first row names the columns.

use std::collections::BTreeSet;
use std::io::Read as _;

use argosy_cli::error::CliError;
use argosy_model::catalog::{Operation, Operations, RequiredAuth};
use argosy_model::ids::Name;
use serde_json::json;

use super::limits::MAX_CSV_COLUMNS;
use super::model::{Account, Effect, Import, items, parse_bool};
use super::rules::Rule;

/// The separators of a list within one cell.
const SEPARATORS: &[char] = &[';', ',', '\n'];
/// The separators of cells. Excel uses semicolons in many locales, and tabs for "Unicode Text".
const DELIMITERS: [u8; 4] = *b",;\t|";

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
        let columns: Vec<_> = reader
            .headers()
            .ok()?
            .iter()
            .map(|name| name.trim().to_lowercase())
            .collect();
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
        }
    }

    check_quotes(text, delimiter)?;
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(delimiter)
        .from_reader(text.as_bytes());
    let mut import = Import::default();
    for (row, record) in (2_usize..).zip(reader.records()) {
        let record = record.map_err(invalid)?;
        if record.iter().all(str::is_empty) {
            continue;
        }
        if import.accounts.len() == max_accounts {
            let error = CliError::failed(format!("the file has more than {max_accounts} accounts"));
            return Err(error.with_hint("split it, or use `argosy import csv`"));
        }

        let mut account = Account::new(record.get(name_column).unwrap_or_default().trim());
        account.row = row;
        account.rules = Rule::folder("/", Operations::FULL_ACCESS);
        account.has_default_rules = true;
        for (column, cell) in columns.iter().zip(&record).filter(|(_, cell)| !cell.trim().is_empty()) {
            if set_column(&mut account, column, cell).is_none() {
                let advice = format!(
                    "row {row} has the invalid value `{}`; use {}",
                    cell.trim(),
                    choices(column)
                );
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
        _ => "names of groups, separated by semicolons".to_owned(),
    }
}

/// Returns `None` if the value is invalid.
fn set_column(account: &mut Account, column: &str, cell: &str) -> Option<()> {
    let value = cell.trim();
    match column {
        "name" => {}
        "password" | "password_hash" if account.password.is_some() => {
            account.report(Effect::Disabled, column, "give either `password` or `password_hash`");
        }
        "password" => account.set_plain_password(cell),
        "password_hash" => account.set_hash(value),
        "keys" => account.add_keys(column, &value.replace(';', "\n"), None),
        "totp_secret" => account.set_totp(column, value),
        "required_auth" => account.required_auth = serde_json::from_value::<RequiredAuth>(json!(value)).ok()?,
        "home" => _ = account.folders.insert("/".to_owned(), Some(value.to_owned())),
        "permissions" => {
            account.rules.clear();
            account.has_default_rules = false;
            let names: Vec<_> = items(value, SEPARATORS).collect();
            account.rules = Rule::folder("/", serde_json::from_value::<Operations>(json!(names)).ok()?);
        }
        "groups" => {
            for name in items(value, SEPARATORS) {
                account.groups.insert(name.parse::<Name>().ok()?.to_string());
            }
        }
        "allowed_networks" => {
            let filter: Vec<_> = items(value, SEPARATORS)
                .filter_map(|text| account.address_rule(column, true, text))
                .collect();
            account.restrict_networks(&filter);
        }
        "expires_at" => account.set_expiry(column, value),
        "enabled" => account.disabled = !parse_bool(value)?,
        "email" => value.clone_into(&mut account.email),
        "description" => value.clone_into(&mut account.description),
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
