//! The housekeeper: a background thread that preallocates spare segments and removes obsolete ones,
//! so that the writer waits for neither unless the disk is full.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use runtime::fault_injection::{Mark, reached};

use super::Shared;
use super::segment::{Fill, Spare, prepare, spare_path};
use super::state::{LiveSegment, State};

enum Task {
    Prepare(u64, Fill),
    Remove(u64, LiveSegment),
    End,
}

pub(crate) fn run(shared: Arc<Shared>) {
    loop {
        let task = {
            let mut state = shared.state.lock();
            loop {
                match next_task(&mut state) {
                    Some(task) => break task,
                    None => shared.housekeeping.wait(&mut state),
                }
            }
        };
        if !perform(&shared, task) {
            return;
        }
    }
}

/// Records that the housekeeper has exited.
pub(crate) fn end(shared: &Shared) {
    shared.state.lock().housekeeper_ended = true;
    shared.ended.notify_all();
}

/// Prepares and removes segment files on the caller's thread until no such work is pending. It is
/// for simulations, which have no background thread for this work.
pub(crate) fn run_pending(shared: &Shared) {
    loop {
        let task = next_task(&mut shared.state.lock());
        if !task.is_some_and(|task| perform(shared, task)) {
            return;
        }
    }
}

/// Runs one housekeeping task. Returns false if the housekeeper thread must exit.
fn perform(shared: &Shared, task: Task) -> bool {
    match task {
        Task::End => return false,
        Task::Prepare(bytes, fill) => {
            let result = prepare(&*shared.files, next_spare(shared), bytes, fill);
            finish(shared, result);
        }
        Task::Remove(sequence, segment) => remove(shared, sequence, segment),
    }
    true
}

fn next_spare(shared: &Shared) -> PathBuf {
    let number = shared.spares.fetch_add(1, Ordering::Relaxed) + 1;
    spare_path(&shared.config.directory, number)
}

fn next_task(state: &mut State) -> Option<Task> {
    if state.failure.is_some() || state.writer_ended {
        return Some(Task::End);
    }
    // Removals come first, because they free disk space.
    if let Some((sequence, segment)) = state.obsolete.pop_front() {
        return Some(Task::Remove(sequence, segment));
    }
    let bytes = state.space.requested_bytes.take()?;
    if state.space.spare.as_ref().is_some_and(|spare| spare.bytes >= bytes) {
        return None;
    }
    state.space.preparing = true;
    Some(Task::Prepare(bytes, state.space.requested_fill))
}

fn finish(shared: &Shared, result: io::Result<Spare>) {
    let known = shared.state.lock().space.last_error.as_ref().map(|error| error.kind());
    // Write the warning without holding the WAL's mutex, because the server's log file may be on
    // the same failing disk. Every append retries a failed preallocation, so log a result only if
    // it differs from the previous one.
    match &result {
        Err(error) if known != Some(error.kind()) => {
            tracing::warn!(%error, "could not preallocate a WAL segment");
        }
        Ok(_) if known.is_some() => tracing::info!("WAL segments can be preallocated again"),
        Ok(_) | Err(_) => {}
    }
    let mut state = shared.state.lock();
    let space = &mut state.space;
    space.attempts += 1;
    space.preparing = false;
    let replaced = match result {
        Ok(spare) => {
            space.last_error = None;
            space.spare.replace(spare)
        }
        Err(error) => {
            space.last_error = Some(Arc::new(error));
            None
        }
    };
    drop(state);
    if let Some(spare) = replaced {
        // Remove the smaller spare segment that the new one replaces. If the removal fails,
        // recovery removes the file at the next start.
        let _ = shared.files.remove(&spare.path);
    }
    shared.space_changed.notify_waiters();
    shared.rotation.notify_all();
}

/// Removes an obsolete WAL segment. If there is no spare segment and this segment has the normal
/// size, it is kept as the spare instead, because its disk blocks are already allocated.
fn remove(shared: &Shared, sequence: u64, segment: LiveSegment) {
    reached(Mark::LogSegmentRemoved);
    let directory = &shared.config.directory;
    let wants_spare = {
        let state = shared.state.lock();
        state.space.spare.is_none()
    };
    let size = segment.file.size().unwrap_or(0);
    let reuse = wants_spare && !segment.is_damaged && size == shared.config.segment_bytes;
    let result = (|| {
        if reuse {
            let path = next_spare(shared);
            shared.files.rename(&segment.path, &path)?;
            // Sync the rename before the file is reused, or a crash could restore the old name with
            // new contents.
            shared.files.sync_directory(directory)?;
            // Bulk appends and recovery leave large units in the page cache, which would make every
            // small append expensive. See `File::write_zeros`.
            segment.file.drop_cached_pages();
            let file = segment.file.clone();
            return Ok(Some(Spare { path, file, bytes: size, unwritten: size }));
        }
        shared.files.remove(&segment.path)?;
        // Sync before removing the next segment: recovery treats a gap in the sequence as
        // corruption.
        shared.files.sync_directory(directory)?;
        Ok(None)
    })();
    match result {
        Ok(Some(spare)) => finish(shared, Ok(spare)),
        Ok(None) => shared.space_changed.notify_waiters(),
        Err(error) => {
            let error: io::Error = error;
            // Segments must be removed in order, so do not try to remove the later ones after this
            // failure. After a restart, the WAL finds these obsolete segments again.
            tracing::warn!(%error, sequence, "could not remove an obsolete WAL segment");
            shared.state.lock().obsolete.clear();
        }
    }
}
