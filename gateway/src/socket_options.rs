//! Sets the TCP options of client sockets: keepalive, the user timeout and `TCP_NODELAY`. If the
//! operating system rejects an option, the error is ignored. The connection still works, although a
//! dead peer may be detected later.

use std::any::Any;
use std::time::Duration;

use rustix::net::sockopt;
use session::connection::Keepalive;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// The default TCP keepalive settings. With them, a dead peer is noticed after about a minute of
/// silence.
const IDLE_SECONDS: u32 = 30;
const INTERVAL_SECONDS: u32 = 10;
const PROBES: u32 = 3;

pub fn set_defaults(socket: &TcpStream) {
    let _ = socket.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(socket, true);
    set_keepalive(socket, Keepalive::default());
}

/// Sets the keepalive options on `stream`, which is a plain or a TLS socket.
pub fn set_keepalive(stream: &dyn Any, options: Keepalive) {
    let under_tls = || Some(stream.downcast_ref::<TlsStream<TcpStream>>()?.get_ref().0);
    let Some(socket) = stream.downcast_ref::<TcpStream>().or_else(under_tls) else { return };
    let or = |value: u32, default| if value == 0 { default } else { value };
    let seconds = |value: u32| Duration::from_secs(value.into());
    let _ = sockopt::set_tcp_keepidle(socket, seconds(or(options.idle_seconds, IDLE_SECONDS)));
    let _ =
        sockopt::set_tcp_keepintvl(socket, seconds(or(options.interval_seconds, INTERVAL_SECONDS)));
    let _ = sockopt::set_tcp_keepcnt(socket, or(options.probes, PROBES));
    let _ = sockopt::set_tcp_user_timeout(socket, options.user_timeout_millis);
}
