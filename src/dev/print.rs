//! The texts that `rookery dev` prints.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitStatus;

use rookery_telemetry::tell;

use super::{DevInfo, DevNode, Layout};

/// The last version of `wrangler` that has the command `pubsub`.
const WRANGLER: &str = "wrangler@4.61.1";

/// Prints how to use the cluster: one line of JSON, or commands to paste.
pub fn ready(info: &DevInfo, layout: &Layout, json: bool) {
    let text = if json { serde_json::to_string(info).unwrap_or_default() } else { lines(info, layout).join("\n") };
    // The cluster serves even if nobody reads this.
    let _ = writeln!(std::io::stdout(), "{text}");
}

/// Says that the nodes run, but something is still missing.
pub fn unsettled(why: &str) {
    tell(&format!(
        "rookery: the nodes run, but the cluster is not complete yet: {why}. `rookery cluster status` shows when it is"
    ));
}

/// Says that a node was removed from the cluster.
pub fn removed(id: u64, layout: &Layout) {
    tell(&format!(
        "rookery: node {id} is no longer part of the cluster; the others continue. Its log is {}",
        layout.log_file(id).display()
    ));
}

/// Why a node's process ended: the last error in its log, or its exit status.
pub fn end(id: u64, status: &ExitStatus, layout: &Layout) -> String {
    let why = if status.success() { None } else { layout.last_words(id) };
    why.map_or_else(|| format!("ended ({status})"), |why| format!("ended: {why}"))
}

/// Says that a node's process ended. `left` other nodes run.
pub fn ended(id: u64, status: &ExitStatus, layout: &Layout, left: usize) {
    if status.code() == Some(i32::from(rookery_node::lifecycle::GONE)) {
        return removed(id, layout);
    }
    let others = match left {
        0 => "no other node runs",
        _ => "the others continue",
    };
    let regions = layout.regions_file().exists().then(|| format!(" --dev-regions {}", quoted(layout.root())));
    let regions = regions.unwrap_or_default();
    tell(&format!(
        "rookery: node {id} {}; {others}. Start it again with\n  {} serve --config {}{regions}",
        end(id, status, layout),
        program(),
        quoted(&layout.config_file(id))
    ));
}

/// How to call this program in a shell: by its name if that is enough, otherwise by its path.
fn program() -> String {
    let Ok(own) = std::env::current_exe() else { return "rookery".to_owned() };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|folder| folder.join("rookery")).find(|file| file.is_file());
    let same = found.is_some_and(|found| found.canonicalize().ok() == own.canonicalize().ok());
    if same { "rookery".to_owned() } else { quoted(&own) }
}

