//! The state machine that decides when to start, route to, drain, terminate and retire query
//! processors. It does no I/O.

use std::time::Duration;

use crate::config::{MAXIMUM_DRAINING, SupervisorConfig};

/// Identifies a query processor. A `Machine` never assigns the same id twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProcessorId(pub u64);

/// An event for the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// The query processor asked for by [`Output::Start`] is ready.
    Started(ProcessorId),
    /// The query processor could not be started.
    StartFailed(ProcessorId),
    /// The query processor panicked. It still serves its other sessions.
    Crashed(ProcessorId),
    /// The query processor's process exited.
    Exited(ProcessorId),
    /// The number of sessions that the query processor is serving.
    Sessions(ProcessorId, usize),
    /// A request to replace the serving query processor now.
    Recycle,
}

/// An action for the caller to execute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    Start(ProcessorId),
    /// Send sessions to this query processor from now on.
    Route(ProcessorId),
    Drain(ProcessorId),
    Terminate(ProcessorId),
    /// Discard the query processor.
    Retire(ProcessorId),
}

#[derive(Clone, Copy, Debug)]
struct Serving {
    id: ProcessorId,
    /// The time at which the query processor reaches its maximum age.
    expires: Duration,
    has_exited: bool,
}

#[derive(Clone, Copy, Debug)]
struct Draining {
    id: ProcessorId,
    /// The deadline of the current stage. At this time the query processor is terminated, or
    /// retired if `terminated` is already set.
    limit: Duration,
    terminated: bool,
}

/// The state machine. Times are monotonic durations since an arbitrary origin.
#[derive(Debug)]
pub struct Machine {
    config: SupervisorConfig,
    next_id: u64,
    starting: Option<ProcessorId>,
    serving: Option<Serving>,
    draining: Vec<Draining>,
    /// The earliest time at which the replacement query processor may start, if a replacement has
    /// been requested.
    replace_at: Option<Duration>,
    last_crash: Option<Duration>,
    backoff: Duration,
}

impl Machine {
    pub fn new(config: SupervisorConfig) -> Machine {
        Machine {
            config,
            next_id: 1,
            starting: None,
            serving: None,
            draining: Vec::new(),
            replace_at: Some(Duration::ZERO),
            last_crash: None,
            backoff: Duration::ZERO,
        }
    }

    /// The query processor that currently receives sessions.
    pub fn serving(&self) -> Option<ProcessorId> {
        self.serving.map(|serving| serving.id)
    }

    /// Whether the query processor that receives sessions is running.
    pub fn can_serve(&self) -> bool {
        self.serving.is_some_and(|serving| !serving.has_exited)
    }

    /// Returns two time limits. The first is how long a query processor may drain before it is
    /// terminated. The second is how long a terminated query processor may take to end before it is
    /// retired.
    pub fn limits(&self) -> [Duration; 2] {
        [self.config.drain_limit, self.config.terminate_limit]
    }

    /// The query processors that were replaced and are not yet retired.
    pub fn draining(&self) -> impl Iterator<Item = ProcessorId> + '_ {
        self.draining.iter().map(|draining| draining.id)
    }

    /// When `step` must be called with [`Input::Tick`] if no other input arrives.
    pub fn next_deadline(&self) -> Option<Duration> {
        self.draining.iter().map(|draining| draining.limit).chain(self.next_start()).min()
    }

    /// When the next query processor starts. `None` while another one is starting, or while too
    /// many drain. One that has exited does not drain, so its replacement never waits for the others.
    fn next_start(&self) -> Option<Duration> {
        let has_room = self.draining.len() < MAXIMUM_DRAINING || !self.can_serve();
        let expiry = self.serving.map(|serving| serving.expires);
        self.replace_at.or(expiry).filter(|_| self.starting.is_none() && has_room)
    }

    /// Handles one input and returns the actions to execute. `random` is used only to add jitter to
    /// the lifetime of a query processor.
    pub fn step(&mut self, now: Duration, random: u64, input: Input) -> Vec<Output> {
        let mut outputs = Vec::new();
        match input {
            Input::Tick => {}
            Input::Started(id) => self.started(now, random, id, &mut outputs),
            Input::StartFailed(id) => {
                if self.starting == Some(id) {
                    self.starting = None;
                    self.schedule_restart(now);
                }
            }
            Input::Crashed(id) | Input::Exited(id) => {
                if let Some(serving) = self.serving.as_mut().filter(|serving| serving.id == id) {
                    serving.has_exited |= input == Input::Exited(id);
                    if self.replace_at.is_none() && self.starting.is_none() {
                        self.schedule_restart(now);
                    }
                }
            }
            Input::Sessions(id, 0) => {
                if self.draining.iter().any(|draining| draining.id == id) {
                    self.draining.retain(|draining| draining.id != id);
                    outputs.push(Output::Retire(id));
                }
            }
            Input::Sessions(..) => {}
            Input::Recycle => {
                if self.starting.is_none() {
                    self.replace_at.get_or_insert(now);
                }
            }
        }
        self.handle_deadlines(now, &mut outputs);
        outputs
    }

    /// Schedules a replacement: immediately after an isolated failure, and with back-off after
    /// repeated ones.
    fn schedule_restart(&mut self, now: Duration) {
        let quiet = self.config.maximum_crash_backoff * 2;
        let again = self.last_crash.is_some_and(|last| now.saturating_sub(last) < quiet);
        self.backoff = match again {
            false => Duration::ZERO,
            true => (self.backoff * 2)
                .clamp(self.config.crash_backoff, self.config.maximum_crash_backoff),
        };
        self.last_crash = Some(now);
        self.replace_at = Some(now + self.backoff);
    }

    fn started(&mut self, now: Duration, random: u64, id: ProcessorId, outputs: &mut Vec<Output>) {
        if self.starting != Some(id) {
            return;
        }
        self.starting = None;
        outputs.push(Output::Route(id));
        let expires = now + self.lifetime(random);
        match self.serving.replace(Serving { id, expires, has_exited: false }) {
            None => {}
            Some(old) if old.has_exited => outputs.push(Output::Retire(old.id)),
            Some(old) => {
                outputs.push(Output::Drain(old.id));
                let limit = now + self.config.drain_limit;
                self.draining.push(Draining { id: old.id, limit, terminated: false });
            }
        }
    }

    /// Picks a query processor's lifetime: `max_age`, plus or minus a random jitter.
    fn lifetime(&self, random: u64) -> Duration {
        let age = u64::try_from(self.config.max_age.as_nanos()).unwrap_or(u64::MAX / 4);
        let spread = age / 100 * u64::from(self.config.jitter_percent.min(100));
        Duration::from_nanos(age - spread + random % (2 * spread + 1))
    }

    fn handle_deadlines(&mut self, now: Duration, outputs: &mut Vec<Output>) {
        let terminate_limit = self.config.terminate_limit;
        self.draining.retain_mut(|draining| {
            if now < draining.limit {
                return true;
            }
            if draining.terminated {
                outputs.push(Output::Retire(draining.id));
                return false;
            }
            outputs.push(Output::Terminate(draining.id));
            draining.terminated = true;
            draining.limit = now + terminate_limit;
            true
        });
        if self.next_start().is_some_and(|start| now >= start) {
            let id = ProcessorId(self.next_id);
            self.next_id += 1;
            self.replace_at = None;
            self.starting = Some(id);
            outputs.push(Output::Start(id));
        }
        assert!(self.draining.len() <= MAXIMUM_DRAINING, "starts are refused while so many drain");
    }
}

#[cfg(test)]
#[path = "supervisor_tests.rs"]
mod tests;
