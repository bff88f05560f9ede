//! The users of brokers in other processes, fetched by name with AUTH_GET_USER (3004) and AUTH_GET_ACL (3009).
//!
//! A name is *known* once some broker is found to have a user of that name. Known names are refreshed in the
//! background, so that an access check needs no I/O. Any other name is a *candidate*. Candidates have a small table of
//! their own, so that made-up names can neither flood the brokers nor displace a known name.
//!
//! An *account* is what one broker has stored for a user name: the password and the policies.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hashbrown::HashMap;
use mqcontainer_auth::{AccessTable, OldPassword};
use mqcontainer_env::Clock;
use mqcontainer_protocol::body::access::{AclInfo, ExtendedUserInfo};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::access::{AclRequest, UserLookup, UserRequest};
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::json;
use mqcontainer_remoting::Client;
use parking_lot::Mutex;

use super::decision::Users;
use crate::Error;
use crate::brokers::{SHORT_TIMEOUT, command};
use crate::routes::Master;

/// The pause between two refreshes of all known names.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The timeout of a lookup at a single broker. It is long because the client's call fails without the result. A lookup
/// at several brokers waits for all of them, so it uses `SHORT_TIMEOUT`: otherwise one hung broker could make the
/// client's call time out.
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a cached account stays in use while its broker does not respond, and how long an unused name stays known.
const ACCOUNT_MAX_AGE: Duration = Duration::from_secs(60);

/// The minimum time before the lookup of a name is repeated, if the lookup failed or no broker has such a user.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of known names, as in Java.
const KNOWN_NAMES_MAX: usize = 20_000;

/// The maximum number of candidates. Each stays for `RETRY_DELAY`, so this also limits how many unknown names are
/// looked up per second.
const CANDIDATES_MAX: usize = 128;

/// The maximum number of candidates that come from the requests of one client address.
const CANDIDATES_PER_ADDRESS_MAX: usize = 16;

/// The maximum number of concurrent lookups at one broker during a refresh.
const CONCURRENT_REFRESHES_MAX: usize = 16;

/// The minimum interval between two warnings about failed lookups.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The accounts that the brokers have reported for one user name.
pub(super) struct RemoteUser {
    name: Arc<str>,
    /// Held during a lookup, so that concurrent calls wait for its result instead of repeating it.
    lookup: tokio::sync::Mutex<()>,
    /// The user's account at each broker, by broker name.
    accounts: Mutex<HashMap<Arc<str>, Account>>,
}

struct Account {
    /// A table with this user alone, or an empty one if the broker has no such user. `None` if the lookup failed.
    table: Option<Arc<AccessTable>>,
    valid_until: Duration,
    /// What replaces `table` when the user's old password expires, even if the broker does not respond then.
    successor: Option<Successor>,
}

/// An account without its old password.
struct Successor {
    valid_from: Duration,
    table: Arc<AccessTable>,
}

impl Successor {
    /// Returns `None` if the user has no old password.
    fn of(table: &AccessTable, name: &str, clock: &dyn Clock) -> Option<Successor> {
        let expires_at = table.user(name)?.old_password.as_ref()?.expires_at;
        let remaining_millis = expires_at.0.saturating_sub(clock.now_millis()).max(0).unsigned_abs();
        let mut table = table.clone();
        table.set_old_password(name, None).ok()?;
        Some(Successor { valid_from: clock.monotonic() + Duration::from_millis(remaining_millis), table: table.into() })
    }
}

impl RemoteUser {
    fn new(name: &str) -> Arc<RemoteUser> {
        Arc::new(RemoteUser { name: name.into(), lookup: tokio::sync::Mutex::default(), accounts: Mutex::default() })
    }

    /// Returns the cached account at `broker` as a user table, or `None` if it is missing or has expired.
    pub fn cached_account(&self, broker: &str, now: Duration) -> Option<Users> {
        self.accounts.lock().get(broker)?.users(now)
    }

    /// Returns each unexpired cached account as a user table.
    pub fn cached_accounts(&self, now: Duration) -> Vec<Users> {
        self.accounts.lock().values().filter_map(|account| account.users(now)).collect()
    }

    pub fn needs_lookup(&self, broker: &str, now: Duration) -> bool {
        self.accounts.lock().get(broker).is_none_or(|account| account.valid_until <= now)
    }

    /// Returns whether any broker has reported a user with this name.
    fn exists(&self) -> bool {
        self.accounts.lock().values().any(|account| account.table.as_ref().is_some_and(|table| !table.is_empty()))
    }
}

