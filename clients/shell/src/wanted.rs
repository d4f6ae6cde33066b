//! `target_session_attrs`: which kind of server a connection accepts.

use crate::connection::ConnectError;

/// Asks a server that does not report its kind at the login, such as PostgreSQL before version 14.
pub(crate) const KIND_QUERY: &str = "SELECT pg_catalog.pg_is_in_recovery(), \
    pg_catalog.current_setting('transaction_read_only')";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Wanted {
    #[default]
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

#[derive(Clone, Copy)]
pub(crate) struct ServerKind {
    is_standby: bool,
    is_read_only: bool,
}

impl ServerKind {
    /// From the parameters that the server has reported, if they tell.
    pub(crate) fn reported<'a>(parameter: impl Fn(&str) -> Option<&'a str>) -> Option<ServerKind> {
        let is_standby = parameter("in_hot_standby")? == "on";
        let is_read_only = is_standby || parameter("default_transaction_read_only")? == "on";
        Some(ServerKind { is_standby, is_read_only })
    }

    /// From the two values of [`KIND_QUERY`].
    pub(crate) fn queried(in_recovery: Option<&str>, read_only: Option<&str>) -> ServerKind {
        ServerKind { is_standby: in_recovery == Some("t"), is_read_only: read_only == Some("on") }
    }
}

impl Wanted {
    pub(crate) fn parse(value: &str) -> Result<Wanted, ConnectError> {
        use Wanted::{Any, PreferStandby, Primary, ReadOnly, ReadWrite, Standby};
        let all = [Any, ReadWrite, ReadOnly, Primary, Standby, PreferStandby];
        all.into_iter().find(|wanted| wanted.name() == value).ok_or_else(|| {
            ConnectError::Options(format!("invalid target_session_attrs value: \"{value}\""))
        })
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Wanted::Any => "any",
            Wanted::ReadWrite => "read-write",
            Wanted::ReadOnly => "read-only",
            Wanted::Primary => "primary",
            Wanted::Standby => "standby",
            Wanted::PreferStandby => "prefer-standby",
        }
    }

    /// What each pass over the hosts asks for.
    pub(crate) fn passes(self) -> impl Iterator<Item = Wanted> {
        std::iter::once(self).chain((self == Wanted::PreferStandby).then_some(Wanted::Any))
    }

    /// Why this pass does not accept the server.
    pub(crate) fn objection(self, kind: ServerKind) -> Option<&'static str> {
        match self {
            Wanted::Any => None,
            Wanted::ReadWrite => kind.is_read_only.then_some("the session is read-only"),
            Wanted::ReadOnly => (!kind.is_read_only).then_some("the session is not read-only"),
            Wanted::Primary => kind.is_standby.then_some("the server is a standby"),
            Wanted::Standby | Wanted::PreferStandby => {
                (!kind.is_standby).then_some("the server is not a standby")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_chooses_its_kind_of_server() {
        let servers = [("f", "on"), ("t", "on"), ("f", "off")];
        let chosen = |value: &str, servers: &[(&str, &str)]| {
            Wanted::parse(value).unwrap().passes().find_map(|pass| {
                let kinds = servers.iter().map(|(a, b)| ServerKind::queried(Some(a), Some(b)));
                kinds.map(|kind| pass.objection(kind)).position(|objection| objection.is_none())
            })
        };
        let values = ["any", "read-only", "primary", "standby", "prefer-standby", "read-write"];
        assert_eq!(values.map(|value| chosen(value, &servers)), [0, 0, 0, 1, 1, 2].map(Some));
        assert_eq!(chosen("prefer-standby", &servers[2..]), Some(0));
        assert_eq!(chosen("standby", &servers[2..]), None);
        assert!(Wanted::parse("writer").is_err());
    }
}
