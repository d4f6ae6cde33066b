//! Runs the independent parts of a merge on several threads.

use parking_lot::Mutex;

/// Calls `run` for each of `jobs` on at most `threads` threads, and returns the results in order. The
/// caller is one of the threads, so the jobs finish even if no other can be started.
pub(crate) fn map<J: Send, T: Send>(
    threads: usize,
    jobs: Vec<J>,
    run: impl Fn(J) -> T + Sync,
) -> Vec<T> {
    let others = threads.min(jobs.len()).saturating_sub(1);
    let (jobs, results) = (Mutex::new(jobs.into_iter().enumerate()), Mutex::new(Vec::new()));
    let work = || {
        for (index, job) in std::iter::from_fn(|| jobs.lock().next()) {
            let result = run(job);
            results.lock().push((index, result));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..others {
            let thread = std::thread::Builder::new().name("storage-part".to_owned());
            if let Err(error) = thread.spawn_scoped(scope, work) {
                tracing::debug!(%error, "could not start a thread for a merge");
            }
        }
        work();
    });
    let mut results = results.into_inner();
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
