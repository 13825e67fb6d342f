//! The operations on a partner as a whole.

mod create;
mod delete;
pub(super) mod facts;
mod our_server;
mod sheet;
mod status;
mod test;

use crate::request::dispatch::Route;

pub(super) fn routes() -> Vec<Route> {
    let subjects = [
        create::routes,
        delete::routes,
        sheet::routes,
        status::routes,
        test::routes,
    ];
    subjects.iter().flat_map(|routes| routes()).collect()
}
