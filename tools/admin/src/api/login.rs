//! How a command names its role: HTTP's `Basic` scheme, and a header for the database.
//!
//! The role and the database are percent-encoded, because a name may have any character.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use shell::connection::DEFAULT_DATABASE;

const DATABASE_HEADER: &str = "quorate-database";
/// Longer than any role's or database's name, even if it is encoded. Names go to the audit log.
const MAXIMUM_NAME_BYTES: usize = 1 << 10;

/// It has no `Debug`, because it holds a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    /// The role's password, or a token.
    pub password: String,
    /// The database to which the role logs in. Access rules can depend on it.
    pub database: String,
}

impl Login {
    pub fn headers(&self) -> HeaderMap {
        let encode = |name| utf8_percent_encode(name, NON_ALPHANUMERIC).to_string();
        let value = |text: String| HeaderValue::try_from(text).expect("it is encoded as ASCII");
        let pair = BASE64_STANDARD.encode(format!("{}:{}", encode(&self.user), self.password));
        let mut headers = HeaderMap::new();
        headers.insert(AUTHORIZATION, value(format!("Basic {pair}")));
        headers.insert(DATABASE_HEADER, value(encode(&self.database)));
        headers
    }

    /// `None` if the headers name no role, or are malformed.
    pub fn from_headers(headers: &HeaderMap) -> Option<Login> {
        let pair = headers.get(AUTHORIZATION)?.as_bytes().strip_prefix(b"Basic ")?;
        let pair = String::from_utf8(BASE64_STANDARD.decode(pair).ok()?).ok()?;
        let (user, password) = pair.split_once(':')?;
        let database = headers.get(DATABASE_HEADER);
        let database = database.map_or(DEFAULT_DATABASE.as_bytes(), HeaderValue::as_bytes);
        let (user, database) = (decode(user.as_bytes())?, decode(database)?);
        Some(Login { user, password: password.to_owned(), database })
    }
}

fn decode(name: &[u8]) -> Option<String> {
    let name = Some(name).filter(|name| name.len() <= MAXIMUM_NAME_BYTES)?;
    Some(percent_decode(name).decode_utf8().ok()?.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_with_any_characters_passes_through_the_headers() {
        let text = "a:b %41\r\né".to_owned();
        let login = Login { user: text.clone(), password: text.clone(), database: text };
        assert!(Login::from_headers(&login.headers()) == Some(login.clone()));
        let long = Login { user: "u".repeat(2_000), ..login };
        assert!(Login::from_headers(&long.headers()).is_none());
        for malformed in ["Bearer dTpw", "Basic !", "Basic dQ==", "Basic /zr/"] {
            let headers = [(AUTHORIZATION, HeaderValue::from_static(malformed))];
            assert!(Login::from_headers(&HeaderMap::from_iter(headers)).is_none(), "{malformed}");
        }
    }
}
