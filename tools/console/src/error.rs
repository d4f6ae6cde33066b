//! The errors of the API, and their HTTP status and JSON body.

use axum::Json;
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::{Serialize, Serializer};

use crate::sql::ServerMessage;

#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("{1}")]
    Malformed(StatusCode, String),
    #[error("not signed in, or the session has expired; sign in again")]
    NoSession,
    /// The role's credentials were refused.
    #[error("{}", .0.message)]
    Login(ServerMessage),
    /// The credentials of a signed-in session are no longer accepted, for the given reason.
    #[error("this session has ended ({0}); sign in again")]
    SessionEnded(String),
    #[error("{0}")]
    Forbidden(&'static str),
    #[error("no such view or action")]
    NotFound,
    #[error("{0}")]
    Conflict(String),
    #[error("too many sign-in attempts; try again later")]
    TooManyLogins,
    #[error("{}", .0.message)]
    Sql(ServerMessage),
    #[error("{0}")]
    Unavailable(String),
}

/// The SQLSTATE class "invalid authorization specification".
const AUTHORIZATION_CLASS: &str = "28";

impl ApiError {
    pub fn no_sql() -> ApiError {
        let reason = "SQL is not served here now; use the console of another node";
        ApiError::Unavailable(reason.to_owned())
    }

    pub fn to_message(&self) -> ServerMessage {
        match self {
            ApiError::Login(message) | ApiError::Sql(message) => message.clone(),
            other => ServerMessage { message: other.to_string(), ..ServerMessage::default() },
        }
    }

    pub fn status(&self) -> StatusCode {
        match self {
            ApiError::Malformed(status, _) => *status,
            ApiError::NoSession | ApiError::Login(_) | ApiError::SessionEnded(_) => {
                StatusCode::UNAUTHORIZED
            }
            ApiError::Forbidden(_) => StatusCode::FORBIDDEN,
            ApiError::NotFound => StatusCode::NOT_FOUND,
            ApiError::Conflict(_) => StatusCode::CONFLICT,
            ApiError::TooManyLogins => StatusCode::TOO_MANY_REQUESTS,
            ApiError::Sql(_) => StatusCode::UNPROCESSABLE_ENTITY,
            ApiError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl From<pg_client::Error> for ApiError {
    fn from(error: pg_client::Error) -> ApiError {
        match error {
            pg_client::Error::Fatal(message) if message.code.starts_with(AUTHORIZATION_CLASS) => {
                ApiError::Login((*message).into())
            }
            pg_client::Error::Fatal(message) => ApiError::Sql((*message).into()),
            other => ApiError::Unavailable(other.to_string()),
        }
    }
}

impl From<JsonRejection> for ApiError {
    fn from(rejection: JsonRejection) -> ApiError {
        ApiError::Malformed(rejection.status(), rejection.body_text())
    }
}

impl From<QueryRejection> for ApiError {
    fn from(rejection: QueryRejection) -> ApiError {
        ApiError::Malformed(rejection.status(), rejection.body_text())
    }
}

/// Serializes the error as `{"error": {"message": ...}}`. An SQL error has all its other fields
/// next to `message`. `has_session_ended` is for responses whose status was sent before the error.
impl Serialize for ApiError {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let error = self.to_message();
        let has_session_ended = matches!(self, ApiError::NoSession | ApiError::SessionEnded(_));
        let body = serde_json::json!({ "error": error, "has_session_ended": has_session_ended });
        body.serialize(serializer)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status(), Json(&self)).into_response()
    }
}
