//! Parses the value of `--server`.

const DEFAULT_PORT: u16 = 8432;
const EXPECTED: &str =
    "--server expects HOST[:PORT], or http://HOST[:PORT] for a node that runs with --insecure";

#[derive(Debug, PartialEq, Eq)]
pub struct ServerAddress {
    /// `HOST:PORT`.
    pub(super) address: String,
    pub(super) uses_tls: bool,
}

impl ServerAddress {
    /// An error does not quote the text, which may have a password.
    pub fn parse(text: &str) -> Result<ServerAddress, &'static str> {
        let (uses_tls, rest) = match text.split_once("://") {
            None => (true, text),
            Some(("https", rest)) => (true, rest),
            Some(("http", rest)) => (false, rest),
            Some(_) => return Err(EXPECTED),
        };
        if rest.contains('@') {
            return Err("--server takes no role or password; use --user and QUORATE_PASSWORD");
        }
        let (host, port) =
            direct_http::split_address(rest.trim_end_matches('/')).ok_or(EXPECTED)?;
        let port = port.unwrap_or(DEFAULT_PORT);
        Ok(ServerAddress { address: format!("{host}:{port}"), uses_tls })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_address_uses_tls_unless_it_says_http() {
        for (text, address, uses_tls) in [
            ("db1", "db1:8432", true),
            ("https://db1:443/", "db1:443", true),
            ("[::1]", "[::1]:8432", true),
            ("http://127.0.0.1:1", "127.0.0.1:1", false),
        ] {
            let expected = ServerAddress { address: address.to_owned(), uses_tls };
            assert_eq!(ServerAddress::parse(text), Ok(expected));
        }
        for text in ["", ":1", "db1:", "db1:70000", "db1/a", "a,b", "u:p@db1", "postgres://db1"] {
            assert!(ServerAddress::parse(text).is_err(), "{text}");
        }
    }
}
