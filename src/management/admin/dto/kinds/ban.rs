//! Filters bans by address, and leaves automatic bans out of exports.

use std::net::IpAddr;

use argosy_api::Problem;
use argosy_api::kinds::NoFields;
use argosy_model::catalog::{Ban, BanTarget};

use crate::dto::{CustomFilter, Export, Extension, Request};
use crate::request::list_query::FilterType;

impl Extension for Ban {
    const FILTERS: &'static [CustomFilter<Self>] = &[(
        "address",
        FilterType::Text,
        |ban, address| matches!((&ban.target, address.parse::<IpAddr>()), (BanTarget::Network(net), Ok(ip)) if net.contains(&ip)),
    )];

    fn build(_: NoFields, request: &mut Request<'_>) -> Result<Self, Problem> {
        let mut ban: Self = request.parse()?;
        ban.services_only |= ban.blocks_administrators() && !request.context.owner;
        Ok(ban)
    }

    fn output(&self) -> NoFields {
        NoFields {}
    }

    fn export(&self, export: &mut Export) {
        if self.automatic {
            export.omit_object("the cluster created it for failed logins");
        }
    }
}
