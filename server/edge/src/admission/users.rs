//! Users and anonymous clients. Slow hashes are checked on threads of their own, so that a guesser delays no other check.

use std::net::IpAddr;
use std::sync::Arc;

use rookery_base::clock::{SharedClock, UnixMillis};
use rookery_base::headroom::Headroom;
use rookery_base::ids::BrokerId;
use rookery_base::quota::{Limits, Permit, Quota};
use rookery_broker::Mail;
use rookery_broker::core::AuthRequest;
use rookery_metadata::{AuthType, State};

use super::Admission;
use super::checks::{Check, kib_of};
use super::guesses::digest;
use super::hashing::{Hashing, LoginBacklog};
use super::rules::{client_id_of_user, shown};
use super::upgrades::Upgrades;
use crate::auth::{Denied, GoodPasswords, PasswordHash, Verified, anonymous, user};
use crate::logins::TURN;
use crate::throttle::network;

/// KiB of the CONNECTs that wait for a slow hash. A usual one counts as one.
const WAITING: Limits = Limits { node: 131_072, broker: 65_536, ..Limits::NONE };
/// The addresses of a broker's clients fall into so many groups, which take turns.
const ADDRESS_GROUPS: u64 = 64;
/// With the spare thread, this bounds the memory of Argon2 checks, however many cores the node has.
const ARGON2_THREADS: usize = 1;
const WRONG_PASSWORD: Denied = Denied::User("wrong password for this user");

/// What the node needs to check the passwords of users.
pub(super) struct Passwords {
    good: Arc<GoodPasswords>,
    waiting: Quota,
    /// One check at a time for each user name in an address group. So guesses for one name do not fill the line of that group.
    names: Quota,
    hashing: Hashing,
    argon2_hashing: Hashing,
    headroom: Headroom,
    upgrades: Upgrades,
}

impl Passwords {
    pub(super) fn new(clock: SharedClock, queue_kib: u64, headroom: Headroom) -> Self {
        let count = std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
        let good = Arc::<GoodPasswords>::default();
        Self {
            upgrades: Upgrades::new(good.clone()),
            good,
            waiting: Quota::new(WAITING.at_most(queue_kib)),
            names: Quota::new(Limits { client: 1, ..Limits::NONE }),
            hashing: Hashing::new(count, clock.clone()),
            argon2_hashing: Hashing::new(ARGON2_THREADS, clock),
            headroom,
        }
    }
}

impl Admission {
    /// The clients that wait for slow password hashes, if some have had to wait for several seconds.
    pub fn login_backlog(&self) -> Option<LoginBacklog> {
        self.passwords.hashing.backlog().max(self.passwords.argon2_hashing.backlog())
    }

    /// Finds out who a client without a credential of the cluster is. [`Denied::Unknown`] as `denied` means that this is the
    /// thread of a worker, and that the password may yet turn out to be such a credential.
    pub(super) fn identify(
        &self,
        state: &State,
        broker: BrokerId,
        request: &AuthRequest,
        had_turn: bool,
        denied: Denied,
        now: UnixMillis,
    ) -> Result<Verified, Denied> {
        let (name, password) =
            (request.user_name.as_deref().unwrap_or_default(), request.password.as_deref().unwrap_or_default());
        let client_id = || client_id_of_user(state, broker, name, request, now);
        let has_login = state.login(broker).is_some();
        let is_anonymous = !request.is_http
            && state.access_rules(broker).anonymous.as_ref().is_some_and(|rules| {
                let may_be_token = matches!(denied, Denied::Unknown | Denied::UnknownKey);
                name.is_empty() && password.is_empty() || rules.with_any_name && !has_login && !may_be_token
            });
        let verified = if let Some(found) = state.user(broker, name) {
            let hash = found.hash.as_deref().ok_or(Denied::User("this user has no password"))?;
            self.check_password(broker, hash, request, had_turn, denied)?;
            self.passwords.upgrades.consider(&self.metadata, state, broker, name, password);
            let certified =
                (state.auth_type(broker) == AuthType::Both).then(|| shown(state, broker, request, now)).transpose()?;
            user(state, broker, name, client_id()?, certified.as_ref().map(|it| &*it.certificate.name))
        } else if is_anonymous {
            anonymous(state, broker, client_id()?).ok_or(denied)?
        } else if has_login || request.is_http || denied.depends_on_view() || state.user_count(broker) == 0 {
            return self.log_in(state, broker, request, denied, now);
        } else if name.is_empty() {
            return Err(Denied::User("the client sent no user name, and no credential of the cluster"));
        } else {
            return Err(Denied::User("the broker has no user of this name"));
        };
        verified.still_admitted(state, now).map(|()| verified)
    }

