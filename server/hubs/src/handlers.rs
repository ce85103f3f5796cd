//! Sends events to the handlers of hubs, by the same way out and with the same rule for addresses as on-publish hooks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::quota::{Holder, Limits, Permit, Quota};
use rookery_broker::budgets::{Budgets, Charge, Hold, Payer};
use rookery_delivery::hooks::Callee;
use rookery_delivery::hooks::signed::DEADLINE;
use rookery_edge::outbound::{Method, OutboundError, Request, Response};
use rookery_metadata::{Hub, HubHandler, State};
use rookery_webpubsub::data::MAX_MESSAGE_BYTES;
use rookery_webpubsub::events::{self, Event, Pairs, RETRIES, STATE_HEADER, Source};
use rookery_webpubsub::profile::Profile;
use rookery_webpubsub::url;
use tokio::time::{sleep, timeout};

use super::presence::{Left, Presence};
use super::records::Counter;
use super::{Hubs, endpoint};

/// Requests to handlers at a time. A hub is a broker.
const REQUESTS: Limits = Limits { node: 1024, account: 512, broker: 64, ..Limits::NONE };
/// Slots for the events that are on their way or wait. An event that finds none fails.
const SLOTS: Limits = Limits { node: 65_536, account: 32_768, broker: 16_384, ..Limits::NONE };
/// Each event takes one slot, plus one for every `SLOT_BYTES` of the body.
const SLOT_BYTES: usize = 16 << 10;
/// So much of the body of an event is covered by the limit of slots, bytes.
const SMALL_BYTES: usize = 1 << 10;
/// Time limit of one request.
const ATTEMPT: Duration = Duration::from_secs(30);
/// Time limit of an event, with its waits and retries.
const IN_ALL: Duration = Duration::from_secs(100);
/// How long a handler's consent holds.
const CONSENT: Duration = Duration::from_secs(60);
/// How long its refusal holds, or the failure to ask it.
const NO_CONSENT: Duration = Duration::from_secs(1);
/// Most answers to validations that a node remembers for a hub. Clients choose origins with their header `host`.
const CONSENTS: usize = 128;

/// What a handler has answered, whatever its status.
pub(super) type Answer = Result<Response, Failure>;

/// Why an event has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("no event handler of the hub wants this event")]
    NoHandler,
    #[error("too many events wait for the hub's event handlers")]
    Full,
    #[error("the event handler has not agreed to get events: {0}")]
    NoConsent(String),
    #[error("the event handler could not be asked whether it wants events: {0}")]
    NotAsked(String),
    #[error("the event handler {0}")]
    Silent(String),
    #[error(transparent)]
    Left(#[from] Left),
}

impl Failure {
    /// What a client is told. It need not know where the handler is.
    pub fn for_client(&self) -> String {
        match self {
            Self::NoHandler | Self::Full | Self::Left(_) => self.to_string(),
            Self::NoConsent(_) | Self::NotAsked(_) | Self::Silent(_) => "the event handler is not available".to_owned(),
        }
    }
}

/// What this node knows of the handlers of each hub.
pub(super) struct Handlers {
    hubs: Mutex<BTreeMap<BrokerId, Arc<OfHub>>>,
    slots: Quota,
    requests: Quota,
    /// Limits how many `connect` events wait in `requests`, where they would delay other events.
    connects: Quota,
}

impl Default for Handlers {
    fn default() -> Self {
        Self {
            hubs: Mutex::default(),
            slots: Quota::new(SLOTS),
            requests: Quota::new(REQUESTS),
            connects: Quota::with_impatience(REQUESTS),
        }
    }
}

type Consent = Arc<tokio::sync::Mutex<Option<(Moment, Result<(), Failure>)>>>;

struct OfHub {
    holder: Holder,
    /// The memory of all its events.
    charge: Charge,
    /// By URL and origin: until when it holds, and what it is.
    consents: Mutex<BTreeMap<(String, String), Consent>>,
}

