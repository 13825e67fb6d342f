//! SSH keys and tokens on the account's own page: listed, added, deleted.
//!
//! What may be added is judged by `auth`.

use std::fmt::Write;

use http::StatusCode;
use http::request::Parts;
use hyper::body::Incoming;

use super::account::Own;
use super::html::{escape, named};
use super::{field, to};
use crate::auth::own::{fingerprint_of, may_change_own};
use crate::auth::{NewKey, NotOwn};
use crate::catalog::{Account, OwnCredential, TokenRights};
use crate::clock::UnixMillis;
use crate::protocols::http::answer::Answer;
use crate::protocols::http::connection::Connection;
use crate::protocols::http::own::new_token;
use crate::protocols::http::target::Query;

const MILLIS_OF_DAY: i64 = 24 * 3600 * 1000;

/// When something new ends: days, and how that is said.
const ENDS: [(&str, &str); 4] = [
    ("30", "after 30 days"),
    ("90", "after 90 days"),
    ("365", "after a year"),
    ("", "never"),
];

/// What a token may be for, as people are asked.
fn purpose(rights: TokenRights) -> &'static str {
    match rights {
        TokenRights::Read => "see and download",
        TokenRights::Upload => "upload new files only",
        TokenRights::All => "everything that you can do",
    }
}

/// A choice; `chosen` is the value that stands there first.
fn choice<'a>(
    name: &str,
    label: &str,
    options: impl IntoIterator<Item = (&'a str, &'a str)>,
    chosen: &str,
    body: &mut String,
) {
    let _ = write!(
        body,
        "<label for=\"{name}\">{label}</label><select id=\"{name}\" name=\"{name}\">"
    );
    for (value, says) in options {
        let selected = if value == chosen { " selected" } else { "" };
        let _ = write!(body, "<option value=\"{value}\"{selected}>{says}</option>");
    }
    body.push_str("</select>");
}

/// What was chosen in a form that is shown again, or else `usual`.
fn chosen(sent: &Query, name: &str, usual: &str) -> String {
    match sent.get(name) {
        Some(_) => field(sent, name),
        None => usual.to_owned(),
    }
}

fn day(moment: Option<UnixMillis>) -> String {
    let Some(moment) = moment else {
        return "never ends".to_owned();
    };
    let time = moment.to_rfc3339();
    let day = time.get(..10).unwrap_or_default();
    format!("ends <time datetime=\"{time}\">{day}</time>")
}

/// The row of something that can be deleted. `what` and `more` are HTML, `called` is text.
struct Row<'a> {
    what: &'a str,
    more: &'a str,
    ends: Option<UnixMillis>,
    /// `/account/keys`.
    place: &'a str,
    id: &'a str,
    called: &'a str,
}

impl Row<'_> {
    fn write(&self, may_delete: bool, body: &mut String) {
        let _ = write!(
            body,
            "<tr><td class=\"what\">{}<small>{}</small></td><td>{}</td><td class=\"end\">",
            self.what,
            self.more,
            day(self.ends)
        );
        if may_delete {
            let called = escape(self.called);
            let _ = write!(
                body,
                "<details><summary aria-label=\"Delete {called}\">Delete</summary>\
                 <form method=\"post\" action=\"{}/delete\"><input type=\"hidden\" name=\"id\" value=\"{}\">\
                 <button class=\"grave\" aria-label=\"Delete {called} for good\">Delete for good</button></form></details>",
                self.place,
                escape(self.id)
            );
        }
        body.push_str("</td></tr>");
    }
}

const HEAD: &str = "<table class=\"list\"><thead><tr><th scope=\"col\">Name</th><th scope=\"col\">End</th>\
                    <th scope=\"col\"><span class=\"hid\">What to do</span></th></tr></thead><tbody>";