impl Account {
    fn users(&self, now: Duration) -> Option<Users> {
        let successor = self.successor.as_ref().filter(|successor| successor.valid_from <= now);
        let table = successor.map(|successor| &successor.table).or(self.table.as_ref());
        table.cloned().filter(|_| now < self.valid_until).map(Users::AclV2)
    }
}

#[derive(Default)]
struct UserNames {
    /// Each known name, with the time of its last use.
    known: HashMap<Arc<str>, (Arc<RemoteUser>, Duration)>,
    candidates: Vec<Candidate>,
}

struct Candidate {
    user: Arc<RemoteUser>,
    /// The address of the client that first used the name.
    source: IpAddr,
    added_at: Duration,
}

impl UserNames {
    /// Returns the entry of a known name, and sets the time of its last use to `now`.
    fn touch_known(&mut self, name: &str, now: Duration) -> Option<Arc<RemoteUser>> {
        let (user, last_used) = self.known.get_mut(name)?;
        *last_used = now;
        Some(Arc::clone(user))
    }

    /// Adds `user` to the known names and returns it. If the name is already known, returns the existing entry instead.
    fn add_known(&mut self, user: Arc<RemoteUser>, now: Duration) -> Result<Arc<RemoteUser>, Error> {
        self.candidates.retain(|candidate| candidate.user.name != user.name);
        if self.known.len() >= KNOWN_NAMES_MAX && !self.known.contains_key(&user.name) {
            return Err(Error::FixedLimitReached(KNOWN_NAMES_MAX, "cached users"));
        }
        Ok(Arc::clone(&self.known.entry(Arc::clone(&user.name)).or_insert((user, now)).0))
    }

    /// Returns the entry for `name`, and adds it as a candidate if there is none. Called when a request from `source`
    /// could not be authenticated under that name.
    fn find_or_add_candidate(&mut self, name: &str, source: IpAddr, now: Duration) -> Result<Arc<RemoteUser>, Error> {
        // A lookup in progress holds a second reference to the entry.
        let is_in_lookup = |candidate: &Candidate| Arc::strong_count(&candidate.user) > 1;
        self.candidates.retain(|candidate| now < candidate.added_at + RETRY_DELAY || is_in_lookup(candidate));
        // The limits apply to known names too. Otherwise the response would reveal which names exist.
        let count_from_source = self.candidates.iter().filter(|candidate| candidate.source == source).count();
        if count_from_source >= CANDIDATES_PER_ADDRESS_MAX {
            return Err(Error::FixedLimitReached(
                CANDIDATES_PER_ADDRESS_MAX,
                "lookups of unknown users from one address",
            ));
        }
        if self.candidates.len() >= CANDIDATES_MAX {
            return Err(Error::FixedLimitReached(CANDIDATES_MAX, "lookups of unknown users"));
        }
        let candidate = self.candidates.iter().map(|candidate| &candidate.user).find(|user| *user.name == *name);
        Ok(candidate.cloned().or_else(|| self.touch_known(name, now)).unwrap_or_else(|| {
            let user = RemoteUser::new(name);
            self.candidates.push(Candidate { user: Arc::clone(&user), source, added_at: now });
            user
        }))
    }

    /// Removes the names that are no longer used, and returns the others.
    fn retain_used(&mut self, now: Duration) -> Vec<Arc<RemoteUser>> {
        self.known.retain(|_, (user, last_used)| Arc::strong_count(user) > 1 || now < *last_used + ACCOUNT_MAX_AGE);
        self.known.values().map(|(user, _)| Arc::clone(user)).collect()
    }
}

/// The reason why a broker did not provide an account.
enum LookupError {
    /// The broker is unreachable or busy, so an earlier result stays in use for a while.
    Unavailable(String),
    /// The broker refused the lookup or sent an unusable response, so an earlier result is discarded.
    Rejected(String),
}

/// The cache of remote users.
pub(super) struct RemoteUsers {
    names: Mutex<UserNames>,
    /// The client for lookups. It signs them with the Proxy's credentials.
    client: Client,
    /// Whether authorization is enabled, so that a lookup also fetches the user's ACL policies.
    needs_policies: bool,
    next_warning_at: Mutex<Duration>,
    clock: Arc<dyn Clock>,
}

