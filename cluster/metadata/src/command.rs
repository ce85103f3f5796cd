//! The commands of the metadata group, and their encoding.

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::consensus::UnknownCommand;
use rookery_base::ids::{
    AccountId, BrokerId, ClusterId, GroupId, Incarnation, IncarnationNumber, NamespaceId, NodeId, RequestId, TokenId,
};
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use super::access::AccessChange;
use super::administration::Administer;
use super::backup::Entry;
use super::brokers::rules::RulesChange;
use super::brokers::{BrokerPatch, BrokerSettings};
use super::ca_rotation::CaChange;
use super::ceilings::CeilingScope;
use super::domains::DomainChange;
use super::encoding::{self, Release, decode_record};
use super::former_names::NameChange;
use super::homes::HomeChange;
use super::hubs::HubChange;
use super::ingests::IngestChange;
use super::keys::{Kid, NewKey};
use super::limits::BrokerLimits;
use super::links::LinkChange;
use super::maintenance::Maintenance;
use super::moves::MoveChange;
use super::names::Name;
use super::nodes::NodeCard;
use super::pushes::PushChange;
use super::queues::QueueChange;
use super::released;
use super::restores::RestoreStep;
use super::stored::StoredChange;
use super::tokens::Scope;
use super::trust::TrustCommand;
use super::usage::UsageRow;

/// A command in its envelope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// Identifies the request. A retry carries the same one and gets the same outcome.
    pub request_id: RequestId,
    /// The proposer's wall clock. Replicas read no clock.
    pub at: UnixMillis,
    /// The change.
    pub body: CommandBody,
}

