//! Reads accounts from a CSV file whose first row names the columns.

use argosy_cli::error::CliError;
use argosy_model::catalog::{Operation, Operations, RequiredAuth};
use argosy_model::ids::Name;
use serde_json::json;

use super::model::{Account, Effect, Import, items, parse_bool};
use super::rules::Rule;

/// The separators of a list within one cell.
const SEPARATORS: &[char] = &[';', ',', '\n'];

pub fn read(text: &str) -> Result<Import, CliError> {
    let invalid = |error: csv::Error| CliError::failed("invalid CSV").with_source(error);
    // Spreadsheets use semicolons in many locales.
    let has_semicolons = text.lines().next().is_some_and(|header| header.contains(';'));
    let mut builder = csv::ReaderBuilder::new();
    let mut reader = builder
        .delimiter(if has_semicolons { b';' } else { b',' })
        .from_reader(text.as_bytes());
    let columns: Vec<_> = reader
        .headers()
        .map_err(invalid)?
        .iter()
        .map(|name| name.trim().to_lowercase())
        .collect();
    let name_column = columns.iter().position(|column| column == "name");
    let name_column =
        name_column.ok_or_else(|| CliError::failed("the first row must name the columns, including `name`"))?;
    let mut import = Import::default();
    for (row, record) in (2_usize..).zip(reader.records()) {
        let record = record.map_err(invalid)?;
        if record.iter().all(str::is_empty) {
            continue;
        }
        let mut account = Account::new(record.get(name_column).unwrap_or_default().trim());
        account.rules = Rule::folder("/", Operations::FULL_ACCESS);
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

/// Describes the valid values of a column that `set_column` can reject. None of these columns holds a secret.
fn choices(column: &str) -> String {
    match column {
        "permissions" => format!("any of {}", Operation::ALL.map(Operation::as_str).join(", ")),
        "required_auth" => "any, password, key or password+key".to_owned(),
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
        _ => account.unsupported(column),
    }
    Some(())
}
