//! Derives the number of transactions that may run from the time that work waits for a CPU. A state
//! machine without I/O.
//!
//! There is no limit until many transactions run and the delay is [`HIGH_DELAY`]. While the delay is
//! above [`TARGET_DELAY`], the limit falls to the number at which a transaction is delayed by
//! [`ALLOWED_DELAY`] in all: by Little's law, the throughput times its latency. While the delay is
//! lower, transactions must be waiting for something else, such as their clients, locks or a distant
//! quorum. The limit then grows, but by at most one for each transaction that finishes, because a
//! statement reports its delay only when it ends. It is lifted when nobody has waited for [`CALM`].
//!
//! Refusals and logins delay the connection threads too, and a lower limit only makes more of them. So
//! transactions that use little CPU time on worker threads keep up to [`MANY_PER_CORE`].

use std::time::{Duration, Instant};

/// The period of the measurements and of the changes of the limit.
pub const INTERVAL: Duration = Duration::from_millis(100);
/// A few time slices of the kernel's scheduler.
const TARGET_DELAY: Duration = Duration::from_millis(10);
const HIGH_DELAY: Duration = Duration::from_millis(30);
const ALLOWED_DELAY: Duration = Duration::from_millis(250);
/// With fewer transactions per core, a high delay is put down to other programs.
const MANY_PER_CORE: usize = 16;
/// Transactions are cheap while their worker threads use less than this share of the cores.
const CHEAP_SHARE: f64 = 0.125;
const CALM: Duration = Duration::from_secs(3);
/// The throughput is averaged over about this time.
const RATE_PERIOD: Duration = Duration::from_secs(1);

/// Where work waits for a CPU.
#[derive(Clone, Copy, Debug)]
pub enum Place {
    /// Behind the other connections of its thread.
    ConnectionThread,
    /// In the kernel's run queue.
    WorkerThread,
}

/// The time that some work has waited for a CPU, and how often it has got one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    pub waited: Duration,
    pub turns: u32,
    /// Its CPU time on a worker thread.
    pub ran: Duration,
}

/// The mean wait per turn in one [`Place`].
#[derive(Default)]
struct Delay {
    sum: Sample,
    /// The means of the last two intervals that had samples.
    means: [Duration; 2],
    /// The time since the last of them.
    age: Duration,
}

impl Delay {
    fn end_interval(&mut self, elapsed: Duration, longest_age: Duration) {
        self.age += elapsed;
        if self.age > longest_age {
            self.means = Default::default();
        }
        let Sample { waited, turns, .. } = std::mem::take(&mut self.sum);
        if turns > 0 {
            (self.means, self.age) = ([self.means[1], waited / turns], Duration::ZERO);
        }
    }

    /// The lower mean, so that a single stall does not count.
    fn standing(&self) -> Duration {
        self.means[0].min(self.means[1])
    }
}

/// What the limit depends on besides the delay.
#[derive(Clone, Copy)]
pub struct Load {
    pub running: usize,
    pub queued: usize,
    /// The time within which a transaction should finish, for its client's sake.
    pub longest: Duration,
    /// A statement reports its delay when it ends, which can take this long.
    pub lease: Duration,
}

pub struct Limit {
    cores: usize,
    value: Option<usize>,
    delays: [Delay; 2],
    interval_began: Instant,
    /// The transactions that have finished in this interval.
    finished: usize,
    per_second: f64,
    /// The number of cores that worker threads keep busy.
    busy_cores: f64,
    /// The mean time that a transaction takes without its waits for a CPU.
    undelayed: Duration,
    /// When a transaction last had to wait for the limit.
    last_reached: Instant,
    last_delayed: Option<Instant>,
}

impl Limit {
    pub fn new(cores: usize, now: Instant) -> Limit {
        Limit {
            cores,
            value: None,
            delays: Default::default(),
            interval_began: now,
            finished: 0,
            per_second: 0.0,
            busy_cores: 0.0,
            undelayed: Duration::ZERO,
            last_reached: now,
            last_delayed: None,
        }
    }

    pub fn value(&self) -> Option<usize> {
        self.value
    }

    /// Whether transactions must be counted, because there is a limit or there may soon be one.
    pub fn is_watching(&self) -> bool {
        self.value.is_some() || self.last_delayed.is_some()
    }

    pub fn record(&mut self, place: Place, sample: Sample) {
        let sum = &mut self.delays[place as usize].sum;
        sum.waited += sample.waited;
        sum.ran += sample.ran;
        sum.turns = sum.turns.saturating_add(sample.turns);
    }

    pub fn note_finished(&mut self, undelayed: Duration) {
        // A single transaction that was open for hours must not dominate the mean.
        let undelayed = undelayed.min(4 * (self.undelayed + ALLOWED_DELAY));
        self.undelayed = (self.undelayed * 15 + undelayed) / 16;
        self.finished += 1;
    }

    pub fn note_reached(&mut self, now: Instant) {
        self.last_reached = now;
    }

    fn wanted(&self, longest: Duration) -> usize {
        let latency = longest.min(self.undelayed + ALLOWED_DELAY);
        let running = self.per_second * latency.as_secs_f64();
        let cheap = running * CHEAP_SHARE * self.cores as f64 / self.busy_cores.max(1e-6);
        let least = (cheap as usize).clamp(self.cores.max(2), MANY_PER_CORE * self.cores);
        (running.ceil() as usize).max(least)
    }

    /// Sets the limit at once. See [`Load::longest`].
    pub fn impose(&mut self, longest: Duration, now: Instant) {
        (self.value, self.last_reached) = (Some(self.wanted(longest)), now);
    }

    pub fn is_due(&self, now: Instant) -> bool {
        now >= self.interval_began + INTERVAL
    }

    /// Call this when it [is due](Limit::is_due).
    pub fn end_interval(&mut self, load: Load, now: Instant) {
        let began = std::mem::replace(&mut self.interval_began, now);
        let elapsed = now - began;
        let finished = std::mem::take(&mut self.finished);
        let per_second = finished as f64 / elapsed.as_secs_f64();
        let weight = elapsed.div_duration_f64(RATE_PERIOD).min(1.0);
        self.per_second += weight * (per_second - self.per_second);
        let ran = self.delays[Place::WorkerThread as usize].sum.ran;
        self.busy_cores += weight * (ran.div_duration_f64(elapsed) - self.busy_cores);
        for delay in &mut self.delays {
            delay.end_interval(elapsed, load.lease);
        }
        let delay = self.delays[0].standing().max(self.delays[1].standing());
        if delay > TARGET_DELAY {
            self.last_delayed = Some(now);
        }
        self.last_delayed.take_if(|last| now - *last > CALM);
        if load.queued > 0 {
            self.last_reached = now;
        }
        let wanted = self.wanted(load.longest);
        let is_crowded = load.running > wanted.max(MANY_PER_CORE * self.cores);
        self.value = match self.value {
            None if delay > HIGH_DELAY && is_crowded => {
                self.last_reached = now;
                Some(load.running)
            }
            None => None,
            Some(_) if now - self.last_reached > CALM => None,
            Some(value) if delay > TARGET_DELAY => Some(wanted.max(value * 19 / 20)),
            Some(value) if self.last_reached >= began => {
                Some(value + value.div_ceil(10).min(finished))
            }
            Some(value) => Some(value),
        };
    }
}
