//! The import of partners from a CSV file. The file stays in the form, which sends it again with the confirmation.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::accounts::NewInvitation;
use argosy_api::changes::{AccessReview, Apply, ApplyDocument, Changed, DesiredObject, Expected, Planned};
use argosy_api::csv_import::{ConvertedCsv, CsvConverter, CsvFile, CsvRow, MAX_CSV_BYTES, MAX_CSV_ROWS, RowOutcome};
use argosy_api::field;
use argosy_api::findings::Finding;
use argosy_api::kinds::account;
use argosy_api::objects::GetObject;
use argosy_api::onboarding::LoginMethod;
use argosy_api::options::{Consistency, DryRun};
use argosy_model::catalog::ObjectKey;
use argosy_util::task::blocking;
use argosy_util::text::plural;
use futures_util::future::join_all;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};

use super::connection::{invite, settings};
use crate::api::write_options;
use crate::diff::ObjectDiff;
use crate::navigation::object_url;
use crate::prelude::*;
use crate::review::{self, Review};

const PAGE: &str = "/console/partner-import";
/// Number of invitations that are created and sent at the same time.
const CONCURRENT_INVITATIONS: usize = 4;

const EXAMPLE: &str = "\
name,company,email,keys,allowed_networks\r
northwind,Northwind Traders,edi@northwind.example,,192.0.2.0/24;198.51.100.7\r
tailspin,Tailspin Corp,it@tailspin.example,,\r
";

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route(PAGE, get(form).post(submit))
        .route("/console/partner-import/example", get(example))
}

#[derive(Template)]
#[template(path = "partners/import.html")]
struct FormPage<'a> {
    ctx: &'a Context,
    /// The names of the cluster's own storages.
    storages: Vec<String>,
    can_invite: bool,
    max_rows: usize,
    max_bytes: usize,
}

async fn form(ctx: Context) -> Result {
    let storages = crate::pages::storages::own(&ctx).await?;
    let settings = settings(&ctx).await?;
    render(&FormPage {
        ctx: &ctx,
        storages: storages.iter().map(|storage| storage.name.to_string()).collect(),
        can_invite: settings.spec.public_host.is_some(),
        max_rows: MAX_CSV_ROWS,
        max_bytes: MAX_CSV_BYTES,
    })
}

async fn example() -> Response {
    let headers = [
        (CONTENT_TYPE, "text/csv; charset=utf-8"),
        (CONTENT_DISPOSITION, "attachment; filename=\"partners.csv\""),
    ];
    (headers, EXAMPLE).into_response()
}

/// A converted file, with the way in which its accounts get a login.
struct Import {
    file: ConvertedCsv,
    /// For the rows that have neither a password nor a key.
    login: Option<LoginMethod>,
    /// The generated password of each account.
    passwords: BTreeMap<String, String>,
}

impl Import {
    /// Converts the file in the form.
    async fn read(ctx: &Context) -> Result<Self> {
        let convert = ctx.extensions.get::<CsvConverter>().copied();
        let convert = convert.ok_or_else(|| Error::internal("the request has no converter"))?;

        let file = CsvFile {
            text: ctx.form.get("csv").to_owned(),
            storage: ctx.form.get("storage").parse()?,
            tenant: ctx.only_tenant().cloned(),
            our_account: super::wizard::name_in(&ctx.form, "our_account")?,
        };
        let converted = blocking(move || convert(&file)).await.map_err(Error::internal)?;

        Ok(Self {
            file: converted?,
            login: ctx.form.choice("login")?,
            passwords: BTreeMap::new(),
        })
    }

    async fn generate_passwords(&mut self, ctx: &Context) -> Result<()> {
        let settings = settings(ctx).await?;
        for row in self.file.rows.iter().filter(|row| row.needs_login) {
            self.passwords.insert(
                row.account.clone(),
                super::generate_password(&settings.spec, &row.account)?,
            );
        }

        for object in &mut self.file.objects {
            if object.kind == Kind::Account
                && let Some(password) = self.passwords.get(object.name.as_str())
            {
                object.spec[field!(account::Input, password)] = json!(password);
            }
        }
        Ok(())
    }

