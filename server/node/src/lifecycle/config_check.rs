//! Checks whether a node with these settings could serve on this machine, without starting it.

use std::net::ToSocketAddrs as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rookery_base::clock::UnixMillis;
use rookery_cluster::join::NodeFiles;
use rookery_config::{Config, Location, Unavailable};
use rookery_edge::listeners::reload;
use rookery_edge::outbound;
use rustix::fs::Access;

use super::{recover, sealing_key};

/// How deep the folders in a data folder are nested at most.
const DEPTH: u32 = 4;

/// The mistakes, one line each. Changes nothing; opens each port for a moment and looks up host names.
pub fn mistakes(config: &Config, now: UnixMillis) -> Vec<String> {
    let mut found: Vec<String> = config.log.mistake().into_iter().collect();
    found.extend(reload::mistakes(&config.listeners, now));
    found.extend(unusable(&config.node.data_dir).map(|why| format!("node.data_dir: {why}")));
    found.extend(sealing_key::mistake(config));
    found.extend(backup_mistake(config));
    found.extend(outbound::authorities(&config.outbound).err());
    let taken = config.unavailable();
    found.extend(taken.iter().filter(|port| !is_own(port, &config.node.data_dir)).map(ToString::to_string));
    let advertised = config.cluster.advertise.iter().map(|at| ("cluster.advertise", at));
    let names = advertised.chain(config.cluster.seeds.iter().map(|at| ("cluster.seeds", at)));
    found.extend(names.filter_map(|(key, at)| {
        let error = at.to_socket_addrs().err()?;
        Some(format!("{key}: the host name in {at} cannot be resolved: {}", last_words(&error)))
    }));
    found
}

fn backup_mistake(config: &Config) -> Option<String> {
    if let Some(Location::Path(folder)) = &config.backup.to
        && let Err(error) = fs::read_dir(folder).and_then(|_| may(folder, Access::WRITE_OK))
    {
        return Some(format!("backup.to: {}: {error}", folder.display()));
    }
    sealing_key::read(config.backup.key.as_ref()?).err().map(|why| format!("backup.key: {why}"))
}

/// Why a node that runs as this user could not use the data folder, or could not create it.
fn unusable(data: &Path) -> Option<String> {
    let missing =
        |folder: &&Path| fs::symlink_metadata(folder).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    let checked = match data.ancestors().find(|folder| !missing(folder)) {
        Some(found) if found == data => open_all(data, DEPTH),
        parent => {
            let parent = parent.unwrap_or(Path::new("."));
            may(parent, Access::WRITE_OK | Access::EXEC_OK).map_err(|error| (parent.to_owned(), error))
        }
    };
    match checked {
        Ok(()) => NodeFiles::load(data).err().map(|error| format!("{}: {error}", data.display())),
        Err((path, error)) if error.kind() == io::ErrorKind::PermissionDenied => Some(format!(
            "this user may not use {}: run the check as the node's user, and give that user the whole data directory (chown -R)",
            path.display()
        )),
        Err((path, error)) => Some(format!("{}: {error}", path.display())),
    }
}

/// Checks that this user may read and write a folder and the node's files in it. Returns the first path that fails.
fn open_all(folder: &Path, depth: u32) -> Result<(), (PathBuf, io::Error)> {
    let entries =
        fs::read_dir(folder).and_then(|entries| may(folder, Access::WRITE_OK | Access::EXEC_OK).map(|()| entries));
    for entry in entries.map_err(|error| (folder.to_owned(), error))?.flatten() {
        let (name, path) = (entry.file_name(), entry.path());
        if name == "lost+found" || depth == DEPTH && !recover::is_data(&name.to_string_lossy()) {
            continue;
        }
        if path.is_dir() {
            depth.checked_sub(1).map_or(Ok(()), |depth| open_all(&path, depth))?;
            continue;
        }
        // Key and certificate files need no write permission: the node replaces such a file instead of writing to it.
        let access =
            if folder.ends_with("pki") || folder.ends_with("secrets") { Access::empty() } else { Access::WRITE_OK };
        match may(&path, Access::READ_OK | access) {
            // A running node may have deleted it just now.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err((path, error)),
            _ => {}
        }
    }
    Ok(())
}

fn may(path: &Path, access: Access) -> io::Result<()> {
    Ok(rustix::fs::access(path, access)?)
}

/// Whether the port is in use by the running node of this data folder.
fn is_own(port: &Unavailable, data: &Path) -> bool {
    match &port.holder {
        Some(holder) => holder.has_open(data),
        // A process of another user has the port, and the data folder belongs to another user too.
        None => port.in_use() && fs::read_dir(data).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied),
    }
}

/// The part of the resolver's error behind "failed to lookup address information:".
fn last_words(error: &io::Error) -> String {
    let text = error.to_string();
    text.rsplit(": ").next().unwrap_or_default().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use rookery_config::Flags;

    use super::*;

    #[test]
    fn a_data_folder_that_a_node_cannot_open_is_a_mistake() {
        let data = std::env::temp_dir().join(format!("rookery-unusable-{}", std::process::id()));
        assert_eq!(unusable(&data.join("not/made/yet")), None);
        assert_eq!(unusable(Path::new("not-made-yet")), None);
        fs::create_dir_all(&data).unwrap();
        fs::write(data.join("node.json"), "{").unwrap();
        assert!(unusable(&data).unwrap().contains("node.json"));
        assert!(unusable(&data.join("node.json")).unwrap().contains("Not a directory"));
        fs::remove_dir_all(&data).unwrap();
    }

    #[test]
    fn ports_of_others_and_unknown_names_are_mistakes() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = taken.local_addr().unwrap();
        let data = std::env::temp_dir().join(format!("rookery-preview-{}", std::process::id()));
        fs::create_dir_all(&data).unwrap();
        let set = [
            ("NODE_DATA_DIR", data.display().to_string()),
            ("CLUSTER_LISTEN", "127.0.0.1:0".to_owned()),
            ("CLUSTER_SEEDS", "127.0.0.1:1, no..name:1".to_owned()),
            ("LISTENERS_MQTT", at.to_string()),
            ("LISTENERS_MQTTS", "off".to_owned()),
            ("LISTENERS_WSS", "off".to_owned()),
            ("API_GRPC", "127.0.0.1:0".to_owned()),
            ("API_HTTP", "off".to_owned()),
            ("LOG_LEVEL", "inof".to_owned()),
        ];
        let set = set.map(|(key, value)| (format!("ROOKERY_{key}").into(), value.into()));
        let config = Config::load(None, set, &Flags::default()).unwrap();
        let found = mistakes(&config, UnixMillis(0));
        assert_eq!(found.len(), 3, "{found:?}");
        assert!(found[0].starts_with("log.level: \"inof\" is not a level"), "{found:?}");
        assert!(found[1].starts_with(&format!("port {} is in use (listeners.mqtt)", at.port())), "{found:?}");
        assert!(found[2].starts_with("cluster.seeds: the host name in no..name:1 cannot be resolved"), "{found:?}");
        // The process that has a file of the data folder open is the node itself.
        let _node = fs::File::create(data.join("lock")).unwrap();
        assert_eq!(mistakes(&config, UnixMillis(0)).len(), 2);
        fs::remove_dir_all(&data).unwrap();
    }
}
