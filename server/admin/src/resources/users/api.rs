//! Users in gRPC, REST and JSON.

use rookery_proto::admin;
use serde_json::Value;

use super::actions::{create, delete, describe, import, list, list as search, update};
use crate::api::grpc::grpc;
use crate::api::rest::fields::{BROKER, Field, Kind, NAMESPACE, body, path, query, required};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::search::REVERSE;
use crate::api::view::{OrNull, view};
use crate::api::{ApiResult, Catalog};
use crate::resources::access::api::{TOPICS, topics};

view!(admin::User as "User", |it| {
    name,
    /// How its password is hashed. Null: it has none.
    algorithm: OrNull,
    /// The rounds of its hash, if that is PBKDF2.
    rounds,
    /// Its own topics. Null: it has only those of every user.
    topics,
});

const NAME: Field = path("user", Kind::Any, "The name of a user.");
const NEW_NAME: Field = body("name", Kind::Text, "The user name, 1 to 256 bytes.");
const PASSWORD: Field = body("password", Kind::Text, "Its password. Only a hash is stored.");
const HASH: Field = body("hash", Kind::Text, "The hash of its password, as mosquitto writes it, or bcrypt.");
const OWN_TOPICS: Field = body("topics", TOPICS, "Its own topics, which come before those of every user.");
const USERS: Field = required(body("users", Kind::List(&Kind::Object(&[NEW_NAME, HASH, OWN_TOPICS])), "The users."));

fn users(all: Vec<Value>) -> ApiResult<Vec<admin::ImportedUser>> {
    let user = |mut it: Value| {
        let [name, hash] = ["name", "hash"].map(|member| it[member].as_str().unwrap_or_default().to_owned());
        Ok(admin::ImportedUser { name, hash, topics: topics(it["topics"].take())? })
    };
    all.into_iter().map(user).collect()
}

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::users_server::{Users, UsersServer} {
        create(CreateUserRequest) -> User;
        import(ImportUsersRequest) -> ImportUsersResponse {};
        list(ListUsersRequest) -> ListUsersResponse { users };
        search(ListUsersRequest) -> ListUsersResponse { users };
        describe(UserRequest) -> User;
        update(UpdateUserRequest) -> User;
        delete(UserRequest) -> DeleteUserResponse {};
    });
    routes! { catalog, admin:
        /// Lists the users of a broker by name.
        GET BROKER_PATH "/users", listUsers: list(ListUsersRequest {
            namespace: NAMESPACE, broker: BROKER, reverse: REVERSE,
            search: query("search", Kind::Text, "Only users whose names contain this, in any letter case."),
            algorithm: query("algorithm", Kind::Text, "Only users with this hash algorithm. `none`: those without a password."),
        });
        /// Adds a user. Without password and hash, it can log in only with a certificate.
        POST BROKER_PATH "/users", createUser: create(CreateUserRequest {
            namespace: NAMESPACE, broker: BROKER,
            name: required(NEW_NAME), password: PASSWORD, hash: HASH, topics: OWN_TOPICS => topics,
        });
        /// Adds many users, and replaces those that exist.
        PATCH BROKER_PATH "/users", importUsers: import(ImportUsersRequest {
            namespace: NAMESPACE, broker: BROKER, users: USERS => users,
            keep_topics: body("keep_topics", Kind::Flag, "An existing user that comes without topics keeps its own."),
        });
        /// Describes a user.
        GET BROKER_PATH "/users/{user}", describeUser: describe(UserRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Changes a user's password or topics. Its connections are being closed.
        PATCH BROKER_PATH "/users/{user}", updateUser: update(UpdateUserRequest {
            namespace: NAMESPACE, broker: BROKER, name: NAME, password: PASSWORD, hash: HASH, topics: OWN_TOPICS => topics,
            no_topics: body("no_topics", Kind::Flag, "Removes its own topics."),
        });
        /// Deletes a user. Its connections are being closed.
        DELETE BROKER_PATH "/users/{user}", deleteUser: delete(UserRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
    }
}