    /// Returns a `data:` URL with the generated passwords, so that no request can fetch them later.
    fn password_file(&self) -> Option<String> {
        let rows = self
            .passwords
            .iter()
            .map(|(name, password)| format!("{name},{password}\r\n"));
        let text = format!("name,password\r\n{}", String::from_iter(rows));
        let url = format!(
            "data:text/csv;charset=utf-8,{}",
            argosy_util::percent::encode_bytes(text.as_bytes())
        );
        (!self.passwords.is_empty()).then_some(url)
    }

    fn is_invited(&self, row: &CsvRow) -> bool {
        row.needs_login && self.login == Some(LoginMethod::Invitation)
    }

    fn count_partners(&self) -> String {
        let partners = self.file.objects.iter().filter(|object| object.kind == Kind::Partner);
        plural(partners.count() as u64, "partner")
    }

    /// Returns the operation that creates all objects in one change, unless one of them exists.
    fn operation(&self, dry_run: bool) -> Apply {
        let absent = |object: &DesiredObject| Expected {
            kind: object.kind,
            name: object.name.clone(),
            revision: None,
            absent: true,
            present: false,
        };

        Apply {
            write: write_options(dry_run),
            dry_run: DryRun { dry_run },
            idempotency: Default::default(),
            document: ApplyDocument {
                objects: self.file.objects.clone(),
                expected: self.file.objects.iter().map(absent).collect(),
                ..ApplyDocument::default()
            },
        }
    }

    /// Records `problem` in the rows that create the object `key`, and returns whether there are any.
    fn reject_rows(&mut self, key: &ObjectKey, problem: &str) -> bool {
        let mut is_found = false;
        for row in &mut self.file.rows {
            let creates_object = match key.kind {
                Kind::Account => row.outcome != RowOutcome::Skipped && row.account == key.name.as_str(),
                Kind::Partner => row.partner.as_ref() == Some(&key.name),
                _ => false,
            };

            if creates_object {
                row.outcome = RowOutcome::Rejected;
                row.problems.push(problem.to_owned());
                is_found = true;
            }
        }
        is_found
    }

    /// Rejects the rows whose account or partner exists, and returns whether there are any. A dry run names only one.
    async fn reject_existing(&mut self, ctx: &Context) -> Result<bool> {
        let keys = Vec::from_iter(self.file.objects.iter().map(key_of));

        let mut is_found = false;
        for key in keys {
            let mut operation = GetObject {
                kind: key.kind,
                name: key.name.clone(),
                read: Default::default(),
            };
            operation.read.consistency = Consistency::Local;

            match ctx.call(operation).await {
                Ok(_) => is_found |= self.reject_rows(&key, &format!("{key} already exists")),
                Err(error) if error.status == StatusCode::NOT_FOUND => {}
                Err(error) => return Err(error),
            }
        }
        Ok(is_found)
    }

    /// Returns the object that `error` is about.
    fn subject_of(&self, error: &Error) -> Option<ObjectKey> {
        let path = error.members.field.as_deref().unwrap_or_default();
        let Some((index, _)) = path.strip_prefix("objects[").and_then(|rest| rest.split_once(']')) else {
            return error.members.object.clone();
        };
        self.file.objects.get(index.parse::<usize>().ok()?).map(key_of)
    }

