//! Derives the objects of a partner from the answers about how its files move. It does no I/O.
//!
//! Our side always finds received files in `inbox` and puts outgoing ones into `outbox`, both in clear text. With OpenPGP,
//! the partner's home is the folder `encrypted` beside them, so no permission stands between it and the clear text.

mod draft;
mod our_end;
mod server;
mod their_end;

use argosy_api::kinds::certificate;
use argosy_api::onboarding::{Answers, Direction, LoginMethod, Via};
use argosy_api::{Problem, ProblemCode, field};
use argosy_model::catalog::fields::pattern::{Scope, Syntax};
use argosy_model::catalog::{
    Account, AfterDelivery, AllowList, Contact, ExpectedFile, Grant, GrantScope, Kind, Mount, Network, ObjectKey,
    Operation, Operations, OverwriteRule, Partner, Pattern, PgpDecryptStep, PgpEncryptStep, Rights, Service,
    ServiceKind, Step, StoragePath, Tenant, Transfer, TransferDestination, TransferSource, View,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use serde_json::{Value, json};

pub use self::draft::{Draft, NewObject, ServerLogin};
use self::our_end::OurEnd;
use self::their_end::{Existing, TheirEnd};

/// The answer behind each field of a generated object, by the start of `KIND.PATH`. The first match counts.
const ORIGINS: &[(&str, &str)] = &[
    ("our-account.keys", "our_keys"),
    ("our-account.password", "our_password"),
    ("our-account", "our_account"),
    ("our-server.username", "our_server_user"),
    ("our-server.password", "our_password"),
    ("our-server.host_keys", "our_server_fingerprint"),
    ("our-server", "our_server_url"),
    ("account.keys", "keys"),
    ("account.allowed_networks", "allowed_networks"),
    ("spec.folders", "folder"),
    ("account.home", "folder"),
    ("account.password", "login"),
    ("storage.username", "server_user"),
    ("storage.password", "server_password"),
    ("storage.private_key", "server_private_key"),
    ("storage.host_keys", "host_key"),
    ("storage.tls.pinned_certificates", "pinned_certificate"),
    ("storage.tls", "server_ca"),
    ("storage", "server_url"),
    ("pgp-key", "pgp_key"),
    ("transfer.trigger", "schedule"),
    ("transfer.require_release", "require_release"),
    ("transfer.time_zone", "time_zone"),
    ("transfer", "folder"),
    ("expected-file.include", "expect_name"),
    ("expected-file.time_zone", "time_zone"),
    ("expected-file", "expect_by"),
];

const OUTSIDE_ENCRYPTED: &str = "must be outside the folder of the encrypted files";

/// The objects that the answers call for.
#[derive(Default)]
pub struct Blueprint {
    /// The new objects.
    pub created: Vec<NewObject>,
    /// Merge patches of existing objects.
    pub patched: Vec<(ObjectKey, Value)>,
    /// How the partner logs in, if it does.
    pub login: Option<LoginMethod>,
    /// The partner's folder, unless an answer names it.
    pub default_folder: Option<StoragePath>,
    /// The partner's folder in the home of our account.
    pub account_folder: Option<StoragePath>,
    /// The folder to which an existing login uploads.
    pub existing_uploads: Option<StoragePath>,
    /// The folder from which an existing login downloads.
    pub existing_downloads: Option<StoragePath>,
    /// The folder on our server whose files are sent.
    pub server_source: Option<StoragePath>,
    /// The folder on our server that gets the partner's files.
    pub server_destination: Option<StoragePath>,
    /// Where our side finds and puts the files.
    pub summary: Vec<String>,
    /// What the administrator should know.
    pub warnings: Vec<String>,
}

/// Derives the objects of the partner `name`. `view` is what an administrator with `rights` sees.
///
/// The result must not fail because of the objects that it creates, so that a request can be repeated.
pub fn derive(view: &View, rights: &Rights, name: &Name, answers: &Answers) -> Result<Blueprint, Problem> {
    let spec = answers.spec.clone().unwrap_or_else(|| json!({}));
    if !spec.is_object() {
        return Err(Problem::invalid("spec", "must be an object"));
    }

    let key = ObjectKey::new(Kind::Partner, name);
    let mut builder = Builder {
        view,
        rights,
        answers,
        partner: name,
        stem: name.to_string(),
        tenant: view.prefix_owner(name.as_str()).cloned(),
        spec,
        current: Value::Null,
        existing: None,
        blueprint: Blueprint::default(),
    };

    if let Some(route) = &answers.route {
        builder.stem = format!("{name}-{route}");
    } else if let Some(account) = &answers.account {
        builder.stem = account.to_string();
    }

    let is_new = answers.route.is_none() && (answers.account.is_none() || !view.contains(Kind::Partner, name));
    if is_new {
        builder.choose_tenant()?;
    } else {
        let current = view.object(&key);
        let current = current.ok_or_else(|| Problem::not_found(Kind::Partner, name))?;
        builder.tenant = current.spec.tenant().cloned();
        builder.current = current.spec.to_value();
    }

    builder.existing = builder.find_existing()?;
    if let Some(via) = via(answers, builder.existing.is_some())? {
        builder.add_route(via)?;
    }

    let mut blueprint = builder.blueprint;
    if is_new {
        let partner = NewObject {
            name: name.clone(),
            partner: None,
            tenant: None,
            draft: Draft::Partner(builder.spec),
        };
        blueprint.created.insert(0, partner);
    } else if builder.spec != json!({}) {
        blueprint.patched.push((key, builder.spec));
    }

    Ok(blueprint)
}

/// Returns the path under which the errors in the spec of `key` are reported to [`point_at_answer`].
pub fn spec_path(key: &ObjectKey) -> String {
    match key.kind {
        Kind::Partner => "spec".to_owned(),
        kind => kind.as_str().to_owned(),
    }
}

/// Makes a problem with a generated object name the answer that has caused it.
pub fn point_at_answer(problem: Problem, partner: &Name, answers: &Answers) -> Problem {
    if let Some(field) = problem.field_error()
        && let Some((_, answer)) = ORIGINS.iter().find(|(start, _)| field.path.starts_with(start))
    {
        return Problem::about_field(problem.code, answer, &field.reason);
    }
    if problem.members.exists == Some(true) {
        for (answer, kind, name) in [
            ("our_account", Kind::Account, &answers.our_account),
            ("our_server", Kind::Storage, &answers.our_server),
        ] {
            let taken = problem.members.object.as_ref();
            if taken.is_some_and(|key| key.kind == kind && Some(&key.name) == name.as_ref()) {
                return problem.with_field(answer).with_hint("to use it, give only its name");
            }
        }

        let is_partner = problem
            .members
            .object
            .as_ref()
            .is_some_and(|key| key.kind == Kind::Partner);
        let hint = if is_partner {
            "choose another name, or add a route to that partner"
        } else {
            "choose another name"
        };
        return problem.with_field(naming_answer(answers)).with_hint(hint);
    }

    let recipient = problem.members.object.as_ref();
    let is_our_upload = recipient.is_some_and(|recipient| recipient.name != *partner);
    match problem.code {
        ProblemCode::NestedHomes | ProblemCode::OwnersOverlap => {
            problem.with_field("folder").with_hint("choose another folder")
        }
        ProblemCode::FilesExposed if is_our_upload && answers.move_to.is_some() => problem.with_field("move_to"),
        ProblemCode::FilesExposed if answers.send_from.is_some() => problem.with_field("send_from"),
        ProblemCode::FilesExposed => problem.with_field("folder"),
        _ => problem,
    }
}

fn naming_answer(answers: &Answers) -> &'static str {
    match answers {
        Answers { route: Some(_), .. } => "route",
        Answers { account: Some(_), .. } => "account",
        _ => "name",
    }
}

