//! The first screen of `rookery dev`, and the commands of `rookery dev examples`.

use std::path::Path;

use super::print::{program, quoted};
use super::{DevError, DevInfo, DevNode, Layout, control};

/// The last version of `wrangler` that has the command `pubsub`.
const WRANGLER: &str = "wrangler@4.61.1";

/// The console's link, the addresses, and a command each to subscribe and to publish.
pub(super) fn greeting(info: &DevInfo, layout: &Layout) -> String {
    let (Some(first), Some(last)) = (info.nodes.first(), info.nodes.last()) else { return String::new() };
    let program = program(shortened);
    let folder = shortened(layout.root());
    let mut sections = Vec::new();
    if !info.console.is_empty() {
        sections.push(format!("Console: {}", info.console));
    }
    sections.push(format!(
        "Broker {} in namespace {} is ready:\n{}",
        info.broker,
        info.namespace,
        addresses(&info.nodes)
    ));
    sections.push(section(
        "Subscribe and publish, from two more terminals in this directory:",
        &[
            format!("{program} sub --dev-dir {folder} --node {} 'hello/#'", first.id),
            format!("{program} pub --dev-dir {folder} --node {} hello/world 'hello from Rookery'", last.id),
        ],
    ));
    sections.extend(for_azure(info, first, layout));
    sections.push(format!(
        "More examples: {program} dev examples --dev-dir {folder}\n\
         Ctrl-C stops all nodes. Their data stays for the next `rookery dev`."
    ));
    sections.join("\n\n")
}

/// Commands for the cluster that runs in `folder`. They work in any directory.
///
/// # Errors
/// No cluster runs there, or it is not ready yet.
pub async fn examples(folder: &Path) -> Result<String, DevError> {
    control::connect(folder).await?;
    let layout = Layout::open(folder)?;
    let text = layout.read_info().and_then(|info| examples_for(&info, &layout));
    text.ok_or_else(|| DevError::Refused("the cluster is still starting: try again when it is ready".to_owned()))
}

fn examples_for(info: &DevInfo, layout: &Layout) -> Option<String> {
    let first = info.nodes.first()?;
    let last = info.nodes.last()?;
    let program = program(quoted);
    let folder = quoted(layout.root());
    let mut sections = for_clients(info, layout)?;
    sections.push(section(
        "Administer the cluster, and add a context so that commands need no --dev-dir:",
        &[
            format!("{program} broker list --namespace {} --dev-dir {folder}", info.namespace),
            format!("{program} context add dev --dev-dir {folder}"),
        ],
    ));
    if !first.rest.is_empty() {
        let variables = format!(
            "export CLOUDFLARE_API_BASE_URL=http://{}/client/v4 CLOUDFLARE_ACCOUNT_ID={} CLOUDFLARE_API_TOKEN=\"$(cat {})\"",
            first.rest,
            info.account,
            quoted(&info.api_token_file)
        );
        let title = format!("Use Cloudflare's wrangler (npm install {WRANGLER}):");
        sections.push(section(&title, &[variables, "npx wrangler pubsub namespace list".to_owned()]));
    }
    let without_hub = "For an Azure Web PubSub connection string, start `rookery dev` with `--hub sample_chat`.";
    sections.push(for_azure(info, first, layout).unwrap_or_else(|| without_hub.to_owned()));
    let order = |words: &str| format!("{program} dev {words} --dev-dir {folder}");
    sections.push(section(
        "Kill a node, restart it, or add one:",
        &[order(&format!("kill {}", last.id)), order(&format!("start {}", last.id)), order("add")],
    ));
    if !last.region.is_empty() {
        sections.push(section(
            "Partition the network, and heal it:",
            &[order(&format!("cut {}", last.region)), order("heal")],
        ));
    }
    Some(sections.join("\n\n"))
}

