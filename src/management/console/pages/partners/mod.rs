//! The pages of partners.

mod connection;
mod delete;
mod import;
mod list;
mod routes;
mod selection;
mod sheet;
mod show;
mod wizard;

pub use self::connection::{Handover, browser_host, generate_password, hand_over, invite, settings};
pub use self::selection::selected;
use crate::prelude::*;

/// Returns the routes.
pub fn routes() -> Router {
    let routes = [
        connection::routes(),
        delete::routes(),
        import::routes(),
        list::routes(),
        sheet::routes(),
        show::routes(),
        wizard::routes(),
        super::pause::routes(),
    ];
    routes.into_iter().fold(Router::new(), Router::merge)
}