/// Returns how files move, and rejects the answers that would be ignored with that.
fn via(answers: &Answers, has_login: bool) -> Result<Option<Via>, Problem> {
    let via = match answers.via {
        None if answers.server_url.is_some() => Some(Via::Server),
        None if has_login || answers.login.is_some() || !answers.keys.is_empty() => Some(Via::Login),
        via => via,
    };
    for answer in given(answers) {
        let reason = match (answer.as_str(), via) {
            ("spec", _) => continue,
            (_, None) => return Err(Problem::invalid("via", "must say how files move: login, server or as2")),
            ("login" | "keys" | "invitation" | "allowed_networks" | "folder", _) if has_login => {
                "does not apply to an existing login"
            }
            ("deliver_waiting", _) if !has_login => "applies only to an existing login",
            (
                "login" | "keys" | "invitation" | "account" | "upload_folder" | "download_folder",
                Some(Via::Server | Via::As2),
            )
            | ("allowed_networks", Some(Via::Server)) => "applies only if the partner connects to us",
            (
                "server_url"
                | "server_user"
                | "server_password"
                | "server_private_key"
                | "server_key_passphrase"
                | "server_ca"
                | "host_key"
                | "legacy_algorithms"
                | "pull_from"
                | "delete_pulled"
                | "push_to",
                Some(Via::Login | Via::As2),
            )
            | ("gateway" | "pinned_certificate", Some(Via::Login)) => {
                "applies only if we connect to the partner's server"
            }
            _ => continue,
        };
        return Err(Problem::invalid(&answer, reason));
    }
    Ok(via)
}

