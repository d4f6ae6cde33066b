//! Numbers and writes audit lines, and accounts for those that are lost.

use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::{Class, Event, Floor, Line};

/// How often the owner of a log calls [`Log::maintain`].
pub const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// The most lines about unauthenticated clients in one [`MAINTENANCE_INTERVAL`]. Without a limit,
/// anyone who can connect could fill the disk.
pub(crate) const MAXIMUM_REFUSALS: u64 = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    StandardError,
    File(PathBuf),
}

/// What happens to an action whose line cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    Continue,
    Refuse,
}

#[derive(Clone, Debug)]
pub struct Config {
    pub destination: Destination,
    pub floor: Floor,
    pub on_failure: OnFailure,
    pub node: u32,
}

/// A line was not written, and its action must not happen.
#[derive(Debug, thiserror::Error)]
#[error("could not write the audit log")]
pub struct Unwritten;

pub struct Log {
    config: Config,
    /// Distinguishes this start of the node from all others.
    run: u64,
    writer: Mutex<Writer>,
}

#[derive(Default)]
pub(crate) struct Writer {
    /// `None` for standard error.
    pub(crate) file: Option<Arc<File>>,
    sequence: u64,
    has_started: bool,
    /// The output may end in the middle of a line.
    has_partial_line: bool,
    is_unsynced: bool,
    /// The lines that were lost since the last one that was written, and the latest cause.
    gap: Option<(u64, String)>,
    /// The lines about unauthenticated clients in this interval, written or not.
    refusals: u64,
    buffer: String,
}

/// Opens a file for appending. Also returns whether it ends in the middle of a line.
fn open_file(path: &Path) -> io::Result<(Arc<File>, bool)> {
    let file = OpenOptions::new().append(true).create(true).mode(0o640).open(path)?;
    let mut last = [b'\n'];
    if let Some(offset) = file.metadata()?.len().checked_sub(1)
        && File::open(path).and_then(|reader| reader.read_exact_at(&mut last, offset)).is_err()
    {
        return Ok((Arc::new(file), true));
    }
    Ok((Arc::new(file), last != [b'\n']))
}

impl Writer {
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
}

impl Log {
    /// Opens the log. If its floor is empty and it has no file, it writes nothing until a session
    /// asks for a line.
    pub fn open(config: Config) -> io::Result<Log> {
        let mut writer = Writer::default();
        if let Destination::File(path) = &config.destination {
            let (file, has_partial_line) = open_file(path)?;
            (writer.file, writer.has_partial_line) = (Some(file), has_partial_line);
        }
        let is_configured = writer.file.is_some() || config.floor != Floor::default();
        let log = Log { config, run: rand::random(), writer: Mutex::new(writer) };
        if is_configured {
            log.start(&mut log.writer.lock());
        }
        Ok(log)
    }

    pub fn floor(&self) -> &Floor {
        &self.config.floor
    }

    /// Whether any line was given to the log.
    pub fn has_started(&self) -> bool {
        self.writer.try_lock().is_none_or(|writer| writer.has_started)
    }

    /// Writes a line. Fails only if it is lost and the log refuses unlogged actions.
    pub fn write(&self, line: &Line) -> Result<(), Unwritten> {
        match (self.append(&mut self.writer.lock(), line), self.config.on_failure) {
            (true, _) | (false, OnFailure::Continue) => Ok(()),
            (false, OnFailure::Refuse) => Err(Unwritten),
        }
    }

    /// Writes an event that cannot be refused, if the floor has its class.
    pub fn record(&self, event: &Event<'_>) {
        if self.config.floor.classes.has(event.class) {
            self.append(&mut self.writer.lock(), &event.line());
        }
    }

    /// As [`Log::record`], for the refusal of a client that has not authenticated. Beyond a fixed
    /// rate, these are only counted.
    pub fn record_refusal(&self, event: &Event<'_>) {
        if self.config.floor.classes.has(event.class) {
            let mut writer = self.writer.lock();
            writer.refusals += 1;
            if writer.refusals <= MAXIMUM_REFUSALS {
                self.append(&mut writer, &event.line());
            }
        }
    }

    /// Follows a rotation of the file, reports lost lines if that is possible again, and syncs the
    /// file. It blocks.
    pub fn maintain(&self) {
        self.follow_rotation();
        let unsynced = {
            let mut writer = self.writer.lock();
            self.report_gap(&mut writer);
            let omitted = std::mem::take(&mut writer.refusals).saturating_sub(MAXIMUM_REFUSALS);
            if omitted > 0 {
                let (lost, detail) = (Some(omitted), Some("too many refused clients"));
                let event = Event { lost, detail, ..Event::new(Class::Log, "OMITTED") };
                self.append(&mut writer, &event.line());
            }
            std::mem::take(&mut writer.is_unsynced).then(|| writer.file.clone()).flatten()
        };
        if let Some(file) = unsynced {
            self.sync(&file);
        }
    }

