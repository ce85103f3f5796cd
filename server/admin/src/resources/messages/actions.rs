//! Publishes and subscribes with an API token, through the same local clients as HTTP requests.

pub(crate) mod retained;

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};
use prost::Message as _;
use rookery_broker::mqtt::codec::{MessageProperties, Publish, QoS, ReasonCode};
use rookery_edge::local::{Asked, MOST_PATIENCE, Published, Refused, Subscription, Wanted};
use rookery_proto::admin;

use crate::api::grpc::{HEARTBEAT, Replies};
use crate::api::parse::BrokerRef;
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call};

/// Most messages in a request, and in a page.
pub const MAX_MESSAGES: usize = 1000;
/// A reply of a subscription takes no further messages once it has so many bytes.
const REPLY_BYTES: usize = 64 << 10;
/// How long [`ask`] waits if the caller does not choose.
const USUAL_PATIENCE: Duration = Duration::from_secs(10);

pub async fn publish(call: Call, r: admin::PublishRequest) -> ApiResult<()> {
    let (target, count) = (BrokerRef::parse(&r.namespace, &r.broker)?, r.messages.len());
    let caller = call.read(Access::MESSAGES).await?;
    if !(1..=MAX_MESSAGES).contains(&count) {
        return Err(ApiError::invalid(format!("there must be 1 to {MAX_MESSAGES} messages")));
    }
    let messages = r.messages.into_iter().map(to_packet).collect::<ApiResult<_>>()?;
    match tally(caller.messages.publish(&caller.as_client(&target)?, messages).await) {
        (_, None) => Ok(()),
        (_, Some((_, error))) if count == 1 => Err(error),
        (published, Some((at, ApiError { kind, message }))) => {
            // That kind promises that nothing was done, so callers would repeat all messages.
            let kind = if kind == ApiErrorKind::Unavailable && published > 0 { ApiErrorKind::Unknown } else { kind };
            Err(ApiError::new(kind, format!("message {}: {message}; {published} of {count} were published", at + 1)))
        }
    }
}

/// How many messages were published, and the position and the error of one that was not. One whose fate is unknown
/// comes first.
fn tally(outcomes: Result<Vec<Published>, (usize, Refused)>) -> (usize, Option<(usize, ApiError)>) {
    let outcomes = match outcomes {
        Ok(outcomes) => outcomes,
        Err((at, why)) => return (0, Some((at, error(why)))),
    };
    let published = outcomes.iter().filter(|it| matches!(it, Published::Taken(_))).count();
    let errors = outcomes.into_iter().enumerate().filter_map(|(at, outcome)| match outcome {
        Published::Taken(_) => None,
        Published::Refused(why) => Some((at, error(why))),
        Published::Unknown => Some((at, maybe_published())),
    });
    (published, errors.min_by_key(|(_, error)| error.kind != ApiErrorKind::Unknown))
}

pub async fn ask(call: Call, r: admin::AskRequest) -> ApiResult<admin::AskReply> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let patience = if r.timeout_ms == 0 { USUAL_PATIENCE } else { Duration::from_millis(r.timeout_ms.into()) };
    if patience > MOST_PATIENCE {
        return Err(ApiError::invalid(format!("the timeout must be at most {} seconds", MOST_PATIENCE.as_secs())));
    }
    let caller = call.read(Access::MESSAGES).await?;
    let (by, message) = (caller.as_client(&target)?, to_packet(r.message.unwrap_or_default())?);
    let memory = caller.messages.body_memory(by.broker, &by.client);
    match caller.messages.ask(&by, message, memory, patience, caller.address()).await {
        Asked::Answered(answer) => Ok(admin::AskReply { answer: Some(from_packet(*answer)), no_subscribers: false }),
        Asked::Nobody => Ok(admin::AskReply { answer: None, no_subscribers: true }),
        Asked::Late => Ok(admin::AskReply::default()),
        Asked::Refused(why) => Err(error(why)),
        Asked::Unknown => Err(maybe_published()),
    }
}

