//! `rookery user`.

mod csv;

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use prost::Message as _;
use rookery_admin::resources::users::actions::USERS_PER_CALL;
use rookery_base::plain::plain;
use rookery_edge::auth::DEFAULT_ROUNDS;
use rookery_proto::admin::users_client::UsersClient as Users;
use rookery_proto::admin::{
    CreateUserRequest, ImportUsersRequest, ImportedUser, ListUsersRequest, UpdateUserRequest, UserRequest,
};
use serde_json::json;

use self::csv::{Hashing, read_users};
use crate::cli::Failure;
use crate::cli::args::Of;
use crate::cli::commands::access::{TopicFlags, password_rounds};
use crate::cli::connect::{Api, call, read_file, request_id};
use crate::cli::output::{self, Output};
use crate::cli::pages::{Paging, read_pages};
use crate::cli::terminal::progress;

/// A call is full with so many bytes of users.
const BYTES_PER_CALL: usize = 128 << 10;

/// A user and its broker.
#[derive(Clone, Debug, Args)]
pub struct Which {
    /// The user name.
    name: String,
    #[command(flatten)]
    of: Of,
}

/// A user's password.
#[derive(Clone, Debug, Args)]
#[group(multiple = false)]
pub struct Secret {
    /// The password. Other users of this machine can see it while the command runs.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    password: Option<String>,
    /// A file with the password, or /dev/stdin.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Its hash, as mosquitto writes it, or bcrypt.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    hash: Option<String>,
}

impl Secret {
    /// The password and the hash.
    fn read(self) -> Result<(String, String), Failure> {
        let password = self.password_file.as_deref().map(read_file).transpose()?.or(self.password);
        if password.as_ref().is_some_and(String::is_empty) {
            return Err(Failure::usage("the file with the password is empty"));
        }
        Ok((password.unwrap_or_default(), self.hash.unwrap_or_default()))
    }
}

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user. Its clients connect with the broker's host name, or to a listener whose default broker it is.
    #[command(visible_alias = "add")]
    #[command(group = ArgGroup::new("login").required(true).args(["password", "password_file", "hash", "no_password"]))]
    Create {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        secret: Secret,
        /// It logs in only with a certificate: see `broker certificates --as-users`.
        #[arg(long)]
        no_password: bool,
        #[command(flatten)]
        topics: TopicFlags,
    },
    /// Change a user's password or topic permissions, and close its connections.
    Update {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        secret: Secret,
        #[command(flatten)]
        topics: TopicFlags,
        /// Remove its own topic permissions. Those of `broker access` stay.
        #[arg(long, conflicts_with = "TopicFlags")]
        no_filters: bool,
    },
    /// Add the users of a CSV file. Those that exist get the password in the file.
    Import {
        /// It has the columns `username` and `password`, or EMQX's `user_id`, `password_hash` and `salt`.
        file: PathBuf,
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        hashing: Hashing,
        #[command(flatten)]
        topics: TopicFlags,
        /// Only check the file.
        #[arg(long)]
        dry_run: bool,
    },
    /// List the users of a broker.
    List {
        #[command(flatten)]
        of: Of,
        /// Only those whose names contain this, in any letter case.
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// Only those with this hash algorithm, such as bcrypt. `none`: those without a password.
        #[arg(long, value_name = "NAME")]
        algorithm: Option<String>,
        /// Reverse the order.
        #[arg(long)]
        reverse: bool,
        #[command(flatten)]
        paging: Paging,
    },
    /// Describe a user.
    Describe(Which),
    /// Delete a user, and close its connections.
    Delete(Which),
}

pub fn run(api: &Api, command: UserCommand) -> Result<(), Failure> {
    let named = |Which { name, of: Of { broker, namespace } }| UserRequest {
        namespace,
        broker,
        name,
        request_id: request_id(),
    };
    match command {
        UserCommand::Create { which, secret, topics, .. } => {
            let (UserRequest { namespace, broker, name, request_id }, (password, hash)) =
                (named(which), secret.read()?);
            let message =
                CreateUserRequest { namespace, broker, name, password, hash, topics: topics.message(), request_id };
            output::describe(api.output, &call!(api, Users.create(message))?);
        }
        UserCommand::Update { which, secret, topics, no_filters: no_topics } => {
            let (UserRequest { namespace, broker, name, request_id }, (password, hash)) =
                (named(which), secret.read()?);
            let topics = topics.message();
            let message = UpdateUserRequest { namespace, broker, name, password, hash, topics, no_topics, request_id };
            output::describe(api.output, &call!(api, Users.update(message))?);
        }
        UserCommand::Import { file, of, hashing, topics, dry_run } => {
            let refuse = |why: String| Failure::usage(format!("{}: {why}; nothing was imported", file.display()));
            let bytes = std::fs::read(&file).map_err(|error| refuse(error.to_string()))?;
            let rounds = if dry_run { DEFAULT_ROUNDS } else { password_rounds(api, &of)? };
            let users = read_users(&bytes, &hashing, rounds, topics.message().as_ref()).map_err(refuse)?;
            if !dry_run {
                import(api, &of, &users, true)?;
            }
            match api.output {
                Output::Json => output::json(&json!({"users": users.len(), "imported": !dry_run})),
                Output::Table if dry_run => output::print(&format!("users that can be imported: {}", users.len())),
                Output::Table => output::print(&format!("users imported: {}", users.len())),
            }
        }
        UserCommand::List { of: Of { broker, namespace }, search, algorithm, reverse, paging } => {
            let is_search = search.is_some() || algorithm.is_some() || reverse;
            let [search, algorithm] = [search, algorithm].map(Option::unwrap_or_default);
            let message = ListUsersRequest { namespace, broker, search, algorithm, reverse, ..<_>::default() };
            let users = if is_search {
                read_pages!(api, paging, Users.search(message).users)?
            } else {
                read_pages!(api, paging, Users.list(message).users)?
            };
            output::list(api.output, &["name", "algorithm", "topics"], &users);
        }
        UserCommand::Describe(which) => output::describe(api.output, &call!(api, Users.describe(named(which)))?),
        UserCommand::Delete(which) => {
            let message = named(which);
            call!(api, Users.delete(message))?;
            output::done(api.output, &format!("user {} was deleted", plain(&message.name)));
        }
    }
    Ok(())
}

/// Stores any number of users.
pub fn import(api: &Api, of: &Of, all: &[ImportedUser], keep_topics: bool) -> Result<(), Failure> {
    let (shown, mut stored) = (progress("importing users", Some(all.len())), 0);
    while stored < all.len() {
        let mut bytes = 0;
        let fits = |user: &&ImportedUser| {
            bytes += user.encoded_len();
            bytes - user.encoded_len() < BYTES_PER_CALL
        };
        let users = Vec::from_iter(all[stored..].iter().take(USERS_PER_CALL).take_while(fits).cloned());
        let Of { broker, namespace } = of.clone();
        let message = ImportUsersRequest { namespace, broker, users, keep_topics, request_id: request_id() };
        let again = |failure: Failure| {
            failure.hint(format!("{stored} of {} users are confirmed; the command can be repeated", all.len()))
        };
        call!(api, Users.import(message)).map_err(again)?;
        stored += message.users.len();
        shown.set_position(stored as u64);
    }
    Ok(())
}