    /// Ends the run. The lack of this line shows that a node was killed, or could not write.
    pub fn stop(&self) {
        if self.has_started() {
            self.maintain();
            self.append(&mut self.writer.lock(), &Event::new(Class::Log, "STOP").line());
            self.maintain();
        }
    }

    /// A message for the node's status, while lines are being lost.
    pub fn warning(&self) -> Option<String> {
        let writer = self.writer.try_lock_for(MAINTENANCE_INTERVAL / 10)?;
        let (lost, cause) = writer.gap.as_ref()?;
        let effect = match self.config.on_failure {
            OnFailure::Continue => "",
            OnFailure::Refuse => ", and audited logins and statements are refused",
        };
        Some(format!("The audit log cannot be written ({cause}): {lost} lines are lost{effect}."))
    }

    #[cfg(test)]
    pub(crate) fn writer(&self) -> parking_lot::MutexGuard<'_, Writer> {
        self.writer.lock()
    }

    fn start(&self, writer: &mut Writer) {
        writer.has_started = true;
        // An alert sees the first loss only if the counter exists before it.
        metrics::counter!("quorate_audit_lines_total", "outcome" => "lost").increment(0);
        let Floor { classes, role } = &self.config.floor;
        let detail = classes.names().join(",");
        let (role, detail) = (role.as_deref(), Some(detail.as_str()));
        self.append(writer, &Event { role, detail, ..Event::new(Class::Log, "START") }.line());
    }

    /// Gives the line the next sequence number. Returns whether it was written.
    fn append(&self, writer: &mut Writer, line: &Line) -> bool {
        if !writer.has_started {
            self.start(writer);
        }
        let written = match self.report_gap(writer) {
            true => self.put(writer, line).map_err(Some),
            false => Err(None),
        };
        let outcome = if written.is_ok() { "written" } else { "lost" };
        metrics::counter!("quorate_audit_lines_total", "outcome" => outcome).increment(1);
        let Err(cause) = written else { return true };
        writer.sequence += 1;
        if let Some(error) = cause {
            tracing::error!(%error, "could not write the audit log");
            writer.gap = Some((0, error.to_string()));
        }
        writer.gap.iter_mut().for_each(|(lost, _)| *lost += 1);
        false
    }

    /// Writes the line that ends a gap, if there is one. Returns whether no gap remains.
    fn report_gap(&self, writer: &mut Writer) -> bool {
        let Some((lost, cause)) = &writer.gap else { return true };
        let (lost, detail) = (Some(*lost), Some(cause.as_str()));
        let line = Event { lost, detail, ..Event::new(Class::Log, "GAP") }.line();
        if self.put(writer, &line).is_ok() {
            writer.gap = None;
        }
        writer.gap.is_none()
    }

    /// Uses up a sequence number only if it succeeds.
    fn put(&self, writer: &mut Writer, line: &Line) -> io::Result<()> {
        let nanos = runtime::clock::machine_time().0;
        let time = jiff::Timestamp::from_nanosecond(nanos.into()).unwrap_or_default();
        let (node, run, sequence) = (self.config.node, self.run, writer.sequence + 1);
        // A partial line may lack only its line break. The mark keeps it from being valid JSON.
        let start = if writer.has_partial_line { "!\n" } else { "" };
        writer.buffer.clear();
        let _ = writeln!(
            writer.buffer,
            r#"{start}{{"time":"{time:.6}","node":{node},"run":"{run:016x}","sequence":{sequence},{}"#,
            line.fields()
        );
        writer.flush().map(|()| writer.sequence = sequence)
    }

    /// Opens the path again if it no longer names the open file.
    fn follow_rotation(&self) {
        let Destination::File(path) = &self.config.destination else { return };
        let Some(current) = self.writer.lock().file.clone() else { return };
        let identity = |metadata: std::fs::Metadata| (metadata.dev(), metadata.ino());
        if std::fs::metadata(path).map(identity).ok() == current.metadata().map(identity).ok() {
            return;
        }
        // If the new file cannot be opened, the old one is still better than none.
        let Ok((file, has_partial_line)) = open_file(path) else { return };
        {
            let mut writer = self.writer.lock();
            (writer.file, writer.has_partial_line) = (Some(file), has_partial_line);
            self.append(&mut writer, &Event::new(Class::Log, "REOPEN").line());
        }
        self.sync(&current);
    }

    fn sync(&self, file: &File) {
        // Pipes and devices cannot be synced, and report that as invalid input.
        if let Err(error) = file.sync_data()
            && error.kind() != io::ErrorKind::InvalidInput
        {
            tracing::error!(%error, "could not sync the audit log");
            let cause = format!("earlier lines may not be on disk: {error}");
            self.writer.lock().gap.get_or_insert((0, cause));
        }
    }
}
