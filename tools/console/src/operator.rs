//! Checks the role of an operator command, by the same rules and limits as a sign-in.

use std::net::SocketAddr;

use axum::http::{HeaderMap, StatusCode};

use crate::Console;
use crate::error::ApiError;
use crate::guard;
use crate::listener::Client;
use crate::session::Session;

/// The role that a command names. It has no `Debug`, because it holds a password.
pub struct RoleLogin {
    pub user: String,
    /// The role's password, or a token.
    pub password: String,
    pub database: String,
}

/// A login that the gateway has accepted. Its SQL session has ended.
pub struct AcceptedLogin {
    pub is_superuser: bool,
    /// The session's process id, which its lines in the audit log have too.
    pub process_id: u32,
}

impl Console {
    /// Logs in for one request. An error is the status and the text of the response.
    pub async fn log_in(
        &self,
        client: &Client,
        headers: &HeaderMap,
        login: RoleLogin,
    ) -> Result<AcceptedLogin, (StatusCode, String)> {
        let accepted = async {
            guard::check_command(&*self.state.host, client, headers)?;
            self.check_role(client.address, login).await
        };
        accepted.await.map_err(|error| (status_of(&error), error.to_string()))
    }

    async fn check_role(
        &self,
        address: SocketAddr,
        RoleLogin { user, password, database }: RoleLogin,
    ) -> Result<AcceptedLogin, ApiError> {
        let state = &self.state;
        let credentials = state.credentials(user, password, database, address)?;
        if state.host.sql_nodes().is_empty() {
            let reason = "this node serves no SQL now, and so cannot check a role; \
                          send the command to another node, or use this node's --data-dir";
            return Err(ApiError::Unavailable(reason.to_owned()));
        }
        let mut session = Session::new(state.host.clone(), credentials);
        let process_id = state.logins.run(address.ip(), session.log_in()).await?;
        Ok(AcceptedLogin { is_superuser: session.is_superuser(), process_id })
    }
}

/// A command is repeated after 503, so that status is for the refusals that may pass.
fn status_of(error: &ApiError) -> StatusCode {
    /// The SQLSTATE classes "insufficient resources" and "operator intervention".
    const TEMPORARY: [&str; 2] = ["53", "57"];
    match error {
        ApiError::Sql(error) if TEMPORARY.iter().any(|class| error.code.starts_with(class)) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        ApiError::Sql(_) => StatusCode::UNAUTHORIZED,
        other => other.status(),
    }
}
