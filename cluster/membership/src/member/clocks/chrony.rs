//! Asks chronyd for the error bound of the machine's clock, with the request of `chronyc tracking`.
//!
//! chrony documents the bound as `|system time offset| + root dispersion + root delay / 2`, and computes
//! the three terms for the time of the request. Between two polls of its sources this bound grows by a few
//! microseconds per second, and the kernel's `maxerror` by 500.
//!
//! The messages are those of version 6 of chrony's command protocol. Numbers are big endian.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::UdpSocket;

const TIMEOUT: Duration = Duration::from_millis(100);
/// The size of the reply. chronyd ignores a request that is shorter than its reply.
const MESSAGE_BYTES: usize = 104;
/// Protocol version 6, a request, and the command "tracking".
const REQUEST_HEADER: [u8; 6] = [6, 1, 0, 0, 0, 33];
/// Protocol version 6, a reply to "tracking", the format of that reply, and the status "success".
const REPLY_HEADER: [u8; 10] = [6, 2, 0, 0, 0, 33, 0, 5, 0, 0];

// The offsets of fields.
const REQUEST_SEQUENCE: usize = 8;
const REPLY_SEQUENCE: usize = 16;
const REFERENCE_ID: usize = 28;
const LEAP_STATUS: usize = 54;
const SYSTEM_TIME_OFFSET: usize = 68;
const ROOT_DELAY: usize = 92;
const ROOT_DISPERSION: usize = 96;

const NOT_SYNCHRONIZED: u32 = 3;
/// With the directive `local`, a chronyd without a source takes its own clock for true time.
const LOCAL_REFERENCE: u32 = 0x7F7F_0101;

/// Why chronyd has given no bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoBound {
    NoAnswer,
    InvalidAnswer,
    NotSynchronized,
}

impl NoBound {
    pub fn describe(self) -> &'static str {
        match self {
            NoBound::NoAnswer => "does not answer",
            NoBound::InvalidAnswer => "gives an invalid answer",
            NoBound::NotSynchronized => "is not synchronized",
        }
    }
}

/// How far the machine's clock may be from true time now.
pub async fn error_bound(chronyd: SocketAddr) -> Result<Duration, NoBound> {
    let sequence: u32 = rand::random();
    let mut message = [0; MESSAGE_BYTES];
    message[..REQUEST_HEADER.len()].copy_from_slice(&REQUEST_HEADER);
    message[REQUEST_SEQUENCE..][..4].copy_from_slice(&sequence.to_be_bytes());
    let exchange = async {
        let socket = match chronyd {
            SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?,
            SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).await?,
        };
        socket.connect(chronyd).await?;
        socket.send(&message).await?;
        socket.recv(&mut message).await
    };
    let answered = tokio::time::timeout(TIMEOUT, exchange).await;
    match answered {
        Ok(Ok(MESSAGE_BYTES)) => decode(&message, sequence),
        Ok(Ok(_)) => Err(NoBound::InvalidAnswer),
        Ok(Err(_)) | Err(_) => Err(NoBound::NoAnswer),
    }
}

fn decode(reply: &[u8; MESSAGE_BYTES], sequence: u32) -> Result<Duration, NoBound> {
    let word = |at: usize| u32::from_be_bytes(std::array::from_fn(|byte| reply[at + byte]));
    if !reply.starts_with(&REPLY_HEADER) || word(REPLY_SEQUENCE) != sequence {
        return Err(NoBound::InvalidAnswer);
    }
    if word(LEAP_STATUS) >> 16 >= NOT_SYNCHRONIZED || word(REFERENCE_ID) == LOCAL_REFERENCE {
        return Err(NoBound::NotSynchronized);
    }
    let [offset, dispersion, delay] =
        [SYSTEM_TIME_OFFSET, ROOT_DISPERSION, ROOT_DELAY].map(|at| float(word(at)).abs());
    Duration::try_from_secs_f64(offset + dispersion + delay / 2.0)
        .map_err(|_| NoBound::InvalidAnswer)
}

/// chrony's floating-point format: a signed exponent of 7 bits, then a signed fraction of 25 bits.
fn float(word: u32) -> f64 {
    let (exponent, fraction) = (word.cast_signed() >> 25, (word << 7).cast_signed() >> 7);
    f64::from(fraction) * 2_f64.powi(exponent - 25)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks a mock, whose reply `change` can spoil. The offset is -1/1024 s, the root delay 1/128 s, and
    /// the root dispersion 1/2048 s.
    async fn ask(change: impl FnOnce(&mut Vec<u8>)) -> Result<Duration, NoBound> {
        let mock = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let serve = async {
            let mut request = [0; 512];
            let (length, client) = mock.recv_from(&mut request).await.expect("a request");
            assert_eq!((length, &request[..8]), (104, &[6, 1, 0, 0, 0, 33, 0, 0][..]));
            let header = [6, 2, 0, 0, 0, 33, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0];
            let mut reply = [&header[..], &request[8..12], &[0; 8]].concat();
            // The reference's id and address, the stratum, the leap status and the reference time.
            reply.extend([&[192, 0, 2, 1][..], &[0; 20], &[0, 2], &[0, 0], &[0; 12]].concat());
            let floats: [u32; 9] = [0xEF00_0000, 0, 0, 0, 0, 0, 0xF680_0000, 0xEE80_0000, 0];
            reply.extend(floats.into_iter().flat_map(u32::to_be_bytes));
            change(&mut reply);
            mock.send_to(&reply, client).await.expect("sent");
        };
        tokio::join!(error_bound(mock.local_addr().expect("bound")), serve).0
    }

    #[tokio::test]
    async fn bound_adds_the_offset_the_dispersion_and_half_the_delay() {
        let expected = 1.0 / 1_024.0 + 1.0 / 2_048.0 + 1.0 / 256.0;
        assert_eq!(ask(|_| {}).await, Ok(Duration::from_secs_f64(expected)));
    }

    #[tokio::test]
    async fn chronyd_without_a_source_gives_no_bound() {
        assert_eq!(ask(|reply| reply[55] = 3).await, Err(NoBound::NotSynchronized));
        let local = ask(|reply| reply[28..32].copy_from_slice(&[127, 127, 1, 1])).await;
        assert_eq!(local, Err(NoBound::NotSynchronized));
    }

    #[tokio::test]
    async fn refusals_and_replies_to_other_requests_give_no_bound() {
        assert_eq!(ask(|reply| reply.truncate(28)).await, Err(NoBound::InvalidAnswer));
        for byte in [0, 7, 9, 19] {
            assert_eq!(ask(|reply| reply[byte] ^= 1).await, Err(NoBound::InvalidAnswer), "{byte}");
        }
        let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        assert_eq!(error_bound(silent.local_addr().expect("bound")).await, Err(NoBound::NoAnswer));
    }
}
