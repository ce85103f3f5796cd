//! The home region of a broker, in requests and in words.

use rookery_base::ids::{CellId, NodeId};
use rookery_metadata::{Broker, BrokerHome, Lease, Level, State};
use rookery_proto::admin;

use crate::api::audit::About;
use crate::api::parse::{name_of, word};
use crate::api::{ApiError, ApiResult};

const SURVIVE: &[(&str, bool)] = &[("zone", false), ("region", true)];
const CUT_OFF: &[(&str, bool)] = &[("stop", false), ("serve", true)];
/// How long a home that is cut off serves unless the owner says otherwise, seconds.
pub const DEFAULT_LIMIT: u64 = 24 * 3600;

/// What a request says about a cut.
#[derive(Clone, Copy)]
pub struct CutOff {
    serves: Option<bool>,
    limit: Option<u64>,
}

impl CutOff {
    pub fn parse(cut_off: &str, limit: Option<i64>) -> ApiResult<Self> {
        // The metadata refuses what is out of range.
        let limit = limit.map(|seconds| u64::try_from(seconds).ok().filter(|it| *it > 0).unwrap_or(u64::MAX));
        Ok(Self { serves: word("cut_off", cut_off, CUT_OFF)?, limit })
    }

    pub fn is_set(self) -> bool {
        self.serves.is_some() || self.limit.is_some()
    }

    /// The new [`BrokerHome::cut_off_s`] of a broker that has `now`.
    pub fn seconds(self, now: u64) -> ApiResult<u64> {
        match (self.serves.unwrap_or(now > 0), self.limit) {
            (true, limit) => Ok(limit.unwrap_or(if now > 0 { now } else { DEFAULT_LIMIT })),
            (false, None) => Ok(0),
            (false, Some(_)) => Err(ApiError::invalid("cut_off_limit needs cut_off to be serve")),
        }
    }

    pub fn audit(self, about: About) -> About {
        about.setting("cut_off", self.serves.map(|it| name_of(it, CUT_OFF))).setting("cut_off_limit", self.limit)
    }
}

/// The home of a new broker.
pub fn parse(region: &str, survive: &str, cut_off: CutOff) -> ApiResult<Option<BrokerHome>> {
    let Some(home) = parse_place(region, survive, cut_off)? else { return Ok(None) };
    Ok(Some(BrokerHome { cut_off_s: cut_off.seconds(0)?, ..home }))
}

/// A home whose [`BrokerHome::cut_off_s`] the caller must still set.
pub fn parse_place(region: &str, survive: &str, cut_off: CutOff) -> ApiResult<Option<BrokerHome>> {
    let survive = word("survive", survive, SURVIVE)?;
    if region.is_empty() {
        let needs_home = survive.is_some() || cut_off.is_set();
        return if needs_home { Err(ApiError::invalid("survive and cut_off need a home")) } else { Ok(None) };
    }
    let (region, survives_region) = (region.to_owned(), survive.unwrap_or(false));
    Ok(Some(BrokerHome { region, survives_region, ..BrokerHome::default() }))
}

/// The fields `home` and `survive`, which are empty without a home.
pub fn texts(home: Option<&BrokerHome>) -> (String, String) {
    home.map(|it| (it.region.clone(), name_of(it.survives_region, SURVIVE).to_owned())).unwrap_or_default()
}

pub fn audit(about: About, home: Option<&BrokerHome>) -> About {
    let survive = home.map(|it| name_of(it.survives_region, SURVIVE));
    about.setting("home", home.map(|it| &it.region)).setting("survive", survive)
}

/// A message with only the fields about the broker's home.
pub fn message(state: &State, broker: &Broker) -> admin::Broker {
    let Some(home @ BrokerHome { region, .. }) = &broker.settings.home else { return admin::Broker::default() };
    let (costs, bears) = if home.survives_region {
        (
            format!(
                "clients in {region} wait one round trip to the nearest other region for each commit; new subscriptions and retained messages wait for all regions"
            ),
            format!(
                "the loss of the region {region}, as far as the cluster tolerates it; clients there are not served during a network partition"
            ),
        )
    } else {
        let in_cut = if home.cut_off_s > 0 { "served there, and revocations wait" } else { "not served" };
        (
            format!("clients in {region} wait for no other region; clients elsewhere wait one round trip to {region}"),
            format!(
                "{} in {region}; not the loss of the region. While {region} is cut off, the broker is {in_cut}",
                failures(state, state.cell_of(broker.id))
            ),
        )
    };
    admin::Broker {
        home: region.clone(),
        survive: name_of(home.survives_region, SURVIVE).to_owned(),
        cut_off: name_of(home.cut_off_s > 0, CUT_OFF).to_owned(),
        cut_off_limit: i64::try_from(home.cut_off_s).ok().filter(|seconds| *seconds > 0),
        costs,
        bears,
        ..admin::Broker::default()
    }
}

/// The further failures that leave each group of a home, and its retained messages, a majority.
fn failures(state: &State, home: CellId) -> String {
    let mut retained = Vec::from_iter(state.counted_nodes(home));
    if retained.is_empty() {
        // Only the home's own nodes know. They stop counting a node within seconds after it is replaced.
        let is_out = |node: NodeId| state.level() >= Level::RETAINED_WITHOUT_DEAD && state.is_replaced(node, home);
        let served = state.nodes_of(home).filter(|node| node.lease != Lease::Never);
        retained = served.map(|node| node.id).filter(|node| !is_out(*node)).collect();
    }
    let zone = |node: NodeId| state.node(node).map(|it| &it.card.zone);
    let spare = |stays: &dyn Fn(NodeId) -> bool| {
        let of_group = |nodes: &[NodeId]| {
            let live = nodes.iter().filter(|node| state.live_set().contains_key(node) && stays(**node));
            live.count().checked_sub(nodes.len() / 2 + 1)
        };
        state.groups_in(home).map(|group| state.replicas(group)).chain([&retained[..]]).map(of_group).min().flatten()
    };
    let bears_zone = state.nodes_of(home).all(|lost| spare(&|node| zone(node) != zone(lost.id)).is_some());
    let or_zone = if bears_zone { " or one zone" } else { "" };
    match spare(&|_| true).unwrap_or(0) {
        0 => "no further failure".to_owned(),
        1 => format!("the failure of one node{or_zone}"),
        many => format!("the failure of {many} nodes{or_zone}"),
    }
}
