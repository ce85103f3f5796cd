//! Actions on users. Each change returns when every node respects it (P2).

use std::sync::Arc;

use rookery_base::blocking::run_blocking;
use rookery_base::level::Level;
use rookery_edge::auth::{MAX_TOKEN_BYTES, PasswordHash, algorithm_of_hash, hash_password, password_rounds};
use rookery_metadata::{AccessChange, CommandBody, Position, User};
use rookery_proto::admin;

use crate::api::filters::{topic_rules, topics_change, topics_message};
use crate::api::parse::BrokerRef;
use crate::api::search::substring;
use crate::api::{Access, ApiError, ApiResult, Call, Caller, Listed, Writer};

/// Most users in one request or answer.
pub const USERS_PER_CALL: usize = 1000;
/// Maximum [`User::bytes`] in a command. A larger user gets a command of its own.
const COMMAND_BYTES: usize = 32 << 10;

pub async fn create(call: Call, r: admin::CreateUserRequest) -> ApiResult<admin::User> {
    let (of, topics) = (BrokerRef::parse(&r.namespace, &r.broker)?, r.topics.map(topic_rules).transpose()?);
    User::default().check(&r.name)?;
    let about = |it: &Caller| it.about_broker(&of).setting("name", Some(&r.name));
    let caller = call.change(Access::USER, "create user", &r.request_id, about).await?;
    let user = User::new(new_hash(&caller, &of, &r.password, &r.hash).await?, topics.map(Arc::new));
    shown(&apply(&caller, &of, AccessChange::CreateUser(r.name.as_str().into(), user)).await?, &of, &r.name)
}

pub async fn update(call: Call, r: admin::UpdateUserRequest) -> ApiResult<admin::User> {
    let (of, topics) = (BrokerRef::parse(&r.namespace, &r.broker)?, topics_change(r.topics, r.no_topics)?);
    let about = |it: &Caller| {
        let about = it.about_broker(&of).setting("name", Some(&r.name)).secret("topics", topics.is_some());
        about.secret("password", !r.password.is_empty() || !r.hash.is_empty())
    };
    let caller = call.change(Access::USER, "update user", &r.request_id, about).await?;
    let (hash, topics) = (new_hash(&caller, &of, &r.password, &r.hash).await?, topics.map(|new| new.map(Arc::new)));
    shown(&apply(&caller, &of, AccessChange::UpdateUser(r.name.as_str().into(), hash, topics)).await?, &of, &r.name)
}

pub async fn import(call: Call, r: admin::ImportUsersRequest) -> ApiResult<()> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    if r.users.len() > USERS_PER_CALL {
        return Err(ApiError::invalid(format!("at most {USERS_PER_CALL} users are imported per call")));
    }
    let about = |it: &Caller| it.about_broker(&of).setting("number", Some(r.users.len()));
    let caller = call.change(Access::USER, "import users", &r.request_id, about).await?;
    let (broker, users) = (caller.broker(&of)?.id, r.users.iter().map(checked).collect::<ApiResult<Vec<_>>>()?);
    r.users.iter().try_for_each(|user| check_known(&caller, &user.hash))?;
    let (mut part, mut bytes) = (Vec::new(), 0);
    for (name, mut user) in users.into_iter().filter(|_| !caller.is_retry()) {
        if r.keep_topics && user.topics.is_none() {
            user.topics = caller.state.user(broker, &name).and_then(|old| old.topics.clone());
        }
        if !part.is_empty() && bytes + user.bytes(&name) > COMMAND_BYTES {
            // Only the last part has the request's ID, so that a retry stores what an interrupted try has left.
            caller
                .write_part(CommandBody::Access(broker, AccessChange::PutUsers(std::mem::take(&mut part)).into()))
                .await?;
            bytes = 0;
        }
        bytes += user.bytes(&name);
        part.push((name, user));
    }
    apply(&caller, &of, AccessChange::PutUsers(part)).await.map(drop)
}

