//! Numbers audit lines, writes them to the file or to standard error, and accounts for those that are
//! lost.

use std::fmt::Write as _;
use std::fs::{File, Metadata, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use runtime::clock::{counter_nanos, machine_time};

use crate::{Class, Config, Destination, Event, Floor, Line};

/// The state of an output that can be read while a write blocks.
#[derive(Default)]
pub(crate) struct Health {
    /// When the running write began, by [`counter_nanos`].
    pub writing_since: Option<i64>,
    /// The lines that were lost since the last one that was written, and the latest cause.
    pub gap: Option<(u64, String)>,
    /// Why the path cannot be opened again, while it does not name the open file.
    pub reopen_error: Option<String>,
}

pub(crate) struct Output {
    config: Config,
    health: Arc<Mutex<Health>>,
    /// Distinguishes this start of the node from all others.
    run: u64,
    /// `None` for standard error.
    pub file: Option<Arc<File>>,
    /// Whether the output is a regular file, which has no reader that could stall it.
    pub is_regular: bool,
    sequence: u64,
    has_started: bool,
    /// The output may end in the middle of a line.
    has_partial_line: bool,
    is_unsynced: bool,
    /// The file before the last rotation, until it is synced.
    rotated: Option<Arc<File>>,
    buffer: String,
}

pub(crate) fn count(outcome: &'static str, lines: u64) {
    metrics::counter!("quorate_audit_lines_total", "outcome" => outcome).increment(lines);
}

fn open_for_appending(path: &Path, mode: u32) -> io::Result<File> {
    match OpenOptions::new().append(true).create_new(true).mode(mode).open(path) {
        // The node's umask would keep a collector from reading by its group.
        Ok(file) => {
            let _ = file.set_permissions(Permissions::from_mode(mode));
            Ok(file)
        }
        Err(_) => OpenOptions::new().append(true).create(true).mode(mode).open(path),
    }
}

impl Output {
    pub fn open(config: Config, health: Arc<Mutex<Health>>) -> io::Result<Output> {
        let mut output = Output {
            config,
            health,
            run: rand::random(),
            file: None,
            is_regular: false,
            sequence: 0,
            has_started: false,
            has_partial_line: false,
            is_unsynced: false,
            rotated: None,
            buffer: String::new(),
        };
        output.open_file().map(|()| output)
    }

    fn open_file(&mut self) -> io::Result<()> {
        let Destination::File(path) = &self.config.destination else { return Ok(()) };
        let file = open_for_appending(path, self.config.file_mode)?;
        let (metadata, mut last) = (file.metadata()?, *b"\n");
        let is_unreadable = metadata.len().checked_sub(1).is_some_and(|offset| {
            File::open(path).and_then(|reader| reader.read_exact_at(&mut last, offset)).is_err()
        });
        self.has_partial_line = is_unreadable || last != *b"\n";
        self.is_regular = metadata.is_file();
        self.rotated = self.file.replace(Arc::new(file));
        Ok(())
    }

    /// Writes the run's first line, unless that has been done.
    pub fn start(&mut self) {
        if std::mem::replace(&mut self.has_started, true) {
            return;
        }
        // An alert sees the first loss only if the counter exists before it.
        count("lost", 0);
        let Floor { classes, role } = &self.config.floor;
        let detail = classes.names().join(",");
        let (role, detail) = (role.as_deref(), Some(detail.as_str()));
        self.append(&Event { role, detail, ..Event::new(Class::Log, "START") }.line());
    }

    /// Gives the line the next sequence number. Returns whether it was written.
    pub fn append(&mut self, line: &Line) -> bool {
        self.append_at(line, machine_time().0)
    }

    /// As [`Output::append`], with the time of the line's action. A queued line can be much older.
    pub fn append_at(&mut self, line: &Line, nanos: u64) -> bool {
        self.start();
        if self.is_deleted() {
            self.follow_rotation();
        }
        self.append_to_open_file(line, nanos)
    }

    fn append_to_open_file(&mut self, line: &Line, nanos: u64) -> bool {
        let written = self.report_gap().and_then(|()| self.put(line, nanos));
        count(if written.is_ok() { "written" } else { "lost" }, 1);
        written.inspect_err(|error| self.skip(1, error.to_string())).is_ok()
    }

    /// Uses up the sequence numbers of lost lines.
    pub fn skip(&mut self, lines: u64, cause: String) {
        self.sequence += lines;
        let health = &mut *self.health.lock();
        let earlier = health.gap.as_ref().map_or(0, |(lost, _)| *lost);
        health.gap = Some((earlier + lines, cause));
    }

    /// Writes the line that ends a gap, if there is one.
    pub fn report_gap(&mut self) -> io::Result<()> {
        let health = self.health.lock();
        if let Some(error) = &health.reopen_error
            && self.is_deleted()
        {
            return Err(io::Error::other(format!(
                "it was deleted, and cannot be created: {error}"
            )));
        }
        let Some((lost, cause)) = &health.gap else { return Ok(()) };
        let (lost, detail) = (Some(*lost), Some(cause.as_str()));
        let line = Event { lost, detail, ..Event::new(Class::Log, "GAP") }.line();
        drop(health);
        self.put(&line, machine_time().0).map(|()| self.health.lock().gap = None)
    }

    /// Whether the open file has no name left, so that nobody could read a line in it.
    fn is_deleted(&self) -> bool {
        let file = self.file.as_ref().filter(|_| self.is_regular);
        file.is_some_and(|file| file.metadata().is_ok_and(|metadata| metadata.nlink() == 0))
    }

    /// Uses up a sequence number only if it succeeds.
    fn put(&mut self, line: &Line, nanos: u64) -> io::Result<()> {
        let time = jiff::Timestamp::from_nanosecond(nanos.into()).unwrap_or_default();
        let (node, run, sequence) = (self.config.node, self.run, self.sequence + 1);
        // A partial line may lack only its line break. The mark keeps it from being valid JSON.
        let start = if self.has_partial_line { "!\n" } else { "" };
        self.buffer.clear();
        let _ = writeln!(
            self.buffer,
            r#"{start}{{"time":"{time:.6}","node":{node},"run":"{run:016x}","sequence":{sequence},{}"#,
            line.fields()
        );
        self.timed(Output::flush).map(|()| self.sequence = sequence)
    }

    /// Runs what can block on a pipe, so that others can see for how long it does.
    fn timed(&mut self, work: fn(&mut Output) -> io::Result<()>) -> io::Result<()> {
        self.health.lock().writing_since = Some(counter_nanos());
        let result = work(self);
        self.health.lock().writing_since = None;
        result
    }

    /// Writes the buffer, and keeps track of where the output ends if that fails.
    fn flush(&mut self) -> io::Result<()> {
        let mut error_output = self.file.is_none().then(|| io::stderr().lock());
        let mut rest = self.buffer.as_bytes();
        while !rest.is_empty() {
            let written = match (self.file.as_deref(), &mut error_output) {
                (Some(mut file), _) => file.write(rest),
                (None, Some(output)) => output.write(rest),
                (None, None) => unreachable!("one of the two is set"),
            };
            match written {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    (self.has_partial_line, self.is_unsynced) = (rest[count - 1] != b'\n', true);
                    rest = &rest[count..];
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Opens the path again if it no longer names the open file. If that fails, lines still go to the
    /// open file for as long as it has a name.
    pub fn follow_rotation(&mut self) {
        let (Destination::File(path), Some(file)) = (&self.config.destination, &self.file) else {
            return;
        };
        let identity = |metadata: Metadata| (metadata.dev(), metadata.ino());
        if std::fs::metadata(path).map(identity).ok() == file.metadata().map(identity).ok() {
            self.health.lock().reopen_error = None;
            return;
        }
        let opened = self.timed(Output::open_file);
        self.health.lock().reopen_error = opened.as_ref().err().map(ToString::to_string);
        if opened.is_ok() {
            self.append_to_open_file(&Event::new(Class::Log, "REOPEN").line(), machine_time().0);
        }
    }

    /// The files that were written since the last call.
    pub fn take_unsynced(&mut self) -> [Option<Arc<File>>; 2] {
        let is_unsynced = std::mem::take(&mut self.is_unsynced);
        [self.rotated.take(), self.file.clone().filter(|_| is_unsynced)]
    }
}