    /// Runs the change as a dry run, and records its errors in the rows.
    async fn plan(&mut self, ctx: &Context) -> Result<Verdict> {
        const CORRECT_ROWS: &str = "correct or remove the rejected rows, and review the file again";

        if self.file.objects.is_empty() {
            return Ok(Verdict::Refused("the file has no row that can be imported".to_owned()));
        }
        if self.reject_existing(ctx).await? {
            return Ok(Verdict::Refused(CORRECT_ROWS.to_owned()));
        }

        let mut ours = BTreeMap::<_, u64>::new();
        for name in self.file.routes.values().filter_map(|route| route.our_account.as_ref()) {
            *ours.entry(name).or_default() += 1;
        }
        for (name, count) in ours {
            if !super::routes::exists(ctx, Kind::Account, name.as_str()).await? {
                let reason =
                    format!("our account `{name}` does not exist; add it with the first partner, in the wizard");
                return Ok(Verdict::Refused(reason));
            }
            let note = format!(
                "our account `{name}` then exchanges files with {}",
                plural(count, "login")
            );
            self.file.notes.push(note);
        }

        let reply = match ctx.call_adopting(self.operation(true), true).await {
            Ok(reply) => reply,
            Err(error) if error.status.is_client_error() => {
                let problem = error.with_subject(&format!("`{}`", error.field())).to_string();
                let has_row = self
                    .subject_of(&error)
                    .is_some_and(|key| self.reject_rows(&key, &problem));
                return Ok(Verdict::Refused(if has_row {
                    CORRECT_ROWS.to_owned()
                } else {
                    problem
                }));
            }
            Err(error) => return Err(error),
        };

        if reply.details.needs_approval && self.file.rows.iter().any(|row| self.is_invited(row)) {
            let reason = "accounts that wait for approval cannot be invited; choose generated passwords, or invite \
                          the accounts after the approval";
            return Ok(Verdict::Refused(reason.to_owned()));
        }
        Ok(Verdict::Accepted(Box::new(reply)))
    }
}

fn key_of(object: &DesiredObject) -> ObjectKey {
    ObjectKey::new(object.kind, &object.name)
}

/// Whether the cluster would accept a file.
enum Verdict {
    Accepted(Box<Changed<Planned>>),
    /// It would not, for this reason.
    Refused(String),
}

async fn submit(ctx: Context) -> Result {
    if !ctx.rights.may_write(Kind::Partner) {
        return Err(Error::new(
            StatusCode::FORBIDDEN,
            "an import requires the role operator",
        ));
    }

    let mut import = match Import::read(&ctx).await {
        Ok(import) => import,
        Err(error) if error.status.is_client_error() => return review::reject_input(&error, "csv"),
        Err(error) => return Err(error),
    };
    if import.login == Some(LoginMethod::Password) {
        import.generate_passwords(&ctx).await?;
    }

    if ctx.form.has("confirm") {
        create(&ctx, import).await
    } else {
        preview(&ctx, import).await
    }
}

#[derive(Template)]
#[template(path = "partners/import_review.html")]
struct PreviewDialog {
    title: String,
    /// Those with problems come first.
    rows: Vec<CsvRow>,
    notes: Vec<String>,
    /// Why the file cannot be imported.
    refusal: Option<String>,
    needs_approval: bool,
    findings: Vec<Finding>,
    warnings: BTreeSet<String>,
    access: AccessReview,
    is_edit: bool,
    diffs: Vec<ObjectDiff>,
}

/// Returns the label and the tone of what happens to `row`.
fn outcome_badge(row: &CsvRow) -> (&'static str, &'static str) {
    match row.outcome {
        RowOutcome::Created if row.problems.is_empty() => ("Ready", "ok"),
        RowOutcome::Created => ("Incomplete", "warning"),
        RowOutcome::Disabled => ("Account disabled", "warning"),
        RowOutcome::Skipped => ("Left out", "danger"),
        RowOutcome::Rejected => ("Rejected", "danger"),
    }
}

async fn preview(ctx: &Context, mut import: Import) -> Result {
    let mut refusal = None;
    let mut reply = Changed::<Planned>::default();
    match import.plan(ctx).await? {
        Verdict::Accepted(planned) => reply = *planned,
        Verdict::Refused(reason) => refusal = Some(reason),
    }

    let title = format!("Import {}", import.count_partners());
    let mut rows = import.file.rows;
    rows.sort_by_key(|row| row.problems.is_empty());

    let effects = Review::of_stored(&reply.details.plan.unwrap_or_default());
    render(&PreviewDialog {
        title,
        rows,
        notes: import.file.notes,
        refusal,
        needs_approval: reply.details.needs_approval,
        findings: effects.findings,
        warnings: BTreeSet::from_iter(reply.warnings),
        access: effects.access,
        is_edit: false,
        diffs: effects.diffs,
    })
}

