//! Every option of mosquitto 1.6 to 2.1 outside bridges, and what the import does with it.

/// Options that become part of the plan.
const CARRIED: &str = "acl_file allow_anonymous listener_allow_anonymous password_file per_listener_settings \
    use_username_as_clientid require_certificate use_identity_as_username use_subject_as_username cafile crlfile \
    listener port bind_address bind_interface protocol certfile keyfile enable_proxy_protocol psk_hint mount_point \
    plugin auth_plugin global_plugin plugin_load plugin_use max_packet_size message_size_limit max_inflight_messages \
    max_queued_messages max_queued_bytes max_keepalive max_qos maximum_qos max_topic_alias max_connections \
    global_max_connections persistent_client_expiration retain_available sys_interval";
/// Options about mosquitto's own process, and obsolete ones.
const OF_PROCESS: &str = "pid_file user persistence retained_persistence persistence_file persistence_location \
    autosave_interval autosave_on_changes connection_messages memory_limit set_tcp_nodelay socket_domain dhparamfile \
    packet_buffer_size websockets_headers_size websockets_log_level retry_interval store_clean_interval max_log_entries \
    auth_plugin_deny_special_chars retain_expiry_interval psk_file";
/// Options that keep no client away from a topic, and what happens without them.
const DIFFERENT: &[(&str, &str)] = &[
    ("accept_protocol_versions", "nodes accept all versions of MQTT"),
    ("allow_duplicate_messages", "a client gets one copy for overlapping subscriptions"),
    (
        "allow_zero_length_clientid auto_id_prefix listener_auto_id_prefix",
        "a client without an ID gets a generated one",
    ),
    ("capath", "only the CAs in cafile are trusted"),
    ("check_retain_source", "a retained message stays when its publisher loses the right to its topic"),
    ("ciphers ciphers_tls1.3 tls_version", "nodes offer TLS 1.2 and 1.3, with their own cipher suites"),
    ("disable_client_cert_date_checks", "expired certificates are refused"),
    ("enable_control_api", "use the administration API"),
    ("global_max_clients", "see the broker's limits sessions and connections_per_node"),
    ("http_dir", "nodes serve no files"),
    ("max_inflight_bytes", "only the number of messages in flight is limited"),
    ("max_topic_alias_broker", "nodes use as many aliases as the client allows"),
    ("packet_max_auth packet_max_connect packet_max_simple packet_max_sub", "see the broker's limit packet_bytes"),
    ("queue_qos0_messages", "messages with QoS 0 are not queued for offline clients"),
    ("tls_engine tls_engine_kpass_sha1 tls_keyform", "nodes read their key from a PEM file"),
    ("upgrade_outgoing_qos", "a message is delivered with at most the QoS of its publish"),
];
/// Options that keep clients out, and have no counterpart.
const RESTRICTING: &[(&str, &str)] = &[
    ("clientid_prefixes", "users and anonymous clients can have any client ID"),
    ("proxy_protocol_v2_require_tls", "nodes do not check whether a client has reached the proxy with TLS"),
    ("websockets_origin", "nodes accept WebSockets from any origin"),
];

/// What the import does with an option.
#[derive(Debug, PartialEq, Eq)]
pub enum Treatment {
    /// It is carried over, or has no meaning for a broker.
    Silent,
    /// It is left out, with this effect.
    Different(&'static str),
    /// It stops the import, for this reason.
    Stops(&'static str),
}

pub fn treatment(key: &str) -> Treatment {
    let has_key = |names: &str| names.split(' ').any(|name| name == key);
    let find = |table: &[(&str, &'static str)]| table.iter().find(|(names, _)| has_key(names)).map(|(_, text)| *text);
    if has_key(CARRIED) || has_key(OF_PROCESS) || key.starts_with("log_") {
        Treatment::Silent
    } else if let Some(effect) = find(DIFFERENT) {
        Treatment::Different(effect)
    } else {
        Treatment::Stops(find(RESTRICTING).unwrap_or("this option is unknown, and may restrict access"))
    }
}
