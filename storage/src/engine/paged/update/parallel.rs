//! Divides a large batch among threads: by key space, and then by the children of an inner node. The
//! threads change different subtrees of roots that no reader has yet, so they need no lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{Changes, Named, SpaceWrites, Updater, take_first_child};
use crate::engine::EngineError;
use crate::engine::paged::node::{Node, Place};
use crate::engine::paged::page::Entry;
use crate::engine::paged::records::Loader;
use crate::engine::paged::repair::LostNode;
use crate::threads;

/// The memory that the changes of all threads may take.
pub(in crate::engine::paged) struct Room {
    bytes: usize,
    taken: AtomicUsize,
}

impl Room {
    pub fn new(bytes: usize) -> Room {
        Room { bytes, taken: AtomicUsize::new(0) }
    }

    /// Returns whether `bytes` more have fitted. They count either way.
    pub fn take(&self, bytes: usize) -> bool {
        self.taken.fetch_add(bytes, Ordering::Relaxed).wrapping_add(bytes) <= self.bytes
    }
}

impl Updater<'_> {
    /// Runs each job with an updater of its own. That gets threads in proportion to the job's number of keys.
    fn run_jobs<J: Send, T: Send>(
        &mut self,
        jobs: Vec<(usize, J)>,
        run: impl Fn(&mut Updater<'_>, J) -> Result<T, EngineError> + Sync,
    ) -> Result<Vec<T>, EngineError> {
        // This counts the changes so far, so that the jobs see what room is left.
        self.is_out_of_room();
        let all_keys: usize = jobs.iter().map(|(keys, _)| keys).sum();
        let Updater { engine, options, epoch, room, .. } = *self;
        let Loader { shared, stored, ref areas, admission, .. } = self.loader;
        let threads = options.threads_for(all_keys, self.threads);
        let results = threads::map(threads, jobs, |(keys, job)| {
            let areas = areas.clone();
            let loader = Loader { shared, stored, areas, view: None, admission, before_load: None };
            let (changes, threads) = (Changes::default(), (threads * keys).div_ceil(all_keys));
            let mut updater = Updater { engine, loader, options, epoch, changes, room, threads };
            run(&mut updater, job).map(|result| (result, updater.changes))
        });
        let add = |(result, changes)| {
            self.changes.add(changes);
            result
        };
        Ok(results.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().map(add).collect())
    }

    pub(super) fn write_spaces_in_parallel(
        &mut self,
        spaces: Vec<SpaceWrites<'_, '_>>,
        lost: &[Arc<LostNode>],
    ) -> Result<(), EngineError> {
        let jobs = spaces.into_iter().map(|one| (one.2.len(), one)).collect();
        self.run_jobs(jobs, |updater, one| updater.write_space(one, lost, None)).map(drop)
    }

    /// Applies `writes` to the children of `node`. Returns the replaced ones, in ascending order.
    pub(super) fn apply_in_parallel(
        &mut self,
        node: &mut Node,
        place: Place<'_>,
        mut writes: &[Entry<'_>],
    ) -> Result<Vec<(usize, Vec<Named>)>, EngineError> {
        let mut groups = Vec::new();
        while !writes.is_empty() {
            groups.push(take_first_child(node, &mut writes));
        }
        let (names, mut children) = (&node.page, node.children.iter_mut().enumerate());
        let mut jobs = Vec::with_capacity(groups.len());
        for (index, own) in groups {
            let (_, child) = children.find(|(at, _)| *at == index).expect("the groups ascend");
            jobs.push((own.len(), (index, child, own)));
        }
        let replaced = self.run_jobs(jobs, |updater, (index, child, own)| {
            if updater.is_out_of_room() {
                return Ok(None);
            }
            let nodes =
                updater.apply_reading_ahead(child, place.child(names.key(index)), own, None)?;
            // This counts the last changes, before another thread begins its next job.
            updater.is_out_of_room();
            Ok(nodes.map(|nodes| (index, nodes)))
        })?;
        Ok(replaced.into_iter().flatten().collect())
    }
}
