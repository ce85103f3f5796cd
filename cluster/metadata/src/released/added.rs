//! The fields and variants that each release after 0.1.0 has added. A test fails if one is missing.
//!
//! A command that sets one of them needs that release on every node. So a new one goes under the version in
//! `Cargo.toml`, and the list of a published release changes only when something is renamed.

use super::Release;

/// For each release: a struct, an enum or an `Enum::Variant`, and its new members with spaces between them.
pub(super) const ADDED: &[(Release, &[(&str, &str)])] =
    &[(Release([0, 2, 0]), IN_0_2_0), (Release([0, 3, 0]), IN_0_3_0)];

const IN_0_3_0: &[(&str, &str)] = &[
    ("Broker", "domains"),
    ("BrokerLimits", "strict_receive_maximum username_replaces_client_id"),
    ("CaChange", "Cancel Confirm Finish Revert Start Switch"),
    ("CaChange::Confirm", "node step"),
    ("CaChange::Start", "old_sealed_key pem sealed_key"),
    ("CeilingScope", "Account Namespace"),
    ("CleanSession", "Both Local Neither Remote"),
    ("ClusterSettings", "closes_on_transient"),
    ("CommandBody", "Ca ChangeCeilings Domain RecordUsage"),
    ("DomainChange", "Add Remove"),
    ("Entry", "Ceilings Usage"),
    ("Link", "former_filters further_rules options"),
    ("LinkChange", "Update"),
    ("LinkChange::Create", "further_rules options"),
    ("LinkChange::Update", "broker id patch"),
    ("LinkOptions", "clean_session copies_retained is_state_local state_topic"),
    ("LinkPatch", "clean_session copies_retained is_state_local remote rules state_topic"),
    ("ListHead", "number received"),
    ("Maintenance", "CountAgain StopCounting"),
    ("NamedQueue", "options updates"),
    ("QueueChange", "Update"),
    ("QueueChange::Create", "options"),
    ("QueueChange::Update", "broker name patch"),
    ("QueueOptions", "ack_timeout_s is_replay_only max_deliveries retries_on_error when_full"),
    ("QueuePatch", "ack_timeout_s is_replay_only keep_s max_deliveries partition_bytes retries_on_error when_full"),
    ("RemoteServer", "alpn falls_back further_urls is_round_robin omits_bridge_bit"),
    ("Side", "Local Remote"),
    (
        "Usage",
        "connections queued_bytes queued_messages received_bytes received_messages retained_bytes retained_messages \
         sent_bytes sent_messages sessions",
    ),
    ("UsageOwner", "Broker DeletedBrokers"),
    ("UsageRow", "account broker day usage"),
    ("User", "is_deleted"),
];

const IN_0_2_0: &[(&str, &str)] = &[
    ("AccessChange", "CreateUser DeleteUser List PatchRules PutUsers RemoveLists SetRules UpdateUser"),
    (
        "AccessPatch",
        "admits_version_1 anonymous certificate_topics certificates_are_users drops_forbidden shares_sessions \
         trusts_proxy user_topics",
    ),
    (
        "AccessRules",
        "admits_version_1 anonymous certificate_topics certificates_are_users drops_forbidden shares_sessions \
         trusts_proxy user_topics",
    ),
    ("Anonymous", "topics with_any_name"),
    ("ApiToken", "grant last_used"),
    ("AuthType", "Either"),
    ("Broker", "past_lifetime"),
    ("BrokerHome", "cut_off_s region served_cut_off survives_region"),
    ("BrokerLimits", "queue_age_s queue_full queued_bytes queued_messages"),
    ("BrokerPatch", "cut_off_s on_publish_headers"),
    ("BrokerSettings", "client_auth home hook login on_publish_headers"),
    ("ClusterSettings", "grace replicas"),
    ("CommandBody", "Access Home Link Maintenance Queue"),
    ("Direction", "Both In Out"),
    ("Drain", "rate until_restart"),
    ("Entry", "Access Link Queue"),
    ("Grace", "Seconds Unlimited"),
    ("Grant", "client_prefix"),
    ("HomeChange", "Enrol HasRetained"),
    ("HubChange::Create", "session_expiry"),
    ("HubChange::ReplaceKey", "others"),
    ("Link", "broker created_on first_rule id modified_on name paused remote"),
    ("LinkChange", "Create Delete Reseal SetPaused SetServer"),
    ("LinkChange::Create", "broker first_rule id name remote"),
    ("LinkChange::Delete", "broker name"),
    ("LinkChange::Reseal", "broker id new old"),
    ("LinkChange::SetPaused", "broker name paused"),
    ("LinkChange::SetServer", "broker id server"),
    ("LinkRule", "direction filter local_prefix qos remote_prefix"),
    ("ListHead", "is_verified issued issuer next_update series url"),
    ("ListPart", "added head is_refresh removed"),
    ("LoginAlgorithm", "Es384 Ps256 Rsa"),
    ("LoginRules", "any_client_id headers"),
    ("Maintenance", "DeclareDead Drain LeaveAfterDelivery Recovery Settings Undrain"),
    ("NamedQueue", "broker created_on filter id keep_s name partition_bytes partitions purges"),
    ("PushPatch", "headers"),
    ("PushTarget", "headers"),
    ("QueueChange", "Create Delete Purge"),
    ("QueueChange::Create", "broker filter id keep_s name partition_bytes partitions"),
    ("QueueChange::Delete", "broker name"),
    ("QueueChange::Purge", "broker name"),
    ("RecoveryStep", "Begin Recovered Restarted"),
    ("RecoveryStep::Begin", "lost sources"),
    ("Remote", "Broker Server"),
    ("RemoteServer", "ca certificate client_id is_mqtt_311 secrets url user_name"),
    ("RulesChange", "ResealHeaders"),
    ("RulesChange::ResealHeaders", "broker new old"),
    ("SecretHeaders", "names sealed"),
    ("TokenRules", "other_issuers"),
    ("TopicRules", "deny publish subscribe"),
    ("User", "hash topics"),
    ("WhenFull", "DropNewest DropOldest Refuse"),
];