/// The section of the keys.
pub(super) fn keys(account: &Account, sent: &Query, body: &mut String) {
    let may = may_change_own(account, OwnCredential::Keys);
    body.push_str(
        "<section aria-labelledby=\"keys-are\"><h2 id=\"keys-are\">SSH keys</h2>\
         <p class=\"note\">For programs that fetch and send files by SFTP or SCP: a key stands in the place of your \
         password. In the browser you need none.</p>",
    );
    if !account.keys.is_empty() {
        body.push_str(HEAD);
        for key in &account.keys {
            let fingerprint = fingerprint_of(key);
            let algorithm = key.key.split(' ').next().unwrap_or_default();
            let comment = match &*key.comment {
                "" => algorithm,
                comment => comment,
            };
            Row {
                what: &named(comment.as_bytes()),
                more: &escape(&fingerprint),
                ends: key.expires_at,
                place: "/account/keys",
                id: &fingerprint,
                called: &format!("the key {comment}"),
            }
            .write(may.is_ok(), body);
        }
        body.push_str("</tbody></table>");
    }
    if let Err(refused) = may {
        let _ = write!(body, "<p class=\"note\">{refused}.</p></section>");
        return;
    }
    let _ = write!(
        body,
        "<form method=\"post\" action=\"/account/keys\" class=\"fields\"><label for=\"key\">Public key</label>\
         <textarea id=\"key\" name=\"key\" rows=\"3\" required spellcheck=\"false\" autocomplete=\"off\" \
         aria-describedby=\"key-is\">{}</textarea>\
         <p class=\"note\" id=\"key-is\">The one line of the file that ends in .pub, such as id_ed25519.pub.</p>\
         <label for=\"comment\">Name (if not the one in the line)</label>\
         <input id=\"comment\" name=\"comment\" value=\"{}\" autocomplete=\"off\">",
        escape(&field(sent, "key")),
        escape(&field(sent, "comment"))
    );
    choice("key-ends", "Ends", ENDS, &chosen(sent, "key-ends", ""), body);
    body.push_str("<button>Add the key</button></form></section>");
}

/// The section of the tokens.
pub(super) fn tokens(account: &Account, sent: &Query, body: &mut String) {
    let may = may_change_own(account, OwnCredential::Tokens);
    body.push_str(
        "<section aria-labelledby=\"tokens-are\"><h2 id=\"tokens-are\">Tokens</h2>\
         <p class=\"note\">For programs that use your files by HTTP or WebDAV: a token stands in the place of your \
         password, does only what you say here, and can be deleted by itself. In the browser you need none.</p>",
    );
    if !account.tokens.is_empty() {
        body.push_str(HEAD);
        for token in &account.tokens {
            let folder = &token.scope.folder;
            let place = match folder.is_root() {
                true => "everywhere".to_owned(),
                false => format!("in {}", named(folder.as_bytes())),
            };
            let made = token.created_at.to_rfc3339();
            let made = made.get(..10).unwrap_or_default();
            Row {
                what: &named(token.name.as_str().as_bytes()),
                more: &format!("{}, {place}; made {made}", purpose(token.scope.rights)),
                ends: token.expires_at,
                place: "/account/tokens",
                id: token.name.as_str(),
                called: &format!("the token {}", token.name),
            }
            .write(may.is_ok(), body);
        }
        body.push_str("</tbody></table>");
    }
    if let Err(refused) = may {
        let _ = write!(body, "<p class=\"note\">{refused}.</p></section>");
        return;
    }
    let _ = write!(
        body,
        "<form method=\"post\" action=\"/account/tokens\" class=\"fields\"><label for=\"token\">Name</label>\
         <input id=\"token\" name=\"token\" value=\"{}\" required autocomplete=\"off\" aria-describedby=\"token-is\">\
         <p class=\"note\" id=\"token-is\">What it is for: nightly upload, laptop.</p>",
        escape(&field(sent, "token"))
    );
    let rights = TokenRights::ALL.map(|rights| (rights.as_str(), purpose(rights)));
    choice(
        "rights",
        "What it can do",
        rights,
        &chosen(sent, "rights", TokenRights::All.as_str()),
        body,
    );
    let _ = write!(
        body,
        "<label for=\"folder\">In the folder</label><input id=\"folder\" name=\"folder\" value=\"{}\" \
         spellcheck=\"false\" autocomplete=\"off\">",
        escape(&chosen(sent, "folder", "/"))
    );
    choice("token-ends", "Ends", ENDS, &chosen(sent, "token-ends", "90"), body);
    body.push_str("<button>Make the token</button></form></section>");
}

