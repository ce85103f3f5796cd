//! Actions on links. The metadata has their settings. All live nodes are asked how they go.

mod creation;
mod paths;
mod rules;
pub(crate) mod server;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::ids::{BrokerId, LinkId};
use rookery_base::level::Level;
use rookery_edge::local::runner;
use rookery_edge::outbound::without_secrets;
use rookery_metadata::{CommandBody, Link, LinkChange, LinkPatch, Name, Remote};
use rookery_proto::admin::{self, CreateLinkRequest, LinkRequest, UpdateLinkRequest};
use rookery_query::status::{LinkProgress, LinkStatus, SeenLink};

use self::creation::CLEAN_SESSIONS;
pub use self::creation::{check_links, check_rule};
use self::server::{Sealing, check_allowed, server};
use crate::api::parse::{BrokerRef, name_in, name_of, word};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, Listed, broker_by_id, rfc3339};

/// How long a change waits until the link is connected. Long enough for a failover, in case its node has just died.
const CONNECTS_WITHIN: Duration = Duration::from_secs(8);
/// It does not wait for more failed attempts than this.
const ATTEMPTS: u32 = 3;
/// How often the nodes are asked meanwhile.
const ASK_EVERY: Duration = Duration::from_millis(50);
/// Most links that the status of the cluster names.
const NAMED_LINKS: usize = 5;
const NOT_ALLOWED_YET: &str =
    "the bridge connects when outbound.allow has its address on every node; until then, its messages wait";

fn command(change: LinkChange) -> ApiResult<CommandBody> {
    Ok(CommandBody::Link(Box::new(change)))
}

pub async fn create(call: Call, r: CreateLinkRequest) -> ApiResult<admin::Link> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let given = creation::destination(&r);
    let about = |it: &Caller| {
        let rules = rules::summary(&creation::given_rules(&r));
        it.about_broker(&of)
            .with(format!("name={name}, {rules}, to={}", destination(&given)))
            .setting("paused", r.paused.then_some(true))
            .naming_other_broker(!r.to_broker.is_empty())
    };
    let caller = call.change(Access::USER, "create link", &r.request_id, about).await?;
    let (id, broker) = (LinkId(caller.rng.u128()), caller.broker(&of)?.id);
    let (first_rule, further_rules) = creation::rules(&r)?;
    let remote = remote(&caller, id, &given, None)?.ok_or_else(no_destination)?;
    let must_wait = check_allowed(&caller, &remote, r.allow_later)?;
    let options = creation::options(&r)?;
    let change = LinkChange::Create {
        id,
        broker,
        name: name.clone(),
        first_rule,
        remote,
        further_rules,
        options,
        paused: r.paused,
    };
    let (index, _) = caller.write(|| command(change)).await?;
    settled(&caller.after(index).await?, broker, &name, "created", must_wait).await
}

fn to_namespace(r: &UpdateLinkRequest) -> &str {
    if r.to_namespace.is_empty() { &r.namespace } else { &r.to_namespace }
}

/// For the audit log.
fn destination(r: &UpdateLinkRequest) -> String {
    if !r.to_broker.is_empty() {
        return format!("{}/{}", to_namespace(r), r.to_broker);
    }
    Vec::from_iter(std::iter::once(&r.url).chain(&r.further_urls).map(|url| without_secrets(url))).join(" ")
}

fn no_destination() -> ApiError {
    ApiError::invalid("give either a broker of this cluster, without credentials, or a URL")
}

