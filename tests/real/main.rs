//! Tests with real processes and real clients. Each file has one topic: t1x clients, t2x takeover and credentials, t3x
//! faults, t4x bad input, t5x listeners, t6x administration. Each test starts its own cluster. `cargo nextest`
//! runs two of them at a time (.config/nextest.toml), `cargo test` one.

mod clients;
mod harness;
mod t10_mosquitto;
mod t11_mqttjs;
mod t12_paho;
mod t13_own_client;
mod t14_retained;
mod t15_client_matrix;
mod t15_system_topics;
mod t16_examples;
mod t17_events;
mod t17_hooks;
mod t17_http;
mod t17_push;
mod t18_hubs;
mod t18_ingest;
mod t20_takeover;
mod t21_late_bodies;
mod t21_revocation;
mod t22_sessions;
mod t23_shared_subscriptions;
mod t24_stopped_nodes;
mod t25_keys;
mod t25_passwords;
mod t25_who_is_connected;
mod t26_logins;
mod t30_kill_each;
mod t31_leader_killed;
mod t31_region_lost;
mod t32_restart;
mod t33_removed_node;
mod t34_every_shard;
mod t35_older_copy;
mod t36_log;
mod t40_bad_packets;
mod t41_bad_start;
mod t42_dev_folder;
mod t43_backup;
mod t44_released_data;
mod t50_listeners;
mod t60_rest;
mod t61_wrangler;
mod t62_schema;
mod t63_long_lists;
