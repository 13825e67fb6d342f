//! Converts a CSV file for the console, as `argosy import csv --partners --storage STORAGE=/` does.

use std::collections::BTreeSet;

use argosy_api::changes::DesiredObject;
use argosy_api::csv_import::{ConvertedCsv, CsvFile, CsvRow, MAX_CSV_BYTES, MAX_CSV_ROWS, RowOutcome};
use argosy_api::{Problem, ProblemCode, decode_field, field};
use argosy_cli::error::CliError;
use argosy_model::catalog::{Account, Kind};
use argosy_util::text::format_size;
use serde_json::{Value, json};

use super::model::{Effect, Finding};
use super::writer::{self, AccountResult, CREDENTIALS, StorageRoot};
use super::{Options, csv_file};

/// Maximum number of problems that are listed for one row.
const MAX_ROW_PROBLEMS: usize = 10;

/// Converts `file`. Each account gets a partner, and no storage is created.
///
/// # Errors
/// Fails if the file is too large, or is not a CSV file with the column `name`.
pub fn convert_partner_csv(file: &CsvFile) -> Result<ConvertedCsv, Problem> {
    if file.text.len() > MAX_CSV_BYTES {
        let detail = format!("the file is larger than {}", format_size(MAX_CSV_BYTES as u64));
        return Err(Problem::new(ProblemCode::TooLarge, detail).with_hint("split it, or use `argosy import csv`"));
    }

    let text = file.text.trim_start_matches('\u{feff}');
    let mut import = csv_file::read_limited(text, MAX_CSV_ROWS).map_err(to_problem)?;
    import.route.our_account.clone_from(&file.our_account);
    if let Some(tenant) = &file.tenant {
        for account in &mut import.accounts {
            account.fields.entry(field!(Account, tenant)).or_insert(json!(tenant));
        }
    }

    let options = Options {
        partners: true,
        storages: vec![StorageRoot {
            name: file.storage.clone(),
            directory: "/".to_owned(),
        }],
        ..Options::default()
    };
    let converted = writer::convert_without_hashing(import, "csv", &options);
    let objects: Vec<DesiredObject> =
        serde_json::from_value(Value::Array(converted.objects)).map_err(Problem::internal)?;

    let of_rows = BTreeSet::from_iter(converted.accounts.iter().flat_map(|account| &account.findings));
    let others = converted.findings.iter().filter(|finding| !of_rows.contains(finding));
    let notes = Vec::from_iter(others.map(|finding| format!("{} {}", finding.object, finding.advice)));

    let rows = Vec::from_iter(converted.accounts.iter().map(|account| describe_row(account, &objects)));
    Ok(ConvertedCsv {
        objects,
        routes: converted.routes,
        rows,
        notes,
    })
}

fn to_problem(error: CliError) -> Problem {
    let detail = match &error.source {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    };
    Problem::new(ProblemCode::Invalid, detail)
}