/// A change of the metadata. New variants and fields come last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandBody {
    /// Initializes the cluster's metadata, once. `shards` session groups share the slots (R6).
    InitCluster {
        id: ClusterId,
        ca_pem: String,
        sealed_ca_key: Vec<u8>,
        sealed_secrets: Vec<u8>,
        shards: u32,
    },
    /// Raises the committed level (R17); never lowers it.
    RaiseLevel {
        to: Level,
    },
    CreateAccount {
        id: AccountId,
        name: String,
        max_namespaces: u32,
    },
    UpdateAccount {
        id: AccountId,
        name: Option<String>,
        max_namespaces: Option<u32>,
    },
    /// Also deletes the account's API tokens. Refused while the account has namespaces.
    DeleteAccount {
        id: AccountId,
    },
    CreateNamespace {
        id: NamespaceId,
        account: AccountId,
        name: Name,
        description: String,
        max_brokers: u32,
    },
    UpdateNamespace {
        id: NamespaceId,
        description: Option<String>,
        max_brokers: Option<u32>,
    },
    /// Refused while the namespace has brokers.
    DeleteNamespace {
        id: NamespaceId,
    },
    /// The first key is the active one. The second one becomes active with the next rotation.
    CreateBroker {
        id: BrokerId,
        namespace: NamespaceId,
        name: Name,
        settings: BrokerSettings,
        keys: Vec<NewKey>,
    },
    UpdateBroker {
        id: BrokerId,
        patch: BrokerPatch,
    },
    /// Also deletes the broker's keys and revocations.
    DeleteBroker {
        id: BrokerId,
    },
    /// Retires the active key, which still verifies, activates the next one, and adds `next` to follow it.
    RotateKeys {
        broker: BrokerId,
        next: NewKey,
    },
    /// Removes a retired key. Tokens that it signed are no longer valid.
    RemoveKey {
        broker: BrokerId,
        kid: Kid,
    },
    /// Revokes all or none. Refused if the broker would have more than `limits::MAX_REVOCATIONS`.
    Revoke {
        broker: BrokerId,
        jtis: Vec<String>,
    },
    /// Ignores tokens that are not revoked.
    Unrevoke {
        broker: BrokerId,
        jtis: Vec<String>,
    },
    /// `hash` is the SHA-256 of the secret.
    CreateToken {
        id: TokenId,
        hash: [u8; 32],
        name: String,
        scope: Scope,
        expires: Option<UnixMillis>,
    },
    RevokeToken {
        id: TokenId,
    },
    /// `hash` is the SHA-256 of the token's secret; it admits `uses` nodes until `expires`.
    AddJoinToken {
        hash: [u8; 32],
        expires: UnixMillis,
        uses: u32,
    },
    RemoveJoinToken {
        hash: [u8; 32],
    },
    /// Adds a node with the next node ID. `join_token` is the hash of a token, of which this takes one use. Without a
    /// token, the proposer has made sure that the node may join: it is the first one, or an administrator adds it.
    AddNode {
        name: String,
        key_hash: [u8; 32],
        join_token: Option<[u8; 32]>,
        voter_eligible: bool,
    },
    /// Stores the public key of a renewed certificate.
    SetNodeKey {
        node: NodeId,
        key_hash: [u8; 32],
    },
    /// Registers the new incarnation of a node that starts. Ends the older one at once (R3).
    RegisterIncarnation {
        node: NodeId,
        incarnation: IncarnationNumber,
        card: NodeCard,
    },
    /// Ends an incarnation and frees its claims. A node proposes this for itself when it stops serving. The leader
    /// proposes [`CommandBody::ExpireLeaseInTerm`].
    ExpireLease {
        incarnation: Incarnation,
    },
    /// Deletes a node's record for good. Refused while its lease is live, while it holds replicas, or while it is
    /// leaving and some group has not reported that it goes on without the node.
    RemoveNode {
        node: NodeId,
    },
    /// Sets the nodes that should hold each of these groups. Other groups stay as they are. For group 0, these are the
    /// intended voters.
    SetReplicas {
        groups: Vec<(GroupId, Vec<NodeId>)>,
    },
    /// The leader of `term` has begun to grant leases. From now on, leaders of earlier terms can expire none: their
    /// proposals may arrive late, and would end a lease that the new leader has renewed (R2).
    LeadLeases {
        term: u64,
    },
    /// As the leader of `term`, ends an incarnation whose lease was not renewed for its full time (R2), and frees its
    /// claims.
    ExpireLeaseInTerm {
        incarnation: Incarnation,
        term: u64,
    },
    /// Begins to remove a node: it gets no new groups, and its groups move to other nodes. Refused if that would cost a
    /// group its quorum or its last replica.
    LeaveNode {
        node: NodeId,
    },
    /// The leader of these groups reports that the leaving node is no longer a member of any of them (of group 0: no
    /// longer a voter).
    LeftGroups {
        node: NodeId,
        groups: Vec<GroupId>,
    },
    /// Like [`CommandBody::UpdateBroker`], and changes limits. If the patch names a preset, all limits are first set to
    /// that preset's. Then each of `limits` is set by its name. All others stay, whatever was changed meanwhile.
    ChangeBroker {
        id: BrokerId,
        patch: BrokerPatch,
        limits: Vec<(String, u64)>,
    },
    /// Adds a part of a backup to a new cluster. Existing records stay as they are.
    Restore {
        entries: Vec<Entry>,
    },
    /// Carries out `change` if the namespace or broker that it changes or deletes was last changed at `modified_on`.
    /// Since [`Level::CONDITIONAL_CHANGES`], each change of a record gives it a later time, so the time identifies the
    /// change.
    IfUnchanged {
        modified_on: UnixMillis,
        change: Box<CommandBody>,
    },
    /// A change of what verifies clients.
    Trust(TrustCommand),
    Names(NameChange),
    /// Changes the credentials that the cluster stores.
    Stored(StoredChange),
    /// A command about administrators.
    Administer(Administer),
    /// Changes the rules of a broker's hook or logins.
    Rules(RulesChange),
    /// Creates, changes or deletes a push subscription.
    Push(PushChange),
    /// Creates, changes or deletes an ingest.
    Ingest(IngestChange),
    /// Creates or changes a hub.
    Hub(HubChange),
    /// Creates, purges or deletes a named queue.
    Queue(QueueChange),
    /// Drains a node, declares one dead, or changes the settings for replicas.
    Maintenance(Maintenance),
    /// Creates, changes or deletes a link.
    Link(Box<LinkChange>),
    /// Proposed only once a home exists, so every node knows it.
    Home(HomeChange),
    /// Changes a broker's users, revocation lists, or rules for them.
    Access(BrokerId, Box<AccessChange>),
    /// Adds to the daily totals of brokers.
    RecordUsage(Vec<UsageRow>),
    /// Sets ceilings by name, and removes those without a value.
    ChangeCeilings(CeilingScope, Vec<(String, Option<u64>)>),
    /// Adds or removes a custom domain of a broker.
    Domain(BrokerId, DomainChange),
    /// Rotates the cluster's CA.
    Ca(CaChange),
    /// Moves a broker to another home.
    Move(BrokerId, MoveChange),
    /// Restores one broker of a backup under this new ID.
    RestoreBroker(BrokerId, RestoreStep),
}

