//! One list of all keys and certificates, with their expiry and the objects that use them.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::kinds::{authority, certificate};
use argosy_api::rotation::RotationFields;
use argosy_api::{decode_field, field};
use argosy_model::catalog::{Certificate, HostKey, ObjectKey, PgpKey, StorageKey, StorageKeyState};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::schema::walk;
use jiff::{SignedDuration, Timestamp};

use crate::form::labels::noun;
use crate::html::{ValueExt, capitalize};
use crate::navigation::{collection_url, object_url, page_of};
use crate::objects;
use crate::prelude::*;
use crate::review::ObjectLink;

/// The path of the page.
pub const PAGE: &str = "/console/keys";
/// The kinds that it lists.
pub const KINDS: [Kind; 5] = [
    Kind::Certificate,
    Kind::HostKey,
    Kind::PgpKey,
    Kind::Authority,
    Kind::StorageKey,
];
/// Maximum number of keys of one kind on a page.
const PAGE_SIZE: usize = 50;
/// Number of possible users that one request reads.
const USERS_PER_REQUEST: usize = 500;
/// Maximum number of requests for one kind.
const MAX_REQUESTS: usize = 4;
/// Maximum number of users that a row names.
const MAX_SHOWN_USERS: usize = 4;
/// A key that is not renewed automatically is marked this long before it expires.
const EXPIRY_WARNING: SignedDuration = SignedDuration::from_hours(30 * 24);

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route(PAGE, get(list))
}

/// Returns the URL of the list with only the keys of `kind`.
pub fn tab_url(kind: Kind) -> String {
    url(PAGE, &[("tab", kind.metadata().plural)])
}

/// The objects that refer to keys.
#[derive(Default)]
struct Users {
    by_key: BTreeMap<ObjectKey, BTreeSet<ObjectKey>>,
    /// Whether there were too many objects to read them all.
    is_partial: bool,
}

impl Users {
    async fn read(&mut self, ctx: &Context, kind: Kind) -> Result<()> {
        let mut page = first(USERS_PER_REQUEST);
        for _ in 0..MAX_REQUESTS {
            let found = ctx.call(objects::list_local(kind, page.clone())).await?;
            for object in &found.objects {
                self.add(object);
            }
            if found.next.is_none() {
                return Ok(());
            }
            page.after = found.next;
        }
        self.is_partial = true;
        Ok(())
    }

    fn add(&mut self, user: &Object) {
        walk(user.kind.schema(), &user.spec, &mut |schema, value| {
            if let Some(kind) = schema["x-ref"].as_str().and_then(Kind::parse)
                && KINDS.contains(&kind)
                && let Some(name) = value.as_str().and_then(|text| text.parse::<Name>().ok())
            {
                self.by_key
                    .entry(ObjectKey { kind, name })
                    .or_default()
                    .insert(key_of(user));
            }
        });
    }
}

fn key_of(object: &Object) -> ObjectKey {
    ObjectKey {
        kind: object.kind,
        name: object.name.clone(),
    }
}

#[derive(Default)]
struct Row {
    link: String,
    name: String,
    noun: String,
    subject: String,
    expires_at: Option<UnixMillis>,
    is_renewed: bool,
    /// The text and tone of each badge.
    states: Vec<(&'static str, &'static str)>,
    users: Vec<ObjectLink>,
    omitted_users: usize,
    is_rotating: bool,
    replace_url: Option<String>,
}

impl Row {
    fn new(ctx: &Context, key: &Object, users: &Users) -> Self {
        let mut row = Self {
            link: object_url(key.kind, key.name.as_str()),
            name: key.name.to_string(),
            noun: capitalize(noun(key.kind.as_str())),
            ..Self::default()
        };
        if let Some(users) = users.by_key.get(&key_of(key)) {
            row.users = users.iter().take(MAX_SHOWN_USERS).map(ObjectLink::new).collect();
            row.omitted_users = users.len() - row.users.len();
        }
        row.describe(key);
        row.add_states(&key.spec);
        if key.kind != Kind::StorageKey && ctx.can_change(key.kind, &key.spec) {
            row.replace_url = Some(replace_url(key, &row));
        }
        row
    }

