//! The download of partners as a file for `argosy apply`.

use argosy_api::Problem;
use argosy_api::changes::{Export, ExportOptions, ExportPage};
use argosy_model::ids::Name;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};

use crate::prelude::*;

const SELECTION_PATH: &str = "/console/partner-export";

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/partners/{name}/export", get(download_one))
        .route(SELECTION_PATH, get(download_selection))
}

/// Returns the URL of one file with the partners `names`.
pub fn href(names: &[Name]) -> String {
    let query = Vec::from_iter(names.iter().map(|name| ("partner", name.as_str())));
    url(SELECTION_PATH, &query)
}

async fn download_one(ctx: Context, Path(name): Path<String>) -> Result {
    let name: Name = name.parse()?;
    download(&ctx, &[name]).await
}

async fn download_selection(ctx: Context) -> Result {
    let names = super::partners::selected(&ctx.query)?;
    download(&ctx, &names).await
}

async fn export_partner(ctx: &Context, name: &Name) -> Result<ExportPage> {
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
    Ok(export)
}

async fn download(ctx: &Context, names: &[Name]) -> Result {
    let (name, others) = names.split_first().ok_or_else(Error::not_found)?;

    // The file keeps the earliest revision, so that applying it notices every later change.
    let mut export = export_partner(ctx, name).await?;
    for other in others {
        let page = export_partner(ctx, other).await?;
        export.objects.extend(page.objects);
        export.omitted.extend(page.omitted);
        export.requires.extend(page.requires);
    }

    let mut text = export.header(names);
    text += &argosy_api::yaml::to_string(&export.document());

    let stem = if others.is_empty() { name.as_str() } else { "partners" };
    let disposition = format!("attachment; filename=\"{}.yaml\"", encode(stem));
    let headers = [
        (CONTENT_TYPE, "application/yaml".to_owned()),
        (CONTENT_DISPOSITION, disposition),
    ];
    Ok((headers, text).into_response())
}
