//! mosquitto's password file.

use std::collections::BTreeMap;

use rookery_base::rng::SystemRng;
use rookery_edge::auth::{BadHash, DEFAULT_ROUNDS, PasswordHash, hash_password};

use super::Choices;
use super::conf::Line;

/// The hash of each user that can log in. Messages never repeat a line, which may be a password.
pub fn read(lines: &[Line], choices: &Choices, left_out: &mut Vec<String>) -> Result<BTreeMap<String, String>, String> {
    let mut hashes = BTreeMap::new();
    let mut seen = BTreeMap::new();
    for line in lines {
        let parts = line.text.split_once(':').map(|(name, secret)| (name.trim(), secret.trim()));
        let Some((name, secret)) = parts.filter(|(name, secret)| !name.is_empty() && !secret.is_empty()) else {
            left_out.push(line.says("mosquitto also skips a line without the form USER:HASH"));
            continue;
        };
        let is_hashed = ["$6$", "$7$", "$argon2"].iter().any(|prefix| secret.starts_with(prefix));
        let hash = if is_hashed {
            checked_hash(secret).map_err(|why| line.says(why))?
        } else if PasswordHash::parse(secret).is_ok() {
            Err("mosquitto refuses this kind of hash; `rookery user create --hash` takes it".to_owned())
        } else if choices.plain_passwords {
            Ok(hash_password(secret, choices.password_rounds.unwrap_or(DEFAULT_ROUNDS), &SystemRng))
        } else {
            Err("mosquitto refuses a password that is not hashed; --plain-passwords imports it".to_owned())
        };
        match hash {
            Ok(hash) => {
                // Which of the two counts depends on mosquitto's version.
                if let Some(first) = seen.insert(name, &line.place) {
                    return Err(line.says(format!("user {name:?} is in {first} already: remove one of the lines")));
                }
                hashes.insert(name.to_owned(), hash);
            }
            Err(why) => left_out.push(line.says(format!("user {name:?}: {why}"))),
        }
    }
    Ok(hashes)
}

/// A damaged hash stops the import. The inner error says why a valid one cannot be used.
pub fn checked_hash(hash: &str) -> Result<Result<String, String>, BadHash> {
    match PasswordHash::parse(hash) {
        Ok(_) => Ok(Ok(hash.to_owned())),
        Err(BadHash::Damaged) => Err(BadHash::Damaged),
        Err(why) => Ok(Err(format!("{why}; set a new password"))),
    }
}
