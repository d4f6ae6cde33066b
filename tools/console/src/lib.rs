//! The web console: an embedded front end (`web/`) and the routes that it calls.
//!
//! ```text
//! browser ─▶ listener ─▶ guard ─▶ assets
//!            HTTP or     Host,  └▶ api ┬▶ sessions ─▶ sql ───────▶ Host::connect   the role's own SQL session
//!            HTTPS       Origin        ├▶ editor ───▶ sql ───────▶ Host::connect   numbered runs of the user's SQL
//!                                      └▶ history::collector ────▶ Host::reports   status and samples of each node
//! ```
//!
//! The console has no privileges of its own. Table data, statement texts and cancellation go
//! through SQL sessions of the role that signed in. Everything else is already public in
//! `/api/v1/status` and `/metrics`.
//!
//! A node and `quorate demo` each implement [`Host`]. A node also checks the role of an operator
//! command with [`Console::log_in`].
//!
//! # Decisions
//!
//! - The node keeps the password or login token in memory during a console session. Sessions enter
//!   the gateway through an in-memory stream that carries the browser's address; over TCP,
//!   `pg_hba.conf` would see every browser as loopback. `trust` rules still need the password,
//!   because a local proxy makes remote browsers look local.
//! - The browser sends a token in a header, because a cookie would go to every port of the host. A
//!   token in `sessionStorage` also rules out CSRF and gives each tab its own transaction. An
//!   injected script could read it, so the front end never parses markup, and the content security
//!   policy allows only its own files.
//! - HTTP and HTTPS share a port, and the first byte tells them apart. Probes and scrapers keep
//!   using plain HTTP.
//! - Each node records its own history, which needs no network and is always on. Nodes exchange
//!   samples only while a browser asks, over the node transport, because their HTTP ports may be
//!   loopback-only.
//! - The demo serves its own console, so that it outlives a killed node, and so that a real node
//!   has no route that injects faults.
//! - The front end is plain modules, served as written, so building Quorate needs no Node.js.

mod api;
mod assets;
mod editor;
mod error;
mod guard;
pub mod history;
mod host;
mod listener;
mod operator;
mod session;
mod sessions;
mod sql;

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::serve::Listener;

pub use crate::host::{
    Credentials, Demo, DemoAction, DemoNode, DemoState, Host, LoginState, Report, Security, Stream,
    Survives, Tls,
};
pub use crate::listener::Client;
use crate::listener::DualListener;
pub use crate::operator::{AcceptedLogin, RoleLogin};

/// The console of one process.
#[derive(Clone)]
pub struct Console {
    state: Arc<api::ApiState>,
}

impl Console {
    pub fn new(host: Arc<dyn Host>) -> Console {
        Console { state: Arc::new(api::ApiState::new(host)) }
    }

    /// Checks the `Host` header of a request to a route that needs no login. An error is the status
    /// and the text of the response.
    pub fn check_status_request(&self, headers: &HeaderMap) -> Result<(), (StatusCode, String)> {
        let checked = guard::check_status_request(&*self.state.host, headers);
        checked.map_err(|error| (error.status(), error.to_string()))
    }

    /// Serves the console together with `routes`. The console's request checks do not apply to
    /// `routes`. In secure mode the listener also accepts HTTPS.
    pub async fn serve(
        self,
        listener: impl Listener<Addr = std::net::SocketAddr>,
        routes: Router,
    ) -> std::io::Result<()> {
        let (state, host) = (self.state.clone(), self.state.host.clone());
        let console = assets::router()
            .merge(api::router(state.clone()))
            .route_layer(axum::middleware::from_fn_with_state(host.clone(), guard::check));
        let service = routes.merge(console).into_make_service_with_connect_info::<Client>();
        tokio::select! {
            served = axum::serve(DualListener::new(listener, host), service).into_future() => served,
            never = state.expire_sessions() => match never {},
        }
    }
}
