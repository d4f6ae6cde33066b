//! Connection threads, each with its own single-worker tokio runtime.
//!
//! Moving a short statement between threads costs more than executing it, and a shared
//! work-stealing runtime wakes a second worker for most events. So each new connection is pinned to
//! the thread that has the fewest connections. Before a statement blocks, it hands its thread's
//! runtime to another thread (`block_in_place`). Long statements run on dedicated threads.
//!
//! Connections are not rebalanced, so a few busy ones can share a core. A thread per connection
//! would need 10,000 stacks for 10,000 sessions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

/// The size limit of each connection thread's pool. The query processor decides which statements get
/// a thread, so the pool must never make one wait: `block_in_place` draws on it too, and would stall
/// every connection of the thread, logins included.
const BLOCKING_THREADS: usize = 1 << 16;

/// The tokio runtimes of stopped gateways, by thread number. The next gateway reuses them. They are
/// not shut down, because they may run tasks that the node still needs. For example, a session may
/// have opened a connection to another node.
static RETIRED: Mutex<Vec<(usize, Runtime)>> = Mutex::new(Vec::new());

fn take_retired(number: usize) -> Option<Runtime> {
    let mut retired = RETIRED.lock();
    let position = retired.iter().position(|(other, _)| *other == number)?;
    Some(retired.swap_remove(position).1)
}

/// The connection threads of a gateway. If there are none, connections run on the caller's runtime.
pub struct ConnectionThreads {
    threads: Vec<Thread>,
}

struct Thread {
    runtime: Option<Runtime>,
    connections: Arc<AtomicUsize>,
}

/// Decrements a thread's connection count when dropped.
struct Counted(Arc<AtomicUsize>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ConnectionThreads {
    pub fn start(count: usize) -> std::io::Result<ConnectionThreads> {
        let threads = (0..count)
            .map(|number| {
                if let Some(runtime) = take_retired(number) {
                    return Ok(Thread { runtime: Some(runtime), connections: Arc::default() });
                }
                let runtime = Builder::new_multi_thread()
                    .worker_threads(1)
                    .max_blocking_threads(BLOCKING_THREADS)
                    .thread_name(format!("connections-{number}"))
                    .thread_stack_size(limits::STACK_BYTES)
                    .on_thread_start(crate::stacks::exclude_from_data_limit)
                    .enable_all()
                    .build()?;
                Ok(Thread { runtime: Some(runtime), connections: Arc::default() })
            })
            .collect::<std::io::Result<Vec<_>>>()?;
        Ok(ConnectionThreads { threads })
    }

    /// Moves the socket to the least loaded thread and runs `serve` there.
    pub fn spawn<F>(
        &self,
        stream: tokio::net::TcpStream,
        serve: impl FnOnce(tokio::net::TcpStream) -> F + Send + 'static,
    ) -> std::io::Result<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // Deregister the socket from the current runtime's reactor, so that the runtime of the
        // chosen connection thread can register it.
        let stream = stream.into_std()?;
        self.spawn_task(async move {
            match tokio::net::TcpStream::from_std(stream) {
                Ok(stream) => serve(stream).await,
                Err(error) => tracing::warn!(%error, "could not serve a connection"),
            }
        });
        Ok(())
    }

    /// Runs a connection on the least loaded thread. The future must not be bound to a runtime.
    pub fn spawn_task(&self, serve: impl Future<Output = ()> + Send + 'static) {
        let least = self.threads.iter().min_by_key(|t| t.connections.load(Ordering::Relaxed));
        let Some((thread, runtime)) = least.and_then(|t| Some((t, t.runtime.as_ref()?))) else {
            tokio::spawn(serve);
            return;
        };
        thread.connections.fetch_add(1, Ordering::Relaxed);
        let counted = Counted(Arc::clone(&thread.connections));
        // Box the large future, so that the task does not reserve space for it twice: once as a
        // captured variable and once while awaiting it.
        let serve = Box::pin(serve);
        runtime.spawn(async move {
            let _counted = counted;
            serve.await;
        });
    }
}

impl Drop for ConnectionThreads {
    fn drop(&mut self) {
        let runtimes = self.threads.iter_mut().filter_map(|thread| thread.runtime.take());
        RETIRED.lock().extend(runtimes.enumerate());
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Opens a connection. Returns the client's socket and the name of the thread that serves it.
    async fn connect(threads: &ConnectionThreads) -> (TcpStream, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let (client, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        threads
            .spawn(accepted.expect("accepted").0, |mut stream| async move {
                let name = std::thread::current().name().unwrap_or_default().to_owned();
                let _ = stream.write_u8(name.len() as u8).await;
                let _ = stream.write_all(name.as_bytes()).await;
                let _ = stream.read_u8().await;
            })
            .expect("spawned");
        let mut client = client.expect("connected");
        let length = client.read_u8().await.expect("a length");
        let mut name = vec![0; usize::from(length)];
        client.read_exact(&mut name).await.expect("a name");
        (client, String::from_utf8(name).expect("text"))
    }

    #[tokio::test]
    async fn connection_goes_to_least_loaded_thread() {
        let threads = ConnectionThreads::start(2).expect("threads");
        let (first, first_thread) = connect(&threads).await;
        let (_second, second_thread) = connect(&threads).await;
        assert_ne!(first_thread, second_thread);
        drop(first);
        while threads.threads.iter().all(|t| t.connections.load(Ordering::Relaxed) == 1) {
            tokio::task::yield_now().await;
        }
        let (_third, third_thread) = connect(&threads).await;
        assert_eq!(third_thread, first_thread);
    }

    #[tokio::test]
    async fn gateway_with_zero_connection_threads_uses_the_callers_runtime() {
        let threads = ConnectionThreads::start(0).expect("nothing to start");
        let (_client, thread) = connect(&threads).await;
        assert!(!thread.starts_with("connections-"));
    }
}
