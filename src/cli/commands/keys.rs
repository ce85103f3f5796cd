//! The commands of `rookery broker` that are about signing keys.

use clap::Subcommand;
use rookery_edge::auth::Lifetime;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::keys_client::KeysClient;
use rookery_proto::admin::{Jwk, PublicKeysReply, PublicKeysRequest, RemoveKeyRequest, RotateKeysRequest};

use crate::cli::Failure;
use crate::cli::args::{WhichBroker, seconds};
use crate::cli::connect::{Api, call, request_id};
use crate::cli::output::{self, Output};

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Show the keys that verify credentials, as a JSON Web Key Set.
    PublicKeys {
        #[command(flatten)]
        which: WhichBroker,
    },
    /// Sign new credentials with the next key. Clients notice nothing: the old key still verifies for a while.
    RotateKeys {
        #[command(flatten)]
        which: WhichBroker,
        /// How long the old key still verifies: 7d, 48h, or -1 for until `remove-key`. Default: as long as credentials of
        /// this broker are valid.
        #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
        overlap: Option<Lifetime>,
        /// In an emergency: replace all keys at once. Tokens issued before are refused, and their connections are
        /// closed.
        #[arg(long, conflicts_with = "overlap")]
        now: bool,
    },
    /// Remove a retired key before it expires. Tokens that it signed are refused, and their connections are closed.
    RemoveKey {
        #[command(flatten)]
        which: WhichBroker,
        /// The ID of the key, from `public-keys`.
        #[arg(value_name = "KID", allow_hyphen_values = true)]
        kid: String,
    },
}

pub fn run(api: &Api, command: KeyCommand) -> Result<(), Failure> {
    let reply = match command {
        KeyCommand::PublicKeys { which: WhichBroker { name, namespace } } => {
            let message = PublicKeysRequest { namespace, broker: name };
            call!(api, BrokersClient.public_keys(message))?
        }
        KeyCommand::RotateKeys { which: WhichBroker { name, namespace }, overlap, now } => {
            let (overlap, request_id) = (seconds(overlap), request_id());
            let message = RotateKeysRequest { namespace, broker: name, overlap, now, request_id };
            call!(api, KeysClient.rotate(message))?
        }
        KeyCommand::RemoveKey { which: WhichBroker { name, namespace }, kid } => {
            let message = RemoveKeyRequest { namespace, broker: name, kid, request_id: request_id() };
            call!(api, KeysClient.remove(message))?
        }
    };
    show(api.output, &reply);
    Ok(())
}

fn show(output: Output, reply: &PublicKeysReply) {
    match output {
        Output::Json => output::json(reply),
        Output::Table => {
            output::list(
                Output::Table,
                &["kid", "state", "created_on", "verifies_until", "alg", "crv", "x"],
                &reply.keys,
            );
        }
    }
}

/// The keys in one line, for people.
pub fn summed_up(keys: &[Jwk]) -> String {
    let one = |key: &Jwk| match &key.verifies_until {
        Some(until) => format!("{} ({} until {until})", key.kid, key.state),
        None => format!("{} ({} since {})", key.kid, key.state, key.created_on),
    };
    keys.iter().map(one).collect::<Vec<_>>().join(", ")
}
