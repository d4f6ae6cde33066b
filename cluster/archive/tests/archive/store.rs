//! An in-memory object store for tests. A test can make a request fail or take effect late, and can
//! run other work between two requests.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use archive::store::Store;
use archive::{Error, Result};
use bytes::Bytes;
use parking_lot::Mutex;

/// The outcome of the request that is in flight when a client crashes. All later requests of that
/// client are lost.
#[derive(Clone, Copy)]
pub enum Fault {
    Lost,
    Unacknowledged,
    /// The request is held back, and takes effect only when the test calls
    /// [`TestStore::deliver_delayed`].
    Delayed,
}

type Interruption = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub struct TestStore {
    pub objects: Mutex<BTreeMap<String, Bytes>>,
    pub is_read_only: Mutex<bool>,
    pub refuses_deletes: Mutex<bool>,
    pub is_metered: Mutex<bool>,
    pub requests: Mutex<u64>,
    fault: Mutex<Option<(usize, Fault)>>,
    interruption: Mutex<Option<(usize, Interruption)>>,
    delayed: Mutex<Vec<(String, Bytes)>>,
}

fn outage<T>() -> Result<T> {
    Err(Error::Unavailable("injected".to_owned()))
}

impl TestStore {
    pub fn copy(&self) -> Arc<TestStore> {
        Arc::new(TestStore {
            objects: Mutex::new(self.objects.lock().clone()),
            ..TestStore::default()
        })
    }

    pub fn fail_after(&self, requests: usize, fault: Fault) {
        *self.fault.lock() = Some((requests, fault));
    }

    /// Runs `work` once the store has served `requests` more requests. The client waits meanwhile,
    /// as if it had stalled.
    pub fn interrupt_after(&self, requests: usize, work: impl FnOnce() + Send + 'static) {
        *self.interruption.lock() = Some((requests, Box::new(work)));
    }

    pub fn heal(&self) {
        *self.fault.lock() = None;
        *self.interruption.lock() = None;
    }

    pub fn deliver_delayed(&self) {
        for (name, bytes) in self.delayed.lock().drain(..) {
            self.objects.lock().entry(name).or_insert(bytes);
        }
    }

    pub fn bytes(&self, folder: &str) -> u64 {
        self.list(folder).expect("healed").iter().map(|(_, size)| size).sum()
    }

    fn begin_request(&self) -> Option<Fault> {
        *self.requests.lock() += 1;
        let interruption = self.interruption.lock().take();
        match interruption {
            Some((0, work)) => work(),
            Some((left, work)) => *self.interruption.lock() = Some((left - 1, work)),
            None => {}
        }
        match self.fault.lock().as_mut()? {
            (0, fault) => return Some(std::mem::replace(fault, Fault::Lost)),
            (left, _) => *left -= 1,
        }
        None
    }

    fn admit(&self) -> Result<()> {
        self.begin_request().map_or(Ok(()), |_| outage())
    }
}

impl fmt::Display for TestStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("memory")
    }
}

impl Store for TestStore {
    fn is_metered(&self) -> bool {
        *self.is_metered.lock()
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        let fault = self.begin_request();
        let mut objects = self.objects.lock();
        match fault {
            _ if *self.is_read_only.lock() => {}
            None => {
                return Ok(
                    !objects.contains_key(name) && objects.insert(name.to_owned(), bytes).is_none()
                );
            }
            Some(Fault::Lost) => {}
            Some(Fault::Delayed) => self.delayed.lock().push((name.to_owned(), bytes)),
            Some(Fault::Unacknowledged) => {
                objects.entry(name.to_owned()).or_insert(bytes);
            }
        }
        outage()
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        self.admit()?;
        let bytes = self
            .objects
            .lock()
            .get(name)
            .cloned()
            .ok_or_else(|| Error::Missing(name.to_owned()))?;
        let Range { start, end } = range.unwrap_or(0..u64::MAX);
        Ok(bytes.slice(bytes.len().min(start as usize)..bytes.len().min(end as usize)))
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        self.admit()?;
        let objects = self.objects.lock();
        let within =
            objects.range(folder.to_owned()..).take_while(|(name, _)| name.starts_with(folder));
        Ok(within.map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect())
    }

    fn delete(&self, names: Vec<String>) -> Result<()> {
        if *self.refuses_deletes.lock() && !names.is_empty() {
            return outage();
        }
        names
            .iter()
            .try_for_each(|name| self.admit().map(|()| drop(self.objects.lock().remove(name))))
    }

    fn activity(&self) -> archive::store::Activity {
        archive::store::Activity::Idle
    }

    fn restrict_access(&self) {}
}
