//! Prepares the folder before any node starts: finds or writes the nodes' settings, and checks that their ports are
//! free.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::Duration;

use rookery_cluster::join::NodeFiles;
use rookery_config::Unavailable;
use tokio::time::{sleep, timeout};
use toml::de::{DeTable, DeValue};

use super::regions::Regions;
use super::{DEFAULT_NODES, DevError, DevOptions, Layout, MAX_NODES, PortChoice, PortClaims, Ports};

/// Time limit for the nodes of a killed `rookery dev` to end.
const FORMER_NODES: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Prepares the folder. Returns the number of nodes.
///
/// # Errors
/// The folder has another number of nodes, or a node's data is missing, or a port is in use. No node was started.
pub async fn prepare(layout: &Layout, options: &DevOptions, claims: &mut PortClaims) -> Result<u64, DevError> {
    let found = layout.nodes();
    let regions = regions(layout, options)?;
    let in_new_folder = (DEFAULT_NODES * regions.names().len() as u64).clamp(DEFAULT_NODES, MAX_NODES);
    let nodes = options.nodes.unwrap_or(if found == 0 { in_new_folder } else { found });
    let mut members = Vec::new();
    for id in (1..=MAX_NODES).filter(|id| layout.config_file(*id).exists()) {
        layout.config(id)?.addresses().into_iter().for_each(|(_, at)| _ = claims.claim(at.port()));
    }
    for id in 1..=MAX_NODES {
        if layout.config_file(id).exists() {
            adopt(layout, id)?;
            add_rest(layout, id, options.ports, claims)?;
            if is_member(layout, id)? {
                members.push(id);
            }
        } else if holds_member(&layout.node(id)) {
            members.push(id);
        }
    }
    if !members.is_empty() && found != nodes {
        return Err(DevError::OtherSize { path: layout.root().to_owned(), found });
    }
    if !members.is_empty() && !members.contains(&1) {
        return Err(DevError::FirstIsMissing(layout.node(1)));
    }
    for id in nodes + 1..=found {
        let path = layout.config_file(id);
        fs::remove_file(&path).map_err(DevError::io(&path))?;
    }
    for id in (1..=nodes).filter(|id| !layout.config_file(*id).exists()) {
        let ports = Ports::choose(id, options.ports, claims).map_err(DevError::io(&layout.config_file(id)))?;
        layout.write_config(id, &ports, regions.of_node(id))?;
    }
    former_nodes_end(layout).await;
    (1..=nodes).try_for_each(|id| check_ports(layout, id))?;
    regions.heal()?;
    Ok(nodes)
}

/// The folder's regions. A new folder gets those of `options`.
fn regions(layout: &Layout, options: &DevOptions) -> Result<Regions, DevError> {
    let (found, wanted) = (Regions::read(layout)?, Regions::new(layout, options.regions.clone())?);
    if wanted.names().is_empty() || wanted.names() == found.names() {
        return Ok(found);
    }
    if layout.nodes() > 0 {
        let has = if found.names().is_empty() {
            "no regions".to_owned()
        } else {
            format!("the regions {}", found.names().join(","))
        };
        return Err(DevError::Refused(format!(
            "{} holds a cluster with {has}: start it without --regions, or choose another directory with --data-dir",
            layout.root().display()
        )));
    }
    if options.nodes.is_some_and(|nodes| nodes < wanted.names().len() as u64) {
        return Err(DevError::Refused("each region needs a node: raise --nodes".to_owned()));
    }
    wanted.write().map(|()| wanted)
}

/// Refuses a node whose ports are in use.
pub fn check_ports(layout: &Layout, id: u64) -> Result<(), DevError> {
    match &layout.config(id)?.unavailable()[..] {
        [] => Ok(()),
        in_the_way => Err(DevError::Ports { node: id, what: listed(in_the_way), config: layout.config_file(id) }),
    }
}

/// Names the first port in use and counts the others. If a copy of this folder is running, all of them are in use.
fn listed(all: &[Unavailable]) -> String {
    let first = all.first().map(ToString::to_string).unwrap_or_default();
    if all.len() < 2 { first } else { format!("{first}, and {} more of its ports are taken", all.len() - 1) }
}

/// Whether the node is a member of a cluster.
pub fn is_member(layout: &Layout, id: u64) -> Result<bool, DevError> {
    let folder = layout.config(id)?.node.data_dir;
    Ok(NodeFiles::load(&folder).map_err(DevError::io(&folder))?.is_some())
}

fn holds_member(data: &Path) -> bool {
    NodeFiles::load(data).is_ok_and(|files| files.is_some())
}

/// The settings have the absolute path of the data folder, so that the user can start a node from any folder. After the
/// folder of `rookery dev` was moved or copied, this path is wrong and must be changed.
fn adopt(layout: &Layout, id: u64) -> Result<(), DevError> {
    let (own, named) = (layout.node(id), layout.config(id)?.node.data_dir);
    let same = own == named || own.canonicalize().is_ok_and(|own| named.canonicalize().is_ok_and(|named| own == named));
    // The user may have moved a node's data to another disk and changed the settings accordingly. Then there is no
    // settings file of `rookery dev` beside the data, and the path stays.
    let by_hand = || !holds_member(&own) && holds_member(&named) && !beside(&named, &layout.config_file(id));
    if same || by_hand() {
        return Ok(());
    }
    let path = layout.config_file(id);
    let text = fs::read_to_string(&path).map_err(DevError::io(&path))?;
    match with_data_dir(&text, &own) {
        Some(text) => layout.rewrite_config(id, &text),
        None => Ok(()),
    }
}

