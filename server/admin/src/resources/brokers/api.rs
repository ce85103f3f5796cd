//! Brokers in gRPC, REST and JSON.

use std::collections::BTreeMap;

use rookery_metadata::BrokerLimits;
use rookery_proto::admin;

use super::actions::domains::{add_domain, remove_domain};
use super::actions::limits::preset_limits;
use super::actions::moves::{cancel_broker_move, move_broker};
use super::actions::{create, delete, describe, free_name, list, update};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::parse::non_empty;
use crate::api::rest::fields::{
    BROKER, DESCRIPTION, FORMER_NAME, Field, Kind, NAMESPACE, NEW_NAME, PRESETS, body, path, required,
};
use crate::api::rest::{BROKER_PATH, NAMESPACE_PATH, routes};
use crate::api::view::{Id, Omitted, OrNull, Time, view};
use crate::resources::credentials::actions::stored::{
    delete_credentials, list_credentials, list_credentials as search_credentials,
};
use crate::resources::credentials::actions::{issue, revoke, show_revocations, unrevoke};
use crate::resources::hooks::api as hooks;
use crate::resources::hooks::api::Hook;
use crate::resources::keys::actions::public_keys;

view!(admin::Broker as "Broker", |it| {
    id: Id,
    name,
    /// The name of its namespace.
    namespace,
    description,
    /// How clients authenticate.
    authType = it.auth_type.clone(),
    /// The same as `authType`.
    auth_type,
    created_on: Time,
    modified_on: Time,
    /// Longest lifetime of new credentials, seconds; null: no limit.
    expiration,
    /// Where clients connect.
    endpoint,
    /// The hook for published messages, if there is one.
    on_publish = Omitted(non_empty(it.on_publish_url.clone()).map(|url| Hook { url })),
    /// The preset of its limits.
    preset,
    /// The limits that differ from the preset.
    limits = own_limits(it),
    /// The part of a certificate that is the client ID.
    client_id_from,
    /// The authority of clients' certificates, PEM.
    client_ca: OrNull,
    /// Names that it had before, and that still work.
    former_names,
    /// Its custom domains.
    domains,
    /// The URL in `on_publish`; empty: none.
    on_publish_url,
    /// Filters of the messages that go to the hook; empty: all messages.
    on_publish_topics,
    /// What happens to messages when the hook fails: `drop` or `deliver`.
    on_publish_failure,
    /// The names of the hook's own headers.
    on_publish_headers,
    /// Its signing keys, the oldest first.
    keys,
    /// Its home region.
    home: OrNull,
    /// With a home, the loss that it outlives: `zone` or `region`.
    survive: OrNull,
    /// With a home, what the home does while it is cut off from the cluster: `stop` or `serve`.
    cut_off: OrNull,
    /// With `serve`: for how many seconds.
    cut_off_limit,
    /// With a home: what its clients wait for, in words.
    costs: OrNull,
    /// With a home: which losses it outlives, in words.
    bears: OrNull,
    /// Its running or latest move, if it has had one.
    last_move: Omitted,
});

view!(admin::BrokerMove as "BrokerMove", |it| {
    /// A later move has a higher number.
    id,
    /// Null if the broker was deleted.
    namespace: OrNull,
    /// The broker's name, or its ID if it was deleted.
    broker,
    /// The home before the move.
    from_home: OrNull,
    from_survive: OrNull,
    /// The home after the move.
    to_home: OrNull,
    to_survive: OrNull,
    /// `copying`, `pausing`, `switching`, `cleaning` or `done`; or else `reverting`, `discarding` or `cancelled`.
    phase,
    /// Null unless the move was cancelled.
    cancelled_because: OrNull,
    /// What delays the move.
    obstacle: OrNull,
    /// Sessions that have been copied.
    sessions,
    /// Queued messages that have been copied.
    queued_messages,
    /// Retained messages that have been copied.
    retained_messages,
    /// How often the move has disconnected the broker's clients.
    pauses,
    started_on: Time,
    phase_started_on: Time,
});

