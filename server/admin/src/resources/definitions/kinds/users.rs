//! Users.

use rookery_base::blocking::run_blocking;
use rookery_edge::auth::{MAX_TOKEN_BYTES, PasswordHash, algorithm_of_hash, hash_password, password_rounds};
use serde_json::{Value, json};

use super::text;
use crate::api::view::View as _;
use crate::api::{ApiError, ApiResult};
use crate::resources::definitions::resource::{Edit, Place, Request, Resource};
use crate::resources::definitions::{Settings, Spec};
use crate::resources::users::actions::message;

pub struct Users;

impl Resource for Users {
    fn spec(&self) -> Spec {
        Spec {
            kind: "user",
            parent: "broker",
            section: "users",
            key: "name",
            is_case_sensitive: true,
            parameters: &["user"],
            create: "createUser",
            update: "updateUser",
            delete: "deleteUser",
            other_routes: &["importUsers"],
            skipped: &["no_topics"],
            secrets: &["password", "hash"],
            write_only: &["password"],
            ..Spec::default()
        }
    }

    fn names(&self, parent: Place<'_>) -> ApiResult<Vec<String>> {
        Ok(parent.caller.state.users_after(parent.broker()?.id, "").map(|(name, _)| name.to_string()).collect())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let user = at.caller.state.user(at.broker()?.id, at.name()).ok_or_else(|| at.missing())?;
        let mut view = message(at.name(), user).value();
        view["hash"] = json!(user.hash.as_deref());
        Ok(view)
    }

    /// Replaces a password with its hash. A new salt would disconnect the user, so a stored hash stays if it fits.
    fn normalize(&self, at: Place<'_>, given: &mut Settings) -> ApiResult<()> {
        let state = &at.caller.state;
        let broker = at.broker()?.id;
        let stored = state.user(broker, at.name()).and_then(|it| it.hash.as_deref());
        if state.access_rules(broker).upgrades_hashes
            && stored.is_some_and(|it| may_be_upgrade(it, text(given, "hash")))
        {
            return Err(ApiError::precondition(
                "hash: the stored hash is stronger, and upgrade_hashes may have made it from this one: write {keep: true}, \
                 export the secrets again, or give the password",
            ));
        }
        let Some(Value::String(password)) = given.remove("password") else { return Ok(()) };
        if given.contains_key("hash") {
            return Err(ApiError::invalid("give either a password or its hash"));
        }
        if !(1..=MAX_TOKEN_BYTES).contains(&password.len()) {
            return Err(ApiError::invalid(format!("password must have 1 to {MAX_TOKEN_BYTES} bytes")));
        }
        let hash = run_blocking(|| match stored {
            Some(stored) if PasswordHash::parse(stored).is_ok_and(|it| it.verifies(password.as_bytes())) => {
                stored.to_owned()
            }
            _ => hash_password(&password, password_rounds(state, broker), at.caller.rng.as_ref()),
        });
        given.insert("hash".to_owned(), hash.into());
        Ok(())
    }

    fn update(&self, edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        if edit.changes_any(&["hash"]) && text(&edit.body, "hash").trim().is_empty() {
            // Only an import removes a password.
            let user = json!({"name": edit.at.name(), "topics": edit.given.get("topics")});
            return Ok(vec![Request::new("importUsers", json!({"users": [user]}))]);
        }
        Ok(edit.into_requests())
    }
}

/// Whether a login may have replaced `given` with `stored`. Without the password, nobody can tell if it has.
fn may_be_upgrade(stored: &str, given: &str) -> bool {
    let rounds = PasswordHash::parse(stored).ok().and_then(|it| it.rounds()?.try_into().ok());
    algorithm_of_hash(stored) == "pbkdf2-sha256"
        && rounds.is_some_and(|rounds| PasswordHash::parse(given).is_ok_and(|it| it.is_weaker_than(rounds)))
}
