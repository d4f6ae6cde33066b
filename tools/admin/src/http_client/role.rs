//! The role with which a command logs in to a node of `--server`.

use exit::{Code, Exit};
use shell::password_command;
use tokio::sync::OnceCell;

use crate::api::login::Login;

/// It has no `Debug`, because it holds a password.
pub struct Role {
    given: Login,
    password_command: Option<String>,
    /// The command's output. It runs once, and only if a request needs a password.
    printed: OnceCell<String>,
}

impl Role {
    pub fn new(
        user: String,
        database: String,
        password: Option<String>,
        password_command: Option<String>,
    ) -> Role {
        let given = Login { user, password: password.unwrap_or_default(), database };
        Role { given, password_command, printed: OnceCell::new() }
    }

    /// Only a node that runs with `--insecure` needs no password, and it has no TLS.
    pub(super) async fn login(&self, uses_tls: bool) -> Result<Login, Exit> {
        let mut login = self.given.clone();
        if let Some(command) = &self.password_command {
            let run = || password_command::run(command, password_command::TIMEOUT);
            let printed = self.printed.get_or_try_init(run).await;
            login.password.clone_from(printed.map_err(|error| Exit::failure(error.to_string()))?);
        }
        if uses_tls && login.password.is_empty() {
            let message = format!(
                "the password or token of role \"{}\" is needed; set QUORATE_PASSWORD or --password-command",
                login.user
            );
            return Err(Exit::new(Code::Usage, message));
        }
        // Any local program can listen on a free port, and could log in with the token.
        if !uses_tls && shell::is_token(login.password.as_bytes()) {
            let message = "a token needs verified TLS; remove http:// from --server";
            return Err(Exit::new(Code::Usage, message));
        }
        Ok(login)
    }
}
