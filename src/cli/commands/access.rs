//! `rookery broker access`, `anonymous`, `certificates` and `crl`.

use std::num::NonZeroU32;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::{Args, Subcommand};
use rookery_edge::auth::DEFAULT_ROUNDS;
use rookery_proto::admin::access_client::AccessClient;
use rookery_proto::admin::{AddCrlRequest, DescribeAccessRequest, RemoveCrlRequest, Topics, UpdateAccessRequest};
use rookery_telemetry::tell;

use crate::cli::args::{Of, WhichBroker};
use crate::cli::connect::{Api, call, read_file, request_id};
use crate::cli::{Failure, output};

/// Topics of users, anonymous clients or certificates.
#[derive(Clone, Debug, Args)]
pub struct TopicFlags {
    /// A topic filter to publish to; may be repeated, and may contain `${clientid}`, `${username}` and `${cert}`. The filters
    /// of one command replace all earlier ones.
    #[arg(long, value_name = "FILTER")]
    publish: Vec<String>,
    /// A topic filter to subscribe to, with the same rules as --publish.
    #[arg(long, value_name = "FILTER")]
    subscribe: Vec<String>,
    /// A topic filter to deny, for both publishing and subscribing. It allows nothing by itself.
    #[arg(long, value_name = "FILTER")]
    deny: Vec<String>,
}

impl TopicFlags {
    /// `None` if no filter is given.
    pub fn message(self) -> Option<Topics> {
        let Self { publish, subscribe, deny } = self;
        Some(Topics { publish, subscribe, deny }).filter(|it| *it != Topics::default())
    }
}

#[derive(Debug, Subcommand)]
pub enum AccessCommand {
    /// Set the topic permissions (ACL) of all users, and other rules. Without options: show them.
    Access {
        #[command(flatten)]
        which: WhichBroker,
        #[command(flatten)]
        topics: TopicFlags,
        /// Remove these filters. A user without its own may then use all topics.
        #[arg(long, conflicts_with = "TopicFlags")]
        no_filters: bool,
        /// For users, anonymous clients and certificates: refuse forbidden subscriptions and publishes, or drop their
        /// messages as mosquitto does.
        #[arg(long, value_parser = ["refuse", "drop"], ignore_case = true)]
        forbidden: Option<String>,
        /// Let one identity take over and resume the sessions of another.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        share_sessions: Option<bool>,
        /// Rounds of PBKDF2-SHA256 for new passwords of users: 1000 to 600000. More rounds slow down each first login.
        #[arg(long, value_name = "N")]
        password_rounds: Option<u32>,
        /// Replace a weaker password hash when its user logs in.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        upgrade_hashes: Option<bool>,
    },
    /// Allow anonymous clients on some topics. Without options: show what is set.
    Anonymous {
        #[command(flatten)]
        which: WhichBroker,
        #[command(flatten)]
        topics: TopicFlags,
        /// Also accept clients with an unknown user name or password, as anonymous.
        #[arg(long, requires = "TopicFlags")]
        any_name: bool,
        /// Refuse anonymous clients, and disconnect them.
        #[arg(long, conflicts_with = "TopicFlags")]
        off: bool,
    },
    /// Set the topic permissions (ACL) of all clients with a certificate, and other rules. Without options: show them.
    Certificates {
        #[command(flatten)]
        which: WhichBroker,
        #[command(flatten)]
        topics: TopicFlags,
        /// Remove these filters.
        #[arg(long, conflicts_with = "TopicFlags")]
        no_filters: bool,
        /// Take the name in a certificate as a user name, and let the client choose its ID.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        as_users: Option<bool>,
        /// Accept certificates of X.509 version 1.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        version_1: Option<bool>,
        /// Accept every certificate that a proxy has verified, by the common name in its PROXY header.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        from_proxy: Option<bool>,
    },
    /// Add or remove certificate revocation lists (CRLs). Without options: show them.
    Crl {
        #[command(flatten)]
        which: WhichBroker,
        /// A file in PEM or DER, or a URL, which the cluster fetches again every 5 minutes.
        #[arg(long, value_name = "FILE|URL", conflicts_with_all = ["remove", "clear"])]
        add: Option<String>,
        /// Remove the lists from this URL.
        #[arg(long, value_name = "URL", conflicts_with = "clear", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        remove: Option<String>,
        /// Remove all lists.
        #[arg(long)]
        clear: bool,
    },
}

