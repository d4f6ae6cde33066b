//! The console's sign-in sessions: lookup by token, expiry, and rate limiting of sign-in attempts.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use uuid::Uuid;

use crate::error::ApiError;
use crate::session::Session;

const MAXIMUM_SESSIONS: usize = 64;
const IDLE_TIMEOUT: Duration = Duration::from_mins(30);
const MAXIMUM_AGE: Duration = Duration::from_hours(12);

/// The limit on concurrent sign-ins. A sign-in is expensive for the node, because the console
/// derives the SCRAM key from the password there. An SQL client does that work on its own machine.
const CONCURRENT_LOGINS: usize = 2;
const LOGIN_QUEUE_TIMEOUT: Duration = Duration::from_secs(20);
/// After a failed sign-in, the next attempt from the same client address waits this long.
const FAILURE_DELAY: Duration = Duration::from_millis(250);

struct Entry {
    session: Arc<Session>,
    created: Instant,
    used: Instant,
}

impl Entry {
    fn is_expired(&self, now: Instant) -> bool {
        now - self.used >= IDLE_TIMEOUT || now - self.created >= MAXIMUM_AGE
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.session.editor.cancel();
    }
}

/// The signed-in sessions, by token. A token has 122 random bits. The map's hash function is
/// randomly keyed, so the duration of a lookup reveals nothing about other tokens.
#[derive(Default)]
pub struct Sessions(Mutex<HashMap<Uuid, Entry>>);

impl Sessions {
    /// Adds a session and returns its token. If the session limit is reached, this first evicts the
    /// least recently used session of the database role that has the most sessions.
    pub fn insert(&self, session: Session, now: Instant) -> Uuid {
        let mut entries = self.0.lock();
        if entries.len() == MAXIMUM_SESSIONS {
            let held_by = |user| entries.values().filter(|one| one.session.user() == user).count();
            let evicted = entries
                .iter()
                .max_by_key(|(_, entry)| (held_by(entry.session.user()), now - entry.used));
            let evicted = *evicted.expect("the map is full").0;
            entries.remove(&evicted);
        }
        let token = Uuid::new_v4();
        entries.insert(token, Entry { session: Arc::new(session), created: now, used: now });
        token
    }

    /// Looks up the session of `token`. A session is valid only for the address that signed in,
    /// because the access rules were checked for that address.
    pub fn get(&self, token: Uuid, address: IpAddr, now: Instant) -> Option<Arc<Session>> {
        let mut entries = self.0.lock();
        let entry = entries.get_mut(&token)?;
        if entry.is_expired(now) || entry.session.browser().ip() != address {
            return None;
        }
        entry.used = now;
        Some(entry.session.clone())
    }

    pub fn remove(&self, token: Uuid) {
        self.0.lock().remove(&token);
    }

    pub fn expire(&self, now: Instant) {
        let mut entries = self.0.lock();
        entries.retain(|_, entry| !entry.is_expired(now));
        entries.values().for_each(|entry| entry.session.close_idle_monitor());
    }
}

/// Runs at most one sign-in attempt per client address at a time, so that one client cannot starve
/// the others.
pub struct LoginQueue {
    running: Semaphore,
    by_address: Mutex<HashMap<IpAddr, Weak<Semaphore>>>,
}

impl Default for LoginQueue {
    fn default() -> LoginQueue {
        LoginQueue { running: Semaphore::new(CONCURRENT_LOGINS), by_address: Mutex::default() }
    }
}

impl LoginQueue {
    pub async fn run<T>(
        &self,
        address: IpAddr,
        login: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let own = queue_of(&mut self.by_address.lock(), address);
        let permits = async { (own.acquire_owned().await, self.running.acquire().await) };
        let permits = tokio::time::timeout(LOGIN_QUEUE_TIMEOUT, permits).await;
        let (own_permit, running_permit) = permits.map_err(|_| ApiError::TooManyLogins)?;
        // After a failed login, keep holding the semaphore permit of the client's address for
        // `FAILURE_DELAY`, which delays its next attempt. A separate task holds the permit, so that
        // the client cannot skip the delay by disconnecting.
        let (succeeded, success) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            if success.await.is_err() {
                tokio::time::sleep(FAILURE_DELAY).await;
            }
            drop(own_permit);
        });
        let accepted = login.await?;
        drop(running_permit);
        // Tell the task above that the login succeeded, so that it skips the delay that follows a
        // failed login. The send fails only while the runtime shuts down.
        let _ = succeeded.send(());
        Ok(accepted)
    }
}