impl Handlers {
    fn of(&self, state: &State, budgets: &Arc<Budgets>, broker: BrokerId) -> Arc<OfHub> {
        let mut all = self.hubs.lock();
        all.get(&broker).cloned().unwrap_or_else(|| {
            all.retain(|broker, _| state.hub(*broker).is_some());
            let (holder, charge) = (state.holder(broker), budgets.of(Payer::Broker(broker)));
            all.entry(broker).or_insert(Arc::new(OfHub { holder, charge, consents: Mutex::default() })).clone()
        })
    }

    /// Waits until a `connect` may be sent.
    async fn connect_turns(&self, hub: &OfHub) -> (Permit, Permit) {
        (self.connects.take(hub.holder, 1).await, self.requests.take(hub.holder, 1).await)
    }

    /// Takes the slots and the memory for an event whose body has so many `bytes`, if the hub has both.
    fn admit(&self, hub: &OfHub, bytes: usize) -> Option<(Permit, Hold)> {
        let slots = self.slots.try_take(hub.holder, (1 + bytes / SLOT_BYTES) as u64).ok()?;
        let mut memory = hub.charge.hold();
        memory.resize(bytes.saturating_sub(SMALL_BYTES)).ok()?;
        Some((slots, memory))
    }
}

/// An event and the quota and memory reserved for it. If there was no room, the event has lost its body, and fails
/// instead of being sent.
pub(super) struct Reserved(Event, Option<(Permit, Hold)>);

impl Reserved {
    pub fn bytes(&self) -> usize {
        self.0.body.len()
    }

    pub fn has_room(&self) -> bool {
        self.1.is_some()
    }
}

/// The handler that gets an event.
fn handler<'a>(hub: &'a Hub, event: &Event) -> Option<&'a HubHandler> {
    hub.handlers.iter().find(|handler| event.is_among(&handler.user_events, &handler.system_events))
}

impl Hubs {
    /// Whether a handler wants the system event with this name.
    pub(super) fn has_handler(&self, broker: BrokerId, name: &str) -> bool {
        let event = || Event { name: name.to_owned(), is_user: false, body: Bytes::new(), headers: Vec::new() };
        self.state().hub(broker).is_some_and(|hub| !hub.handlers.is_empty() && handler(hub, &event()).is_some())
    }

    /// Counts an event for its hub. Events may outlive their connection, so the limits of connections do not bound
    /// them.
    pub(super) fn reserve(&self, broker: BrokerId, event: Event) -> Reserved {
        let hub = self.handlers.of(&self.state(), &self.parts.budgets, broker);
        match self.handlers.admit(&hub, event.body.len()) {
            None => Reserved(Event { body: Bytes::new(), headers: Vec::new(), ..event }, None),
            taken => Reserved(event, taken),
        }
    }