fn for_clients(info: &DevInfo, layout: &Layout) -> Option<Vec<String>> {
    let first = info.nodes.first()?;
    let subscriber = info.more_credentials.keys().chain(info.credentials.keys()).next()?;
    let publisher = info.credentials.keys().next_back()?;
    let ca = quoted(&info.ca);
    let token = |client: &str| format!("\"$(cat {})\"", quoted(&layout.credential_file(client)));
    let flags = |node: &DevNode, client: &str| {
        let (host, port) = node.mqtts.rsplit_once(':').unwrap_or((&node.mqtts, "8883"));
        format!("-V 5 -h {host} -p {port} --cafile {ca} -i {client} -u any -P {} -q 1", token(client))
    };
    let mosquitto = [
        format!("mosquitto_sub {} -t 'hello/#'", flags(first, subscriber)),
        format!("mosquitto_pub {} -t hello/world -m 'hello from mosquitto'", flags(info.nodes.last()?, publisher)),
    ];
    let javascript = format!(
        "NODE_EXTRA_CA_CERTS={ca} BROKER_TOKEN={} node -e 'const c=require(\"mqtt\").connect(\"mqtts://{}\",\
         {{protocolVersion:5,clientId:\"\",username:\"anything\",password:process.env.BROKER_TOKEN}});\
         c.on(\"connect\",()=>c.subscribe(\"hello/#\",()=>c.publish(\"hello/js\",\"hello from MQTT.js\")));\
         c.on(\"message\",(t,m)=>{{console.log(t,m.toString());c.end()}})'",
        token(publisher),
        first.mqtts
    );
    Some(vec![
        section("Subscribe and publish with mosquitto's clients:", &mosquitto),
        section("Use MQTT.js (npm install mqtt):", &[javascript]),
    ])
}

/// How to run an application that was written for Azure Web PubSub. The handler is that of Azure's chat sample.
fn for_azure(info: &DevInfo, node: &DevNode, layout: &Layout) -> Option<String> {
    let hub = info.hub.as_ref()?;
    let commands = [
        format!(
            "export NODE_EXTRA_CA_CERTS={} WebPubSubConnectionString='{}'",
            quoted(&info.ca),
            hub.connection_string
        ),
        format!(
            "{} hub handler set {} --dev-dir {} --url http://localhost:8080/eventhandler \
             --user-events '*' --system-events connected",
            program(quoted),
            quoted(Path::new(&hub.name)),
            quoted(layout.root())
        ),
    ];
    Some(format!(
        "{}\nIn your browser, first open https://{}/api/health and accept the certificate.",
        section("Before you start an Azure Web PubSub application, such as its JavaScript chat:", &commands),
        node.wss
    ))
}

fn section(title: &str, commands: &[String]) -> String {
    format!("{title}\n  {}", commands.join("\n  "))
}

/// A path as one word of a shell command, relative to the current directory if it is inside.
fn shortened(path: &Path) -> String {
    match std::env::current_dir().ok().and_then(|current| path.strip_prefix(current).ok()) {
        Some(relative) => quoted(&Path::new(".").join(relative)),
        None => quoted(path),
    }
}

/// A table with a row for each node. An address on the host of the node's API shows only its port.
fn addresses(nodes: &[DevNode]) -> String {
    let region = if nodes.iter().any(|node| !node.region.is_empty()) { "region" } else { "" };
    let heading = ["node", "host", "mqtt", "mqtts", "ws", "wss", "grpc", "rest", "http", region];
    let mut rows = vec![Vec::from(heading.map(str::to_owned))];
    for node in nodes {
        let (host, _) = node.grpc.rsplit_once(':').unwrap_or_default();
        let mut row = vec![node.id.to_string(), host.to_owned()];
        for address in [&node.mqtt, &node.mqtts, &node.ws, &node.wss, &node.grpc, &node.rest, &node.http] {
            row.push(match address.rsplit_once(':') {
                Some((its_host, port)) if its_host == host => port.to_owned(),
                Some(_) => address.clone(),
                None => "-".to_owned(),
            });
        }
        row.push(node.region.clone());
        rows.push(row);
    }
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let line = |row: &Vec<String>| {
        let cells: Vec<_> = row.iter().enumerate().map(|(column, cell)| format!("{cell:0$}", width(column))).collect();
        format!("  {}", cells.join("  ").trim_end())
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_shows_edited_and_disabled_listeners() {
        let node = serde_json::json!({
            "id": 1, "pid": 9, "region": "eu", "mqtt": "0.0.0.0:1883", "mqtts": "127.0.0.1:8883", "ws": "", "wss": "",
            "grpc": "127.0.0.1:7947", "rest": "127.0.0.1:7949", "http": "127.0.0.1:7948"
        });
        let expected = [
            "  node  host       mqtt          mqtts  ws  wss  grpc  rest  http  region",
            "  1     127.0.0.1  0.0.0.0:1883  8883   -   -    7947  7949  7948  eu",
        ];
        assert_eq!(addresses(&[serde_json::from_value(node).unwrap()]), expected.join("\n"));
    }
}
