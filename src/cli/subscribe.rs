//! `rookery sub`.

use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use rookery_broker::mqtt::codec::Publish;
use rookery_cluster::backoff::Backoff;
use rookery_cluster::clock::{Clock as _, SystemClock};
use serde_json::json;

use super::Failure;
use super::explain::{explain, passes};
use super::mqtt::{Connection, Role, run};
use super::output::Output;
use super::serve::stop_signal;
use crate::auth::Lifetime;
use crate::client::{Client, ClientError, Event, Options};
use crate::plain::{plain, plain_json};
use crate::telemetry::tell;

/// Pauses before attempts to reconnect.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// After a connection that lasted this long, the pauses start over.
const GOOD: Duration = Duration::from_secs(60);

/// Subscribe, and print the messages that arrive.
#[derive(Debug, Args)]
pub(super) struct SubCommand {
    #[command(flatten)]
    connection: Connection,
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
    /// table: lines with topic and payload; json: one JSON object per line.
    #[arg(long, value_enum, default_value = "table", ignore_case = true)]
    output: Output,
}

pub(super) fn subscribe(command: &SubCommand) -> Result<(), Failure> {
    let options = command.connection.options(Role::Subscriber)?;
    let limit = match command.timeout {
        Some(Lifetime::Seconds(seconds)) => Duration::from_secs(seconds),
        Some(Lifetime::Never) | None => Duration::MAX,
    };
    run(async {
        let stop = stop_signal()?;
        let mut client = None;
        tokio::select! {
            ended = follow(&mut client, command, options.clone()) => ended?,
            () = stop => {}
            () = tokio::time::sleep(limit) => if let Some(count) = command.count {
                return Err(Failure::refused(format!("fewer than {count} messages came in time")));
            },
        }
        match client {
            Some(client) => client.disconnect().await.map_err(|error| explain(error, &options)),
            None => Ok(()),
        }
    })
}

/// Prints messages until there are enough. `client` is the present connection, if there is one.
async fn follow(client: &mut Option<Client>, command: &SubCommand, mut options: Options) -> Result<(), Failure> {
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
            // If nobody reads the output any more, the subscription ends.
            if show(command.output, &message).is_err() {
                return Ok(());
            }
            *left = left.map(|left| left - 1);
        }
    }
    // The last acknowledgement is not written yet.
    client.flush().await
}

fn show(output: Output, message: &Publish) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    match output {
        Output::Table => {
            write!(out, "{} ", plain(&message.topic))?;
            // A pipe or a file gets the payload unchanged. On a terminal, a payload could do anything, so it is
            // escaped.
            match out.is_terminal() {
                true => write!(out, "{}", plain(&String::from_utf8_lossy(&message.payload)))?,
                false => out.write_all(&message.payload)?,
            }
            writeln!(out)?;
        }
        Output::Json => {
            let mut object = json!({"topic": message.topic, "qos": message.qos as u8, "retain": message.retain});
            match std::str::from_utf8(&message.payload) {
                Ok(text) => object["payload"] = text.into(),
                Err(_) => object["payload_base64"] = STANDARD.encode(&message.payload).into(),
            }
            writeln!(out, "{}", plain_json(&object.to_string()))?;
        }
    }
    out.flush()
}
