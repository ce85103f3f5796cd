//! `rookery sub`.

use std::ops::ControlFlow;
use std::time::Duration;

use clap::Args;
use rookery_admin::resources::messages::actions::from_packet;
use rookery_base::backoff::Backoff;
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::plain::plain;
use rookery_edge::auth::Lifetime;
use rookery_edge::client::{Client, ClientError, Event, Options};
use rookery_proto::admin::messages_client::MessagesClient;
use rookery_proto::admin::{Message, SubscribeRequest};
use rookery_telemetry::tell;

use super::Printing;
use super::connection::{Connection, Role, Way};
use crate::cli::Failure;
use crate::cli::args::Of;
use crate::cli::commands::serve::stop_signal;
use crate::cli::connect::block_on;
use crate::cli::explain::{explain, passes};
use crate::cli::follow::follow;
use crate::cli::pages::MAX_REPLY_BYTES;

/// Pauses before attempts to reconnect.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// After a connection that lasted this long, the pauses start over.
const GOOD: Duration = Duration::from_secs(60);

/// Subscribe, and print the messages that arrive.
#[derive(Debug, Args)]
pub(crate) struct SubCommand {
    /// Topic filters, such as `a/+/c` or `a/#`.
    #[arg(required = true)]
    filters: Vec<String>,
    /// Stop when the connection is lost, instead of reconnecting.
    #[arg(long)]
    no_reconnect: bool,
    /// Stop after this many messages.
    #[arg(long, value_name = "NUMBER")]
    count: Option<u64>,
    /// Stop after this time, such as 30s. With --count, that is a failure.
    #[arg(long, value_name = "DURATION")]
    timeout: Option<Lifetime>,
    #[command(flatten)]
    printing: Printing,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn subscribe(command: &SubCommand) -> Result<(), Failure> {
    match command.connection.way(Role::Subscriber)? {
        Way::Api(_, of) => block_on(command.until_stopped(follow_by_api(command, of))),
        Way::Mqtt(options) => block_on(async {
            let mut client = None;
            command.until_stopped(follow_as_client(&mut client, command, (*options).clone())).await?;
            match client {
                Some(client) => client.disconnect().await.map_err(|error| explain(error, &options)),
                None => Ok(()),
            }
        }),
    }
}

impl SubCommand {
    async fn until_stopped(&self, work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
        let limit = match self.timeout {
            Some(Lifetime::Seconds(seconds)) => Duration::from_secs(seconds),
            Some(Lifetime::Never) | None => Duration::MAX,
        };
        let (stop, too_few) =
            (stop_signal()?, |count| Failure::refused(format!("fewer than {count} messages came in time")));
        tokio::select! {
            ended = work => ended,
            () = stop => Ok(()),
            () = tokio::time::sleep(limit) => self.count.map(too_few).map_or(Ok(()), Err),
        }
    }

    /// Prints a message if any are `left` to print. None are once nobody reads the output.
    fn print(&self, message: &Message, left: &mut Option<u64>) {
        let is_printed = *left != Some(0) && self.printing.print(self.connection.api.output, message, true).is_ok();
        *left = if is_printed { left.map(|left| left - 1) } else { Some(0) };
    }
}

async fn follow_by_api(command: &SubCommand, Of { broker, namespace }: Of) -> Result<(), Failure> {
    let (name, mut left, mut done) = (format!("{namespace}/{broker}"), command.count, "subscribed");
    let request =
        &SubscribeRequest { namespace, broker, filters: command.filters.clone(), qos: command.connection.qos() as u32 };
    let open = |via| async move {
        MessagesClient::new(via).max_decoding_message_size(MAX_REPLY_BYTES).subscribe(request.clone()).await
    };
    follow(&command.connection.api, !command.no_reconnect, open, |reply, is_first| {
        if is_first {
            tell(&format!("{} at broker {}", std::mem::replace(&mut done, "subscribed again"), plain(&name)));
        }
        reply.messages.iter().for_each(|message| command.print(message, &mut left));
        if left == Some(0) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })
    .await
}

/// Prints messages until there are enough. `client` is the present connection, if there is one.
async fn follow_as_client(
    client: &mut Option<Client>,
    command: &SubCommand,
    mut options: Options,
) -> Result<(), Failure> {
    let mut left = command.count;
    let mut failures = 0;
    let mut connected = connect(command, &options, "subscribed").await.map_err(|error| explain(error, &options))?;
    loop {
        let since = SystemClock.now();
        let Err(mut error) = receive(client.insert(connected), command, &mut left).await else { return Ok(()) };
        *client = None;
        if SystemClock.now().since(since) >= GOOD {
            failures = 0;
        }
        connected = loop {
            if command.no_reconnect || !passes(&error) {
                return Err(explain(error, &options));
            }
            let pause = BACKOFF.fail(&mut failures);
            let seconds = pause.as_secs();
            tell(&format!("rookery: {}; reconnecting in {seconds} s", plain(&error.to_string())));
            tokio::time::sleep(pause).await;
            options.url = command.connection.after(options.url);
            match connect(command, &options, "subscribed again").await {
                Ok(connected) => break connected,
                Err(again) => error = again,
            }
        };
    }
}

async fn connect(command: &SubCommand, options: &Options, done: &str) -> Result<Client, ClientError> {
    let (mut client, _) = Client::connect(options).await?;
    let qos = command.connection.qos();
    let filters: Vec<_> = command.filters.iter().map(|filter| (filter.as_str(), qos)).collect();
    client.subscribe(&filters).await?;
    // On standard error, so that a script can wait for this line. Standard output has only messages.
    tell(&format!("{done} as {} at {}", plain(client.client_id()), options.url));
    Ok(client)
}

async fn receive(client: &mut Client, command: &SubCommand, left: &mut Option<u64>) -> Result<(), ClientError> {
    while *left != Some(0) {
        if let Event::Message(message) = client.next().await? {
            command.print(&from_packet(*message), left);
        }
    }
    // The last acknowledgement is not written yet.
    client.flush().await
}