/// The limits that differ from the broker's preset.
pub fn own_limits(broker: &admin::Broker) -> BTreeMap<String, String> {
    let preset = preset_limits(&broker.preset).unwrap_or_default();
    broker.limits.clone().into_iter().filter(|(name, text)| preset.get(name.as_str()) != Some(text)).collect()
}

const EXPIRATION: Field = body(
    "expiration",
    Kind::Seconds,
    "Longest lifetime of credentials issued from now on, seconds; -1 or null: no limit.",
);
const PRESET: Field = body("preset", PRESETS, "Sets all limits to those of this preset.");
const LIMITS: Field = body("limits", Kind::Limits, "Limits that differ from the preset, by name.");
const AUTH_TYPE: Field = body(
    "auth_type",
    Kind::Word(&["TOKEN", "MTLS", "MTLS_AND_TOKEN", "MTLS_OR_TOKEN"]),
    "What clients must show: a token, a certificate, both for the same client ID, or either.",
);
const CLIENT_ID_FROM: Field = body(
    "client_id_from",
    Kind::Word(&["CN", "SAN_DNS", "SAN_URI", "SAN_EMAIL"]),
    "The part of a certificate that is the client ID.",
);
const CLIENT_CA: Field = body(
    "client_ca",
    Kind::Text,
    "The CA of clients' certificates: `own` for a new one of the broker, or the certificates of another one, PEM. Certificates of the earlier one are no longer valid.",
);

const HOME: Field =
    body("home", Kind::Text, "The region whose nodes serve it; default: all nodes. Only a move changes it.");
const SURVIVE: Field =
    body("survive", Kind::Word(&["zone", "region"]), "With a home, the loss that it outlives. Only a move changes it.");
const CUT_OFF: Field =
    body("cut_off", Kind::Word(&["stop", "serve"]), "What its home region does during a network partition.");
const CUT_OFF_LIMIT: Field =
    body("cut_off_limit", Kind::Seconds, "With `serve`: for how many seconds, from 10 to 30 days; default: one day.");

struct Limit {
    name: String,
    value: String,
    meaning: String,
    choices: Vec<String>,
}

view!(Limit as "Limit", |it| {
    name, value, meaning,
    /// The values that it can have; empty for a number.
    choices,
});

