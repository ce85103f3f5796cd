//! Payloads in the shapes of real devices, and views that are made again.

use std::io::Write as _;

use super::*;

/// In `docs/examples/views`.
const VIEWS: [&str; 6] = ["tasmota", "switches", "zigbee2mqtt", "shelly", "owntracks", "lorawan"];

pub fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(plain).expect("is written");
    encoder.finish().expect("ends")
}

pub async fn post_encoded(at: &str, key: &str, encoding: &str, body: Vec<u8>) -> u16 {
    let request = http().post(format!("http://{at}/ingest")).bearer_auth(key).header("content-encoding", encoding);
    request.body(body).send().await.expect("answers").status().as_u16()
}

async fn set_view(cluster: &Cluster, ingest_name: &str, view: &str) {
    ingest(cluster, &format!("view set {ingest_name} {}", example(&format!("views/{view}.yaml")))).await;
}

/// Sends each message of `devices.txt` to one of the first two nodes. A line without a topic goes over HTTP.
async fn send(cluster: &Cluster, key: &str) {
    for (line, node) in include_str!("../../../clients/ingest/devices.txt").lines().zip([1, 2].into_iter().cycle()) {
        match line.split_once('|').expect("a topic and a payload") {
            ("", body) => {
                assert_eq!(
                    post_encoded(&cluster.info().node(node).rest, key, "gzip", gzip(body.as_bytes())).await,
                    202
                );
            }
            (topic, payload) => {
                let (mut device, _) = cluster.connect(node, "", key).await.expect("connects");
                device.publish(topic, payload, QoS::AtLeastOnce, false).await.expect("is acknowledged");
            }
        }
    }
}

/// Returns how many nodes took part, and how many rows they made.
pub async fn rebuild(cluster: &Cluster, ingest_name: &str, view: &str, flags: &str) -> (usize, u64) {
    let parts = ingest(cluster, &format!("view rebuild {ingest_name} {view} {flags}")).await;
    let parts = parts.as_array().expect("a list");
    (parts.len(), parts.iter().filter_map(|part| part["rows"].as_u64()).sum())
}

#[tokio::test]
#[ignore = "interop: needs DuckDB"]
async fn devices_give_the_right_rows_also_in_a_view_that_is_added_later() {
    let cluster = three().await;
    let created = ingest(&cluster, "create home --seal-age 100ms").await;
    let [sends, folder] = ["api_key", "destination"].map(|field| created[field].as_str().expect("a text"));
    for view in &VIEWS[1..] {
        set_view(&cluster, "home", view).await;
    }
    send(&cluster, sends).await;
    status(&cluster, "home", is_delivered).await;

    set_view(&cluster, "home", "tasmota").await;
    assert_eq!(rebuild(&cluster, "home", "tasmota", "--until 2020-01-01").await, (3, 0));
    assert_eq!(rebuild(&cluster, "home", "tasmota", "--since 1d").await, (3, 2));
    output(python("devices.py").arg(folder)).await;
    for (words, said) in [("nothing", "has no view"), ("tasmota --since 18.12.26", "since: expected a time")] {
        let error = try_ingest(&cluster, &format!("view rebuild home {words}")).await.expect_err(words);
        assert!(error.contains(said), "{error}");
    }
}