pub async fn subscribe(call: Call, r: admin::SubscribeRequest) -> ApiResult<Replies<admin::SubscribeReply>> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::MESSAGES).await?;
    if r.filters.is_empty() || r.qos > 1 {
        return Err(ApiError::invalid("a subscription with an API token needs a filter, and has QoS 0 or 1"));
    }
    let by = caller.as_client(&target)?;
    let wanted = Wanted { filters: r.filters, qos: qos(r.qos)?.min(by.settings.qos()), kept: None };
    let subscription = caller.messages.subscribe(&by, &wanted, caller.address()).await.map_err(ended)?;
    let later = stream::unfold(subscription, |mut it| async { Some((stream::iter(next_replies(&mut it).await), it)) });
    Ok(stream::iter([Ok(admin::SubscribeReply::default())]).chain(later.flatten()).boxed())
}

/// The messages that have arrived, and then the error if the subscription has ended.
async fn next_replies(subscription: &mut Subscription) -> Vec<ApiResult<admin::SubscribeReply>> {
    subscription.taken();
    let (mut reply, mut bytes) = (admin::SubscribeReply::default(), 0);
    let mut next = tokio::time::timeout(HEARTBEAT, subscription.next()).await.ok();
    while let Some(arrived) = next {
        let message = match arrived {
            Ok(arrived) => from_packet(arrived.message),
            Err(why) => return vec![Ok(reply), Err(ended(why))],
        };
        bytes += message.encoded_len();
        reply.messages.push(message);
        next = if bytes < REPLY_BYTES { subscription.next().now_or_never() } else { None };
    }
    vec![Ok(reply)]
}

fn error(why: Refused) -> ApiError {
    let kind = match why.reason {
        ReasonCode::BAD_CREDENTIALS => ApiErrorKind::Unauthenticated,
        // The token allows every topic, so another one would not help.
        ReasonCode::NOT_AUTHORIZED | ReasonCode::ADMINISTRATIVE_ACTION => ApiErrorKind::Precondition,
        ReasonCode::QUOTA_EXCEEDED | ReasonCode::MESSAGE_RATE_TOO_HIGH => ApiErrorKind::LimitReached,
        ReasonCode::UNSPECIFIED_ERROR | ReasonCode::IMPLEMENTATION_SPECIFIC => ApiErrorKind::Unknown,
        _ if why.is_temporary() => ApiErrorKind::Unavailable,
        _ => ApiErrorKind::Invalid,
    };
    ApiError::new(kind, why.what)
}

/// A subscription publishes nothing, so it can always be repeated.
fn ended(why: Refused) -> ApiError {
    let error = error(why);
    if error.kind == ApiErrorKind::Unknown { ApiError::unavailable(error.message) } else { error }
}

fn maybe_published() -> ApiError {
    ApiError::new(ApiErrorKind::Unknown, "a node did not respond in time, so the message may have been published")
}

fn qos(number: u32) -> ApiResult<QoS> {
    u8::try_from(number).ok().and_then(QoS::from_u8).ok_or_else(|| ApiError::invalid("qos must be 0, 1 or 2"))
}

fn to_packet(message: admin::Message) -> ApiResult<Publish> {
    let admin::Message { topic, payload, retain, content_type, response_topic, correlation_data, .. } = message;
    let user_properties = message.user_properties.into_iter().map(|it| (it.name, it.value)).collect();
    let properties = MessageProperties {
        payload_format: None,
        message_expiry: message.expiry,
        content_type,
        response_topic,
        correlation_data,
        user_properties,
    };
    Ok(Publish { topic, payload, qos: qos(message.qos)?, retain, properties, ..Publish::default() })
}

/// A PUBLISH as a message of the API.
pub fn from_packet(Publish { topic, payload, qos, retain, properties, .. }: Publish) -> admin::Message {
    let MessageProperties { message_expiry: expiry, content_type, response_topic, correlation_data, .. } = properties;
    let user_properties =
        properties.user_properties.into_iter().map(|(name, value)| admin::UserProperty { name, value }).collect();
    admin::Message {
        topic,
        payload,
        qos: qos as u32,
        retain,
        content_type,
        expiry,
        response_topic,
        correlation_data,
        user_properties,
    }
}
