//! Messages over HTTP, with the commands of the manual.

use rookery_broker::mqtt::codec::{Publish, QoS};
use rookery_edge::client::{Client, Event};
use tokio::process::Command;

use crate::admin::rest::examples;
use crate::harness::{Talker, connect, credentials, output, three};

/// `command` of the manual, for node `id`.
fn shell(cluster: &crate::dev::Cluster, id: u64, token: &str, command: &str) -> Command {
    let mut shell = Command::new("bash");
    let node = format!("http://{}", cluster.info().node(id).rest);
    shell.args(["-euo", "pipefail", "-c", command]).env("NODE", node).env("TOKEN", token);
    shell
}

/// Answers the first request that `lamp` gets.
async fn answer(lamp: &mut Client) {
    loop {
        if let Event::Message(request) = lamp.next().await.expect("the connection holds")
            && let Some(topic) = request.properties.response_topic.clone()
        {
            let mut answer = Publish { topic, payload: "is on".into(), ..Publish::default() };
            answer.properties.correlation_data = request.properties.correlation_data;
            lamp.start_publish(answer).expect("can be encoded");
            return lamp.flush().await.expect("the connection holds");
        }
    }
}

#[tokio::test]
#[ignore = "interop: needs curl"]
async fn the_examples_for_http_run_on_different_nodes() {
    let cluster = three().await;
    let [(_, token), lamp] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let page = examples("docs/guides/http.md");
    let (publish, rest) = page.split_once("curl --no-buffer").expect("an example that subscribes");
    let (subscribe, ask) = rest.split_once('\n').expect("an example that asks");

    let subscribe = format!("exec curl --silent --no-buffer{subscribe}");
    let mut events = Talker::start(&mut shell(&cluster, 2, token, &subscribe));
    events.line(": subscribed").await;
    let said = output(&mut shell(&cluster, 1, token, publish)).await;
    assert_eq!(said.matches("\"success\":true").count(), 3, "{said}");
    for payload in ["21.5", "on", "21.5", "40"] {
        events.line(&format!("\"payload\":\"{payload}\"")).await;
    }

    // A break: another node goes on behind the last event.
    let kept = subscribe.replace("%23", "count?session=s");
    let mut events = Talker::start(&mut shell(&cluster, 3, token, &kept));
    events.line(": subscribed").await;
    let one = "curl --silent --header \"Authorization: Bearer $TOKEN\" --data $0 $NODE/publish/kitchen/count";
    output(shell(&cluster, 1, token, one).arg("first")).await;
    let id = events.line("id: ").await.replace("id: ", "");
    events.line("first").await;
    drop(events);
    output(shell(&cluster, 1, token, one).arg("second")).await;
    let kept = kept.replace("--no-buffer", &format!("--no-buffer --header 'Last-Event-ID: {id}'"));
    let mut events = Talker::start(&mut shell(&cluster, 2, token, &kept));
    let next = events.line("data: ").await;
    assert!(next.contains("second"), "{next}");

    let mut lamp = connect(&cluster, 3, lamp).await;
    lamp.subscribe(&[("kitchen/lamp", QoS::AtLeastOnce)]).await.expect("is allowed");
    let (said, ()) = tokio::join!(async { output(&mut shell(&cluster, 1, token, ask)).await }, answer(&mut lamp));
    assert_eq!(said, "is on");
}
