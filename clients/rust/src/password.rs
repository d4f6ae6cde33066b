//! The application's source of a password or token for each new connection.

use std::error::Error as StdError;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

type Call = Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

/// Whether a password has the form of a JSON Web Token: three parts, and either the usual start,
/// which is the base64 of `{"`, or a last part that is long enough for a signature.
pub(crate) fn is_token(password: &[u8]) -> bool {
    /// The base64 of 64 bytes. A node accepts no shorter signature.
    const SIGNATURE_MIN: usize = 86;
    let parts: Vec<&[u8]> = password.trim_ascii_start().split(|byte| *byte == b'.').collect();
    let [header, _, signature] = parts[..] else { return false };
    header.starts_with(b"eyJ") || signature.len() >= SIGNATURE_MIN
}

/// Gives the password or token for each new connection; see
/// [`Config::password_callback`](crate::Config::password_callback).
///
/// ```no_run
/// # async fn fetch_token() -> std::io::Result<String> { Ok(String::new()) }
/// # fn example(config: &mut quorate_client::Config) {
/// config.password_callback = Some(quorate_client::PasswordCallback::new(fetch_token));
/// # }
/// ```
#[derive(Clone)]
pub struct PasswordCallback(Arc<dyn Fn() -> Call + Send + Sync>);

impl PasswordCallback {
    /// Calls can overlap, and their futures can be dropped. The message of an error appears in
    /// [`Error::Unavailable`](crate::Error::Unavailable), so it must hold no secret.
    pub fn new<F, E>(callback: impl Fn() -> F + Send + Sync + 'static) -> PasswordCallback
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: Into<Box<dyn StdError + Send + Sync>>,
    {
        PasswordCallback(Arc::new(move || {
            let call = callback();
            Box::pin(async move { call.await.map_err(|error| error.into().to_string()) })
        }))
    }

    /// Runs the callback in a task of its own, so that a panic in it does not end a monitor.
    pub(crate) async fn call(&self, limit: Duration) -> Result<String, String> {
        let (callback, mut task) = (self.0.clone(), JoinSet::new());
        task.spawn(async move { callback().await });
        let reason = match timeout(limit, task.join_next()).await {
            Ok(Some(Ok(Ok(password)))) if password.is_empty() || password.contains('\0') => {
                "the password is empty or has a NUL character".to_owned()
            }
            Ok(Some(Ok(Ok(password)))) => return Ok(password),
            Ok(Some(Ok(Err(reason)))) => reason,
            Ok(Some(Err(_)) | None) => "it panicked".to_owned(),
            Err(_) => format!("no answer within {limit:?}"),
        };
        Err(format!("the password callback failed: {reason}"))
    }
}

impl fmt::Debug for PasswordCallback {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PasswordCallback")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn callback_failures_become_messages_without_the_password() {
        for (case, reason) in [
            ("error", "no provider"),
            ("panic", "it panicked"),
            ("hang", "no answer within 200ms"),
            ("secret\0", "the password is empty or has a NUL character"),
        ] {
            let callback = PasswordCallback::new(move || async move {
                match case {
                    "error" => Err("no provider"),
                    "panic" => std::panic::resume_unwind(Box::new("secret")),
                    "hang" => std::future::pending().await,
                    password => Ok(password.to_owned()),
                }
            });
            let called = callback.call(Duration::from_millis(200)).await;
            assert_eq!(called, Err(format!("the password callback failed: {reason}")));
        }
    }
}
