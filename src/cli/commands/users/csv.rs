//! Users in a CSV file, with plain passwords or with the hashes that EMQX exports.

use std::collections::HashMap;
use std::num::NonZeroU32;

use clap::Args;
use rookery_admin::resources::users::actions::checked;
use rookery_base::plain::plain;
use rookery_base::rng::SystemRng;
use rookery_edge::auth::{MAX_TOKEN_BYTES, PasswordHash, hash_password, hash_text};
use rookery_proto::admin::{ImportedUser, Topics};
use rookery_telemetry::tell;

use crate::cli::table::{Table, is_rounded};

const NAME: &[&str] = &["username", "userid", "user", "login", "clientid", "name"];

/// How the hexadecimal hashes of a file were made. The file does not say that.
#[derive(Clone, Debug, Default, Args)]
pub struct Hashing {
    /// The algorithm of the column `password_hash`. bcrypt and the hashes of mosquitto need none.
    #[arg(long, value_parser = ["plain", "bcrypt", "md5", "sha1", "sha256", "sha512", "pbkdf2-sha1", "pbkdf2-sha256", "pbkdf2-sha512"])]
    hash: Option<String>,
    /// For MD5 and SHA: whether the salt is a prefix or a suffix of the password.
    #[arg(long, value_parser = ["prefix", "suffix", "disable"], requires = "hash")]
    salt_position: Option<String>,
    /// For PBKDF2: the number of iterations.
    #[arg(long, value_name = "N", requires = "hash")]
    iterations: Option<u32>,
}

impl Hashing {
    /// The stored form of a hash.
    fn convert(&self, hash: &str, salt: &str) -> Result<String, String> {
        if hash.starts_with('$') || self.hash.as_deref() == Some("bcrypt") {
            return Ok(hash.to_owned());
        }
        let name = self.hash.as_deref().ok_or("say with --hash how the hashes were made, such as --hash sha256")?;
        let (algorithm, salt) = match self.salt_position.as_deref() {
            _ if name.starts_with("pbkdf2") => {
                (format!("{name}${}", self.iterations.ok_or("PBKDF2 needs --iterations")?), salt)
            }
            None if !salt.is_empty() => return Err("the hash has a salt, so --salt-position is needed".to_owned()),
            None | Some("disable") => (format!("{name}-suffix"), ""),
            Some(position) => (format!("{name}-{position}"), salt),
        };
        let bytes = (0..hash.len()).step_by(2).map(|at| u8::from_str_radix(hash.get(at..at + 2)?, 16).ok());
        Ok(hash_text(
            &algorithm,
            salt.as_bytes(),
            &bytes.collect::<Option<Vec<_>>>().ok_or("the hash is not hexadecimal")?,
        ))
    }
}

/// Reads and checks all users, and then hashes their plain passwords.
///
/// # Errors
/// What is wrong, and in which line.
pub fn read_users(
    bytes: &[u8],
    hashing: &Hashing,
    rounds: NonZeroU32,
    topics: Option<&Topics>,
) -> Result<Vec<ImportedUser>, String> {
    let table = Table::read(bytes, NAME)?;
    let [name, hash, password, salt] =
        [NAME, &["passwordhash", "hash"], &["password"], &["salt"]].map(|it| table.column(it));
    let (Some(name), Some(secret)) = (name, hash.or(password)) else {
        return Err(
            "a header must name the columns `username` and `password`, or `user_id` and `password_hash`".to_owned()
        );
    };
    let is_plain = hashing.hash.as_deref().map_or(hash.is_none() && salt.is_none(), |name| name == "plain");
    let (mut users, mut seen) = (Vec::new(), HashMap::new());
    for (line, row) in &table.rows {
        let cell = |at: usize| row.get(at).unwrap_or_default();
        let (name, secret) = (cell(name).trim(), cell(secret));
        let mut read = || {
            check_row(name, secret, row.iter().skip(table.header.len()))?;
            if let Some(first) = seen.insert(name, line) {
                return Err(format!("user {name:?} is in line {first} already"));
            }
            let hash = match is_plain {
                true => check_plain(secret, hashing).map(|()| String::new())?,
                false => hashing.convert(secret.trim(), salt.map_or("", cell).trim())?,
            };
            let user = ImportedUser { name: name.to_owned(), hash, topics: topics.cloned() };
            checked(&user).map(|_| user).map_err(|why| why.to_string())
        };
        users.push((read().map_err(|why| format!("line {line}: {why}"))?, secret));
    }
    let unused = table
        .header
        .iter()
        .enumerate()
        .filter(|(at, it)| ![Some(name), Some(secret), salt].contains(&Some(*at)) && !it.is_empty());
    unused.for_each(|(_, column)| tell(&format!("the column {} is not imported", plain(column))));
    let hashed = |(user, secret)| {
        if is_plain { ImportedUser { hash: hash_password(secret, rounds, &SystemRng), ..user } } else { user }
    };
    if users.is_empty() { Err("it has no users".to_owned()) } else { Ok(users.into_iter().map(hashed).collect()) }
}