/// A path as one word of a shell command.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+=:@%,".contains(c);
    if text.chars().all(plain) { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

fn lines(info: &DevInfo, layout: &Layout) -> Vec<String> {
    let clients: Vec<&String> = info.credentials.keys().collect();
    let (Some(first), Some(last)) = (info.nodes.first(), info.nodes.last()) else { return Vec::new() };
    let (Some(sub), Some(publ)) = (clients.first(), clients.last()) else { return Vec::new() };
    let other = info.more_credentials.keys().next().unwrap_or(sub);
    let token = |client: &str| format!("\"$(cat {})\"", quoted(&layout.credential_file(client)));
    let (program, ca, folder) = (program(), quoted(&info.ca), quoted(layout.root()));
    let mosquitto = |program: &str, node: &DevNode, client: &str, rest: &str| {
        let (host, port) = node.mqtts.rsplit_once(':').unwrap_or((&node.mqtts, "8883"));
        format!(
            "  {program} -V 5 -h {host} -p {port} --cafile {ca} -i {client} -u any -P {} -q 1 {rest}",
            token(client)
        )
    };
    let own = |verb: &str, node: &DevNode, rest: &str| {
        format!("  {program} {verb} --dev-dir {folder} --node {} -q 1 {rest}", node.id)
    };
    let (host, port) = first.mqtts.rsplit_once(':').unwrap_or((&first.mqtts, "8883"));
    let mut all = vec![
        format!("{} node(s) up. Broker {} in namespace {}.", info.nodes.len(), info.broker, info.namespace),
        String::new(),
    ];
    all.extend(info.nodes.iter().map(|n| {
        let region = if n.region.is_empty() { String::new() } else { format!("  region {}", n.region) };
        format!(
            "  node {}{region}  mqtt {}  mqtts {}  ws {}  wss {}  grpc {}  rest {}  http {}  pid {}",
            n.id, n.mqtt, n.mqtts, n.ws, n.wss, n.grpc, n.rest, n.http, n.pid
        )
    }));
    all.extend([
        String::new(),
        format!("Subscribe on node {}, in a second terminal, with one of these or both:", first.id),
        own("sub", first, "'hello/#'"),
        mosquitto("mosquitto_sub", first, other, "-t 'hello/#'"),
        String::new(),
        format!("Publish on node {}, in another terminal:", last.id),
        own("pub", last, "hello/world 'hello from Rookery'"),
        mosquitto("mosquitto_pub", last, publ, "-t hello/world -m 'hello from mosquitto'"),
        String::new(),
        "With MQTT.js (npm install mqtt), in any folder:".to_owned(),
        format!(
            "  NODE_EXTRA_CA_CERTS={ca} BROKER_TOKEN={} node -e 'const c=require(\"mqtt\").connect(\"mqtts://{host}:{port}\",\
             {{protocolVersion:5,clientId:\"\",username:\"anything\",password:process.env.BROKER_TOKEN}});\
             c.on(\"connect\",()=>c.subscribe(\"hello/#\",()=>c.publish(\"hello/js\",\"hello from MQTT.js\")));\
             c.on(\"message\",(t,m)=>{{console.log(t,m.toString());c.end()}})'",
            token(publ)
        ),
        String::new(),
        format!("Administer it: {program} broker list --namespace {} --dev-dir {folder}", info.namespace),
        format!("Give it a name, so that commands find it from any folder: {program} context add dev --dev-dir {folder}"),
    ]);
    if !first.rest.is_empty() {
        all.extend([
            format!("Or with Cloudflare's wrangler (npm install {WRANGLER}), in any folder:"),
            format!(
                "  export CLOUDFLARE_API_BASE_URL=http://{}/client/v4 CLOUDFLARE_ACCOUNT_ID={} CLOUDFLARE_API_TOKEN=\"$(cat {})\"",
                first.rest,
                info.account,
                quoted(&info.api_token_file)
            ),
            "  npx wrangler pubsub namespace list".to_owned(),
        ]);
    }
    all.push(String::new());
    all.extend(for_azure(info, first, layout));
    let cut = if last.region.is_empty() { String::new() } else { format!("`cut {}`, `heal`, ", last.region) };
    let kill = format!("{program} dev kill {} --data-dir {folder}", last.id);
    all.extend([
        String::new(),
        format!("Break it: {kill}"),
        format!("In place of `kill {0}`, try {cut}`start {0}` and `add`.", last.id),
    ]);
    if !info.console.is_empty() {
        all.extend([String::new(), format!("See it in your browser: {}", info.console)]);
    }
    all.extend([String::new(), "Ctrl-C stops all nodes. Their data stays for the next `rookery dev`.".to_owned()]);
    all
}

/// How to run a program that was written for Azure Web PubSub. The handler is that of Azure's chat sample.
fn for_azure(info: &DevInfo, node: &DevNode, layout: &Layout) -> Vec<String> {
    let Some(hub) = &info.hub else {
        return vec!["For a connection string of Azure Web PubSub, start with `--hub sample_chat`.".to_owned()];
    };
    let (ca, folder, name) = (quoted(&info.ca), quoted(layout.root()), quoted(Path::new(&hub.name)));
    vec![
        "Run a program for Azure Web PubSub, such as its JavaScript chat, after:".to_owned(),
        format!("  export NODE_EXTRA_CA_CERTS={ca} WebPubSubConnectionString='{}'", hub.connection_string),
        format!(
            "  {} hub handler set {name} --dev-dir {folder} --url http://localhost:8080/eventhandler \
             --user-events '*' --system-events connected",
            program()
        ),
        format!("In your browser, first open https://{}/api/health and accept the certificate.", node.wss),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_any_path_as_one_word() {
        for (path, word) in [
            ("/srv/rookery-data/node-1.toml", "/srv/rookery-data/node-1.toml"),
            ("/srv/my data", "'/srv/my data'"),
            ("/srv/it's $HOME", r"'/srv/it'\''s $HOME'"),
        ] {
            assert_eq!(quoted(Path::new(path)), word);
        }
    }
}
