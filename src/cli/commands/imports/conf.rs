//! The syntax of mosquitto's files.

/// Options that belong to the listener above them.
const OF_LISTENER: &[&str] = &[
    "cafile",
    "capath",
    "crlfile",
    "require_certificate",
    "use_identity_as_username",
    "use_subject_as_username",
    "mount_point",
    "max_qos",
    "use_username_as_clientid",
    "psk_hint",
    "bind_interface",
    "listener",
];
/// Options that do so only with `per_listener_settings`.
pub const SECURITY: [&str; 5] = ["password_file", "acl_file", "allow_anonymous", "plugin", "auth_plugin"];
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
    "notification_topic",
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

/// A mosquitto.conf with the files that it includes.
pub struct Conf {
    /// All options but those of bridges.
    pub all: Section,
    /// The port of each listener, and all options that hold for it. There is at least one.
    pub listeners: Vec<(String, Section)>,
    /// Each begins with its `connection`.
    pub bridges: Vec<Section>,
}

impl Conf {
    pub fn read(files: &dyn Files, name: &str) -> Result<Self, String> {
        let (mut all, mut bridges) = (Section::default(), Vec::<Section>::new());
        for line in with_includes(files, name)? {
            let key = line.key();
            if !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte)) {
                return Err(line.says("this is not an option of mosquitto"));
            } else if key == "connection" {
                bridges.push(Section(vec![line]));
            } else if OF_BRIDGE.contains(&key) || ["bridge_", "remote_", "local_"].iter().any(|it| key.starts_with(it))
            {
                bridges
                    .last_mut()
                    .ok_or_else(|| line.says(format!("{key} needs a `connection` above it")))?
                    .0
                    .push(line);
            } else {
                all.0.push(line);
            }
        }
        Ok(Self { listeners: listeners(&all)?, all, bridges })
    }
}

/// mosquitto follows `include_dir` only in its main file.
fn with_includes(files: &dyn Files, name: &str) -> Result<Vec<Line>, String> {
    let mut all = Vec::new();
    for line in lines(files, name)? {
        if line.key() != "include_dir" {
            all.push(line);
            continue;
        }
        let mut names = files.list(line.value()).map_err(|why| line.says(why))?;
        names.sort_by_key(|name| (name.to_lowercase(), name.clone()));
        for name in names.iter().filter(|name| name.ends_with(".conf")) {
            all.extend(lines(files, &format!("{}/{name}", line.value().trim_end_matches('/')))?);
        }
    }
    Ok(all)
}

fn listeners(all: &Section) -> Result<Vec<(String, Section)>, String> {
    let are_apart = all.flag("per_listener_settings")?;
    let is_own = |line: &&Line| OF_LISTENER.contains(&line.key()) || are_apart && SECURITY.contains(&line.key());
    let common = Section(all.0.iter().filter(|line| !is_own(line)).cloned().collect());
    let mut found = vec![(all.value("port").unwrap_or("1883").to_owned(), common.clone())];
    for line in &all.0 {
        if line.key() == "listener" {
            found.push((first_word(line.value()).0.to_owned(), common.clone()));
        }
        if let Some((_, section)) = found.last_mut().filter(|_| is_own(&line)) {
            section.0.push(line.clone());
        }
    }
    // The default listener exists only if it has an option, or if there is no other.
    if found.len() > 1 && all.value("port").is_none() && found[0].1.0.len() == common.0.len() {
        found.remove(0);
    }
    Ok(found)
}
