//! Connects the VFS to the clients of the scanners.

use std::sync::Arc;

use argosy_automation::actions::Unsealer;
use argosy_automation::scan::{ScanContext, ScanFile, Scanners, Verdict};
use argosy_util::error::Explain;
use argosy_vfs::{ScanRequest, ScanVerdict, Scanner};
use futures_util::future::BoxFuture;

/// The scanners of this node, as the VFS uses them.
pub struct NodeScanner {
    pub scanners: Arc<Scanners>,
    pub unsealer: Unsealer,
}

impl Scanner for NodeScanner {
    fn scan<'a>(&'a self, request: ScanRequest<'a>) -> BoxFuture<'a, ScanVerdict> {
        Box::pin(async move {
            let context = ScanContext {
                view: request.view,
                scanner: request.scanner,
                unsealer: &self.unsealer,
            };
            let file = ScanFile {
                name: request.name,
                size: request.size,
                content: request.content,
            };
            match self.scanners.scan(&context, file).await {
                Ok(Verdict::Clean) => ScanVerdict::Clean,
                Ok(Verdict::Infected(threat)) => ScanVerdict::Infected(threat),
                Err(error) if error.is_caused_by_file() => ScanVerdict::Unscannable(error.explain()),
                Err(error) => ScanVerdict::Failed(error.explain()),
            }
        })
    }
}
