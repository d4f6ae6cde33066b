//! A simulation's event log. A hash of the log shows whether two simulations were identical. The
//! log also counts the coverage points (marks) that were reached.

use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::sync::Arc;

use parking_lot::Mutex;

/// A handle to the simulation's shared event log.
#[derive(Clone)]
pub struct Trace(Arc<Mutex<State>>);

struct State {
    digest: u64,
    lines: u64,
    print: bool,
    now: u64,
    is_fault_phase: bool,
    marks: BTreeMap<&'static str, u64>,
    faults: Vec<String>,
}

impl Trace {
    pub fn new(print: bool) -> Trace {
        let state = State {
            digest: 0xCBF2_9CE4_8422_2325,
            lines: 0,
            print,
            now: 0,
            is_fault_phase: false,
            marks: BTreeMap::new(),
            faults: Vec::new(),
        };
        Trace(Arc::new(Mutex::new(state)))
    }

    /// Sets the timestamp for the lines that are logged from now on, in nanoseconds since the run
    /// began.
    pub fn set_now(&self, now: u64) {
        self.0.lock().now = now;
    }

    pub fn line(&self, what: Arguments<'_>) {
        let state = &mut *self.0.lock();
        let line = format!("{:>12} {what}", state.now / 1_000);
        state.lines += 1;
        state.digest = mix(state.digest, line.as_bytes());
        if state.print {
            eprintln!("{line}");
        }
    }

    /// Counts one occurrence of the notable event (coverage point) `name`. The `campaign` module
    /// lists the events that must each occur at least once when many seeds are simulated.
    pub fn mark(&self, name: &'static str) {
        *self.0.lock().marks.entry(name).or_default() += 1;
    }

    /// Counts one occurrence of the notable event `name`, like [`Trace::mark`], but only while
    /// faults are being injected.
    pub fn mark_under_faults(&self, name: &'static str) {
        if self.is_fault_phase() {
            self.mark(name);
        }
    }

    /// Whether faults are being injected.
    pub fn is_fault_phase(&self) -> bool {
        self.0.lock().is_fault_phase
    }

    pub fn set_fault_phase(&self, is_fault_phase: bool) {
        self.0.lock().is_fault_phase = is_fault_phase;
    }

    /// Records a property violation.
    pub fn fault(&self, what: String) {
        self.line(format_args!("FAULT {what}"));
        let state = &mut *self.0.lock();
        // Keep only the first violations, because one bug may cause many at once.
        if state.faults.len() < 50 {
            state.faults.push(what);
        }
    }

    pub fn digest(&self) -> u64 {
        self.0.lock().digest
    }

    pub fn lines(&self) -> u64 {
        self.0.lock().lines
    }

    pub fn marks(&self) -> BTreeMap<&'static str, u64> {
        self.0.lock().marks.clone()
    }

    pub fn faults(&self) -> Vec<String> {
        self.0.lock().faults.clone()
    }
}

/// Mixes `bytes` into `digest` with the FNV-1a hash function.
pub fn mix(digest: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(digest, |digest, byte| {
        (digest ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01B3)
    })
}
