//! The routes of the API, with a module for each topic. The comments on the types of queries and bodies appear in the
//! OpenAPI document.

mod event_stream;
mod handles;
mod ephemeral;
mod files;
mod counters;
mod access;
mod nodes;
mod transactions;
mod sessions;
mod session_events;
mod locks;
mod elections;
mod consul_checks;
mod services;
mod route_tables;
mod prometheus;
mod watch;
mod keyspace;
mod consul;
mod hosts;
mod stores;
mod principals;
mod cell;
mod mirrors;
mod identity;
#[cfg(test)]
mod fuzz;

use std::sync::LazyLock;

use crate::route::Route;

/// All routes. They are searched in this order, so the most frequent come first.
pub(crate) static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let topics = [
        files::routes(),
        counters::routes(),
        nodes::routes(),
        access::routes(),
        transactions::routes(),
        sessions::routes(),
        session_events::routes(),
        locks::routes(),
        elections::routes(),
        services::routes(),
        route_tables::routes(),
        prometheus::routes(),
        watch::routes(),
        keyspace::routes(),
        consul::routes(),
        hosts::routes(),
        stores::routes(),
        principals::routes(),
        cell::routes(),
        mirrors::routes(),
        identity::routes(),
    ];
    topics.into_iter().flatten().collect()
});

/// The default of a switch that is on.
fn yes() -> bool {
    true
}