/// Returns the names of the answers that do not have their default.
fn given(answers: &Answers) -> Vec<String> {
    let defaults = json!(Answers::default());
    let Value::Object(mut fields) = json!(answers) else {
        return Vec::new();
    };
    fields.retain(|name, value| *value != defaults[name.as_str()]);
    fields.keys().cloned().collect()
}

/// The OpenPGP steps of each direction.
#[derive(Default)]
struct PgpSteps {
    inbound: Vec<Step>,
    outbound: Vec<Step>,
}

/// Where the files of a deadline arrive.
enum Watched {
    Account(Name, VirtualPath),
    Transfer(Name),
}

struct Builder<'a> {
    view: &'a View,
    rights: &'a Rights,
    answers: &'a Answers,
    partner: &'a Name,
    /// What the names of the new objects start with.
    stem: String,
    tenant: Option<Name>,
    /// The fields of the partner, or their patch.
    spec: Value,
    /// The fields of the partner to which a route is added, or null.
    current: Value,
    /// The login that gets the route, unless one is created.
    existing: Option<Existing>,
    blueprint: Blueprint,
}

impl<'a> Builder<'a> {
    fn choose_tenant(&mut self) -> Result<(), Problem> {
        if let Some(name) = self.spec["tenant"].as_str() {
            let tenant = self.view.tenants.get(name);
            let tenant = tenant.ok_or_else(|| Problem::invalid("spec.tenant", "is not the name of a tenant"))?;
            self.tenant = Some(tenant.name.clone());
        }
        if self.tenant.is_none() && self.rights.tenants.is_some() {
            return Err(Problem::invalid(
                "name",
                "must start with the name of your tenant and a dot",
            ));
        }
        if self.tenant.is_some() {
            fill(&mut self.spec, json!({ "tenant": self.tenant }));
        }
        Ok(())
    }