/// The other broker that `r` names, if any.
fn remote(caller: &Caller, id: LinkId, r: &UpdateLinkRequest, before: Option<&Link>) -> ApiResult<Option<Remote>> {
    let of_server = [&r.url, &r.mqtt_version, &r.client_id, &r.user_name, &r.password, &r.ca, &r.certificate, &r.key];
    let has_options = !r.alpn.is_empty() || r.no_bridge_bit || r.round_robin || !r.further_urls.is_empty();
    let has_server = has_options || of_server.iter().any(|it| !it.is_empty());
    let has_broker = !r.to_broker.is_empty() || !r.to_namespace.is_empty();
    Ok(match (has_server, has_broker) {
        (false, false) => None,
        (true, false) if !r.url.is_empty() => {
            let sealing = Sealing { link: id, sealer: &caller.sealer_for(&caller.state), rng: caller.rng.as_ref() };
            Some(Remote::Server(server(r, before.and_then(Link::server), caller.state.level(), &sealing)?))
        }
        (false, true) if !r.to_broker.is_empty() => {
            Some(Remote::Broker(caller.broker(&BrokerRef::parse(to_namespace(r), &r.to_broker)?)?.id))
        }
        _ => return Err(no_destination()),
    })
}

pub async fn list(call: Call, r: admin::ListLinksRequest) -> ApiResult<Listed<admin::Link>> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    // Incoming links belong to other brokers.
    let caller = call.read(if r.incoming { Access::VIEWER.of_namespace() } else { Access::VIEWER }).await?;
    let broker = caller.broker(&of)?.id;
    let is_listed =
        |link: &Link| if r.incoming { link.remote == Remote::Broker(broker) } else { link.broker == broker };
    // Links of different brokers may have the same name.
    let key = |link: &Link| if r.incoming { format!("{}/{}", link.name, link.id) } else { link.name.to_string() };
    let links = Vec::from_iter(caller.state.links().filter(|link| is_listed(link)));
    let page = caller.page(&r.after, r.most).of_few(links.iter().map(|link| (key(link), link)), |it| &it.0)?;
    let seen = Seen::ask(&caller, links.iter().map(|link| link.broker).collect()).await;
    Ok(page.map(|(_, link)| message(&caller, link, &seen)))
}

pub async fn describe(call: Call, r: LinkRequest) -> ApiResult<admin::Link> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let caller = call.read(Access::VIEWER).await?;
    let link = caller.state.find_link(caller.broker(&of)?.id, &name)?;
    Ok(described(&caller, link, &Seen::ask(&caller, [link.broker].into()).await))
}

pub async fn update(call: Call, r: UpdateLinkRequest) -> ApiResult<admin::Link> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let about = |it: &Caller| {
        let changes = [
            Some(format!("name={name}")),
            (!r.rules.is_empty()).then(|| rules::summary(&r.rules)),
            (!r.url.is_empty() || !r.to_broker.is_empty()).then(|| format!("to={}", destination(&r))),
            r.copy_retained.map(|it| format!("copy_retained={it}")),
            r.state_topic.as_ref().map(|it| format!("state_topic={it}")),
            r.state_local_only.map(|it| format!("state_local_only={it}")),
            (!r.clean_session.is_empty()).then(|| format!("clean_session={}", r.clean_session)),
        ];
        it.about_broker(&of)
            .with(Vec::from_iter(changes.into_iter().flatten()).join(", "))
            .naming_other_broker(!r.to_broker.is_empty())
    };
    let caller = call.change(Access::USER, "update link", &r.request_id, about).await?;
    let link = caller.state.find_link(caller.broker(&of)?.id, &name)?;
    let remote = remote(&caller, link.id, &r, Some(link))?;
    let must_wait = match &remote {
        Some(remote) => check_allowed(&caller, remote, r.allow_later)?,
        None if r.allow_later => return Err(ApiError::invalid("allow_later: it needs a URL")),
        None => {
            check_covered(&caller, link)?;
            false
        }
    };
    let patch = LinkPatch {
        rules: if r.rules.is_empty() { None } else { Some(rules::parse(&r.rules)?) },
        remote,
        copies_retained: r.copy_retained,
        is_state_local: r.state_local_only.or(r.state_topic.as_ref().is_some_and(String::is_empty).then_some(false)),
        state_topic: r.state_topic,
        clean_session: word("clean_session", &r.clean_session, &CLEAN_SESSIONS)?,
    };
    let (broker, id) = (link.broker, link.id);
    let change = match patch {
        _ if patch == LinkPatch::default() => return Err(ApiError::invalid("name something to change")),
        LinkPatch {
            remote: Some(Remote::Server(server)),
            rules: None,
            copies_retained: None,
            state_topic: None,
            is_state_local: None,
            clean_session: None,
        } if caller.state.level() < Level::LINK_RULES => LinkChange::SetServer { broker, id, server },
        patch => LinkChange::Update { broker, id, patch },
    };
    let (index, _) = caller.write(|| command(change)).await?;
    settled(&caller.after(index).await?, broker, &name, "changed", must_wait).await
}

