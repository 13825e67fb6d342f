//! The requests that the admin API sends to members about their sessions, traffic, ports, drain state and transfers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_api::options::Paging;
use argosy_api::transfers::{TransferCommand, TransferError, TransferReply, TransferReport};
use argosy_api::usage;
use argosy_api::usage::{SessionFilter, SessionPage};
use argosy_events::partners::PartnerFilter;
use argosy_model::catalog::{Service, TenantSet, View, ViewSource};
use argosy_model::health::{DrainProgress, DrainRequest};
use argosy_model::ids::{Name, SessionId};
use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_session::{CloseReason, Registry, Session};
use serde::{Deserialize, Serialize};

use super::limits;
use super::traffic::{Minutes, TrafficSampler};

/// Lists sessions.
pub const SESSIONS: PeerRoute<ListSessionsRequest, SessionPage> = PeerRoute::new("sessions");
/// Closes a session if it belongs to one of the given tenants, and returns whether the member had it.
pub const CLOSE_SESSION: PeerRoute<(SessionId, Option<TenantSet>), bool> = PeerRoute::new("close-session");
/// Reports the traffic of the last hour.
pub const TRAFFIC: PeerRoute<(), Minutes> = PeerRoute::new("traffic");
/// Asks whether another program has the port on which the member would open this service.
pub const IS_PORT_BUSY: PeerRoute<Service, bool> = PeerRoute::new("is-port-busy");
/// Changes or reports the drain state.
pub const DRAIN: PeerRoute<DrainRequest, DrainProgress> = PeerRoute::new("drain").waiting();
/// Asks a node about those of the named transfers that it runs, or with `None` about all of them.
pub const REPORTS_ROUTE: PeerRoute<Option<Vec<Name>>, BTreeMap<Name, TransferReport>> =
    PeerRoute::new("transfer-reports");
/// Has the holder of the named transfer's lease carry out a command.
pub const COMMAND_ROUTE: PeerRoute<(Name, TransferCommand), Result<TransferReply, TransferError>> =
    PeerRoute::new("transfer-command").waiting();
/// Time after which a member abandons a [`TransferCommand`].
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(25);

/// Request for [`SESSIONS`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ListSessionsRequest {
    /// A session must match every filter that is set, except `node`.
    pub filter: SessionFilter,
    /// The page, in the order of session IDs.
    pub page: Paging,
    /// Only the sessions of these tenants are listed and counted.
    pub tenants: Option<TenantSet>,
}

fn matches(ListSessionsRequest { filter, page, .. }: &ListSessionsRequest, row: &usage::Session) -> bool {
    let equals = |filter: &Option<String>, value: &str| filter.as_deref().is_none_or(|filter| filter == value);
    equals(&filter.account, &row.account)
        && (filter.provider.is_none() || filter.provider == row.provider)
        && equals(&filter.service, &row.service)
        && equals(&filter.protocol, &row.protocol)
        && page.after.as_ref().is_none_or(|after| row.id > *after)
}

fn is_of_partner(view: &View, wanted: &PartnerFilter, session: &Session) -> bool {
    let key = session.account_id().object_key();
    let partner = view.partner_of(key.kind, key.name.as_str());
    partner.is_some_and(|partner| wanted.selects(partner)) && session.object_id(view) == view.id_of(&key)
}

fn is_in(view: &View, tenants: Option<&TenantSet>, session: &Session) -> bool {
    tenants.is_none_or(|tenants| {
        let key = session.account_id().object_key();
        view.tenant_of(&key).is_some_and(|own| tenants.contains(&own)) && session.object_id(view) == view.id_of(&key)
    })
}

/// Serves [`SESSIONS`], [`CLOSE_SESSION`] and [`TRAFFIC`].
pub fn add_routes(router: &mut PeerRouter, registry: &Arc<Registry>, traffic: &Arc<TrafficSampler>, views: ViewSource) {
    let state = (registry.clone(), traffic.clone(), views);
    router.add(SESSIONS, &state, |(registry, traffic, views), _, request| async move {
        let mut live = registry.list();
        let view = views();
        live.retain(|session| is_in(&view, request.tenants.as_ref(), session));
        let count = live.len();

        if let Some(partner) = &request.filter.partner {
            let wanted = PartnerFilter::new(partner, &view);
            live.retain(|session| is_of_partner(&view, &wanted, session));
        }

        let rows = live.iter().map(|session| session_row(session, &traffic));
        let limit = request
            .page
            .limit
            .unwrap_or(usize::MAX)
            .min(limits::MAX_LISTED_SESSIONS);
        Ok(SessionPage {
            count,
            sessions: rows.filter(|row| matches(&request, row)).take(limit).collect(),
            ..SessionPage::default()
        })
    });

    router.add(
        CLOSE_SESSION,
        &state,
        |(registry, _, views), _, (id, tenants)| async move {
            let is_own = |session: &Arc<Session>| session.id == id && is_in(&views(), tenants.as_ref(), session);
            Ok((tenants.is_none() || registry.list().iter().any(is_own))
                && registry.close(id, CloseReason::Administrator))
        },
    );

    router.add(TRAFFIC, traffic, |traffic, _, ()| async move { Ok(traffic.minutes()) });
}

fn session_row(session: &Session, traffic: &TrafficSampler) -> usage::Session {
    let (rate_in, rate_out) = traffic.rates(session.id);
    usage::Session {
        // The node that merges the lists sets it.
        node: String::new(),
        id: session.id.to_string(),
        account: session.account().to_string(),
        provider: session.provider().map(ToString::to_string),
        service: session.service.to_string(),
        protocol: session.protocol().to_owned(),
        peer: session.peer.to_string(),
        gateway: session.gateway.clone(),
        started_at: session.started_at,
        bytes_in: session.bytes_in.load(Ordering::Relaxed),
        bytes_out: session.bytes_out.load(Ordering::Relaxed),
        rate_in,
        rate_out,
        credential: session.principal.credential.describe(),
    }
}