/// The end that was chosen.
fn ends(sent: &Query, name: &str, now: UnixMillis) -> Result<Option<UnixMillis>, NotOwn> {
    let chosen = field(sent, name);
    if chosen.is_empty() {
        return Ok(None);
    }
    let days = chosen.parse::<u16>();
    let days = days.map_err(|_| NotOwn::Invalid("The end must be a number of days".to_owned()))?;
    Ok(Some(UnixMillis(now.0.saturating_add(i64::from(days) * MILLIS_OF_DAY))))
}

/// POST: what `place` says of the account's keys and tokens.
pub(super) async fn change(connection: &Connection, head: &Parts, body: Incoming) -> Answer {
    let (own, sent) = match Own::by_form(connection, head, body).await {
        Ok(asked) => asked,
        Err(answer) => return *answer,
    };
    let _working = connection.work();
    let node = &connection.service.node;
    let (authenticator, session) = (&node.authenticator, own.live.session());
    let (id, now) = (field(&sent, "id"), node.clock.now());
    let done = match head.uri.path() {
        "/account/tokens" => return make_token(&own, &sent).await,
        "/account/tokens/delete" => {
            let deleted = authenticator.delete_token(session, &node.name, &id).await;
            deleted.map(|()| "/account?done=token-deleted")
        }
        "/account/keys/delete" => {
            let deleted = authenticator.delete_key(session, &node.name, &id).await;
            deleted.map(|()| "/account?done=key-deleted")
        }
        _ => match ends(&sent, "key-ends", now) {
            Ok(expires_at) => {
                let new = NewKey {
                    line: field(&sent, "key"),
                    comment: Some(field(&sent, "comment")),
                    expires_at,
                };
                let added = authenticator.add_key(session, &node.name, new).await;
                added.map(|_| "/account?done=key")
            }
            Err(refused) => Err(refused),
        },
    };
    match done {
        Ok(place) => to(place),
        Err(refused) => own.refused(&refused, &sent).await,
    }
}

/// The answer is the page itself: the secret stands nowhere else.
async fn make_token(own: &Own<'_>, sent: &Query) -> Answer {
    let node = &own.connection.service.node;
    let word = field(sent, "rights");
    let rights = TokenRights::ALL.into_iter().find(|rights| rights.as_str() == word);
    let new = ends(sent, "token-ends", node.clock.now()).and_then(|expires_at| {
        let rights = rights.ok_or_else(|| NotOwn::Invalid("Choose what the token may do".to_owned()))?;
        new_token(&field(sent, "token"), rights, &field(sent, "folder"), expires_at)
    });
    let new = match new {
        Ok(new) => new,
        Err(refused) => return own.refused(&refused, sent).await,
    };
    let name = new.name.clone();
    match node.authenticator.make_token(own.live.session(), &node.name, new).await {
        Ok(secret) => {
            let notice = format!(
                "<section class=\"done\" aria-labelledby=\"made\"><h2 id=\"made\">Your new token {}</h2>\
                 <div class=\"fields\"><label for=\"secret\">Copy it now: it is shown this once</label>\
                 <input id=\"secret\" value=\"{}\" readonly autofocus spellcheck=\"false\"></div></section>",
                named(name.as_str().as_bytes()),
                escape(&secret)
            );
            own.page(StatusCode::OK, &notice, &Query::default()).await
        }
        Err(refused) => own.refused(&refused, sent).await,
    }
}
