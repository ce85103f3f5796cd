//! The syntax of mosquitto's files.

use super::Choices;

/// Options that belong to the listener above them.
const OF_LISTENER: &str = "listener protocol cafile capath crlfile certfile keyfile require_certificate \
    use_identity_as_username use_subject_as_username use_username_as_clientid mount_point max_qos maximum_qos \
    max_connections max_topic_alias psk_hint bind_interface listener_allow_anonymous plugin_use websockets_origin \
    enable_proxy_protocol proxy_protocol_v2_require_tls accept_protocol_versions";
/// Options that do so only with `per_listener_settings`.
const SECURITY: [&str; 5] = ["password_file", "acl_file", "allow_anonymous", "plugin", "auth_plugin"];
/// Options that later lines belong to.
const OPENING: [&str; 6] = ["listener", "connection", "plugin", "auth_plugin", "global_plugin", "plugin_load"];
/// Options that belong to the bridge above them, besides those that begin with `bridge_`, `remote_` or `local_`.
const OF_BRIDGE: &[&str] = &[
    "address",
    "addresses",
    "topic",
    "username",
    "password",
    "clientid",
    "cleansession",
    "try_private",
    "start_type",
    "restart_timeout",
    "keepalive_interval",
    "notifications",
    "notifications_local_only",
    "notification_topic",
    "notifications_local_only",
    "idle_timeout",
    "threshold",
    "round_robin",
];

/// Where the files are. Errors are for people, and name the file.
pub trait Files {
    /// The content of a file.
    fn text(&self, name: &str) -> Result<String, String>;
    /// The names in a folder.
    fn list(&self, folder: &str) -> Result<Vec<String>, String>;
}

/// A line that is neither empty nor a comment.
#[derive(Clone, Debug)]
pub struct Line {
    /// Its file and number.
    pub place: String,
    pub text: String,
}

impl Line {
    pub fn key(&self) -> &str {
        first_word(&self.text).0
    }

    pub fn value(&self) -> &str {
        first_word(&self.text).1
    }

    /// A message about this line.
    pub fn says(&self, what: impl std::fmt::Display) -> String {
        format!("{}: {what}", self.place)
    }
}

/// The first word of a text, and the rest.
pub fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

pub fn lines(files: &dyn Files, name: &str) -> Result<Vec<Line>, String> {
    let text = files.text(name)?.replace("\r\n", "\n").replace('\u{feff}', "");
    let numbered =
        text.split(['\r', '\n']).map(str::trim).zip(1..).filter(|(it, _)| !it.is_empty() && !it.starts_with('#'));
    Ok(numbered.map(|(text, number)| Line { place: format!("{name}, line {number}"), text: text.to_owned() }).collect())
}

/// Some options. Of two with one name, the last counts.
#[derive(Clone, Debug, Default)]
pub struct Section(pub Vec<Line>);

impl Section {
    /// The option with one of these names.
    pub fn line(&self, keys: &[&str]) -> Option<&Line> {
        self.0.iter().rfind(|line| keys.contains(&line.key()))
    }

    pub fn value(&self, key: &str) -> Option<&str> {
        self.line(&[key]).map(Line::value)
    }

    pub fn flag(&self, key: &str) -> Result<bool, String> {
        self.line(&[key]).map_or(Ok(false), |line| match first_word(line.value()).0 {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(line.says(format!("{key} must be true or false"))),
        })
    }
}

/// A plugin that the configuration loads.
#[derive(Clone, Debug)]
pub struct Plugin {
    pub line: Line,
    /// The name of its file, without directory and extension.
    pub name: String,
    /// Its `plugin_opt_` lines.
    pub options: Section,
}

/// A listener, with the global options and plugins before its own.
#[derive(Clone, Debug, Default)]
pub struct Listener {
    pub port: String,
    pub options: Section,
    pub plugins: Vec<Plugin>,
    /// The configuration names no listener, so mosquitto listens on localhost.
    pub is_implicit: bool,
}

/// A mosquitto.conf with the files that it includes.
pub struct Conf {
    /// There is at least one.
    pub listeners: Vec<Listener>,
    /// Each begins with its `connection`.
    pub bridges: Vec<Section>,
    /// Messages about the lines that have no effect.
    pub skipped: Vec<String>,
}

impl Conf {
    pub fn read(files: &dyn Files, name: &str, choices: &Choices) -> Result<Self, String> {
        let mut reader = Reader { listeners: vec![Section::default()], ..Reader::default() };
        for line in lines(files, name)? {
            if line.key() != "include_dir" {
                reader.add(line, choices)?;
                continue;
            }
            let mut names = files.list(line.value()).map_err(|why| line.says(why))?;
            names.sort_by_key(|name| (name.to_lowercase(), name.clone()));
            // An included file does not continue the listener of another file.
            let outer = reader.current;
            for name in names.iter().filter(|name| name.ends_with(".conf")) {
                reader.current = DEFAULT_LISTENER;
                for line in lines(files, &format!("{}/{name}", line.value().trim_end_matches('/')))? {
                    reader.add(line, choices)?;
                }
            }
            reader.current = outer;
        }
        reader.finish(choices)
    }
}

/// The listener for options above the first `listener` of a file.
const DEFAULT_LISTENER: usize = 0;