pub async fn list(call: Call, r: admin::ListUsersRequest) -> ApiResult<Listed<admin::User>> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::VIEWER).await?;
    let most = if (1..USERS_PER_CALL as u32).contains(&r.most) { r.most } else { USERS_PER_CALL as u32 };
    let (state, broker, page) = (&caller.state, caller.broker(&of)?.id, caller.page(&r.after, most));
    if !r.search.is_empty() || !r.algorithm.is_empty() || r.reverse {
        let mut text = substring(&r.search)?;
        let has_algorithm = |user: &User| {
            r.algorithm.is_empty() || r.algorithm == user.hash.as_deref().map_or("none", algorithm_of_hash)
        };
        let search = || {
            let matches = state.users_after(broker, "").filter(|(name, user)| text.is_in(name) && has_algorithm(user));
            page.of_unsorted(matches.map(|it| (Position { name: it.0.clone(), ..Position::default() }, it)), r.reverse)
        };
        return Ok(caller.scan(search).await?.map(|(name, user)| message(name, user)));
    }
    let after = page.start()?.unwrap_or_default().name;
    let found =
        page.of_sorted(state.users_after(broker, &after), state.user_count(broker), |it| Position::named(it.0, 0));
    Ok(found.map(|(name, user)| message(name, user)))
}

pub async fn describe(call: Call, r: admin::UserRequest) -> ApiResult<admin::User> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    shown(&call.read(Access::VIEWER).await?, &of, &r.name)
}

pub async fn delete(call: Call, r: admin::UserRequest) -> ApiResult<()> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let about = |it: &Caller| it.about_broker(&of).setting("name", Some(&r.name));
    let caller = call.change(Access::USER, "delete user", &r.request_id, about).await?;
    apply(&caller, &of, AccessChange::DeleteUser(r.name.into())).await.map(drop)
}

/// The record of an imported user. The command line checks all users with it before it sends the first.
pub fn checked(admin::ImportedUser { name, hash, topics }: &admin::ImportedUser) -> ApiResult<(Arc<str>, User)> {
    let parse = || -> ApiResult<User> {
        let user = User::new(given_hash(hash)?, topics.clone().map(topic_rules).transpose()?.map(Arc::new));
        user.check(name)?;
        Ok(user)
    };
    Ok((name.as_str().into(), parse().map_err(|why| ApiError::invalid(format!("user {name:?}: {why}")))?))
}

async fn apply(caller: &Writer, of: &BrokerRef, change: AccessChange) -> ApiResult<Caller> {
    caller.apply(|| Ok(CommandBody::Access(caller.broker(of)?.id, change.into()))).await
}

async fn new_hash(caller: &Caller, of: &BrokerRef, password: &str, hash: &str) -> ApiResult<Option<Arc<str>>> {
    match (password.len(), hash) {
        (0, hash) => check_known(caller, hash).and_then(|()| given_hash(hash)),
        (..=MAX_TOKEN_BYTES, "") => {
            let broker = caller.broker(of)?.id;
            let rounds = password_rounds(&caller.state, broker);
            let _turn = caller.service().hashing().take(caller.state.holder(broker), 1).await;
            Ok(Some(run_blocking(|| hash_password(password, rounds, caller.rng.as_ref())).into()))
        }
        (_, "") => Err(ApiError::invalid(format!("a password has at most {MAX_TOKEN_BYTES} bytes"))),
        _ => Err(ApiError::invalid("give either a password or its hash")),
    }
}

/// A node of 0.2.0 would store an Argon2 hash, and then refuse the right password.
fn check_known(caller: &Caller, hash: &str) -> ApiResult<()> {
    if caller.state.level() < Level::ARGON2_HASHES
        && PasswordHash::parse(hash.trim()).is_ok_and(|it| it.argon2_bytes().is_some())
    {
        return Err(ApiError::precondition(
            "an Argon2 hash needs release 0.3.0 on every node: finish the upgrade first",
        ));
    }
    Ok(())
}

fn given_hash(hash: &str) -> ApiResult<Option<Arc<str>>> {
    match hash.trim() {
        "" => Ok(None),
        hash => PasswordHash::parse(hash).map(|_| Some(hash.into())).map_err(|why| ApiError::invalid(why.to_string())),
    }
}

fn shown(caller: &Caller, of: &BrokerRef, name: &str) -> ApiResult<admin::User> {
    let found = caller.state.user(caller.broker(of)?.id, name).map(|user| message(name, user));
    found.ok_or_else(|| ApiError::not_found(format!("the broker has no user {name:?}")))
}

pub(crate) fn message(name: &str, User { hash, topics, .. }: &User) -> admin::User {
    let algorithm = algorithm_of_hash(hash.as_deref().unwrap_or_default()).to_owned();
    let rounds = hash.as_deref().and_then(|hash| PasswordHash::parse(hash).ok()?.rounds());
    admin::User { name: name.to_owned(), algorithm, rounds, topics: topics.as_deref().map(topics_message) }
}