fn describe_row(account: &AccountResult, objects: &[DesiredObject]) -> CsvRow {
    // A skipped row can have the name of an earlier one.
    let created = objects
        .iter()
        .find(|object| account.is_created && object.kind == Kind::Account && object.name.as_str() == account.name);
    let outcome = match created {
        None => RowOutcome::Skipped,
        Some(object) if object.spec[field!(Account, enabled)] == false => RowOutcome::Disabled,
        Some(_) => RowOutcome::Created,
    };
    let partner = created.and_then(|object| decode_field!(object.spec, Account, partner)?);

    // A key that cannot be read must not be replaced with a password.
    let is_restricted = |finding: &Finding| matches!(finding.effect, Effect::Disabled | Effect::Narrowed);
    let lacks_login = |finding: &Finding| finding.effect == Effect::Note && finding.setting == CREDENTIALS;
    let needs_login =
        account.is_created && account.findings.iter().any(lacks_login) && !account.findings.iter().any(is_restricted);

    let listed = account.findings.iter().filter(|finding| !lacks_login(finding));
    let problems = listed.map(|finding| format!("`{}`: {}", finding.setting, finding.advice));

    CsvRow {
        number: account.row,
        account: account.name.clone(),
        partner: partner.map(|partner| partner.name().clone()),
        outcome,
        needs_login,
        problems: problems.take(MAX_ROW_PROBLEMS).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(text: &str) -> Result<ConvertedCsv, Problem> {
        convert_partner_csv(&CsvFile {
            text: text.to_owned(),
            storage: "files".parse().unwrap(),
            tenant: None,
            our_account: None,
        })
    }

    #[test]
    fn each_row_has_its_own_result() {
        // The cells, the outcome, whether a login is needed, and the number of problems.
        let rows = [
            ("ann,,,", RowOutcome::Created, true, 0),
            ("bob,a long phrase,,", RowOutcome::Created, false, 0),
            ("ann,,,", RowOutcome::Skipped, false, 1),
            ("a/b,,,", RowOutcome::Skipped, false, 1),
            ("cy,,no key,", RowOutcome::Created, false, 1),
            ("di,,,maybe", RowOutcome::Disabled, false, 1),
        ];
        let lines = rows.map(|(cells, ..)| cells).join("\n");
        let converted = convert(&format!("\u{feff}name,password,keys,enabled\n{lines}")).unwrap();

        for (index, (cells, outcome, needs_login, problems)) in rows.into_iter().enumerate() {
            let row = &converted.rows[index];
            assert_eq!(row.number, index + 2, "{cells}");
            assert_eq!(row.outcome, outcome, "{cells}");
            assert_eq!(row.needs_login, needs_login, "{cells}");
            assert_eq!(row.problems.len(), problems, "{cells}: {:?}", row.problems);
            assert_eq!(row.partner.is_some(), outcome != RowOutcome::Skipped, "{cells}");
        }

        let mut specs = converted.objects.iter().map(|object| &object.spec);
        assert!(specs.any(|spec| spec["password"] == "a long phrase"));
    }

    #[test]
    fn file_as_people_type_it_gives_the_same_objects() {
        let objects = |text: &str| json!(convert(text).unwrap().objects);
        let clean = objects("name,password,email,allowed_networks,home\nann,a long phrase,a@b.example,192.0.2.0/24,\n");

        for text in [
            "User Name;Password;E-mail;Allowed Networks;Home\r\nann;a long phrase;a@b.example;192.0.2.0/24\r\n \r\n",
            "name,password,email,allowed_networks\nann, a long phrase, a@b.example, 192.0.2.0/24, \n, ,\n",
        ] {
            assert_eq!(objects(text), clean, "{text}");
        }

        for (text, problem) in [
            ("name,password\nann, a long phrase\n", "has a blank before or after it"),
            (
                "name,allowed_networks\nann,198.51.100.7/24\n",
                "did you mean 198.51.100.0/24?",
            ),
        ] {
            let problems = convert(text).unwrap().rows.remove(0).problems.join(" ");
            assert!(problems.contains(problem), "{problems}");
        }
    }

    #[test]
    fn objects_are_those_of_the_command() {
        let text = "name,partner,company,home\nann,acme,Acme Corp,\nbob,,,/legacy/bob\n";
        let options = Options {
            partners: true,
            storages: vec![crate::parse_storage("files=/").unwrap()],
            ..Options::default()
        };

        let expected = writer::convert(csv_file::read(text).unwrap(), "csv", &options).objects;
        assert_eq!(json!(convert(text).unwrap().objects), json!(expected));
    }

    #[test]
    fn invalid_or_large_file_is_refused() {
        assert!(convert(&format!("name\n{}", "ann\n".repeat(MAX_CSV_ROWS))).is_ok());
        for text in [
            "user\nann\n".to_owned(),
            "name,email\nann,a@b.example,more\n".to_owned(),
            "name,alowed networks\nann,192.0.2.1\n".to_owned(),
            format!("name\n{}", "ann\n".repeat(MAX_CSV_ROWS + 1)),
            format!("name{}", ",".repeat(1_000)),
            format!("name\n{}", "a".repeat(MAX_CSV_BYTES)),
        ] {
            assert!(convert(&text).is_err(), "{text:.40}");
        }
    }
}