impl RemoteUsers {
    pub fn new(client: Client, needs_policies: bool, clock: &Arc<dyn Clock>) -> RemoteUsers {
        let clock = Arc::clone(clock);
        RemoteUsers { names: Mutex::default(), client, needs_policies, next_warning_at: Mutex::default(), clock }
    }

    /// Returns the entry of a known name, and records the use so that the name does not expire.
    pub fn find(&self, name: &str) -> Option<Arc<RemoteUser>> {
        self.names.lock().touch_known(name, self.clock.monotonic())
    }

    /// Adds a known name without a lookup, after a broker in this process has authenticated the user.
    pub fn add(&self, name: &str) -> Result<Arc<RemoteUser>, Error> {
        self.names.lock().add_known(RemoteUser::new(name), self.clock.monotonic())
    }

    /// Asks `masters` for the user `name`, after a request from `source` could not be authenticated under that name.
    pub async fn discover(&self, name: &str, source: IpAddr, masters: &[Master]) -> Result<Arc<RemoteUser>, Error> {
        let user = self.names.lock().find_or_add_candidate(name, source, self.clock.monotonic())?;
        self.load(&user, masters).await;
        if user.exists() { self.names.lock().add_known(user, self.clock.monotonic()) } else { Ok(user) }
    }

    /// Fetches those accounts of `user` that are not cached.
    pub async fn load(&self, user: &RemoteUser, masters: &[Master]) {
        let masters_to_ask = || masters.iter().filter(|master| user.needs_lookup(&master.name, self.clock.monotonic()));
        if masters_to_ask().next().is_some() {
            let _lookup = user.lookup.lock().await;
            let timeout = if masters.len() == 1 { LOOKUP_TIMEOUT } else { SHORT_TIMEOUT };
            join_all(masters_to_ask().map(|master| self.update_account(user, master, timeout))).await;
        }
    }

    /// Forgets the names that are no longer used, and returns the others.
    pub fn retain_used(&self) -> Vec<Arc<RemoteUser>> {
        self.names.lock().retain_used(self.clock.monotonic())
    }

    /// Fetches the cached accounts again, and drops those of brokers that are not among `masters`. Returns whether an
    /// account has changed.
    pub async fn refresh(&self, users: &[Arc<RemoteUser>], masters: &[Master]) -> bool {
        let mut has_changed = false;
        for user in users {
            let mut accounts = user.accounts.lock();
            let count_before = accounts.len();
            accounts.retain(|broker, _| masters.iter().any(|master| master.name == *broker));
            has_changed |= accounts.len() < count_before;
        }
        let refreshed = join_all(masters.iter().map(|master| self.refresh_broker(users, master))).await;
        has_changed || refreshed.contains(&true)
    }

    /// Fetches the accounts that are cached for one broker again. Returns whether an account has changed.
    async fn refresh_broker(&self, users: &[Arc<RemoteUser>], master: &Master) -> bool {
        let mut has_changed = false;
        let users: Vec<_> = users.iter().filter(|user| user.accounts.lock().contains_key(&master.name)).collect();
        for batch in users.chunks(CONCURRENT_REFRESHES_MAX) {
            let outcomes = join_all(batch.iter().map(|user| self.update_account(user, master, SHORT_TIMEOUT))).await;
            has_changed |= outcomes.contains(&Some(true));
            // Give up on an unavailable broker: waiting for a timeout in each batch would delay the next refresh of all
            // brokers.
            if outcomes.iter().all(Option::is_none) {
                break;
            }
        }
        has_changed
    }

    /// Fetches and stores one account. Returns whether it has changed, or `None` if the broker is unavailable.
    async fn update_account(&self, user: &RemoteUser, master: &Master, timeout: Duration) -> Option<bool> {
        let fetched = self.fetch(&user.name, master, timeout).await;
        let now = self.clock.monotonic();
        if let Err(LookupError::Unavailable(reason) | LookupError::Rejected(reason)) = &fetched {
            self.warn_rate_limited(master, reason, now);
        }
        let is_available = !matches!(fetched, Err(LookupError::Unavailable(_)));
        if !is_available && user.cached_account(&master.name, now).is_some() {
            return None;
        }
        let table = fetched.ok().map(Arc::new);
        let valid_until = now + if table.is_some() { ACCOUNT_MAX_AGE } else { RETRY_DELAY };
        let successor = table.as_ref().and_then(|table| Successor::of(table, &user.name, &*self.clock));
        let account = Account { table: table.clone(), valid_until, successor };
        let previous = user.accounts.lock().insert(Arc::clone(&master.name), account);
        is_available.then(|| previous.is_none_or(|previous| previous.table != table))
    }