fn check_row<'a>(name: &str, secret: &str, mut surplus: impl Iterator<Item = &'a str>) -> Result<(), &'static str> {
    if [name, secret].iter().any(|cell| cell.contains(['\r', '\n'])) {
        Err("a cell has a line end: is a quote missing?")
    } else if surplus.any(|cell| !cell.trim().is_empty()) {
        Err("there are more cells than the header has: put a password with a comma in quotes")
    } else if !(1..=MAX_TOKEN_BYTES).contains(&secret.trim().len()) {
        Err("the password is missing or too long")
    } else if is_rounded(name) || is_rounded(secret) {
        Err("a spreadsheet has rounded a number: format the column as text, and enter it again")
    } else {
        Ok(())
    }
}

/// Refuses what was probably not meant as a password.
fn check_plain(password: &str, hashing: &Hashing) -> Result<(), &'static str> {
    match () {
        () if hashing.hash.is_some() => Ok(()),
        () if password.trim() != password => {
            Err("the password begins or ends with a space: remove it, or keep it with --hash plain")
        }
        () if PasswordHash::parse(password).is_ok() => Err("the password is a hash: name its column `password_hash`"),
        () => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, hash: &str, position: &str) -> Result<Vec<ImportedUser>, String> {
        let [hash, salt_position] = [hash, position].map(|it| Some(it.to_owned()).filter(|it| !it.is_empty()));
        read_users(text.as_bytes(), &Hashing { hash, salt_position, iterations: Some(7) }, NonZeroU32::MIN, None)
    }

    #[test]
    fn users_keep_their_passwords() {
        for (text, hash, position) in [
            ("\u{feff}Hall 2, east\r\nName;User Name;Password\r\nPump; ann ;\"p;w\"\r\n", "", ""),
            (
                "user_id,password_hash,salt,is_superuser\nann,9b77f942fd29ed7c7de1363ad2bab245,5a17,false",
                "md5",
                "suffix",
            ),
            ("user_id,password_hash,salt\nann,b32f6debab5c717ed0285e162735f1d3f3a1634e,5a17", "sha1", "prefix"),
            ("user_id,password_hash,salt\nann,bfdf6a03e3bb092908a2f0bc336a898a,5a17", "pbkdf2-sha256", ""),
        ] {
            let [user] = &read(text, hash, position).unwrap()[..] else { panic!("{text}") };
            assert!(user.name == "ann" && PasswordHash::parse(&user.hash).unwrap().verifies(b"p;w"), "{text}");
        }
    }

    #[test]
    fn errors_name_the_line() {
        for (text, hash, why) in [
            ("ann,pw", "", "a header must name"),
            ("user,password\nann,a\n\nann,b", "", "line 4: user \"ann\" is in line 2 already"),
            ("user,password\nann,a,b", "", "line 2: there are more cells"),
            ("user,password\nann,", "", "line 2: the password is missing"),
            ("user, password\nann, a", "", "line 2: the password begins or ends with a space"),
            ("user,password_hash\nann,ab", "", "line 2: say with --hash"),
            ("user,password_hash,salt\nann,ab,c", "md5", "line 2: the hash has a salt"),
            ("user,password_hash\nann,ab", "md5", "line 2: user \"ann\": the hash is damaged"),
        ] {
            let said = read(text, hash, "").unwrap_err();
            assert!(said.starts_with(why), "{said}");
        }
    }
}
