//! `rookery pub` and `rookery request`.

use std::io::{self, BufRead as _, BufReader, Read as _, stdin};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use prost::Message as _;
use rookery_admin::api::grpc::MAX_REQUEST_BYTES;
use rookery_admin::resources::messages::actions::{MAX_MESSAGES, from_packet};
use rookery_base::units::{duration, whole_seconds};
use rookery_broker::mqtt::codec::{MessageProperties, Publish, QoS, ReasonCode, Version};
use rookery_edge::client::{Client, ClientError, Event, Options};
use rookery_edge::local::Expected;
use rookery_proto::admin::messages_client::MessagesClient;
use rookery_proto::admin::{AskReply, AskRequest, PublishRequest};

use super::Printing;
use super::connection::{Connection, Role, Way};
use crate::cli::Failure;
use crate::cli::args::Of;
use crate::cli::connect::{Api, block_on, request_id};
use crate::cli::explain::{explain, explain_publish};
use crate::cli::pages::MAX_REPLY_BYTES;

/// A message and its properties.
#[derive(Debug, Args)]
struct Outgoing {
    /// The topic.
    topic: String,
    /// The message. Default: standard input.
    message: Option<String>,
    /// Its type, such as application/json.
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// A user property; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    property: Vec<(String, String)>,
    /// The message expiry interval, such as 10m.
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds::<u32>)]
    expiry: Option<u32>,
    /// The response topic. By default, a request gets a new one below its own topic.
    #[arg(long, value_name = "TOPIC")]
    response_topic: Option<String>,
    /// The correlation data, which a response repeats from its request.
    #[arg(long, value_name = "TEXT")]
    correlation_data: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct PubCommand {
    #[command(flatten)]
    outgoing: Outgoing,
    /// Publish each line of standard input.
    #[arg(long, conflicts_with = "message")]
    lines: bool,
    /// Retain the message.
    #[arg(long)]
    retain: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct RequestCommand {
    #[command(flatten)]
    outgoing: Outgoing,
    /// How long to wait for the response.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    printing: Printing,
    #[command(flatten)]
    connection: Connection,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("write NAME=VALUE")
}

impl Outgoing {
    /// Without its payload.
    fn head(&self, qos: QoS) -> Publish {
        let properties = MessageProperties {
            payload_format: None,
            message_expiry: self.expiry,
            content_type: self.content_type.clone(),
            response_topic: self.response_topic.clone(),
            correlation_data: self.correlation_data.clone().map(Bytes::from),
            user_properties: self.property.clone(),
        };
        Publish { topic: self.topic.clone(), qos, properties, ..Publish::default() }
    }

    fn payload(&self) -> Result<Bytes, Failure> {
        let mut payload = self.message.clone().unwrap_or_default().into_bytes();
        if self.message.is_none() {
            stdin().read_to_end(&mut payload).map_err(unreadable)?;
        }
        Ok(payload.into())
    }
}

fn unreadable(error: io::Error) -> Failure {
    Failure::refused(format!("standard input: {error}"))
}

/// Payloads in groups. Each group has those that could be read without waiting.
type Payloads = Box<dyn Iterator<Item = Result<Vec<Bytes>, Failure>>>;

fn lines() -> Payloads {
    let mut input = BufReader::with_capacity(MAX_REQUEST_BYTES, stdin());
    let mut group = move || {
        let mut lines = Vec::new();
        while lines.is_empty() || input.buffer().contains(&b'\n') {
            let Some(line) = input.by_ref().split(b'\n').next() else { return Ok(None) };
            lines.push(line.map_err(unreadable)?.into());
        }
        Ok(Some(lines))
    };
    Box::new(std::iter::from_fn(move || group().transpose()))
}

pub(crate) fn publish(command: &PubCommand) -> Result<(), Failure> {
    let way = command.connection.way(Role::Publisher)?;
    let head = Publish { retain: command.retain, ..command.outgoing.head(command.connection.qos()) };
    let payloads =
        if command.lines { lines() } else { Box::new(std::iter::once(Ok(vec![command.outgoing.payload()?]))) };
    match way {
        Way::Mqtt(options) => block_on(publish_as_client(&options, &head, payloads)),
        Way::Api(api, of) => publish_by_api(&api, &of, &head, payloads),
    }
}

async fn connect(options: &Options, message: &Publish) -> Result<Client, Failure> {
    if options.version != Version::V5 && message.properties != MessageProperties::default() {
        return Err(Failure::usage("MQTT 3.1.1 has no properties, and so no requests").hint("leave out --mqtt 3"));
    }
    Ok(Client::connect(options).await.map_err(|error| explain(error, options))?.0)
}

async fn publish_as_client(options: &Options, head: &Publish, payloads: Payloads) -> Result<(), Failure> {
    let (mut client, failed) = (connect(options, head).await?, |error| explain_publish(error, options, &head.topic));
    for group in payloads {
        for payload in group? {
            client.publish_message(Publish { payload, ..head.clone() }).await.map_err(failed)?;
        }
    }
    if head.qos == QoS::AtMostOnce {
        client.settle(options.timeout).await.map_err(failed)?;
    }
    client.disconnect().await.map_err(failed)
}

fn publish_by_api(api: &Api, of: &Of, head: &Publish, payloads: Payloads) -> Result<(), Failure> {
    let (overhead, mut published) = (from_packet(head.clone()).encoded_len(), 0);
    for group in payloads {
        let group = group?;
        let largest = overhead + group.iter().map(Bytes::len).max().unwrap_or(0);
        for part in group.chunks((MAX_REQUEST_BYTES / 2 / largest.max(1)).clamp(1, MAX_MESSAGES)) {
            let messages = part.iter().map(|it| from_packet(Publish { payload: it.clone(), ..head.clone() })).collect();
            let request = &PublishRequest { namespace: of.namespace.clone(), broker: of.broker.clone(), messages };
            check_size(request.encoded_len())?;
            let sent = api.call_once(|via| async move { MessagesClient::new(via).publish(request.clone()).await });
            sent.map_err(|it| {
                if published > 0 { it.hint(format!("{published} earlier lines were published")) } else { it }
            })?;
            published += part.len();
        }
    }
    Ok(())
}

fn check_size(request_bytes: usize) -> Result<(), Failure> {
    if request_bytes <= MAX_REQUEST_BYTES {
        return Ok(());
    }
    let why = format!("with an API token, a message must be smaller than {} KiB", MAX_REQUEST_BYTES >> 10);
    Err(Failure::refused(why).hint("use --url with a client's credential"))
}

pub(crate) fn request(command: &RequestCommand) -> Result<(), Failure> {
    let RequestCommand { outgoing, timeout, printing, connection } = command;
    let way = connection.way(Role::Subscriber)?;
    let message = Publish { payload: outgoing.payload()?, ..outgoing.head(connection.qos()) };
    let reply = match way {
        Way::Mqtt(options) => block_on(ask_as_client(&options, message, *timeout))?,
        Way::Api(api, Of { broker, namespace }) => {
            let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
            let request = &AskRequest { namespace, broker, message: Some(from_packet(message)), timeout_ms };
            check_size(request.encoded_len())?;
            api.waiting(*timeout).call_once(|via| async move {
                MessagesClient::new(via).max_decoding_message_size(MAX_REPLY_BYTES).ask(request.clone()).await
            })?
        }
    };
    match reply.answer {
        Some(answer) => printing.print(connection.api.output, &answer, false).map_err(Failure::refused),
        None if reply.no_subscribers => Err(Failure::refused(format!("nobody subscribes to {}", outgoing.topic))),
        None => Err(Failure::unknown(format!("the request was sent, but no response came within {timeout:?}"))),
    }
}

async fn ask_as_client(options: &Options, mut message: Publish, timeout: Duration) -> Result<AskReply, Failure> {
    let (expected, topic) = (Expected::mark(&mut message, &request_id()), message.topic.clone());
    let mut client = connect(options, &message).await?;
    let subscribed = client.subscribe_to(vec![expected.filter(message.qos)]).await;
    subscribed.map_err(|error| {
        explain(error, options).hint(format!("the credential must allow subscribing to {}", expected.topic))
    })?;
    let answered = async {
        if client.publish_message(message).await? == ReasonCode::NO_MATCHING_SUBSCRIBERS {
            return Ok::<_, ClientError>(AskReply { answer: None, no_subscribers: true });
        }
        loop {
            if let Event::Message(answer) = client.next().await?
                && expected.is_answer(&answer)
            {
                return Ok(AskReply { answer: Some(from_packet(*answer)), no_subscribers: false });
            }
        }
    };
    let reply = tokio::time::timeout(timeout, answered).await.unwrap_or_else(|_| Ok(AskReply::default()));
    // The outcome is known, however the connection ends.
    let _ = client.disconnect().await;
    reply.map_err(|error| explain_publish(error, options, &topic))
}