    async fn fetch(&self, name: &str, master: &Master, timeout: Duration) -> Result<AccessTable, LookupError> {
        let mut table = AccessTable::default();
        let get_user = command(request::AUTH_GET_USER, |ext| {
            UserRequest { username: name }.encode(ext);
            UserLookup { with_old_password: true }.encode(ext);
        });
        let Some(info) = self.query::<ExtendedUserInfo>(master, get_user, timeout).await? else { return Ok(table) };
        if info.user.password.is_none() {
            return Err(LookupError::Rejected("the broker has not sent the user's password".to_owned()));
        }
        let mut acl = None;
        if self.needs_policies {
            let subject = format!("User:{name}");
            let get_acl = command(request::AUTH_GET_ACL, |ext| AclRequest { subject: &subject }.encode(ext));
            acl = self.query::<AclInfo>(master, get_acl, timeout).await?;
        }
        let old_password = info
            .old_password
            .zip(info.old_password_expires_at)
            .map(|(text, expiry)| OldPassword { secret: text.into(), expires_at: Millis(expiry) });
        let imported = table
            .import(&info.user, &acl.unwrap_or_default().policies)
            .and_then(|()| table.set_old_password(&info.user.username, old_password));
        imported.map(|()| table).map_err(|error| LookupError::Rejected(error.to_string()))
    }

    /// Returns the body of the response, or `None` if it is empty because the broker has nothing to report.
    async fn query<T>(&self, master: &Master, request: Command, timeout: Duration) -> Result<Option<T>, LookupError>
    where
        T: serde::de::DeserializeOwned,
    {
        let response = self.client.call(&master.address, request, timeout).await;
        let response = response.map_err(|error| LookupError::Unavailable(error.to_string()))?;
        // The parser's error is dropped, because it may quote a password.
        let malformed = |_| LookupError::Rejected("the response is malformed".to_owned());
        let failure = |code| Error::Broker { code, remark: response.remark.clone().unwrap_or_default() }.to_string();
        match response.code {
            response::SUCCESS if response.body.is_empty() => Ok(None),
            response::SUCCESS => json::from_java(&response.body.to_bytes()).map(Some).map_err(malformed),
            code @ response::SYSTEM_BUSY => Err(LookupError::Unavailable(failure(code))),
            code => Err(LookupError::Rejected(failure(code))),
        }
    }

    fn warn_rate_limited(&self, master: &Master, reason: &str, now: Duration) {
        let mut next_warning_at = self.next_warning_at.lock();
        if *next_warning_at <= now {
            *next_warning_at = now + WARNING_INTERVAL;
            tracing::warn!(
                broker = %master.name,
                reason,
                "the Proxy cannot fetch a user, so calls to this broker fail; the broker must support ACL 2.0, and the \
                 Proxy's credentials must be a super user there"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client_address(last_octet: usize) -> IpAddr {
        IpAddr::from([192, 0, 2, last_octet as u8])
    }

    #[test]
    fn unknown_names_are_limited_and_displace_no_known_name() {
        let (mut names, now) = (UserNames::default(), Duration::ZERO);
        names.add_known(RemoteUser::new("ann"), now).unwrap();
        let mut admitted_from = |source| {
            let name = |number: usize| format!("{source}-{number}");
            (0..100)
                .filter(|number| names.find_or_add_candidate(&name(*number), client_address(source), now).is_ok())
                .count()
        };
        assert_eq!(admitted_from(0), CANDIDATES_PER_ADDRESS_MAX);
        assert_eq!((1..100).map(admitted_from).sum::<usize>(), CANDIDATES_MAX - CANDIDATES_PER_ADDRESS_MAX);
        assert!(names.touch_known("ann", now).is_some());
        assert!(names.find_or_add_candidate("bob", client_address(0), now + RETRY_DELAY).is_ok());
    }

    #[test]
    fn a_known_name_does_not_expire_while_its_entry_is_referenced() {
        let mut names = UserNames::default();
        let _held = names.add_known(RemoteUser::new("ann"), Duration::ZERO).unwrap();
        names.add_known(RemoteUser::new("bob"), Duration::ZERO).unwrap();
        let remaining_users = names.retain_used(ACCOUNT_MAX_AGE);
        assert_eq!(Vec::from_iter(remaining_users.iter().map(|user| &*user.name)), ["ann"]);
    }
}
