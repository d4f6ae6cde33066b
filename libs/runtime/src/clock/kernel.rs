//! Reads the kernel's clock error bound, which a time daemon such as chrony or ntpd maintains.

use std::io;
use std::time::Duration;

/// How far the system's clock may be from true time; `None` if no daemon reports a bound.
///
/// This is Linux's `maxerror`: the error at the last synchronization, plus 500 µs for each second
/// since.
pub fn kernel_clock_error() -> io::Result<Option<Duration>> {
    let (state, times) = read()?;
    Ok(error_bound(state, times.status, times.maxerror, times.esterror))
}

fn error_bound(
    state: i32,
    status: i32,
    max_error_micros: i64,
    estimate_micros: i64,
) -> Option<Duration> {
    // Treat an estimated error of zero as unsynchronized. systemd-timesyncd sets both the maximum
    // and the estimated error to zero, no matter how wrong the clock is.
    if state == libc::TIME_ERROR || status & libc::STA_UNSYNC != 0 || estimate_micros <= 0 {
        return None;
    }
    u64::try_from(max_error_micros).ok().map(Duration::from_micros)
}

#[expect(unsafe_code, reason = "no maintained crate wraps adjtimex; reading is its simplest use")]
fn read() -> io::Result<(i32, libc::timex)> {
    // SAFETY: the structure contains only integers, for which zero is valid. With `modes` zero, the
    // call changes nothing.
    let mut times: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is to a structure of the right type that lives during the call.
    let state = unsafe { libc::adjtimex(&raw mut times) };
    if state < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok((state, times))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjtimex_succeeds() {
        assert!(kernel_clock_error().is_ok());
    }

    #[test]
    fn error_bound_requires_synchronized_kernel_clock() {
        assert_eq!(
            error_bound(libc::TIME_OK, libc::STA_PLL, 1_500, 9),
            Some(Duration::from_micros(1_500))
        );
        assert_eq!(error_bound(libc::TIME_ERROR, libc::STA_PLL, 1_500, 9), None);
        assert_eq!(error_bound(libc::TIME_OK, libc::STA_PLL | libc::STA_UNSYNC, 1_500, 9), None);
        assert_eq!(error_bound(libc::TIME_OK, 0, -1, 9), None);
        assert_eq!(error_bound(libc::TIME_OK, libc::STA_PLL, 1_500, 0), None);
    }
}
