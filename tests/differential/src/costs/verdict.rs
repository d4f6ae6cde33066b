//! Decides from samples of both servers whether a statement is slow or fails.

use std::time::Duration;

use super::session::{SAMPLE_TIME, Sample};
use crate::wire::Diagnostic;

/// Quorate may take this many times PostgreSQL's CPU time.
const FACTOR: u32 = 10;
/// PostgreSQL's CPU time counts as at least this much. Shorter times are mostly noise.
const FLOOR: Duration = Duration::from_micros(100);
/// A slow statement is sampled this many times. It passes if any sample but a warm-up is fast.
const SAMPLES: u32 = 3;
const CANCELLED: &str = "57014";
/// The class of errors such as an overflow. Whether one occurs depends on the plan.
const DATA_EXCEPTION: &str = "22";

#[derive(Debug, PartialEq)]
pub enum Verdict {
    Passed(String),
    /// A timeout or an overflow prevented the comparison.
    Skipped(String),
    /// PostgreSQL returned an error.
    Refused(String),
    /// Quorate took more than [`FACTOR`] times PostgreSQL's CPU time.
    Slow(String),
    /// Only Quorate returned an error.
    Failed(String),
}

/// The `statement_timeout` for Quorate. It is elapsed time, so it has a margin for a busy machine.
pub fn timeout(postgres: &Sample) -> Duration {
    (postgres.elapsed * 2 * FACTOR).max(Duration::from_secs(1))
}

/// `sample` measures PostgreSQL and then Quorate. Its argument is true for the last sample.
pub fn judge(
    mut sample: impl FnMut(bool) -> Result<[Sample; 2], String>,
) -> Result<Verdict, String> {
    let is_timeout = |error: &Diagnostic| error.code == CANCELLED;
    let mut number = 0;
    loop {
        number += 1;
        let [theirs, ours] = sample(number == SAMPLES)?;
        match (&theirs.error, &ours.error) {
            (Some(error), _) if is_timeout(error) => {
                return Ok(Verdict::Skipped("timeout on PostgreSQL".to_owned()));
            }
            (Some(error), _) => return Ok(Verdict::Refused(format!("PostgreSQL: {error}"))),
            (None, Some(error)) if error.code.starts_with(DATA_EXCEPTION) => {
                return Ok(Verdict::Skipped(error.to_string()));
            }
            (None, Some(error)) if !is_timeout(error) => {
                return Ok(Verdict::Failed(error.to_string()));
            }
            (None, _) => {}
        }
        let is_cancelled = ours.error.is_some();
        let [own, other] = [ours.cpu, theirs.cpu].map(|time| time.as_secs_f64() * 1_000.0);
        let over = if is_cancelled { "over " } else { "" };
        let times = format!(
            "{over}{:.1} times; Quorate {over}{own:.2} ms, PostgreSQL {other:.2} ms",
            own / other
        );
        if ours.cpu > theirs.cpu.max(FLOOR) * FACTOR {
            if number == SAMPLES {
                return Ok(Verdict::Slow(times));
            }
        } else if is_cancelled {
            return Ok(Verdict::Skipped(times));
        } else if number > 1 || theirs.cpu >= SAMPLE_TIME {
            // The first sample of a short statement only warms up caches and prepared plans.
            return Ok(Verdict::Passed(times));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges samples of PostgreSQL's and Quorate's microseconds. Quorate fails with `code`.
    fn verdict(times: &[[u64; 2]], code: Option<&str>) -> Verdict {
        let mut times = times.iter();
        let verdict = judge(|_| {
            let sample =
                |micros| Sample { cpu: Duration::from_micros(micros), ..Sample::default() };
            let [theirs, mut ours] = times.next().expect("no further sample").map(sample);
            ours.error = code.map(|code| Diagnostic { code: code.into(), ..Diagnostic::default() });
            Ok([theirs, ours])
        });
        assert_eq!(times.next(), None);
        verdict.unwrap()
    }

    #[test]
    fn cost_finding_needs_repeated_slow_samples_above_the_floor() {
        let (slow, fast) = ([200, 2_100], [200, 1_900]);
        assert!(matches!(verdict(&[slow; 3], None), Verdict::Slow(_)));
        assert!(matches!(verdict(&[slow, slow, fast], None), Verdict::Passed(_)));
        assert!(matches!(verdict(&[[10, 900]; 2], None), Verdict::Passed(_)));
        let cold = [5_000, 2_100];
        assert!(matches!(verdict(&[cold, slow, slow], None), Verdict::Slow(_)));
    }

    #[test]
    fn timeout_is_a_cost_finding_only_after_enough_cpu_time() {
        assert!(matches!(verdict(&[[200, 2_100]; 3], Some(CANCELLED)), Verdict::Slow(_)));
        assert!(matches!(verdict(&[[200, 1_900]], Some(CANCELLED)), Verdict::Skipped(_)));
        assert!(matches!(verdict(&[[200, 200]], Some("53200")), Verdict::Failed(_)));
        assert!(matches!(verdict(&[[200, 200]], Some("22003")), Verdict::Skipped(_)));
    }
}