    /// Sends an event, and waits for the answer. Counts it in `profile`, and stores the state of a good answer there.
    /// A `connect` has the `presence` of its client.
    pub(super) async fn tell(
        &self,
        broker: BrokerId,
        source: &Source,
        profile: &Mutex<Profile>,
        Reserved(event, slots): Reserved,
        presence: Option<&Presence>,
    ) -> Answer {
        let state = self.state();
        let hub = state.hub(broker).ok_or(Failure::NoHandler)?.clone();
        let template = &handler(&hub, &event).ok_or(Failure::NoHandler)?.url;
        let endpoint = endpoint(&state, self.parts.node, broker, &self.parts.domain);
        let origin = url::split(&endpoint).map_or("", |(_, authority, _)| url::host_of(authority));
        let replaced =
            Some(url::host_of(&source.host)).filter(|host| *host != origin && self.may_be_origin(&state, broker, host));
        let (limits, is_connect) =
            (self.handlers.of(&state, &self.parts.budgets, broker), !event.is_user && event.name == "connect");
        drop(state);
        let headers = {
            let keys: Vec<_> = self.keys(&hub).map(|(_, key)| key).collect();
            let mut profile = profile.lock();
            profile.events += u64::from(!is_connect);
            event.all_headers(source, &profile, &keys, origin, self.parts.clock.wall().seconds())
        };
        let url = events::handler_url(template, &hub.name, &event.name);
        let deliver = async {
            let _slots = slots.ok_or(Failure::Full)?;
            self.post(
                &limits,
                (&hub, template, origin),
                replaced,
                presence,
                request(url, Method::POST, headers, event.body, ATTEMPT),
            )
            .await
        };
        let late = |_| Err(Failure::Silent(format!("has not responded within {} s", IN_ALL.as_secs())));
        let began = self.parts.clock.now();
        let answer = timeout(IN_ALL, deliver).await.unwrap_or_else(late);
        if matches!(answer, Err(Failure::Left(_))) {
            // This is no failure of the handler.
            return answer;
        }
        let ended = (self.parts.clock.wall(), self.parts.clock.now().since(began));
        self.parts.activity.note(&self.state(), (broker, Callee::HubHandler), ended, error_of(&answer).as_deref());
        self.records.count(Counter::Events, outcome(&answer));
        match &answer {
            Ok(response) if response.is_success() && (is_connect || event.is_user) => {
                response.header(STATE_HEADER).into_iter().for_each(|new| profile.lock().state = Some(new.to_owned()));
            }
            Ok(_) => {}
            Err(why) => tracing::warn!(%broker, %why, "an event of a hub was not delivered"),
        }
        answer
    }

    /// Sends the `disconnected` event of a connection that has no task, and does not wait.
    fn farewell(self: &Arc<Self>, broker: BrokerId, source: Source, profile: Profile, reason: &str) {
        let (hubs, event) = (
            self.clone(),
            self.reserve(
                broker,
                Event::disconnected(reason, source.physical.as_ref().map(|_| <_>::default()).as_ref()),
            ),
        );
        self.spawn(async move { drop(hubs.tell(broker, &source, &Mutex::new(profile), event, None).await) });
    }

    /// The same for a client that is refused after the connect handler has allowed it.
    pub(super) fn retract(self: &Arc<Self>, broker: BrokerId, source: &Source, profile: &Profile, reason: &str) {
        if self.has_handler(broker, "connect") {
            self.farewell(broker, source.clone(), profile.clone(), reason);
        }
    }

    /// Sends `request`, and again after each temporary failure. A handler that does not allow the hub's own origin may
    /// allow the host of a `replaced` endpoint.
    async fn post(
        &self,
        limits: &OfHub,
        to: (&Hub, &str, &str),
        replaced: Option<&str>,
        presence: Option<&Presence>,
        mut request: Request,
    ) -> Answer {
        let mut pauses = RETRIES.into_iter();
        loop {
            let mut consent = self.consent(limits, to).await;
            if let (Err(Failure::NoConsent(_)), Some(origin)) = (&consent, replaced) {
                consent = self.consent(limits, (to.0, to.1, origin)).await;
                request.headers.retain(|(name, _)| name != events::ORIGIN_HEADER);
                request.headers.push((events::ORIGIN_HEADER.to_owned(), origin.to_owned()));
            }
            let (is_temporary, answer) = match consent {
                Ok(()) => {
                    let answer = match presence {
                        Some(presence) => {
                            let _turns = presence.unless_left(self.handlers.connect_turns(limits)).await?;
                            self.send_request(limits, request.clone()).await
                        }
                        None => self.exchange(limits, request.clone()).await,
                    };
                    (is_temporary(&answer), answer.map_err(|error| Failure::Silent(format!("failed: {error}"))))
                }
                Err(failure) => (matches!(failure, Failure::NotAsked(_)), Err(failure)),
            };
            match pauses.next().filter(|_| is_temporary) {
                Some(pause) => sleep(pause).await,
                None => return answer,
            }
        }
    }

