//! The download of a partner as a file for `argosy apply`.

use argosy_api::Problem;
use argosy_api::changes::{Export, ExportOptions};
use argosy_model::ids::Name;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};

use crate::prelude::*;

pub fn routes() -> Router {
    Router::new().route("/console/partners/{name}/export", get(download))
}

async fn download(ctx: Context, Path(name): Path<String>) -> Result {
    let name: Name = name.parse()?;
    let request = Export {
        read: Default::default(),
        page: Paging::default(),
        options: ExportOptions {
            partner: Some(name.clone()),
            ..ExportOptions::default()
        },
    };
    let export = ctx.call(request).await?;
    if export.next.is_some() {
        let problem = Problem::new(ProblemCode::TooLarge, "the partner has too many objects for a download");
        return Err(problem.with_hint("use `argosy export --partner`").into());
    }
    let mut text = export.header(&name);
    text += &serde_yaml_ng::to_string(&export.document()).map_err(Error::internal)?;
    let disposition = format!("attachment; filename=\"{}.yaml\"", encode(name.as_str()));
    let headers = [
        (CONTENT_TYPE, "application/yaml".to_owned()),
        (CONTENT_DISPOSITION, disposition),
    ];
    Ok((headers, text).into_response())
}