    fn describe(&mut self, key: &Object) {
        let spec = &key.spec;
        match key.kind {
            Kind::Certificate => {
                self.subject = spec.text(field!(certificate::Output, names));
                self.expires_at = decode_field!(spec, certificate::Output, not_after).flatten();
                self.is_renewed = !spec[field!(certificate::Output, renews_at)].is_null();
                if !spec.flag(field!(certificate::Output, issued)) {
                    self.states.push(("Not issued yet", "warning"));
                }
            }
            Kind::HostKey => self.subject = spec.text(field!(HostKey, algorithm)),
            Kind::PgpKey => {
                self.subject = spec.text(field!(PgpKey, user_id));
                self.expires_at = decode_field!(spec, PgpKey, expires_at).flatten();
                if spec.flag(field!(PgpKey, revoked)) {
                    self.states.push(("Revoked", "danger"));
                }
            }
            Kind::Authority => {
                let summaries = decode_field!(spec, authority::Output, certificate_summaries).unwrap_or_default();
                if let Some(summary) = summaries.into_iter().min_by_key(|summary| summary.not_after) {
                    self.expires_at = Some(summary.not_after);
                    self.subject = summary.subject;
                }
            }
            _ => {
                match decode_field!(spec, StorageKey, state) {
                    Some(StorageKeyState::Retiring) => self.states.push(("Retiring", "info")),
                    Some(StorageKeyState::Destroyed) => self.states.push(("Destroyed", "")),
                    Some(StorageKeyState::InUse) if !spec.flag(field!(StorageKey, backed_up)) => {
                        self.states.push(("Not backed up", "warning"));
                    }
                    _ => {}
                }
                self.subject = spec.text(field!(StorageKey, storage));
                let state = decode_field!(spec, StorageKey, state);
                if matches!(state, Some(StorageKeyState::InUse | StorageKeyState::Retiring))
                    && let Some(name) = decode_field!(spec, StorageKey, storage)
                {
                    self.users.push(ObjectLink::new(&ObjectKey {
                        kind: Kind::Storage,
                        name,
                    }));
                }
            }
        }
    }

    fn add_states(&mut self, spec: &Value) {
        match self
            .expires_at
            .map(|time| time.to_timestamp().duration_since(Timestamp::now()))
        {
            Some(left) if left.is_negative() => self.states.push(("Expired", "danger")),
            Some(left) if left < EXPIRY_WARNING && !self.is_renewed => self.states.push(("Expires soon", "warning")),
            _ => {}
        }
        let steps = [
            (field!(RotationFields, switch_at), "Switch scheduled"),
            (field!(RotationFields, next_fingerprint), "New key prepared"),
            (field!(RotationFields, previous_fingerprint), "Old key not retired"),
        ];
        if let Some((_, text)) = steps.into_iter().find(|&(name, _)| !spec[name].is_null()) {
            self.states.push((text, "info"));
            self.is_rotating = true;
        }
    }
}

/// Returns the page of the rotation for a key of ours that partners pin, and otherwise that of the key.
fn replace_url(key: &Object, row: &Row) -> String {
    let is_rotatable = match key.kind {
        Kind::Certificate => key.spec[field!(Certificate, self_signed)].is_object(),
        Kind::PgpKey => key.spec.flag("private_key_set"),
        kind => kind.is_rotatable(),
    };
    if is_rotatable || row.is_rotating {
        format!(
            "/console/rotations/{}/{}",
            key.kind.metadata().plural,
            encode(key.name.as_str())
        )
    } else {
        format!("{}#replace", row.link)
    }
}

/// One type of key.
struct Chip {
    label: &'static str,
    href: String,
    is_current: bool,
    /// Whether the list of all types omits some keys of this one.
    has_more: bool,
    noun: String,
    add_url: Option<String>,
}

#[derive(Template)]
#[template(path = "keys.html")]
struct KeysPage<'a> {
    ctx: &'a Context,
    chips: Vec<Chip>,
    rows: Vec<Row>,
    next: Option<String>,
    can_add: bool,
    is_partial: bool,
    advice: &'static str,
}

async fn list(ctx: Context) -> Result {
    let chosen = KINDS
        .into_iter()
        .find(|kind| ctx.query.is("tab", kind.metadata().plural));
    let mut users = Users::default();
    for kind in Kind::ALL {
        let uses_keys = KINDS.iter().any(|key| kind.referenced_kinds().contains(key));
        if uses_keys && ctx.can_list(kind) {
            users.read(&ctx, kind).await?;
        }
    }

    let mut page = KeysPage {
        ctx: &ctx,
        chips: Vec::new(),
        rows: Vec::new(),
        next: None,
        can_add: false,
        is_partial: users.is_partial,
        advice: super::resources::first_step(chosen.unwrap_or(Kind::PgpKey)),
    };

    for kind in KINDS {
        let is_current = chosen == Some(kind);
        // A tenant can see the certificates that are shared with it.
        if !ctx.can_list(kind) && !is_current {
            continue;
        }

        let mut has_more = false;
        if is_current || chosen.is_none() {
            let query = objects::list(kind, ctx.paging(PAGE_SIZE));
            let found = ctx.search(query, ctx.query.get("q").trim(), MAX_REQUESTS).await?;
            page.rows
                .extend(found.objects.iter().map(|key| Row::new(&ctx, key, &users)));
            if is_current {
                page.next = found.next;
            } else {
                has_more = found.next.is_some();
            }
        }

        let can_add = ctx.can_write(kind) && kind.metadata().is_declarative;
        page.can_add |= can_add;
        page.chips.push(Chip {
            label: page_of(&collection_url(kind)).map_or("", |page| page.label),
            href: url(&tab_url(kind), &[("q", ctx.query.get("q"))]),
            is_current,
            has_more,
            noun: capitalize(noun(kind.as_str())),
            add_url: can_add.then(|| ctx.creation_url(kind)),
        });
    }

    page.rows.sort_by_key(|row| row.states.is_empty());
    render(&page)
}