fn all_limits(mut broker: admin::Broker) -> Vec<Limit> {
    let rows = BrokerLimits::default().entries().into_iter().filter_map(|entry| {
        let (name, value) = broker.limits.remove_entry(entry.key)?;
        Some(Limit {
            name,
            value,
            meaning: entry.doc.to_owned(),
            choices: entry.words.iter().map(ToString::to_string).collect(),
        })
    });
    rows.collect()
}

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::brokers_server::{Brokers, BrokersServer} {
        create(CreateBrokerRequest) -> Broker;
        update(UpdateBrokerRequest) -> Broker;
        list(ListBrokersRequest) -> ListBrokersReply { brokers };
        describe(DescribeBrokerRequest) -> Broker;
        delete(DeleteBrokerRequest) -> DeleteBrokerReply {};
        free_name(FreeBrokerNameRequest) -> FreeNameReply {};
        add_domain(BrokerDomainRequest) -> Broker;
        remove_domain(BrokerDomainRequest) -> Broker;
        move_broker(MoveBrokerRequest) -> Broker;
        cancel_broker_move(CancelBrokerMoveRequest) -> Broker;
        issue(IssueRequest) -> IssueReply;
        revoke(RevokeRequest) -> RevokeReply;
        unrevoke(UnrevokeRequest) -> UnrevokeReply;
        show_revocations(ShowRevocationsRequest) -> ShowRevocationsReply { revocations };
        list_credentials(ListCredentialsRequest) -> ListCredentialsReply;
        search_credentials(ListCredentialsRequest) -> ListCredentialsReply;
        delete_credentials(DeleteCredentialsRequest) -> DeleteCredentialsReply;
        public_keys(PublicKeysRequest) -> PublicKeysReply;
    });
    routes! { catalog, admin:
        /// Lists all limits of a broker, also those that it has from its preset.
        GET BROKER_PATH "/limits", listLimits:
            describe(DescribeBrokerRequest { namespace: NAMESPACE, broker: BROKER }).map(all_limits);
        /// Lists the brokers of a namespace by name.
        GET NAMESPACE_PATH "/brokers", listBrokers: list(ListBrokersRequest { namespace: NAMESPACE });
        /// Creates a broker, which gets its own host name and signing keys.
        POST NAMESPACE_PATH "/brokers", createBroker [etag]: create(CreateBrokerRequest {
            namespace: NAMESPACE,
            name: required(body("name", Kind::Name, "Unique in its namespace; the first part of the host name.")),
            description: DESCRIPTION, expiration: EXPIRATION, on_publish_url: hooks::URL, preset: PRESET, limits: LIMITS,
            auth_type: AUTH_TYPE, client_id_from: CLIENT_ID_FROM, client_ca: CLIENT_CA,
            home: HOME, survive: SURVIVE, cut_off: CUT_OFF, cut_off_limit: CUT_OFF_LIMIT,
            on_publish_topics: hooks::TOPICS, on_publish_failure: hooks::FAILURE, on_publish_headers: hooks::HEADERS,
        });
        /// Describes a broker.
        GET BROKER_PATH, describeBroker [etag]: describe(DescribeBrokerRequest { namespace: NAMESPACE, broker: BROKER });
        /// Changes a broker. Fields that the body does not have stay as they are.
        PATCH BROKER_PATH, updateBroker [etag, if_match]: update(UpdateBrokerRequest {
            namespace: NAMESPACE, broker: BROKER,
            description: DESCRIPTION, expiration: EXPIRATION, on_publish_url: hooks::URL, preset: PRESET, limits: LIMITS,
            auth_type: AUTH_TYPE, client_id_from: CLIENT_ID_FROM, client_ca: CLIENT_CA, name: NEW_NAME,
            cut_off: CUT_OFF, cut_off_limit: CUT_OFF_LIMIT,
            on_publish_topics: hooks::TOPICS, on_publish_failure: hooks::FAILURE, on_publish_headers: hooks::HEADERS,
        });
        /// Deletes a broker. Its clients are disconnected on every node before the answer.
        DELETE BROKER_PATH, deleteBroker [if_match]: delete(DeleteBrokerRequest { namespace: NAMESPACE, broker: BROKER });
        /// Gives up a former name of a broker. Its host name ends, and others can take the name.
        DELETE BROKER_PATH "/former_names/{name}", freeBrokerName [if_match]:
        free_name(FreeBrokerNameRequest { namespace: NAMESPACE, broker: BROKER, name: FORMER_NAME });
        /// Begins to move a broker to another home, or to none. Its `last_move` shows the progress. Also succeeds if that
        /// move is under way, or the broker is already there.
        POST BROKER_PATH "/move", moveBroker: move_broker(MoveBrokerRequest {
            namespace: NAMESPACE, broker: BROKER,
            home: body("home", Kind::Text, "The new home region. Set either this or `no_home`."),
            no_home: body("no_home", Kind::Flag, "All nodes will serve the broker."),
            survive: Field { doc: "With a home, the failure that it tolerates; default: `zone`.", ..SURVIVE },
            cut_off: Field { doc: "What the new home does during a network partition; default: unchanged with `zone`.", ..CUT_OFF },
            cut_off_limit: Field { doc: "With `serve`: for how many seconds; default: unchanged, or one day.", ..CUT_OFF_LIMIT },
        });
        /// Cancels the move of a broker that has not switched to its new home yet.
        DELETE BROKER_PATH "/move", cancelBrokerMove:
            cancel_broker_move(CancelBrokerMoveRequest { namespace: NAMESPACE, broker: BROKER });
        /// Gives a broker a custom domain. Needs an administrator of the whole cluster.
        POST BROKER_PATH "/domains", addDomain: add_domain(BrokerDomainRequest {
            namespace: NAMESPACE, broker: BROKER, domain: required(body("domain", Kind::Text, "A host name outside `node.domain`.")),
        });
        /// Removes a custom domain. Open connections stay. Needs an administrator of the whole cluster.
        DELETE BROKER_PATH "/domains/{domain}", removeDomain: remove_domain(BrokerDomainRequest {
            namespace: NAMESPACE, broker: BROKER, domain: path("domain", Kind::Text, "The custom domain."),
        });
    }
}