    fn check_password(
        &self,
        broker: BrokerId,
        hash: &str,
        request: &AuthRequest,
        had_turn: bool,
        denied: Denied,
    ) -> Result<(), Denied> {
        let password = request.password.as_deref().unwrap_or_default();
        let source = self.guesses.source(broker, hash, request);
        let now = self.clock.now();
        if !had_turn && self.guesses.needs_turn(source, now) {
            return Err(Denied::NotHashed);
        }
        let verdict = match denied {
            _ if self.passwords.good.has(hash, password) => Ok(()),
            Denied::Unknown => return Err(denied),
            _ if PasswordHash::parse(hash).is_ok_and(|it| it.is_slow()) => Err(Denied::NotHashed),
            _ if self.passwords.good.check(hash, password) => Ok(()),
            _ => Err(WRONG_PASSWORD),
        };
        if verdict.is_ok() {
            self.guesses.trust(source, request);
        } else {
            // It counts before a slow hash, because the delay already tells that it is not the cached password.
            self.guesses.count(source, request, now);
        }
        verdict
    }

    /// Checks a password with a slow hash, or from the address of a guesser, when its turn comes. If it is right, `check` runs again.
    pub(super) fn hash_later(self: Arc<Self>, broker: BrokerId, check: Check) {
        // Without the permit of `check`: clients of other brokers may need that.
        let Check { answer, conn, request, .. } = check;
        let Some(waiting) = self.waiting_place(broker, &request) else {
            answer.post(Mail::Authenticated { conn, result: Err(self.refuse(&request, &Denied::Busy)) });
            return;
        };
        // One task for each waiting client; `waiting` bounds them, and each has a time limit.
        self.handshakes.clone().spawn(async move {
            let request = Arc::new(request);
            match self.hash_in_turn(broker, &request, waiting).await {
                Ok(()) => self.check_later(answer, conn, Arc::unwrap_or_clone(request), true),
                Err(denied) => answer.post(Mail::Authenticated { conn, result: Err(self.refuse(&request, &denied)) }),
            }
        });
    }

    async fn hash_in_turn(&self, broker: BrokerId, request: &Arc<AuthRequest>, waiting: Permit) -> Result<(), Denied> {
        let source = self.guesses.source(broker, &self.stored_hash(broker, request)?, request);
        let hash = async {
            tokio::time::timeout(TURN, self.hash(broker, request, waiting)).await.unwrap_or(Err(Denied::Busy))
        };
        self.guesses.pace(source, request, self.clock.now(), hash).await
    }

    fn stored_hash(&self, broker: BrokerId, request: &AuthRequest) -> Result<String, Denied> {
        let name = request.user_name.as_deref().unwrap_or_default();
        self.metadata
            .view()
            .user(broker, name)
            .and_then(|user| user.hash.as_deref().map(str::to_owned))
            .ok_or(WRONG_PASSWORD)
    }

    /// Takes the memory for a login that waits, if the broker has enough left.
    fn waiting_place(&self, broker: BrokerId, request: &AuthRequest) -> Option<Permit> {
        let holder = self.metadata.view().holder(broker).client(&address_group(request.from.ip()));
        self.passwords.waiting.try_take(holder, kib_of(request)).ok()
    }

    async fn hash(&self, broker: BrokerId, request: &Arc<AuthRequest>, waiting: Permit) -> Result<(), Denied> {
        let name = request.user_name.as_deref().unwrap_or_default();
        let group = address_group(request.from.ip());
        let holder = self.metadata.view().holder(broker);
        let _turn = self.passwords.names.take(holder.client(&(group, name)), 1).await;
        let hash = self.stored_hash(broker, request)?;
        let good = self.passwords.good.clone();
        // A fleet may share one user, whose password the previous client has just proved.
        if good.has(&hash, request.password.as_deref().unwrap_or_default()) {
            return Ok(());
        }
        let (bytes, headroom) =
            (PasswordHash::parse(&hash).ok().and_then(|it| it.argon2_bytes()), self.passwords.headroom.clone());
        let hashing = if bytes.is_some() { &self.passwords.argon2_hashing } else { &self.passwords.hashing };
        let fits = hashing.submit(holder, group, request.clone(), move |password| {
            // The queue owns the permit, because it may hold the request beyond the time limit.
            drop(waiting);
            let _memory = bytes.map(|bytes| headroom.try_reserve(bytes).ok_or(Denied::NoMemory)).transpose()?;
            good.check(&hash, password).then_some(()).ok_or(WRONG_PASSWORD)
        });
        fits.await.map_err(|_| Denied::Busy)?
    }
}

fn address_group(address: IpAddr) -> u64 {
    digest(network(address)) % ADDRESS_GROUPS
}