    async fn exchange(&self, limits: &OfHub, request: Request) -> Result<Response, OutboundError> {
        let _turn = self.handlers.requests.take(limits.holder, 1).await;
        self.send_request(limits, request).await
    }

    /// The caller has a turn.
    async fn send_request(&self, limits: &OfHub, request: Request) -> Result<Response, OutboundError> {
        self.parts.web.send(Request { holder: Some(limits.holder), ..request }).await
    }

    /// Checks that the handler with the URL `template` wants events from `origin`. So nobody can aim a hub at a
    /// stranger's server. Events that come meanwhile share one request.
    async fn consent(&self, limits: &OfHub, (hub, template, origin): (&Hub, &str, &str)) -> Result<(), Failure> {
        let known = {
            let mut all = limits.consents.lock();
            all.retain(|(url, _), _| hub.handlers.iter().any(|handler| handler.url == *url));
            if all.len() >= CONSENTS {
                all.clear();
            }
            all.entry((template.to_owned(), origin.to_owned())).or_default().clone()
        };
        let mut known = known.lock().await;
        if let Some((_, verdict)) = known.as_ref().filter(|(until, _)| self.parts.clock.now() < *until) {
            return verdict.clone();
        }
        let url = events::handler_url(template, &hub.name, "validate");
        let ask = |method| request(url.clone(), method, events::validation_headers(origin), Bytes::new(), DEADLINE);
        let mut answer = self.exchange(limits, ask(Method::OPTIONS)).await;
        if answer.as_ref().is_ok_and(|response| response.status == 404) {
            answer = self.exchange(limits, ask(Method::GET)).await;
        }
        let failure = if is_temporary(&answer) { Failure::NotAsked } else { Failure::NoConsent };
        let had_agreed = matches!(*known, Some((_, Ok(()))));
        let (lasts, verdict) = match answer {
            Ok(response) if response.is_success() && events::allows(&response.headers, origin) => (CONSENT, Ok(())),
            // A handler that is away for a moment has not changed its mind, and its events are retried.
            Ok(response) if had_agreed && events::is_temporary(response.status) => (NO_CONSENT, Ok(())),
            Err(_) if had_agreed => (NO_CONSENT, Ok(())),
            Ok(response) if response.is_success() => {
                (NO_CONSENT, Err(format!("its WebHook-Allowed-Origin has neither * nor {origin}")))
            }
            Ok(response) => {
                (NO_CONSENT, Err(format!("it responded to the validation with status {}", response.status)))
            }
            Err(error) => (NO_CONSENT, Err(error.to_string())),
        };
        let verdict = verdict.map_err(failure);
        *known = Some((self.parts.clock.now() + lasts, verdict.clone()));
        verdict
    }
}

fn request(url: String, method: Method, headers: Pairs, body: Bytes, timeout: Duration) -> Request {
    Request { url, method, headers, body, timeout, most: MAX_MESSAGE_BYTES, holder: None }
}

fn is_temporary(answer: &Result<Response, OutboundError>) -> bool {
    match answer {
        Ok(response) => events::is_temporary(response.status),
        Err(error) => matches!(error, OutboundError::Failed { .. } | OutboundError::Name { .. }),
    }
}

fn error_of(answer: &Answer) -> Option<String> {
    match answer {
        Ok(response) if response.is_success() => None,
        Ok(response) => Some(format!("the event handler responded with the HTTP status {}", response.status)),
        Err(failure) => Some(failure.to_string()),
    }
}

fn outcome(answer: &Answer) -> &'static str {
    match answer {
        Ok(response) if response.is_success() => "answered",
        Ok(_) => "status",
        Err(Failure::Full) => "full",
        Err(Failure::NoConsent(_) | Failure::NotAsked(_)) => "not_validated",
        Err(Failure::Silent(_) | Failure::NoHandler | Failure::Left(_)) => "failed",
    }
}
