//! Actions on links. The metadata has their settings. All live nodes are asked how they go.

mod server;

use std::time::Duration;

use rookery_base::ids::{BrokerId, LinkId};
use rookery_edge::outbound::without_secrets;
use rookery_metadata::{CommandBody, Direction, Link, LinkChange, LinkTraffic, Name, Remote};
use rookery_proto::admin::{self, CreateLinkRequest, LinkRequest, UpdateLinkRequest};
use rookery_query::status::{LinkProgress, LinkStatus, SeenLink};

use self::server::{VERSIONS, server};
use crate::api::filters::check_queued;
use crate::api::parse::{BrokerRef, name_in, name_of, word};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, Listed, broker_by_id, rfc3339};

const DIRECTIONS: [(&str, Direction); 3] = [("out", Direction::Out), ("in", Direction::In), ("both", Direction::Both)];
/// How long a change waits until the link is connected. Long enough for a failover, in case its node has just died.
const CONNECTS_WITHIN: Duration = Duration::from_secs(8);
/// It does not wait for more failed attempts than this.
const ATTEMPTS: u32 = 3;
/// How often the nodes are asked meanwhile.
const ASK_EVERY: Duration = Duration::from_millis(50);

fn command(change: LinkChange) -> ApiResult<CommandBody> {
    Ok(CommandBody::Link(Box::new(change)))
}

pub async fn create(call: Call, r: CreateLinkRequest) -> ApiResult<admin::Link> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let CreateLinkRequest { url, mqtt_version, client_id, user_name, password, ca, certificate, key, .. } = r;
    let given =
        UpdateLinkRequest { url, mqtt_version, client_id, user_name, password, ca, certificate, key, ..<_>::default() };
    let direction = word("direction", &r.direction, &DIRECTIONS)?.unwrap_or(Direction::Out);
    let qos = r.qos.map_or(2, |qos| u8::try_from(qos).unwrap_or(u8::MAX));
    let traffic =
        LinkTraffic { filter: r.filter, direction, local_prefix: r.local_prefix, remote_prefix: r.remote_prefix, qos };
    let to_namespace = if r.to_namespace.is_empty() { &r.namespace } else { &r.to_namespace };
    let about = |it: &Caller| {
        let to = if r.to_broker.is_empty() {
            without_secrets(&given.url)
        } else {
            format!("{to_namespace}/{}", r.to_broker)
        };
        let (filter, direction) = (&traffic.filter, name_of(direction, &DIRECTIONS));
        it.about_broker(&of).with(format!("name={name}, filter={filter}, direction={direction}, to={to}"))
    };
    let caller = call.change(Access::USER, "create link", &r.request_id, about).await?;
    let (id, broker) = (LinkId(caller.rng.u128()), caller.broker(&of)?.id);
    check_queued(&format!("{}{}", traffic.local_prefix, traffic.filter))?;
    let remote = if !given.url.is_empty() && r.to_broker.is_empty() && r.to_namespace.is_empty() {
        Remote::Server(server(&caller, id, &given, None)?)
    } else if !r.to_broker.is_empty() && given == UpdateLinkRequest::default() {
        Remote::Broker(caller.broker(&BrokerRef::parse(to_namespace, &r.to_broker)?)?.id)
    } else {
        return Err(ApiError::invalid("give either a broker of this cluster, without credentials, or a URL"));
    };
    let change = LinkChange::Create { id, broker, name: name.clone(), traffic, remote };
    let (index, _) = caller.write(|| command(change)).await?;
    settled(&caller.after(index).await?, broker, &name, "created").await
}

pub async fn list(call: Call, r: admin::ListLinksRequest) -> ApiResult<Listed<admin::Link>> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::VIEWER).await?;
    let broker = caller.broker(&of)?.id;
    let page = caller.page(&r.after, r.most).of_few(caller.state.links_of(broker), |it| it.name.as_str())?;
    let seen = Seen::ask(&caller, broker).await;
    Ok(page.map(|link| message(&caller, link, &seen)))
}

pub async fn describe(call: Call, r: LinkRequest) -> ApiResult<admin::Link> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let caller = call.read(Access::VIEWER).await?;
    let link = caller.state.find_link(caller.broker(&of)?.id, &name)?;
    Ok(message(&caller, link, &Seen::ask(&caller, link.broker).await))
}

pub async fn update(call: Call, r: UpdateLinkRequest) -> ApiResult<admin::Link> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let about = |it: &Caller| it.about_broker(&of).with(format!("name={name}, to={}", without_secrets(&r.url)));
    let caller = call.change(Access::USER, "update link", &r.request_id, about).await?;
    let link = caller.state.find_link(caller.broker(&of)?.id, &name)?;
    let server = server(&caller, link.id, &r, link.server())?;
    let (index, _) =
        caller.write(|| command(LinkChange::SetServer { broker: link.broker, id: link.id, server })).await?;
    settled(&caller.after(index).await?, link.broker, &name, "changed").await
}

pub async fn pause(call: Call, r: LinkRequest) -> ApiResult<admin::Link> {
    set_paused(call, r, true).await
}

pub async fn resume(call: Call, r: LinkRequest) -> ApiResult<admin::Link> {
    set_paused(call, r, false).await
}

