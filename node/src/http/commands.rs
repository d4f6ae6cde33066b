//! Decides who may send an operator command. Every request but GET and HEAD is a command.
//!
//! | `Authorization` | sender | may send |
//! | --- | --- | --- |
//! | `Bearer`, with the [command token](super::token) | whoever can read the data directory | every command |
//! | `Basic`, with a role and its password or token | whoever can log in to the console | every command, if the role is a superuser |
//!
//! The check is a layer over all routes, so a new route cannot lack it. A role logs in anew for each
//! command: the node keeps no session, and a changed password or privilege counts at once.

use std::sync::Arc;

use admin::api::login::Login;
use audit::{Actor, Log};
use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use web_console::{Client, Console, RoleLogin};

use super::token;

/// Who has sent a command. A route finds this in the request's extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// A user who can read the node's data directory.
    Local,
    Superuser,
}

pub struct CommandCheck {
    pub token: String,
    pub console: Console,
    pub audit: Arc<Log>,
}

impl CommandCheck {
    /// Makes the routes of `router` check and audit their commands.
    pub fn protect(self, router: Router) -> Router {
        router.route_layer(axum::middleware::from_fn_with_state(Arc::new(self), check))
    }

    /// Fills in `actor` as far as the sender is known, also for a refusal.
    async fn authorize(
        &self,
        client: &Client,
        headers: &HeaderMap,
        actor: &mut Actor,
    ) -> Result<Sender, (StatusCode, String)> {
        let Some(Login { user, password, database }) = Login::from_headers(headers) else {
            return token::check(headers, &self.token).map(|()| Sender::Local);
        };
        (actor.user, actor.database) = (Some(user.clone()), Some(database.clone()));
        let login = RoleLogin { user: user.clone(), password, database };
        let accepted = self.console.log_in(client, headers, login).await?;
        actor.pid = accepted.process_id.try_into().ok();
        if !accepted.is_superuser {
            let reason = format!("permission denied: role \"{user}\" is not a superuser");
            return Err((StatusCode::FORBIDDEN, reason));
        }
        Ok(Sender::Superuser)
    }
}

async fn check(
    State(commands): State<Arc<CommandCheck>>,
    ConnectInfo(client): ConnectInfo<Client>,
    mut request: Request,
    next: Next,
) -> Response {
    if [Method::GET, Method::HEAD].contains(request.method()) {
        return next.run(request).await;
    }
    let mut actor = Actor { address: Some(client.address), ..Actor::default() };
    match commands.authorize(&client, request.headers(), &mut actor).await {
        Ok(sender) => {
            request.extensions_mut().insert(sender);
            super::audit::run_recorded(&commands.audit, &actor, request, next).await
        }
        Err(refusal) => {
            super::audit::record_refusal(&commands.audit, &actor, request.uri().path());
            refusal.into_response()
        }
    }
}
