//! The registry of resource kinds. `CONTRIBUTING.md` explains how to add one.

use std::sync::LazyLock;

use serde_json::Value;

use super::resource::registry;
use super::view::{Changed, ObjectStore};
use super::{Accounts, EphemeralState, FieldError, KindMetadata, Registered, Resource, Tombstones};

registry! {
    settings::Settings in settings,
    gateway::Gateway in gateways,
    storage::Storage in storages,
    storage_key::StorageKey in storage_keys,
    vault_server::VaultServer in vault_servers,
    host_key::HostKey in host_keys,
    certificate::Certificate in certificates,
    authority::Authority in authorities,
    tenant::Tenant in tenants,
    partner::Partner in partners,
    group::Group in groups,
    administrator::Administrator in administrators,
    api_token::ApiToken in api_tokens,
    account::Account in accounts as Accounts,
    identity_provider::IdentityProvider in identity_providers,
    service::Service in services,
    backup_schedule::BackupSchedule in backup_schedules,
    script::Script in scripts,
    scanner::Scanner in scanners,
    pgp_key::PgpKey in pgp_keys,
    smtp_server::SmtpServer in smtp_servers,
    event_handler::EventHandler in event_handlers,
    calendar::Calendar in calendars,
    transfer::Transfer in transfers,
    expected_file::ExpectedFile in expected_files,
    report_schedule::ReportSchedule in report_schedules,
    totp::Totp in totps,
    ban::Ban in bans,
    join_token::JoinToken in join_tokens,
}