    fn tenant(&self) -> Option<&'a Tenant> {
        Some(&self.view.tenants.get(self.tenant.as_ref()?)?.spec)
    }

    /// Adds an object of the partner, and returns its name.
    fn create(&mut self, suffix: &str, draft: Draft) -> Result<Name, Problem> {
        let name = Name::parse(&format!("{}{suffix}", self.stem));
        let name = name.map_err(|_| Problem::invalid(naming_answer(self.answers), "is too long"))?;

        self.blueprint.created.push(NewObject {
            name: name.clone(),
            partner: Some(self.partner.clone()),
            tenant: if draft.kind().metadata().allows_tenant {
                self.tenant.clone()
            } else {
                None
            },
            draft,
        });
        Ok(name)
    }

    /// Returns a field of the partner as it will be.
    fn partner_field(&self, field: &str) -> &Value {
        self.spec.get(field).unwrap_or(&self.current[field])
    }

    /// Returns a field of the partner's AS2 settings as it will be.
    fn as2(&self, field: &str) -> &Value {
        self.spec["as2"].get(field).unwrap_or(&self.current["as2"][field])
    }

    fn add_route(&mut self, via: Via) -> Result<(), Problem> {
        let answers = self.answers;
        self.check_gateway()?;
        if via == Via::As2 {
            self.add_as2()?;
        }

        let Some(direction) = self.direction(via)? else {
            let next = "No files move yet. Send the sheet, and add a route when you have the partner's certificate.";
            self.blueprint.summary.push(next.to_owned());
            return Ok(());
        };

        let has_pgp = answers.pgp || answers.pgp_key.is_some() || answers.our_pgp_key.is_some();
        let theirs = self.their_end(direction, has_pgp)?;
        let TheirEnd { base, home, .. } = theirs.clone();
        let mut steps = PgpSteps::default();
        if has_pgp {
            steps = self.add_pgp_keys(direction)?;
        }

        let OurEnd {
            received,
            outgoing,
            owned,
        } = self.add_our_end(&theirs, direction)?;
        if has_pgp && direction != Direction::In && self.is_within(&outgoing, &home) {
            return Err(Problem::invalid("send_from", OUTSIDE_ENCRYPTED));
        }
        if direction == Direction::Both && self.view.place(&received) == self.view.place(&outgoing) {
            return Err(Problem::invalid(
                "move_to",
                "is the folder whose files are sent, so they would go back",
            ));
        }

        let mut arrival = theirs.upload.location.clone();
        let mut departure = theirs.download.location.clone();
        let mut watched = None;

        if via == Via::Server {
            let server = self.create("", server::draft(answers, self.allows_private_network())?)?;
            arrival = StoragePath::new(&server, &parse_path("pull_from", answers.pull_from.as_deref())?);
            departure = StoragePath::new(&server, &parse_path("push_to", answers.push_to.as_deref())?);
            if direction == Direction::Both && arrival == departure {
                return Err(Problem::invalid(
                    "push_to",
                    "must differ from the folder from which files are fetched",
                ));
            }
        } else if via == Via::Login || direction != Direction::Out {
            let account = match &self.existing {
                Some(existing) => existing.name.clone(),
                None => self.add_account(via, direction, &theirs)?,
            };
            let folder = if direction == Direction::Out {
                theirs.download
            } else {
                theirs.upload
            };
            watched = Some(Watched::Account(account, folder.path));
        }

        let mut uses_schedule = false;

        if direction != Direction::In && (via == Via::As2 || outgoing != departure) {
            let destination = match via {
                Via::As2 => TransferDestination {
                    storage: None,
                    as2_partner: Some(self.partner.clone().into()),
                    ..destination(&StoragePath::new(&departure.storage, &VirtualPath::root()))
                },
                Via::Server => destination(&departure),
                Via::Login => own_destination(&departure),
            };

            let mut source = outgoing;
            if via != Via::Login && self.is_remote(&source) {
                source = self.add_pickup(&source, &base)?;
            }

            let mut spec = self.transfer(&source, steps.outbound, destination);
            spec.trigger.cron = answers.schedule.clone();
            spec.require_release = answers.require_release;
            uses_schedule = true;

            if answers.require_release {
                let sentence = "Each file that we send is held until an administrator releases it.";
                self.blueprint.summary.push(sentence.to_owned());
            }

            let transfer = self.create("-out", Draft::Transfer(spec))?;
            if direction == Direction::Out {
                watched = Some(Watched::Transfer(transfer));
            }
        } else if answers.require_release {
            let reason = Message::hinted(
                "has no effect, because no transfer sends files to the partner",
                "send them from an account, a server or another folder of ours",
            );
            return Err(Problem::invalid("require_release", reason));
        }

        if direction != Direction::Out {
            let mut spec = self.transfer(&arrival, steps.inbound, own_destination(&received));
            if via == Via::Server {
                spec.trigger.cron = answers.schedule.clone();
                spec.after = if answers.delete_pulled {
                    AfterDelivery::Delete
                } else {
                    AfterDelivery::Keep
                };
                uses_schedule = true;

                watched = Some(Watched::Transfer(self.create("-in", Draft::Transfer(spec))?));
            } else if has_pgp && self.is_within(&received, &home) {
                return Err(Problem::invalid("move_to", OUTSIDE_ENCRYPTED));
            } else if arrival != received {
                self.create("-in", Draft::Transfer(spec))?;
            }
        }

        if has_pgp {
            self.blueprint
                .summary
                .push("They travel encrypted with OpenPGP.".to_owned());
        }

        if answers.schedule.is_some() && !uses_schedule {
            return Err(Problem::invalid(
                "schedule",
                "has no effect, because the partner decides when files move",
            ));
        }

        if self.existing.is_none() || self.may_own(&base) {
            self.record_folder(&base)?;
        }
        if let Some(owned) = owned {
            self.record_folder(&owned)?;
        }
        self.add_expected_file(watched)?;
        self.adopt_existing()
    }

    /// Moves the files of `source`, which is on a server, to the outbox below `base`, and returns that.
    ///
    /// A transfer between two servers would have no storage for its archive.
    fn add_pickup(&mut self, source: &StoragePath, base: &StoragePath) -> Result<StoragePath, Problem> {
        let outbox = below(base, "outbox")?;

        let mut spec = self.transfer(source, Vec::new(), own_destination(&outbox));
        spec.after = AfterDelivery::Delete;
        self.create("-pickup", Draft::Transfer(spec))?;
        Ok(outbox)
    }

    /// Records that the partner owns `base`, if one of the new objects uses it.
    fn record_folder(&mut self, base: &StoragePath) -> Result<(), Problem> {
        let is_used = self.blueprint.created.iter().any(|object| match &object.draft {
            Draft::Account(..) => true,
            Draft::Transfer(spec) => {
                let mut folders = spec.outputs().into_iter().chain([spec.input()]);
                folders.any(|used| used.folder.is_within(base))
            }
            _ => false,
        });

        let field = field!(Partner, folders);
        let folders = serde_json::from_value::<Option<Vec<StoragePath>>>(self.partner_field(field).clone());
        let folders =
            folders.map_err(|error| Problem::invalid("spec.folders", format!("is not acceptable: {error}")))?;
        let mut folders = folders.unwrap_or_default();

        if is_used && !folders.iter().any(|known| base.is_within(known)) {
            folders.retain(|known| !known.is_within(base));
            folders.push(base.clone());
            self.spec[field] = json!(folders);
        }
        Ok(())
    }

    fn add_expected_file(&mut self, watched: Option<Watched>) -> Result<(), Problem> {
        let answers = self.answers;
        let mut spec = match (&answers.expect_by, &answers.expect_name) {
            (Some(cron), _) => ExpectedFile::new(cron.clone()),
            (None, Some(_)) => return Err(Problem::invalid("expect_by", "is missing")),
            (None, None) => return Ok(()),
        };

        spec.time_zone = answers.time_zone.clone();
        if let Some(text) = &answers.expect_name {
            let (syntax, source) = Syntax::of_name_pattern(text);
            let pattern = Pattern::parse(syntax, Scope::FileName, source);
            let pattern =
                pattern.map_err(|error| Problem::invalid("expect_name", format!("is not acceptable: {error}")))?;
            spec.include.push(pattern);
        }

        match watched {
            Some(Watched::Account(account, folder)) => {
                spec.account = Some(account.into());
                spec.folder = folder;
            }
            Some(Watched::Transfer(transfer)) => spec.transfer = Some(transfer.into()),
            None => {}
        }

        self.create("", Draft::ExpectedFile(Box::new(spec)))?;
        Ok(())
    }

    /// Returns which way files move, or `None` for AS2 before the partner has sent its details.
    fn direction(&self, via: Via) -> Result<Option<Direction>, Problem> {
        let answers = self.answers;
        let missing = || Problem::invalid("direction", "must say which way files move: in, out or both");
        let lacks_url = via == Via::As2 && self.as2("url").is_null();

        let direction = match answers.direction {
            Some(Direction::Out | Direction::Both) if lacks_url => {
                return Err(Problem::invalid("spec.as2.url", "is needed to send files"));
            }
            Some(direction) => Some(direction),
            None if via == Via::Server => return Err(missing()),
            None if lacks_url && self.as2("partner_certificates").is_null() => None,
            None if lacks_url => Some(Direction::In),
            None => Some(match &self.existing {
                Some(existing) => existing.direction()?,
                None => Direction::Both,
            }),
        };

        for answer in given(answers) {
            let reason = match (answer.as_str(), direction) {
                ("spec" | "route" | "via" | "gateway", _) => continue,
                (_, None) => return Err(missing()),
                ("move_to" | "pull_from" | "delete_pulled" | "upload_folder", Some(Direction::Out)) => {
                    "applies only if we receive files"
                }
                ("send_from" | "push_to" | "download_folder", Some(Direction::In)) => "applies only if we send files",
                _ => continue,
            };
            return Err(Problem::invalid(&answer, reason));
        }

        Ok(direction)
    }

    fn check_gateway(&self) -> Result<(), Problem> {
        let is_usable = |gateway: &Name| match self.tenant() {
            Some(tenant) => tenant.shared.gateways.contains(gateway),
            None => self.view.contains(Kind::Gateway, gateway),
        };
        if self.answers.gateway.as_ref().is_none_or(is_usable) {
            return Ok(());
        }
        Err(Problem::invalid(
            "gateway",
            "is not a gateway that this partner can use",
        ))
    }

    fn storage(&self) -> Result<Name, Problem> {
        let mut usable: Vec<Name> = Vec::new();
        if let Some(tenant) = self.tenant() {
            usable.extend(tenant.locations().map(|folder| folder.storage));
        } else {
            let own = self.view.storages.values().filter(|storage| {
                let spec = &storage.spec;
                !spec.is_remote() && !spec.read_only && !spec.restricted && spec.partner.is_none()
            });
            usable.extend(own.map(|storage| storage.name.clone()));
            if usable.len() > 1 {
                usable.retain(|name| name.as_str() == "files");
            }
        }
        let chosen = self.answers.storage.as_ref().or(usable.first());
        let storage = chosen.and_then(|name| self.view.storages.get(name));
        match storage {
            Some(storage) if !storage.spec.read_only => Ok(storage.name.clone()),
            _ => Err(Problem::invalid(
                "storage",
                "must name a writable storage for the partner's folders",
            )),
        }
    }

    /// Returns the folder that holds the partner's `inbox` and `outbox`.
    fn base_folder(&self) -> Result<StoragePath, Problem> {
        let storage = self.storage()?;
        let mut base = StoragePath::new(&storage, &parse_path("folder", self.answers.folder.as_deref())?);

        let root = StoragePath::new(&storage, &self.view.default_base(self.tenant.as_ref(), &storage));
        let all_partners = below(&root, "partners")?;
        if self.answers.folder.is_none() {
            base = below(&all_partners, &self.stem)?;
        }

        self.check_tenant("folder", &base)?;
        if self.is_within(&all_partners, &base) {
            let reason = Message::hinted("would contain the homes of all partners", "choose a folder below it");
            return Err(Problem::invalid("folder", reason));
        }

        Ok(base)
    }

    /// Parses the `text` of an `answer` of the form `[STORAGE:]/PATH`. Without one, returns `default`.
    fn our_folder(&self, answer: &str, text: Option<&str>, default: StoragePath) -> Result<StoragePath, Problem> {
        let Some(text) = text else {
            return Ok(default);
        };
        let (storage, path) = match text.split_once(':') {
            Some(parts) if !text.starts_with('/') => parts,
            _ => (default.storage.as_str(), text),
        };
        let storage = self.view.storages.get(storage);
        let storage = storage.ok_or_else(|| Problem::invalid(answer, "names a storage that does not exist"))?;
        let folder = StoragePath::new(&storage.name, &parse_path(answer, Some(path))?);
        if storage.spec.tenant.is_none() {
            self.check_tenant(answer, &folder)?;
        }
        Ok(folder)
    }

    fn check_tenant(&self, answer: &str, folder: &StoragePath) -> Result<(), Problem> {
        let Some(tenant) = self.tenant().filter(|tenant| !tenant.contains(folder)) else {
            return Ok(());
        };
        let allowed = Vec::from_iter(tenant.locations().map(|folder| folder.to_string()));
        let reason = format!("must be within the tenant's folders: {}", allowed.join(", "));
        Err(Problem::invalid(answer, reason))
    }

    /// Returns whether `inner` is or is below `outer`, through any storage and in any case.
    fn is_within(&self, inner: &StoragePath, outer: &StoragePath) -> bool {
        self.view.place(outer).contains(&self.view.place(inner))
    }

    fn add_account(&mut self, via: Via, direction: Direction, theirs: &TheirEnd) -> Result<Name, Problem> {
        let answers = self.answers;
        let receives = direction != Direction::Out;
        let grants = theirs.grants(receives, direction != Direction::In && via == Via::Login);

        let company = self.partner_field(field!(Partner, company)).as_str();
        let mut spec = Box::new(Account {
            description: company.unwrap_or_default().to_owned(),
            home: Some(Mount::home(&theirs.home, grants)),
            ..Account::default()
        });

        if !answers.allowed_networks.is_empty() {
            let networks = answers.allowed_networks.iter().map(|text| text.parse::<Network>());
            let invalid = |_| {
                Problem::invalid(
                    "allowed_networks",
                    "must be addresses or networks, such as 192.0.2.0/24",
                )
            };
            spec.allowed_networks = AllowList::Only(networks.collect::<Result<_, _>>().map_err(invalid)?);
        }

        if via == Via::As2 {
            let current = &self.current["as2"]["receive"]["account"];
            if !self.spec["as2"]["receive"]["account"].is_null()
                || current.as_str().is_some_and(|name| name != self.stem)
            {
                return Err(Problem::invalid(
                    "direction",
                    "must be out, because an account already receives the AS2 files",
                ));
            }
            let receive = json!({ "account": self.stem, "folder": "/inbox" });
            fill(&mut self.spec, json!({ "as2": { "receive": receive } }));
            return self.create("", Draft::Account(spec, answers.keys.clone()));
        }

        let login = match answers.login {
            Some(LoginMethod::Key) if answers.keys.is_empty() => {
                return Err(Problem::invalid("keys", "is needed for a login with a key"));
            }
            Some(login) => login,
            None if answers.keys.is_empty() => LoginMethod::Password,
            None => LoginMethod::Key,
        };

        if login != LoginMethod::Key {
            let contact = &self.partner_field(field!(Partner, contacts))[0];
            spec.email = contact[field!(Contact, email)].as_str().map(str::to_owned);
        }

        self.blueprint.login = Some(login);
        self.create("", Draft::Account(spec, answers.keys.clone()))
    }

    fn allows_private_network(&self) -> bool {
        self.tenant().is_some_and(|tenant| tenant.allow_private_network)
    }

    fn transfer(&self, source: &StoragePath, steps: Vec<Step>, destination: TransferDestination) -> Box<Transfer> {
        let source = TransferSource::new(source.storage.clone().into(), source.path.clone());
        Box::new(Transfer {
            steps,
            after: AfterDelivery::Archive,
            time_zone: self.answers.time_zone.clone(),
            ..Transfer::new(source, vec![destination])
        })
    }

    fn add_pgp_keys(&mut self, direction: Direction) -> Result<PgpSteps, Problem> {
        let answers = self.answers;
        let ours = match &answers.our_pgp_key {
            Some(name) => {
                let key = self.view.pgp_keys.get(name);
                if key.is_none_or(|key| key.spec.private_key.is_none()) {
                    return Err(Problem::invalid(
                        "our_pgp_key",
                        "must name an OpenPGP key that has its private key",
                    ));
                }
                name.clone()
            }
            None => {
                let settings = self.view.settings();
                let owner = settings
                    .organization
                    .or(settings.public_host.map(|host| host.to_string()));
                let user_id = owner.unwrap_or_else(|| "Argosy".to_owned());
                self.create("-ours", Draft::OurPgpKey(user_id))?
            }
        };

        let mut steps = PgpSteps::default();
        let mut decrypt = PgpDecryptStep {
            keys: vec![ours.clone().into()],
            ..PgpDecryptStep::default()
        };

        if let Some(armored) = &answers.pgp_key {
            let theirs = self.create("", Draft::TheirPgpKey(armored.clone()))?;
            decrypt.signers = AllowList::Only(vec![theirs.clone().into()]);
            steps.outbound.push(Step::PgpEncrypt(PgpEncryptStep {
                recipients: vec![theirs.into()],
                sign_with: Some(ours.into()),
                armor: false,
            }));
        } else if direction != Direction::In {
            let reason = Message::hinted(
                "is needed to encrypt files",
                "ask the partner for its OpenPGP public key",
            );
            return Err(Problem::invalid("pgp_key", reason));
        }

        steps.inbound.push(Step::PgpDecrypt(decrypt));
        Ok(steps)
    }

    /// Completes the AS2 settings, and provides our certificate and a service.
    fn add_as2(&mut self) -> Result<(), Problem> {
        let mut settings = json!({});
        if self.as2("certificates")[0].is_null() {
            let certificate = self.add_certificate()?;
            settings["certificates"] = json!([certificate]);
        }
        if let Some(gateway) = &self.answers.gateway {
            settings["gateways"] = json!([gateway]);
        }
        if let Some(fingerprint) = &self.answers.pinned_certificate {
            settings["tls"] = json!({ "pinned_certificates": [fingerprint] });
        }
        if self.current["as2"].is_null() && self.allows_private_network() {
            settings["allow_private_network"] = json!(true);
        }
        fill(&mut self.spec, json!({ "as2": settings }));
        if self.answers.direction != Some(Direction::Out) && self.rights.may_write(Kind::Service) {
            self.turn_on_as2();
        }
        Ok(())
    }

    /// Returns our certificate. In a tenant it is a shared one, because a certificate cannot belong to a tenant's partner.
    fn add_certificate(&mut self) -> Result<Name, Problem> {
        if let Some(shared) = self.tenant().and_then(|tenant| tenant.shared.certificates.last()) {
            return Ok(shared.name().clone());
        }

        if !self.rights.may_write(Kind::Certificate) {
            let reason = Message::hinted(
                "is needed, because only an owner can generate our certificate",
                "ask an owner to share one, or to create this partner",
            );
            return Err(Problem::invalid("spec.as2.certificates", reason));
        }

        let host = self.view.settings().public_host;
        let draft = Draft::Certificate(host.as_deref().unwrap_or(certificate::AS2_HOST).to_owned());
        let Some(tenant) = self.tenant.clone() else {
            return self.create("-as2", draft);
        };

        let name = Name::parse(&format!("{tenant}.as2")).map_err(Problem::internal)?;
        let key = ObjectKey::new(Kind::Certificate, &name);
        let warning = format!("{key} is shared with the tenant, and stays if the partner is deleted");
        let patch = json!({ "shared": { "certificates": [name] } });
        self.blueprint.warnings.push(warning);

        // A rollback of an earlier onboarding leaves it.
        if !self.view.contains(Kind::Certificate, &name) {
            self.blueprint.created.push(NewObject {
                name: name.clone(),
                partner: None,
                tenant: None,
                draft,
            });
        }
        self.blueprint
            .patched
            .push((ObjectKey::new(Kind::Tenant, &tenant), patch));
        Ok(name)
    }

    /// Turns AS2 on in one service, unless the partner can already use one.
    fn turn_on_as2(&mut self) {
        let account = Name::parse(&self.stem).ok();
        let mut services = web_services(self.view, self.tenant());
        services.retain(|(_, service)| service.admits(account.as_ref(), &[]));
        if self.as2("allow_plain_http").as_bool() != Some(true) {
            services.retain(|(_, service)| service.kind.is_tls());
        }

        if let Some((name, _)) = services.first()
            && services.iter().all(|(_, service)| !service.http.as2)
        {
            let key = ObjectKey::new(Kind::Service, name);
            let warning = format!("this turns on AS2 in {key}, where it stays on if the partner is deleted");
            self.blueprint.warnings.push(warning);
            self.blueprint.patched.push((key, json!({ "http": { "as2": true } })));
        }
    }
}