/// A new account, with what is shown only once.
struct NewAccount {
    name: String,
    /// The page of its partner.
    partner_url: String,
    password: Option<String>,
    invitation: Option<NewInvitation>,
    /// Why its invitation could not be created or sent.
    problem: Option<String>,
    is_disabled: bool,
    /// What else is wrong with its row or its route.
    remarks: Vec<String>,
}

#[derive(Template)]
#[template(path = "partners/imported.html")]
struct ResultPage<'a> {
    ctx: &'a Context,
    result: String,
    problems: Vec<String>,
    accounts: Vec<NewAccount>,
    /// A URL that has the generated passwords as a CSV file.
    passwords: Option<String>,
}

async fn create(ctx: &Context, import: Import) -> Result {
    let reply = match ctx.call_adopting(import.operation(false), true).await {
        Ok(reply) => reply,
        Err(mut error) => {
            for (name, password) in &import.passwords {
                error = error.with_password(name, Some(password.as_str()));
            }
            return Err(error);
        }
    };

    // The partners exist now, so no later failure may hide their passwords.
    let mut accounts = Vec::new();
    for rows in import.file.rows.chunks(CONCURRENT_INVITATIONS) {
        let mut pending = Vec::new();
        for row in rows {
            pending.push(hand_over(ctx, &import, row));
        }
        accounts.extend(join_all(pending).await.into_iter().flatten());
    }

    let rows = import.file.rows.iter().filter(|row| row.partner.is_some());
    for (row, account) in rows.zip(&mut accounts) {
        match add_route(ctx, &import.file, row).await {
            Ok(warnings) => account.remarks.extend(warnings),
            Err(error) => account.remarks.push(format!("it has no route: {error}")),
        }
    }

    let mut problems = review::remaining_warnings(&reply);
    for row in import.file.rows.iter().filter(|row| row.partner.is_none()) {
        problems.push(format!("row {} was left out: {}", row.number, row.problems.join("; ")));
    }
    for (node, _, reason) in review::lagging(&reply) {
        problems.push(format!("on {node}: {reason}"));
    }

    let page = render(&ResultPage {
        ctx,
        result: format!("Created {}. {}.", import.count_partners(), review::enforcement(&reply)),
        problems,
        accounts,
        passwords: import.password_file(),
    })?;
    let headers = [("argosy-replace", "#main"), ("argosy-location", PAGE)];
    Ok((ctx.is_script().then_some(headers), page).into_response())
}

/// Creates the route of the account of `row`, if it gets one, and returns the warnings.
async fn add_route(ctx: &Context, file: &ConvertedCsv, row: &CsvRow) -> Result<Vec<String>> {
    let Some((partner, answers)) = row.partner.as_ref().zip(file.routes.get(&row.account)) else {
        return Ok(Vec::new());
    };
    let reply = super::routes::connect(ctx, partner, row.account.parse()?, answers, false).await?;
    Ok(reply.warnings)
}

/// Invites the account of `row` if that was chosen, and describes it. Returns `None` if the row was left out.
async fn hand_over(ctx: &Context, import: &Import, row: &CsvRow) -> Option<NewAccount> {
    let mut created = NewAccount {
        name: row.account.clone(),
        partner_url: object_url(Kind::Partner, row.partner.as_ref()?.as_str()),
        password: import.passwords.get(&row.account).cloned(),
        invitation: None,
        problem: None,
        is_disabled: row.outcome == RowOutcome::Disabled,
        remarks: row.problems.clone(),
    };

    if import.is_invited(row) {
        match invite(ctx, &row.account).await {
            Ok(invitation) => {
                created.problem.clone_from(&invitation.mail_error);
                created.invitation = Some(invitation);
            }
            Err(error) => created.problem = Some(error.to_string()),
        }
    }
    Some(created)
}