/// Sorts lines by what they belong to.
#[derive(Default)]
struct Reader {
    global: Section,
    listeners: Vec<Section>,
    /// An index of `listeners`.
    current: usize,
    has_settings_per_listener: bool,
    plugins: Vec<Plugin>,
    bridges: Vec<Section>,
    skipped: Vec<String>,
}

impl Reader {
    fn add(&mut self, line: Line, choices: &Choices) -> Result<(), String> {
        let key = line.key();
        let starts_with = |prefixes: &[&str]| prefixes.iter().any(|it| key.starts_with(it));
        if !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte)) {
            return Err(line.says("this is not an option of mosquitto"));
        } else if choices.ignores(key) && OPENING.contains(&key) {
            return Err(line.says(format!("{key} cannot be ignored: use --listener, --no-bridges or a plugin's name")));
        } else if choices.ignores(key) {
            self.skipped.push(line.says(format!("{key}, because of --ignore")));
        } else if key == "include_dir" {
            self.skipped.push(line.says("mosquitto follows include_dir only in its main file"));
        } else if key == "connection" {
            self.bridges.push(Section(vec![line]));
        } else if OF_BRIDGE.contains(&key) || starts_with(&["bridge_", "remote_", "local_"]) {
            let bridge =
                self.bridges.last_mut().ok_or_else(|| line.says(format!("{key} needs a `connection` above it")))?;
            bridge.0.push(line);
        } else if starts_with(&["plugin_opt_", "auth_opt_"]) {
            let plugin = self.plugins.last_mut().ok_or_else(|| line.says(format!("{key} needs a plugin above it")))?;
            plugin.options.0.push(line);
        } else {
            self.add_option(line)?;
        }
        Ok(())
    }

    fn add_option(&mut self, line: Line) -> Result<(), String> {
        let key = line.key();
        match key {
            "per_listener_settings" => self.has_settings_per_listener |= Section(vec![line.clone()]).flag(key)?,
            "listener" => {
                self.current = self.listeners.len();
                self.listeners.push(Section::default());
            }
            "plugin" | "auth_plugin" | "global_plugin" | "plugin_load" => {
                let file = line.value().rsplit(['/', '\\', ' ', '\t']).next().unwrap_or_default();
                let name = file.split('.').next().unwrap_or_default().to_owned();
                self.plugins.push(Plugin { line: line.clone(), name, options: Section::default() });
            }
            _ => {}
        }
        let is_own =
            OF_LISTENER.split(' ').any(|it| it == key) || self.has_settings_per_listener && SECURITY.contains(&key);
        let section = match key {
            "port" | "bind_address" => &mut self.listeners[DEFAULT_LISTENER],
            _ if is_own => &mut self.listeners[self.current],
            _ => &mut self.global,
        };
        section.0.push(line);
        Ok(())
    }

    fn finish(mut self, choices: &Choices) -> Result<Conf, String> {
        let default = &self.listeners[DEFAULT_LISTENER];
        let is_implicit = self.listeners.len() == 1 && default.line(&["port", "bind_address"]).is_none();
        // These options alone do not make mosquitto open its default listener.
        if self.listeners.len() > 1 && default.0.iter().all(|it| ["allow_anonymous", "acl_file"].contains(&it.key())) {
            for line in self.listeners.remove(DEFAULT_LISTENER).0 {
                let why = "has no effect in mosquitto either, because no `listener` is above it in its file";
                self.skipped.push(line.says(format!("{} {why}", line.key())));
            }
        }
        let mut listeners = Vec::new();
        for own in &self.listeners {
            let port = own.line(&["listener", "port"]).map_or("1883", |line| first_word(line.value()).0).to_owned();
            let options = Section([&self.global.0[..], &own.0[..]].concat());
            let mut plugins = self.plugins_of(&options)?;
            plugins.retain(|it| !choices.ignores(&it.name));
            listeners.push(Listener { port, options, plugins, is_implicit });
        }
        for plugin in &self.plugins {
            if choices.ignores(&plugin.name) {
                self.skipped.push(plugin.line.says(format!("plugin {}, because of --ignore", plugin.name)));
            } else if !listeners.iter().flat_map(|it| &it.plugins).any(|it| it.line.place == plugin.line.place) {
                let name = &plugin.name;
                return Err(plugin
                    .line
                    .says(format!("no listener has a plugin_use for {name}: add one, or --ignore {name}")));
            }
        }
        Ok(Conf { listeners, bridges: self.bridges, skipped: self.skipped })
    }

    /// The plugins that the options of a listener load or use.
    fn plugins_of(&self, options: &Section) -> Result<Vec<Plugin>, String> {
        let mut found = Vec::new();
        for line in &options.0 {
            let is_meant = |plugin: &&Plugin| match line.key() {
                "plugin_use" => plugin.line.key() == "plugin_load" && first_word(plugin.line.value()).0 == line.value(),
                "plugin_load" => false,
                _ => plugin.line.place == line.place,
            };
            match self.plugins.iter().find(is_meant) {
                Some(plugin) => found.push(plugin.clone()),
                None if line.key() == "plugin_use" => return Err(line.says("no plugin_load has this name")),
                None => {}
            }
        }
        Ok(found)
    }
}
