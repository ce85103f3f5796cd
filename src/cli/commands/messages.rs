//! The commands that publish and show messages.

mod connection;
mod credential;
pub(crate) mod publish;
pub(crate) mod retained;
pub(crate) mod subscribe;

use std::io::{self, IsTerminal as _, Write as _};

use clap::Args;
use rookery_admin::api::view::View as _;
use rookery_base::plain::{plain, plain_json};
use rookery_proto::admin::Message;

use crate::cli::output::Output;

/// How messages are printed.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Printing {
    /// Print the QoS, the retain flag and the properties below each message. JSON always has them.
    #[arg(long)]
    properties: bool,
}

impl Printing {
    pub(super) fn print(self, output: Output, message: &Message, with_topic: bool) -> io::Result<()> {
        let mut out = io::stdout().lock();
        if output == Output::Json {
            return writeln!(out, "{}", plain_json(&message.value().to_string()));
        }
        if with_topic {
            write!(out, "{} ", plain(&message.topic))?;
        }
        // A pipe or a file gets the payload unchanged. On a terminal, a payload could do anything, so it is escaped.
        match out.is_terminal() {
            true => write!(out, "{}", plain(&String::from_utf8_lossy(&message.payload)))?,
            false => out.write_all(&message.payload)?,
        }
        writeln!(out)?;
        let members = if self.properties { message.json().into_members() } else { Vec::new() };
        for (name, value) in members.iter().filter(|(name, _)| name != "topic" && !name.starts_with("payload")) {
            writeln!(out, "  {name}: {}", plain_json(&serde_json::to_string(value)?))?;
        }
        Ok(())
    }
}
