//! The structs and enums of 0.1.0, with their fields and variants in order. 0.0.1 had a part of them. The types of the
//! fields are those of today's records.
//!
//! The names are not stored. When a type, field or variant is renamed, it is renamed here too. Nothing else changes.
//! `BrokerSettings::auth_type` was always zero, so `client_auth` could take its position.

macro_rules! layouts {
    ($($of:ident $(:: $variant:ident)?: $($member:ident)*;)*) => {
        /// The fields of a struct `(name, "")` or of a variant `(enum, variant)`, or the variants of an enum
        /// `(name, "")`. Empty if 0.1.0 did not have it.
        pub(crate) fn members(name: (&str, &str)) -> &'static [&'static str] {
            match name {
                $((stringify!($of), concat!($(stringify!($variant))?)) => &[$(stringify!($member)),*],)*
                _ => &[],
            }
        }
    };
}

layouts! {
    AccessKey: id sealed;
    Account: id name max_namespaces created_on modified_on;
    Addresses: peer swim mqtt mqtts ws wss grpc http;
    AdminProtocol: Grpc Rest Join;
    Administer: CreateToken Audited Note Used;
    Administer::CreateToken: id hash name scope expires grant;
    Administer::Audited: event change;
    Administer::Note: event ended;
    Administer::Used: tokens;
    ApiToken: id hash name scope created_on expires;
    AuditEvent: origin action subject details account namespace;
    AuditLog: records newest;
    AuditRecord: at event ended;
    AuthType: Token Certificate Both;
    Broker: id namespace name settings keys created_on modified_on restricted_at;
    BrokerLimits: packet_bytes client_id_bytes username_bytes topic_bytes topic_slashes receive_maximum inflight_maximum
        topic_alias_maximum keep_alive_min_s keep_alive_max_s session_expiry_max_s packets_per_s bytes_per_s
        queue_messages queue_bytes subscriptions_per_client subscribers_per_filter connections_per_node
        retained_messages retained_bytes publishes_per_s max_qos retain wildcards shared_subscriptions subscription_ids
        user_properties wills username_is_client_id shared_strategy sessions session_filter_bytes client_events;
    BrokerPatch: name description expiration on_publish preset limits reserved;
    BrokerSettings: description auth_type expiration on_publish preset limits reserved;
    BrokerTrust: broker retiring lifetime modified_on clients;
    Bucket: name prefix endpoint region access;
    BucketAccess: Node Key;
    BucketAccess::Node: profile;
    BucketAccess::Key: id sealed;
    ClientAuth: auth_type client_id authority since;
    ClientAuthPatch: auth_type client_id authority first_authority;
    ClientAuthority: certificates sealed_key;
    ClientIdIn: CommonName Dns Uri Email;
    Cluster: id created_on ca_pem sealed_ca_key sealed_secrets;
    Command: request_id at body;
    CommandBody: InitCluster RaiseLevel CreateAccount UpdateAccount DeleteAccount CreateNamespace UpdateNamespace
        DeleteNamespace CreateBroker UpdateBroker DeleteBroker RotateKeys RemoveKey Revoke Unrevoke CreateToken
        RevokeToken AddJoinToken RemoveJoinToken AddNode SetNodeKey RegisterIncarnation ExpireLease RemoveNode
        SetReplicas LeadLeases ExpireLeaseInTerm LeaveNode LeftGroups ChangeBroker Restore IfUnchanged Trust Names
        Stored Administer Rules Push Ingest Hub;
    CommandBody::InitCluster: id ca_pem sealed_ca_key sealed_secrets shards;
    CommandBody::RaiseLevel: to;
    CommandBody::CreateAccount: id name max_namespaces;
    CommandBody::UpdateAccount: id name max_namespaces;
    CommandBody::DeleteAccount: id;
    CommandBody::CreateNamespace: id account name description max_brokers;
    CommandBody::UpdateNamespace: id description max_brokers;
    CommandBody::DeleteNamespace: id;
    CommandBody::CreateBroker: id namespace name settings keys;
    CommandBody::UpdateBroker: id patch;
    CommandBody::DeleteBroker: id;
    CommandBody::RotateKeys: broker next;
    CommandBody::RemoveKey: broker kid;
    CommandBody::Revoke: broker jtis;
    CommandBody::Unrevoke: broker jtis;
    CommandBody::CreateToken: id hash name scope expires;
    CommandBody::RevokeToken: id;
    CommandBody::AddJoinToken: hash expires uses;
    CommandBody::RemoveJoinToken: hash;
    CommandBody::AddNode: name key_hash join_token voter_eligible;
    CommandBody::SetNodeKey: node key_hash;
    CommandBody::RegisterIncarnation: node incarnation card;
    CommandBody::ExpireLease: incarnation;
    CommandBody::RemoveNode: node;
    CommandBody::SetReplicas: groups;
    CommandBody::LeadLeases: term;
    CommandBody::ExpireLeaseInTerm: incarnation term;
    CommandBody::LeaveNode: node;
    CommandBody::LeftGroups: node groups;
    CommandBody::ChangeBroker: id patch limits;
    CommandBody::Restore: entries;
    CommandBody::IfUnchanged: modified_on change;
    Created: Account Namespace Broker Key Token Node;
    Destination: Folder Bucket;
    Ended: Done Created Refused;
    Entry: Account Namespace Broker Revoked Token Trust FormerNames Stored GrantedToken Audited Rules Push Ingest Hub;
    Entry::Revoked: broker jtis;
    Entry::Stored: grant credentials;
    Entry::GrantedToken: token grant;
    Entry::Audited: number record;
    FormerNames: namespaces brokers;
    FormerNamesOf: Namespace Broker;
    Grant: broker kind expires publish subscribe;
    HookRules: topics deliver_on_failure;
    Hub: broker name keys anonymous client_certificates handlers;
    HubChange: Create Update ReplaceKey SetHandler RemoveHandler Reseal;
    HubChange::Create: hub namespace name keys;
    HubChange::Update: broker anonymous client_certificates;
    HubChange::ReplaceKey: broker secondary key;
    HubChange::SetHandler: broker handler;
    HubChange::RemoveHandler: broker name;
    HubChange::Reseal: keys;
    HubHandler: name url user_events system_events;
    Hubs: all;
    Incarnation: node number;
    Ingest: id broker name settings views removed_views created_on modified_on;
    IngestChange: Create Update Delete AddKey SetView RemoveView Reseal;
    IngestChange::Create: id broker name settings key;
    IngestChange::Update: id patch;
    IngestChange::Delete: id;
    IngestChange::AddKey: id key;
    IngestChange::SetView: id view;
    IngestChange::RemoveView: id name;
    IngestChange::Reseal: id old new;
    IngestEntry: Record View;
    IngestPatch: destination seal_age_ms seal_bytes replicated outputs;
    IngestSettings: destination seal_age_ms seal_bytes replicated outputs;
    IngestView: version text;
    IpAddr: V4 V6;
    JoinToken: created_on expires uses;
    Key: kid public sealed created_on state;
    KeyState: Retired Active Next;
    Lease: Never Live Expired;
    Login: rules since;
    LoginAlgorithm: EdDsa Es256 Rs256;
    LoginFrom: Tokens Url;
    LoginKey: id algorithm public exponent;
    LoginRules: from publish subscribe;
    NameChange: RenameNamespace FreeNamespaceName FreeBrokerName;
    NameChange::RenameNamespace: id name;
    NameChange::FreeNamespaceName: id name;
    NameChange::FreeBrokerName: id name;
    Namespace: id account name description max_brokers created_on modified_on;
    NewIngestKey: scopes topics stored;
    NewKey: kid public sealed;
    NewStored: hash client issued;
    NodeCard: addresses region zone version level;
    NodeRecord: id name key_hash voter_eligible joined_at incarnation started_at lease card;
    Nodes: records last lease_term;
    Origin: token name address protocol;
    Outcome: Done Created Refused;
    Outputs: segments parquet views;
    Passed: kid left passed;
    Placement: shards groups replicas;
    Preset: Standard Beta;
    Push: id broker name filter target paused created_on modified_on;
    PushChange: Create Update Delete;
    PushChange::Create: id broker name filter target;
    PushChange::Update: broker name patch;
    PushChange::Delete: broker name;
    PushPatch: url dead_letter_topic attempts paused;
    PushTarget: url dead_letter_topic attempts;
    Refused: kind message;
    RefusedKind: NotFound AlreadyExists Precondition LimitReached Invalid Changed;
    Requests: outcomes order next;
    Retiring: left until;
    Role: Viewer User Admin;
    RulesChange: SetHookRules SetLogin SetLoginKeys;
    RulesChange::SetHookRules: broker rules;
    RulesChange::SetLogin: broker rules;
    RulesChange::SetLoginKeys: broker url keys;
    RulesEntry: Hook Login;
    Scope: All Account;
    ShareStrategy: Local RoundRobin HashClient HashTopic;
    SideTables: retiring lifetimes sealing_keys client_auth former_names stored grants last_used audit hooks logins
        pushes ingests hubs;
    State: level last_command cluster join_tokens accounts namespaces brokers revocations tokens nodes placement
        requests leaving;
    StoredChange: Issue Delete;
    StoredChange::Issue: grant credentials;
    StoredChange::Delete: broker hashes revoked in_use;
    StoredKind: Password IngestKey;
    StoredKind::IngestKey: ingest scopes;
    TokenGrant: role namespace;
    TokenRules: url keys issuer audience client_claim topics_claim;
    TrustCommand: Rotate Replace Passed HasSealingKeys Reseal SetClientAuth;
    TrustCommand::Rotate: broker next overlap;
    TrustCommand::Replace: broker keys;
    TrustCommand::Passed: keys;
    TrustCommand::HasSealingKeys: node keys;
    TrustCommand::Reseal: to authority signing clients;
    TrustCommand::SetClientAuth: broker patch;
    ViewVersion: name number digest;
}