/// A caller must not make a link read from or write to a broker that the caller's token does not cover.
fn check_covered(caller: &Caller, link: &Link) -> ApiResult<()> {
    if matches!(link.remote, Remote::Broker(other) if name_of_broker(caller, other).is_none()) {
        return Err(ApiError::precondition("the bridge's other broker was deleted, or the token does not cover it"));
    }
    Ok(())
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
    if !paused {
        check_covered(&caller, link)?;
    }
    let (index, _) =
        caller.write(|| command(LinkChange::SetPaused { broker: link.broker, name: name.clone(), paused })).await?;
    settled(&caller.after(index).await?, link.broker, &name, done, false).await
}

pub async fn delete(call: Call, r: LinkRequest) -> ApiResult<()> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let about = |it: &Caller| it.about_broker(&of).setting("name", Some(&name));
    let caller = call.change(Access::USER, "delete link", &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    caller.restrict(|| command(LinkChange::Delete { broker, name })).await
}

/// Waits until a node has connected or paused the link, as the caller's state has it. `must_wait`: the caller has accepted
/// that the link cannot connect yet. Its messages are queued before its first attempt fails.
async fn settled(
    caller: &Caller,
    broker: BrokerId,
    name: &Name,
    done: &str,
    must_wait: bool,
) -> ApiResult<admin::Link> {
    if caller.is_dry_run() {
        return Ok(without_status(caller, caller.state.find_link(broker, name)?));
    }
    let (link, mut why) =
        (caller.state.find_link(broker, name)?, "its node or the other broker has not responded yet".to_owned());
    let wait = async {
        loop {
            let seen = Seen::ask(&caller.seeing(caller.service().view()), [broker].into()).await;
            match seen.of(link).map(|it| &it.progress) {
                Some(it) if link.paused || it.qos.is_some() => return Some(described(caller, link, &seen)),
                Some(LinkProgress { failures: 1.., .. }) if must_wait => {
                    let mut waiting = described(caller, link, &seen);
                    waiting.warnings.push(NOT_ALLOWED_YET.to_owned());
                    return Some(waiting);
                }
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

/// For the status of the cluster: the links that are down, or have dead letters.
pub async fn warnings(caller: &Caller) -> Vec<String> {
    let running = caller.state.links().filter_map(|it| Some((runner(&caller.state, it.broker, it.id.0)?, it.broker)));
    let asked = BTreeSet::from_iter(running).into_iter();
    let replies = join_all(asked.map(|(node, broker)| caller.queries.ask(node, LinkStatus(broker)))).await;
    let seen = Seen { links: replies.into_iter().flatten().flatten().collect(), all_answered: false };
    let mut all = caller.state.links().filter_map(|link| {
        let what = match seen.of(link)?.progress {
            LinkProgress { failures: ATTEMPTS.., .. } if !link.paused => "keeps failing".to_owned(),
            LinkProgress { dead_letters: count @ 1.., .. } => format!("has dead letters ({count})"),
            _ => return None,
        };
        let broker = name_of_broker(caller, link.broker)?;
        Some(format!("bridge {} of broker {broker} {what}: see `rookery link describe`", link.name))
    });
    let mut warnings = Vec::from_iter(all.by_ref().take(NAMED_LINKS));
    warnings.extend(all.next().map(|_| "further bridges keep failing, or have dead letters".to_owned()));
    warnings
}

/// What the nodes say of the links of some brokers.
struct Seen {
    links: Vec<SeenLink>,
    all_answered: bool,
}

impl Seen {
    async fn ask(caller: &Caller, brokers: BTreeSet<BrokerId>) -> Self {
        let asked = brokers.into_iter().map(|broker| caller.queries.ask_all(caller.live_nodes(), LinkStatus(broker)));
        let replies = join_all(asked).await;
        let all_answered = replies.iter().all(|it| it.silent.is_empty());
        Self { links: replies.into_iter().flat_map(|it| it.by_node.into_values().flatten()).collect(), all_answered }
    }

    fn of(&self, link: &Link) -> Option<&SeenLink> {
        let current = self.links.iter().filter(|it| it.id == link.id && it.progress.modified_on >= link.modified_on);
        current.max_by_key(|it| it.progress.qos)
    }
}

/// `None` if the caller cannot see it.
fn name_of_broker(caller: &Caller, id: BrokerId) -> Option<String> {
    let (namespace, broker) = broker_by_id(&caller.state, id).ok().filter(|(_, it)| caller.covers_broker(it.id))?;
    Some(format!("{}/{}", namespace.name, broker.name))
}

/// With the warning that takes too long to find for a whole list.
fn described(caller: &Caller, link: &Link, seen: &Seen) -> admin::Link {
    let mut message = message(caller, link, seen);
    let visible = caller.state.links().filter(|it| name_of_broker(caller, it.broker).is_some());
    if let Some((topic, other)) = paths::second_path(link, &Vec::from_iter(visible.map(|it| &**it))) {
        let broker = name_of_broker(caller, other.broker).unwrap_or_default();
        message.warnings.push(format!(
            "messages such as {topic:?} arrive twice: bridge {} of broker {broker} is part of a second path",
            other.name
        ));
    }
    message
}

/// The link as the metadata has it. No node is asked.
pub(crate) fn without_status(caller: &Caller, link: &Link) -> admin::Link {
    message(caller, link, &Seen { links: Vec::new(), all_answered: false })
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
            let hidden = if caller.grant.broker.is_some() { "another broker".to_owned() } else { id.to_string() };
            (name_of_broker(caller, *id).unwrap_or(hidden), link.client_id().to_string(), false)
        }
        Remote::Server(it) => (caller.shown_url(&it.url), it.client_id.clone(), it.is_mqtt_311),
    };
    let server = link.server();
    let mqtt_fallback = server.is_some_and(|it| it.falls_back);
    let is_mqtt_311 = is_mqtt_311 || mqtt_fallback && progress.is_mqtt_311;
    let admin::LinkRule { filter, direction, local_prefix, remote_prefix, qos } = rules::message(&link.first_rule);
    let (last_error_on, last_error) = progress.error.map(|(on, error)| (rfc3339(on), error)).unwrap_or_default();
    let [outgoing, incoming] = progress.messages;
    admin::Link {
        name: link.name.to_string(),
        filter,
        direction,
        local_prefix,
        remote_prefix,
        to,
        mqtt_version: if is_mqtt_311 { "3.1.1" } else { "5.0" }.to_owned(),
        client_id,
        qos: qos.unwrap_or_default(),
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
        rules: link.rules().map(rules::message).collect(),
        copy_retained: link.options.copies_retained,
        state_topic: link.options.state_topic.clone(),
        state_local_only: link.options.is_state_local,
        mqtt_fallback,
        alpn: server.map(|it| it.alpn.clone()).unwrap_or_default(),
        no_bridge_bit: server.is_some_and(|it| it.omits_bridge_bit),
        further_urls: server.iter().flat_map(|it| &it.further_urls).map(|url| caller.shown_url(url)).collect(),
        round_robin: server.is_some_and(|it| it.is_round_robin),
        clean_session: name_of(link.options.clean_session, &CLEAN_SESSIONS).to_owned(),
        dead_letters: progress.dead_letters,
        dead_letter_session: link.dead_letter_session().to_string(),
        warnings: progress.warnings,
        owner: name_of_broker(caller, link.broker).unwrap_or(link.broker.to_string()),
    }
}