/// Returns the enabled HTTP services that a partner of `tenant` may use, those with TLS first.
pub(crate) fn web_services<'a>(view: &'a View, tenant: Option<&Tenant>) -> Vec<(&'a Name, &'a Service)> {
    let mut services = Vec::from_iter(view.services.iter().map(|(name, service)| (name, &service.spec)));
    services.retain(|(name, service)| {
        matches!(service.kind, ServiceKind::Http | ServiceKind::Https)
            && (service.enabled || service.nodes.values().any(|node| node.enabled == Some(true)))
            && service.http.redirect_port.is_none()
            && tenant.is_none_or(|tenant| tenant.uses_service(name))
    });
    services.sort_by_key(|(_, service)| !service.kind.is_tls());
    services
}

fn destination(folder: &StoragePath) -> TransferDestination {
    TransferDestination::new(folder.storage.clone().into(), folder.path.clone())
}

/// Returns a destination on our side. Partners reuse names, and no file may replace or block another.
fn own_destination(folder: &StoragePath) -> TransferDestination {
    TransferDestination {
        overwrite: OverwriteRule::Rename,
        ..destination(folder)
    }
}

fn grant(path: &VirtualPath, allowed: &[Operation]) -> Grant {
    Grant {
        scope: GrantScope::Below(path.clone()),
        allow: allowed.iter().copied().collect(),
        deny: Operations::NONE,
    }
}

fn below(parent: &StoragePath, name: &str) -> Result<StoragePath, Problem> {
    let path = parent.path.join(name.as_bytes());
    let path = path.map_err(|error| Problem::invalid("folder", format!("is not acceptable: {error}")))?;
    Ok(StoragePath::new(&parent.storage, &path))
}

/// Parses the path in an `answer`. The default is the root.
fn parse_path(answer: &str, text: Option<&str>) -> Result<VirtualPath, Problem> {
    let path = VirtualPath::parse(text.unwrap_or("/").as_bytes());
    path.map_err(|error| Problem::invalid(answer, format!("is not acceptable: {error}")))
}

/// Adds the members of `defaults` that `value` lacks. A value of the wrong type is left for validation to report.
fn fill(value: &mut Value, defaults: Value) {
    if value.is_null() {
        *value = defaults;
    } else if let Value::Object(fields) = value
        && let Value::Object(defaults) = defaults
    {
        for (name, default) in defaults {
            fill(fields.entry(name).or_insert(Value::Null), default);
        }
    }
}