pub fn run(api: &Api, command: AccessCommand) -> Result<(), Failure> {
    let mut change = UpdateAccessRequest::default();
    let (which, shown): (_, &[&str]) = match command {
        AccessCommand::Access {
            which,
            topics,
            no_filters,
            forbidden,
            share_sessions,
            password_rounds,
            upgrade_hashes,
        } => {
            change.password_rounds = password_rounds;
            change.upgrade_hashes = upgrade_hashes;
            (change.user_topics, change.no_user_topics) = (topics.message(), no_filters);
            (change.forbidden, change.share_sessions) = (forbidden.unwrap_or_default(), share_sessions);
            (which, &["users", "user_topics", "forbidden", "share_sessions", "password_rounds", "upgrade_hashes"])
        }
        AccessCommand::Anonymous { which, topics, any_name, off } => {
            (change.anonymous_topics, change.no_anonymous_topics) = (topics.message(), off);
            change.anonymous_any_name = any_name.then_some(true);
            (which, &["anonymous_topics", "anonymous_any_name"])
        }
        AccessCommand::Certificates { which, topics, no_filters, as_users, version_1, from_proxy } => {
            (change.certificate_topics, change.no_certificate_topics) = (topics.message(), no_filters);
            (change.certificates_as_users, change.certificates_version_1) = (as_users, version_1);
            change.certificates_from_proxy = from_proxy;
            (
                which,
                &["certificate_topics", "certificates_as_users", "certificates_version_1", "certificates_from_proxy"],
            )
        }
        AccessCommand::Crl { which, add, remove, clear } => {
            return crl(api, which, add, remove.or(clear.then(String::new)));
        }
    };
    let WhichBroker { name: broker, namespace } = which;
    let found = if change == UpdateAccessRequest::default() {
        let message = DescribeAccessRequest { namespace, broker };
        call!(api, AccessClient.describe(message))?
    } else {
        let message = UpdateAccessRequest { namespace, broker, request_id: request_id(), ..change };
        call!(api, AccessClient.update(message))?
    };
    output::object(api.output, shown, &found);
    Ok(())
}

/// The rounds with which an import must hash plain passwords. A node of 0.2.0 names none.
pub fn password_rounds(api: &Api, of: &Of) -> Result<NonZeroU32, Failure> {
    let message = DescribeAccessRequest { namespace: of.namespace.clone(), broker: of.broker.clone() };
    Ok(NonZeroU32::new(call!(api, AccessClient.describe(message))?.password_rounds).unwrap_or(DEFAULT_ROUNDS))
}

fn crl(api: &Api, which: WhichBroker, add: Option<String>, remove: Option<String>) -> Result<(), Failure> {
    let (WhichBroker { name: broker, namespace }, request_id) = (which, request_id());
    let found = if let Some(source) = add {
        let (pem, url) =
            if source.contains("://") { (String::new(), source) } else { (read_crl(source.as_ref())?, String::new()) };
        let message = AddCrlRequest { namespace, broker, pem, url, request_id };
        call!(api, AccessClient.add_crl(message))?
    } else if let Some(url) = remove {
        let message = RemoveCrlRequest { namespace, broker, url, request_id };
        call!(api, AccessClient.remove_crl(message))?
    } else {
        let message = DescribeAccessRequest { namespace, broker };
        call!(api, AccessClient.describe(message))?
    };
    output::list(api.output, &["issuer", "revoked", "issued_on", "next_update_on", "verified", "url"], &found.crls);
    if found.crls.iter().any(|it| !it.verified) {
        tell("a list that is not verified has an effect only if its issuer is an intermediate CA of the clients");
    }
    Ok(())
}

fn read_crl(file: &Path) -> Result<String, Failure> {
    match std::fs::read(file).as_deref() {
        // A sequence of more than 127 bytes in DER.
        Ok(der @ [0x30, 0x81..=0x84, ..]) => {
            Ok(format!("-----BEGIN X509 CRL-----\n{}\n-----END X509 CRL-----\n", BASE64_STANDARD.encode(der)))
        }
        _ => read_file(file),
    }
}
