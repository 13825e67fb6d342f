//! The routes of partners beyond those of every kind.

mod health;
mod scope;
mod status;
mod test;

use crate::request::dispatch::Route;

pub(super) fn routes() -> Vec<Route> {
    let subjects = [status::routes, test::routes];
    subjects.iter().flat_map(|routes| routes()).collect()
}
