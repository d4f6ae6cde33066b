//! Wall clocks that are wrong: within what the nodes are told, where nobody may notice, and far beyond it.

use std::time::{Duration, SystemTime};

use tests::forming;

use super::{Day, Exit, LENGTH};
use crate::cluster::Own;
use crate::faults::nanos;
use crate::nemesis::CLOCK_BOUND;

const WRONG_CLOCK: Exit = Exit { code: 9, words: &["clock"] };
const JUMP: Duration = Duration::from_secs(3_600);
/// The watermark of a node that has just committed is so near to true time.
const NEAR: Duration = Duration::from_secs(60);
const SIGNS: [i64; 2] = [1, -1];
const SMALL_JUMPS: u32 = 12;
/// To the bound, and as many back.
const DRIFT_STEPS: u32 = 200;

/// All clocks jump about within the bound.
pub(super) fn small_jumps(day: &mut Day<'_>) -> Result<(), String> {
    day.go_on(&day.everybody(), |day| {
        for _ in 0..SMALL_JUMPS {
            day.cluster.clocks(day.random, CLOCK_BOUND);
            std::thread::sleep(LENGTH / SMALL_JUMPS);
        }
        Ok(())
    })
}

/// The victim's clock drifts to one end of the bound and back, those of the others to the other end.
pub(super) fn drift(day: &mut Day<'_>) -> Result<(), String> {
    day.go_on(&day.everybody(), |day| {
        for step in (1..=DRIFT_STEPS).chain((0..DRIFT_STEPS).rev()) {
            let offset = SIGNS[day.form] * nanos(CLOCK_BOUND * step / DRIFT_STEPS);
            for (index, own) in day.cluster.own.iter().enumerate() {
                own.faults.clock(if index == day.victim { offset } else { -offset });
            }
            std::thread::sleep(LENGTH / (2 * DRIFT_STEPS));
        }
        Ok(())
    })
}

/// The victim's clock jumps an hour ahead, or back.
pub(super) fn jump(day: &mut Day<'_>) -> Result<(), String> {
    let offset = SIGNS[day.form] * nanos(JUMP);
    day.others_go_on(|day| {
        let Own { server, faults, .. } = day.victim();
        WRONG_CLOCK.follows(server, |_| faults.clock(offset))?;
        WRONG_CLOCK.ends_start(server)
    })?;
    has_true_time(day.survivor())?;
    day.others_go_on(|day| {
        day.victim().faults.heal();
        day.victim().server.restart();
        Ok(())
    })?;
    // What it has kept on its disk might spread only now.
    day.cluster.own.iter().filter(|own| own.seat.serves_sql()).try_for_each(has_true_time)
}

fn has_true_time(own: &Own) -> Result<(), String> {
    let watermark = forming::status(&own.server)["storage"]["watermark"].as_u64();
    let watermark = Duration::from_nanos(watermark.ok_or("a node tells no watermark")?);
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("it is later than 1970");
    match watermark.abs_diff(now) {
        off if off > NEAR => Err(format!("the watermark of node {} is {off:?} off", own.number()?)),
        _ => Ok(()),
    }
}
