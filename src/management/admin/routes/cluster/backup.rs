//! `POST /api/v1/backups`: streams an encrypted backup of the cluster.

use std::sync::Arc;

use argosy_api::Problem;
use argosy_api::changes::CreateBackup;
use argosy_api::options::ReadOptions;
use argosy_cluster::{Backup, Passphrase};
use argosy_events::Event;
use argosy_model::catalog::View;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header;
use zeroize::Zeroizing;

use crate::request::dispatch::{Call, Route, raw_route};
use crate::request::options::read_view;

const MEDIA_TYPE: &str = "application/octet-stream";

pub(super) fn routes() -> Vec<Route> {
    vec![raw_route(create)]
}

async fn create(call: Call, CreateBackup { read, options }: CreateBackup) -> Result<Response, Problem> {
    let passphrase = Passphrase::new(Zeroizing::new(options.passphrase.into_bytes()));
    let passphrase = passphrase.map_err(|_| Problem::invalid("passphrase", "is too long"))?;
    let started = start(&call, &read, passphrase).await;
    call.node.journal.record(Event::BackupRequested {
        request: call.caller.audit(&started),
        revision: started.as_ref().ok().map(|(backup, _)| backup.summary.revision),
    });
    let chunks =
        futures_util::stream::try_unfold((started?, call.node.clone()), |((mut backup, view), node)| async move {
            let chunk = backup.next_chunk().await;
            let chunk = chunk.inspect_err(|error| tracing::warn!(%error, "failed to send a backup"));
            if let Ok(None) = chunk {
                node.record_backup(&view).await;
            }
            chunk.map(|chunk| chunk.map(|chunk| (chunk, ((backup, view), node))))
        });
    Ok(([(header::CONTENT_TYPE, MEDIA_TYPE)], Body::from_stream(chunks)).into_response())
}

async fn start(call: &Call, read: &ReadOptions, passphrase: Passphrase) -> Result<(Backup, Arc<View>), Problem> {
    crate::changes::approval::check_key_export(call, "a backup").await?;
    let view = read_view(call, read).await?;
    let journals = call.audit.as_ref().map(|audit| audit.index.journal_store());
    let backup = call.node.start_backup(passphrase, journals).await;
    Ok((backup.map_err(Problem::failed)?, view))
}
