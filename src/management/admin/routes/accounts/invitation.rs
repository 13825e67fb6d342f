//! `/api/v1/accounts/NAME/invitation` and `/endpoints`: what a new partner needs to start.

use std::sync::Arc;

use argosy_api::accounts::{
    CreateInvitation, Endpoints, InvitationOptions, ListEndpoints, NewInvitation, RevokeInvitation,
};
use argosy_api::changes::Changed;
use argosy_api::{Problem, ProblemCode};
use argosy_auth::links;
use argosy_auth::links::AccountMail;
use argosy_events::{Event, EventOutcome};
use argosy_model::catalog::{Account, CredentialKind, Invitation, Object, View, inherit};
use argosy_model::endpoints;
use argosy_model::units::TimeSpan;
use argosy_util::crypto::sha256;

use super::temporary_credential::update;
use crate::request::dispatch::{Call, Route, change_route, route};
use crate::request::options::{current_view, find_account};

const DEFAULT_LIFETIME: TimeSpan = TimeSpan::days(7);

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(list_endpoints),
        change_route(create).optimistic(),
        change_route(revoke).optimistic(),
    ]
}

async fn list_endpoints(call: Call, ListEndpoints { name, query }: ListEndpoints) -> Result<Endpoints, Problem> {
    let view = current_view(&call).await?;
    let groups = inherit::group_names(&view, Some(find_account(&view, &name)?));
    Ok(Endpoints {
        endpoints: endpoints::for_account(
            &call.node.view(),
            &name,
            &groups,
            query.host.as_deref().unwrap_or("localhost"),
        ),
        public_host: view.settings().public_host.map(|host| host.to_string()),
    })
}

async fn create(call: Call, request: CreateInvitation) -> Result<Changed<NewInvitation>, Problem> {
    let CreateInvitation { name, write, options } = request;
    let view = call.view();
    let account = find_account(&view, &name)?;
    let invitation = PreparedInvitation::new(&call, &view, &account, options)?;
    let invite = |current: &mut Account| {
        if current.email != account.spec.email {
            let detail = "the account's e-mail address has just changed";
            return Err(Problem::new(ProblemCode::Invalid, detail).with_hint("try again"));
        }
        current.invitation = Some(invitation.stored.clone());
        Ok(())
    };
    let changed = update(&call, &name, &write, &invite)
        .await
        .map_err(|problem| problem.with_pending_secret("url", Some(&invitation.url)))?;
    Ok(changed.with(send(&call, &view, &account, invitation).await))
}

/// An invitation that is yet to be saved in its account and sent.
pub(crate) struct PreparedInvitation {
    /// What the account stores.
    pub stored: Invitation,
    /// The link, which is a secret.
    pub url: String,
    may_send: bool,
}

impl PreparedInvitation {
    /// Generates the link for `account`, which is in `view`.
    pub(crate) fn new(
        call: &Call,
        view: &View,
        account: &Arc<Object<Account>>,
        options: InvitationOptions,
    ) -> Result<Self, Problem> {
        let token = links::new_invitation_token(&account.name);
        let token = token.map_err(Problem::internal)?;

        let actor = call.caller.requester().actor;
        let is_local_user = call
            .node
            .status()
            .members
            .values()
            .any(|member| actor.ends_with(&format!("@{}", member.name)));
        Ok(Self {
            url: format!("{}{}?token={token}", web_url(view, account)?, links::PATH),
            may_send: options.send != Some(false),
            stored: Invitation {
                token_hash: sha256(token.as_bytes()),
                expires_at: call.node.clock.now() + options.lifetime.unwrap_or(DEFAULT_LIFETIME).0,
                sender: options.sender.or((!is_local_user).then_some(actor)).unwrap_or_default(),
                message: options.message.unwrap_or_default(),
            },
        })
    }
}

/// Mails an invitation that has been saved. If that is not possible, the result has the link.
pub(crate) async fn send(
    call: &Call,
    view: &View,
    account: &Object<Account>,
    invitation: PreparedInvitation,
) -> NewInvitation {
    let Invitation {
        expires_at,
        sender,
        message,
        ..
    } = invitation.stored;
    let name = account.name.clone();
    let url = invitation.url;
    let mut reply = NewInvitation {
        expires_at,
        sent_to: None,
        url: Some(url.clone()),
        mail_error: None,
    };
    if !invitation.may_send || call.node.view().mail_server().is_none() {
        return reply;
    }
    let Some(email) = account.spec.email.clone() else {
        return reply;
    };

    let mail = AccountMail {
        tenant: account.spec.tenant.as_deref().cloned(),
        to: email.clone(),
        subject: "Set up your file transfer account".to_owned(),
        body: format!(
            "{} has created the file transfer account \"{name}\" for you.\n\n{}\
             To set it up and see how to connect, open this link. It works once, until {} UTC.\n\n{url}\n",
            view.settings().introduce(&sender),
            links::quote(&message),
            expires_at.to_timestamp().strftime("%F %H:%M")
        ),
    };
    let outcome = match call.authenticator.send_mail(mail).await {
        Ok(()) => {
            reply.sent_to = Some(email.clone());
            reply.url = None;
            EventOutcome::Success
        }
        Err(reason) => {
            reply.mail_error = Some(reason.text.clone());
            EventOutcome::Failed(reason.code, reason.text)
        }
    };
    let id = view.accounts.get(&name).map(|account| account.id);
    call.node.journal.record_for(
        id,
        Event::InvitationSent {
            account: name,
            email,
            outcome,
        },
    );
    reply
}

/// Returns the URL of the web client at which `account` can accept an invitation.
fn web_url(view: &View, account: &Arc<Object<Account>>) -> Result<String, Problem> {
    let groups = inherit::group_names(view, Some(account.clone()));
    let may_set = |credential| links::may_set(&account.spec, inherit::required_auth(view, &account.spec), credential);
    let (detail, hint) = match endpoints::web_service(view, &account.name, &groups) {
        _ if !account.spec.enabled => ("the account is disabled", "enable it first"),
        _ if !view.is_account_enabled(&account.spec) => ("its partner is disabled", "enable the partner first"),
        _ if !may_set(CredentialKind::Password) && !may_set(CredentialKind::Keys) => (
            "the account may set neither a password nor a key",
            "change its `locked_credentials`",
        ),
        None => (
            "an invitation opens in the web client",
            "create an `https` service that allows the account",
        ),
        Some(service) => match endpoints::web_url(view, service) {
            Some(url) => return Ok(url),
            None => (
                "a link needs the name by which partners reach the cluster",
                "set `public_host` in the settings",
            ),
        },
    };
    Err(Problem::new(ProblemCode::Invalid, detail).with_hint(hint))
}

async fn revoke(call: Call, RevokeInvitation { name, write }: RevokeInvitation) -> Result<Changed, Problem> {
    let missing = || Problem::new(ProblemCode::NotFound, "the account has no invitation");
    let revoke = |account: &mut Account| account.invitation.take().map(drop).ok_or_else(missing);
    update(&call, &name, &write, &revoke).await
}