/// Gives a node a REST API if its settings do not say whether it has one: they were written by an earlier release.
fn add_rest(layout: &Layout, id: u64, choice: PortChoice, claims: &mut PortClaims) -> Result<(), DevError> {
    let path = layout.config_file(id);
    let text = fs::read_to_string(&path).map_err(DevError::io(&path))?;
    let Some(at) = place_for_rest(&text) else { return Ok(()) };
    let port = Ports::choose_rest(id, choice, claims).map_err(DevError::io(&path))?;
    layout.rewrite_config(id, &format!("{}rest = \"127.0.0.1:{port}\"\n{}", &text[..at], &text[at..]))
}

/// Where a line with `api.rest` can be added to the settings: before the line of `api.grpc`. `None` if there is no such
/// line, or if the settings have an `api.rest`.
fn place_for_rest(text: &str) -> Option<usize> {
    let parsed = DeTable::parse(text).ok()?;
    let (_, api) = parsed.get_ref().iter().find(|(key, _)| key.get_ref() == "api")?;
    let DeValue::Table(api) = api.get_ref() else { return None };
    let has = |name: &str| api.iter().find(|(key, _)| key.get_ref() == name);
    let (grpc, _) = has("grpc").filter(|_| has("rest").is_none())?;
    let line = text[..grpc.span().start].rfind('\n').map_or(0, |end| end + 1);
    text[line..].trim_start().starts_with("grpc").then_some(line)
}

/// Whether the folder that contains `data` has a file with the name of `config`.
fn beside(data: &Path, config: &Path) -> bool {
    data.parent().zip(config.file_name()).is_some_and(|(folder, name)| folder.join(name).exists())
}

/// Replaces `node.data_dir` in the settings and leaves everything else unchanged.
fn with_data_dir(text: &str, data: &Path) -> Option<String> {
    let parsed = DeTable::parse(text).ok()?;
    let (_, node) = parsed.get_ref().iter().find(|(key, _)| key.get_ref() == "node")?;
    let DeValue::Table(node) = node.get_ref() else { return None };
    let (_, value) = node.iter().find(|(key, _)| key.get_ref() == "data_dir")?;
    let span = value.span();
    let data = toml::Value::String(data.to_str()?.to_owned());
    Some(format!("{}{data}{}", &text[..span.start], &text[span.end..]))
}

/// Waits for the nodes of an earlier `rookery dev`. If it was killed, they end a moment later, and then their ports are
/// free.
async fn former_nodes_end(layout: &Layout) {
    let Some(info) = layout.read_info() else { return };
    let incarnations = |pid: u32, id: u64| {
        let command = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let config = layout.config_file(id);
        let mut words = command.split(|byte| *byte == 0);
        words.any(|word| word == config.as_os_str().as_bytes())
    };
    let gone = async {
        while info.nodes.iter().any(|node| incarnations(node.pid, node.id)) {
            sleep(LOOK_EVERY).await;
        }
    };
    // If they do not end, their ports are in use, and the caller reports that.
    let _ = timeout(FORMER_NODES, gone).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(nodes: Option<u64>, root: &Path) -> DevOptions {
        DevOptions {
            nodes,
            regions: Vec::new(),
            data_dir: root.to_owned(),
            ports: PortChoice::Auto,
            json: true,
            anonymous: false,
            hub: None,
        }
    }

    #[test]
    fn settings_without_a_rest_api_get_one() {
        for (text, place) in [
            ("[api]\ngrpc = \"a\"\nhttp = \"b\"\n", Some(6)),
            ("[api]\n# here\n  grpc = \"a\"", Some(13)),
            ("[api]\nrest = \"off\"\ngrpc = \"a\"\n", None),
            ("[api]\nhttp = \"b\"\n", None),
            ("api = {grpc = \"a\"}\n", None),
            ("[node]\n", None),
        ] {
            assert_eq!(place_for_rest(text), place, "{text}");
        }
    }

    #[test]
    fn only_the_data_folder_changes_in_the_settings() {
        let text = "# mine\n[node]\nname = \"a\"\ndata_dir = '/old place/node-1' # here\n[log]\nlevel = \"debug\"\n";
        let new = with_data_dir(text, Path::new("/new \"place\"/node-1")).unwrap();
        assert_eq!(new, text.replace("'/old place/node-1'", "'/new \"place\"/node-1'"));
        assert_eq!(with_data_dir("[log]\nlevel = \"debug\"\n", Path::new("/x")), None);
    }

    #[tokio::test]
    async fn a_moved_folder_keeps_its_nodes() {
        let base = std::env::temp_dir().join(format!("rookery-dev-setup-{}", std::process::id()));
        let _ = fs::remove_dir_all(&base);
        let (old, new) = (base.join("old"), base.join("a new name"));
        let layout = Layout::open(&old).unwrap();
        assert_eq!(prepare(&layout, &options(Some(2), &old), &mut PortClaims::default()).await.unwrap(), 2);
        let ports = layout.config(2).unwrap().addresses();
        fs::rename(&old, &new).unwrap();
        let layout = Layout::open(&new).unwrap();
        assert_eq!(prepare(&layout, &options(None, &new), &mut PortClaims::default()).await.unwrap(), 2);
        let config = layout.config(2).unwrap();
        assert_eq!((config.node.data_dir.clone(), config.addresses()), (layout.node(2), ports));
        assert!(!old.exists(), "nothing is made at the old place");
        let _taken = std::net::TcpListener::bind(config.listeners.mqtt[0]).unwrap();
        let error = prepare(&layout, &options(None, &new), &mut PortClaims::default()).await.unwrap_err().to_string();
        let port = config.listeners.mqtt[0].port();
        assert!(error.contains(&format!("port {port} is in use (listeners.mqtt)")), "{error}");
        assert!(error.contains("node-2.toml"), "{error}");
        fs::remove_dir_all(&base).unwrap();
    }
}