fn queue_of(queues: &mut HashMap<IpAddr, Weak<Semaphore>>, key: IpAddr) -> Arc<Semaphore> {
    queues.retain(|_, queue| queue.strong_count() > 0);
    queues.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
        let queue = Arc::new(Semaphore::new(1));
        queues.insert(key, Arc::downgrade(&queue));
        queue
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::{Ipv4Addr, SocketAddr};

    use futures::future::BoxFuture;

    use super::*;
    use crate::host::{Credentials, Demo, Host, LoginState, Report, Security, Stream, Tls};

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    struct NoNodes;

    impl Host for NoNodes {
        fn security(&self) -> Security {
            Security::Secure
        }
        fn tls(&self) -> Option<Arc<Tls>> {
            None
        }
        fn host_names(&self) -> &[String] {
            &[]
        }
        fn reports(&self, _: &BTreeMap<u32, u64>) -> BoxFuture<'_, Vec<(u32, Report)>> {
            Box::pin(async { Vec::new() })
        }
        fn connect(
            &self,
            _: u32,
            _: SocketAddr,
        ) -> BoxFuture<'_, std::io::Result<Box<dyn Stream>>> {
            Box::pin(async { Err(std::io::ErrorKind::NotFound.into()) })
        }
        fn login_state<'a>(
            &'a self,
            _: &'a Credentials,
        ) -> BoxFuture<'a, Result<Option<LoginState>, String>> {
            Box::pin(async { Ok(None) })
        }
        fn sql_nodes(&self) -> Vec<u32> {
            Vec::new()
        }
        fn demo(&self) -> Option<&dyn Demo> {
            None
        }
    }

    fn session(user: &str) -> Session {
        let (user, browser) = (user.to_owned(), SocketAddr::new(HERE, 1));
        let credentials = Credentials { user, password: None, database: String::new(), browser };
        Session::new(Arc::new(NoNodes), credentials)
    }

    #[test]
    fn console_session_expires_when_idle_and_when_old() {
        let (sessions, start) = (Sessions::default(), Instant::now());
        let (idle, busy) =
            (sessions.insert(session("a"), start), sessions.insert(session("a"), start));
        let mut now = start;
        while now < start + MAXIMUM_AGE {
            assert!(sessions.get(busy, HERE, now).is_some());
            now += IDLE_TIMEOUT / 2;
        }
        assert!(sessions.get(idle, HERE, start + IDLE_TIMEOUT).is_none());
        assert!(sessions.get(busy, HERE, now).is_none());
        sessions.expire(now);
        assert!(sessions.0.lock().is_empty());
    }

    #[test]
    fn console_token_is_rejected_from_another_address() {
        let (sessions, now) = (Sessions::default(), Instant::now());
        let token = sessions.insert(session("a"), now);
        assert!(sessions.get(token, Ipv4Addr::new(127, 0, 0, 2).into(), now).is_none());
        assert!(sessions.get(token, HERE, now).is_some());
    }

    #[test]
    fn console_evicts_a_session_of_the_role_with_the_most_sessions() {
        let (sessions, start) = (Sessions::default(), Instant::now());
        let admin = sessions.insert(session("admin"), start);
        let at = |second| start + Duration::from_secs(second);
        let tokens: Vec<Uuid> = (1..200).map(|n| sessions.insert(session("many"), at(n))).collect();
        assert_eq!(sessions.0.lock().len(), MAXIMUM_SESSIONS);
        let is_live = |token| sessions.get(token, HERE, at(200)).is_some();
        assert_eq!([admin, tokens[0], tokens[198]].map(is_live), [true, false, true]);
    }

    #[tokio::test]
    async fn a_failed_login_delays_the_next_from_that_address() {
        let (queue, start) = (LoginQueue::default(), Instant::now());
        assert!(queue.run(HERE, async { Err::<(), _>(ApiError::NoSession) }).await.is_err());
        assert!(queue.run(HERE, async { Ok(()) }).await.is_ok());
        assert!(start.elapsed() >= FAILURE_DELAY);
    }
}
