//! The resources of the administration API, each in its folder. These files have the same job in each:
//!
//! - `actions.rs`: what callers can ask for, each with its role and its audit record.
//! - `api.rs`: the JSON view of its messages, its gRPC methods and its REST routes.

pub mod access;
pub mod accounts;
pub mod audit;
pub mod backlogs;
pub mod broker_backups;
pub mod brokers;
pub mod ceilings;
pub mod changes;
pub mod clients;
pub mod cluster;
pub mod console;
pub mod credentials;
pub mod definitions;
pub mod hooks;
pub mod http;
pub mod hubs;
pub mod ingest;
pub mod keys;
pub mod links;
pub mod logins;
pub mod messages;
pub mod namespaces;
pub mod push;
pub mod queues;
pub mod sign_in;
pub mod sso;
pub mod tokens;
pub mod traffic;
pub mod usage;
pub mod users;

use crate::api::Catalog;

/// Everything that the ports of the API serve.
pub fn catalog() -> Catalog {
    let mut catalog = Catalog::default();
    access::api::register(&mut catalog);
    accounts::api::register(&mut catalog);
    audit::api::register(&mut catalog);
    backlogs::api::register(&mut catalog);
    broker_backups::api::register(&mut catalog);
    brokers::api::register(&mut catalog);
    ceilings::api::register(&mut catalog);
    changes::api::register(&mut catalog);
    clients::api::register(&mut catalog);
    cluster::api::register(&mut catalog);
    console::api::register(&mut catalog);
    credentials::api::register(&mut catalog);
    definitions::api::register(&mut catalog);
    hooks::api::register(&mut catalog);
    self::http::api::register(&mut catalog);
    hubs::api::register(&mut catalog);
    ingest::api::register(&mut catalog);
    keys::api::register(&mut catalog);
    links::api::register(&mut catalog);
    logins::api::register(&mut catalog);
    messages::api::register(&mut catalog);
    namespaces::api::register(&mut catalog);
    push::api::register(&mut catalog);
    queues::api::register(&mut catalog);
    sign_in::api::register(&mut catalog);
    sso::api::register(&mut catalog);
    tokens::api::register(&mut catalog);
    traffic::api::register(&mut catalog);
    usage::api::register(&mut catalog);
    users::api::register(&mut catalog);
    catalog
}