async fn set_paused(call: Call, r: LinkRequest, paused: bool) -> ApiResult<admin::Link> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let (action, done) = if paused { ("pause link", "paused") } else { ("resume link", "resumed") };
    let about = |it: &Caller| it.about_broker(&of).setting("name", Some(&name));
    let caller = call.change(Access::USER, action, &r.request_id, about).await?;
    let link = caller.state.find_link(caller.broker(&of)?.id, &name)?;
    if !paused && matches!(link.remote, Remote::Broker(other) if name_of_broker(&caller, other).is_none()) {
        return Err(ApiError::precondition("the bridge's other broker was deleted, or the token does not cover it"));
    }
    let (index, _) =
        caller.write(|| command(LinkChange::SetPaused { broker: link.broker, name: name.clone(), paused })).await?;
    settled(&caller.after(index).await?, link.broker, &name, done).await
}

pub async fn delete(call: Call, r: LinkRequest) -> ApiResult<()> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let about = |it: &Caller| it.about_broker(&of).setting("name", Some(&name));
    let caller = call.change(Access::USER, "delete link", &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    caller.restrict(|| command(LinkChange::Delete { broker, name })).await
}

/// Waits until a node has connected or paused the link, as the caller's state has it.
async fn settled(caller: &Caller, broker: BrokerId, name: &Name, done: &str) -> ApiResult<admin::Link> {
    let (link, mut why) =
        (caller.state.find_link(broker, name)?, "its node or the other broker has not responded yet".to_owned());
    let wait = async {
        loop {
            let seen = Seen::ask(&caller.seeing(caller.service().view()), broker).await;
            match seen.of(link).map(|it| &it.progress) {
                Some(it) if link.paused || it.qos.is_some() => return Some(message(caller, link, &seen)),
                Some(LinkProgress { failures: failures @ 1.., error: Some((_, error)), .. }) => {
                    why = format!("it is not connected, and tries again ({error})");
                    if *failures >= ATTEMPTS {
                        return None;
                    }
                }
                _ => {}
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    let settled = tokio::time::timeout(CONNECTS_WITHIN, wait).await.ok().flatten();
    settled.ok_or_else(|| ApiError::new(ApiErrorKind::NotEverywhere, format!("link {name} was {done}, but {why}")))
}

/// What the nodes say of a broker's links.
struct Seen {
    links: Vec<SeenLink>,
    all_answered: bool,
}

impl Seen {
    async fn ask(caller: &Caller, broker: BrokerId) -> Self {
        let has_any = caller.state.links_of(broker).next().is_some();
        let nodes = if has_any { caller.live_nodes() } else { Vec::new() };
        let replies = caller.queries.ask_all(nodes, LinkStatus(broker)).await;
        let links: Vec<_> = replies.by_node.into_values().flatten().collect();
        Self { links, all_answered: replies.silent.is_empty() }
    }

    fn of(&self, link: &Link) -> Option<&SeenLink> {
        let current = self.links.iter().filter(|it| it.id == link.id && it.progress.modified_on >= link.modified_on);
        current.max_by_key(|it| it.progress.qos)
    }
}

/// `None` if the caller cannot see it.
fn name_of_broker(caller: &Caller, id: BrokerId) -> Option<String> {
    let (namespace, broker) = broker_by_id(&caller.state, id).ok().filter(|(namespace, _)| caller.covers(namespace))?;
    Some(format!("{}/{}", namespace.name, broker.name))
}

fn message(caller: &Caller, link: &Link, seen: &Seen) -> admin::Link {
    let (node, progress) = seen.of(link).map(|it| (caller.node_name(it.node), it.progress.clone())).unwrap_or_default();
    let state = match progress {
        _ if link.paused => "paused",
        LinkProgress { qos: Some(_), .. } => "connected",
        LinkProgress { failures: 1.., .. } => "retrying",
        _ if seen.all_answered => "starting",
        _ => "unknown",
    };
    let (to, client_id, is_mqtt_311) = match &link.remote {
        Remote::Broker(id) => {
            (name_of_broker(caller, *id).unwrap_or(id.to_string()), link.client_id().to_string(), false)
        }
        Remote::Server(it) => (caller.shown_url(&it.url), it.client_id.clone(), it.is_mqtt_311),
    };
    let LinkTraffic { filter, direction, local_prefix, remote_prefix, qos } = link.traffic.clone();
    let (last_error_on, last_error) = progress.error.map(|(on, error)| (rfc3339(on), error)).unwrap_or_default();
    let [outgoing, incoming] = progress.messages;
    admin::Link {
        name: link.name.to_string(),
        filter,
        direction: name_of(direction, &DIRECTIONS).to_owned(),
        local_prefix,
        remote_prefix,
        to,
        mqtt_version: name_of(is_mqtt_311, &VERSIONS).to_owned(),
        client_id,
        qos: qos.into(),
        granted_qos: progress.qos.map(u32::from),
        state: state.to_owned(),
        node,
        backlog: progress.backlog,
        lag_ms: progress.lag.as_millis() as u64,
        sent: outgoing.carried,
        received: incoming.carried,
        refused: outgoing.refused + incoming.refused,
        looped: outgoing.looped + incoming.looped,
        last_error,
        last_error_on,
        created_on: rfc3339(link.created_on),
        modified_on: rfc3339(link.modified_on),
    }
}
