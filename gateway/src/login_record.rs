//! What is known about a login so far, and its lines in the audit log.

use std::net::SocketAddr;
use std::time::Duration;

use audit::{Actor, Class, Event, Log};
use types::{SqlError, sqlstate};

use crate::error::fatal;

pub struct LoginRecord {
    pub actor: Actor,
    /// The cause of a refusal, if the client is not told.
    pub reason: Option<String>,
    pub max_session_age: Option<Duration>,
}

impl LoginRecord {
    pub fn new(address: SocketAddr) -> LoginRecord {
        let address = Some(SocketAddr::new(address.ip().to_canonical(), address.port()));
        let actor = Actor { address, ..Actor::default() };
        LoginRecord { actor, reason: None, max_session_age: None }
    }

    fn event<'a>(&'a self, command: &'a str) -> Event<'a> {
        Event { actor: Some(&self.actor), ..Event::new(Class::Connection, command) }
    }

    /// Fails if the session must not start because its line is lost.
    pub fn accepted(&self, log: Option<&Log>, application: Option<&str>) -> Result<(), SqlError> {
        let Some(log) = log.filter(|log| log.floor().classes.has(Class::Connection)) else {
            return Ok(());
        };
        log.write(&Event { detail: application, ..self.event("LOGIN") }.line())
            .map_err(|error| fatal(sqlstate::IO_ERROR, error.to_string()))
    }

    pub fn refused(&self, log: Option<&Log>, error: &SqlError) {
        let Some(log) = log else { return };
        // Other messages can quote a malformed packet, or the value of a startup parameter.
        let is_quotable =
            !["08", "22", "42"].iter().any(|class| error.sqlstate().starts_with(class))
                || error.sqlstate() == sqlstate::INSUFFICIENT_PRIVILEGE;
        let detail = self.reason.as_deref().or(is_quotable.then(|| error.message()));
        let sqlstate = Some(error.sqlstate());
        log.record_refusal(&Event { sqlstate, detail, ..self.event("REFUSED") });
    }

    pub fn ended(&self, log: Option<&Log>) {
        if let Some(log) = log {
            log.record(&self.event("LOGOUT"));
        }
    }
}
