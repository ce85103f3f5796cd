//! The `pubsub` commands of Cloudflare's `wrangler`. Each command calls another node.

use std::path::PathBuf;

use rookery_broker::mqtt::codec::ReasonCode;
use tokio::process::Command;

use crate::admin::rest::pointed;
use crate::credentials::revocation::jti;
use crate::harness::{Running, Talker, connect, ended, folder, output, refusal, script, three, tool};

/// A terminal in which `wrangler` is used.
struct Terminal {
    cluster: Running,
    folder: PathBuf,
    /// How many commands were run.
    commands: u64,
}

impl Terminal {
    async fn open() -> Self {
        let folder = folder();
        std::fs::create_dir_all(&folder).expect("a new folder");
        Self { cluster: three().await, folder, commands: 0 }
    }

    /// The next node.
    fn turn(&mut self) -> u64 {
        self.commands += 1;
        self.commands % 3 + 1
    }

    async fn wrangler(&mut self, line: &str) -> String {
        let node = self.turn();
        let mut command = Command::new("node");
        command.arg(tool("node/node_modules/wrangler/bin/wrangler.js")).args(line.split(' '));
        pointed(&mut command, &self.cluster, node)
            .current_dir(&self.folder)
            .env("HOME", &self.folder)
            .env("NO_COLOR", "1")
            // It must call nobody but the node.
            .env("WRANGLER_SEND_METRICS", "false")
            .env("WRANGLER_SEND_ERROR_REPORTS", "false")
            .env("npm_config_registry", "http://127.0.0.1:9");
        if self.commands == 1 {
            // Then it asks the node for the account.
            command.env_remove("CLOUDFLARE_ACCOUNT_ID");
        }
        output(&mut command).await
    }
}

/// The client IDs and tokens that `wrangler` prints, as `ID: 'TOKEN'`.
fn tokens(said: &str) -> Vec<(String, String)> {
    let lines = said.lines().filter_map(|line| line.trim().split_once(": 'ey"));
    let token = |rest: &str| format!("ey{}", rest.trim_end_matches([',', '\'', ' ', '}']));
    lines.map(|(id, rest)| (id.trim_matches(['\'', '{', ' ']).to_owned(), token(rest))).collect()
}

#[tokio::test]
#[ignore = "interop: needs wrangler"]
async fn wrangler_and_curl_administer_a_broker() {
    let mut page = Terminal::open().await;
    let said = page.wrangler("pubsub namespace create north-plant").await;
    assert!(said.contains("Success! Created Pub/Sub Namespace north-plant"), "{said}");
    assert!(page.wrangler("pubsub namespace list").await.contains("north-plant"));
    assert!(page.wrangler("pubsub namespace describe north-plant").await.contains("name: 'north-plant'"));
    let said = page.wrangler("pubsub broker create boiler-sensors --namespace=north-plant").await;
    for part in
        ["name: 'boiler-sensors'", "authType: 'TOKEN'", "expiration: null", "mqtts://boiler-sensors.north-plant."]
    {
        assert!(said.contains(part), "{part}: {said}");
    }

    let said =
        page.wrangler("pubsub broker issue boiler-sensors --namespace=north-plant --number=2 --expiration=48h").await;
    let [(id, token), (other, _)] = &tokens(&said)[..] else { panic!("{said}") };
    assert_ne!(id, other);
    let (mut client, _) = page.cluster.connect(1, id, token).await.expect("the credential is good");
    let jti = jti(token);
    page.wrangler(&format!("pubsub broker revoke boiler-sensors --namespace=north-plant --jti={jti}")).await;
    assert_eq!(ended(&mut client).await, ReasonCode::NOT_AUTHORIZED);
    assert_eq!(refusal(page.cluster.connect(2, id, token).await), ReasonCode::NOT_AUTHORIZED);
    let said = page.wrangler("pubsub broker show-revocations boiler-sensors --namespace=north-plant").await;
    assert!(said.contains(&jti), "{said}");
    page.wrangler(&format!("pubsub broker unrevoke boiler-sensors --namespace=north-plant --jti={jti}")).await;
    connect(&page.cluster, 3, &(id.clone(), token.clone())).await;
    let said = page.wrangler("pubsub broker public-keys boiler-sensors --namespace=north-plant").await;
    assert_eq!(said.matches("crv: 'Ed25519'").count(), 2, "{said}");
    let update = "pubsub broker update boiler-sensors --namespace=north-plant --expiration=7d --description=mine";
    let said = page.wrangler(update).await;
    assert!(said.contains("expiration: 604800") && said.contains("description: 'mine'"), "{said}");

    // A credential from `curl` admits an MQTT client.
    let node = page.turn();
    let curl = "curl --silent --header \"Content-Type: application/json\" --oauth2-bearer \"$CLOUDFLARE_API_TOKEN\" \
                \"$CLOUDFLARE_API_BASE_URL/accounts/$CLOUDFLARE_ACCOUNT_ID/pubsub/namespaces/north-plant/brokers/boiler-sensors/credentials?type=TOKEN&topicAcl=#\"";
    let said = output(pointed(Command::new("bash").args(["-c", curl]), &page.cluster, node)).await;
    let said: serde_json::Value = serde_json::from_str(&said).expect("JSON");
    let (id, token) = said["result"].as_object().and_then(|all| all.iter().next()).expect("one credential");
    let info = page.cluster.info();
    let mut first = Talker::start(
        Command::new("node")
            .arg(script("impatient.cjs"))
            .env("NODE_PATH", tool("node/node_modules"))
            .env("NODE_EXTRA_CA_CERTS", &info.ca)
            .env("MQTT_URL", format!("mqtts://{}", info.node(1).mqtts))
            .env("MQTT_CLIENT_ID", id)
            .env("MQTT_TOKEN", token.as_str().expect("a token")),
    );
    first.line(&format!("roll/call <- {id} is here")).await;

    page.wrangler("pubsub broker delete boiler-sensors --namespace=north-plant").await;
    page.wrangler("pubsub namespace delete north-plant").await;
    assert!(!page.wrangler("pubsub namespace list").await.contains("north-plant"));
}