impl CommandBody {
    /// The level that must be committed before this command may be applied (R17).
    pub fn level(&self) -> Level {
        match self {
            Self::Restore { entries } => entries.iter().map(Entry::level).fold(Level::BACKUPS, Level::max),
            Self::IfUnchanged { change, .. } => change.level().max(Level::CONDITIONAL_CHANGES),
            Self::Administer(Administer::Audited { change, .. }) => change.level().max(Level::ACCESS_CONTROL),
            Self::CreateBroker { settings, .. } => settings.limits.level(),
            Self::UpdateBroker { patch, .. } => patch.level(),
            Self::ChangeBroker { patch, limits, .. } => patch.level().max(BrokerLimits::level_of(limits)),
            Self::Trust(_) => Level::ACCESS_CONTROL,
            Self::Names(_) => Level::ACCESS_CONTROL,
            Self::Stored(_) => Level::ACCESS_CONTROL,
            Self::Administer(Administer::IssueToken(_) | Administer::RevokeTokens { .. } | Administer::Sso(_)) => {
                Level::SIGN_IN
            }
            Self::Administer(_) => Level::ACCESS_CONTROL,
            Self::Rules(_) => Level::HOOKS_AND_LOGINS,
            Self::Push(_) => Level::PUSH_SUBSCRIPTIONS,
            Self::Ingest(_) => Level::INGESTS_AND_HUBS,
            Self::Hub(_) => Level::INGESTS_AND_HUBS,
            Self::Queue(change) => change.level(),
            Self::Access(..) => Level::IDENTITIES,
            Self::RecordUsage(_) | Self::ChangeCeilings(..) => Level::USAGE,
            Self::Move(..) | Self::RestoreBroker(..) => Level::BROKER_MOVES,
            Self::Link(change) => change.level(),
            Self::Maintenance(Maintenance::StopCounting(_) | Maintenance::CountAgain(_)) => {
                Level::RETAINED_WITHOUT_DEAD
            }
            Self::Maintenance(Maintenance::Backup(_)) => Level::PINNED_BACKUPS,
            Self::Maintenance(_) => Level::MAINTENANCE,
            _ => Level::FIRST,
        }
    }

    /// The first release that knows the limits which this command names, if 0.1.0 does not. The command names limits
    /// by text, so the encoder cannot tell that one is new.
    fn release_of_limits(&self) -> Option<Release> {
        const LIMITS: (&str, &str) = (released::LIMITS, "");
        match self {
            Self::IfUnchanged { change, .. } | Self::Administer(Administer::Audited { change, .. }) => {
                change.release_of_limits()
            }
            Self::ChangeBroker { limits, .. } => {
                let added = limits.iter().filter(|(key, _)| !released::members(LIMITS).contains(&key.as_str()));
                added.map(|(key, _)| released::since(LIMITS, key)).max()
            }
            _ => None,
        }
    }
}

impl Command {
    /// Encodes it for the log.
    pub fn encode(&self) -> Bytes {
        self.encode_needing().0
    }

    /// Also returns the first release that can carry it out, if 0.1.0 cannot.
    pub(super) fn encode_needing(&self) -> (Bytes, Option<Release>) {
        let (bytes, needs) = encoding::encode_needing(self, self.body.release_of_limits());
        (bytes.into(), needs)
    }

    /// Decodes a command of the log. An unknown command is an error and stops this replica. If it skipped the command,
    /// the replicas' states would differ (R17).
    pub fn decode(bytes: &[u8]) -> Result<Self, UnknownCommand> {
        let command: Command = decode_record(bytes, "metadata command")?;
        match command.body {
            CommandBody::RaiseLevel { to } if to > Level::LATEST => Err(UnknownCommand(format!(
                "the cluster uses level {to}, but this version of Rookery supports {} at most; install a newer one",
                Level::LATEST
            ))),
            _ => Ok(command),
        }
    }
}
