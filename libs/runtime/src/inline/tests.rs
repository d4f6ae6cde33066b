//! Tests of inline tasks. On a single-threaded runtime, a host runs only while the test awaits.

use std::time::Duration;

use tokio::sync::mpsc;

use super::*;

/// Spawns a task that answers each message with whether a scope polled it, after awaiting `first`.
async fn reporter(
    first: fn(u32) -> BoxFuture<()>,
) -> (mpsc::UnboundedSender<u32>, mpsc::UnboundedReceiver<bool>) {
    let ((sender, mut inbox), (reply, mut replies)) =
        (mpsc::unbounded_channel(), mpsc::unbounded_channel());
    spawn(async move {
        reply.send(is_in_scope()).expect("the test is running");
        while let Some(message) = inbox.recv().await {
            first(message).await;
            reply.send(is_in_scope()).expect("the test is running");
        }
    });
    assert_eq!(replies.recv().await, Some(false));
    (sender, replies)
}

#[tokio::test]
async fn task_is_polled_by_the_scope_that_wakes_it_and_otherwise_by_its_host() {
    let (sender, mut replies) = reporter(|_| Box::pin(yield_now())).await;
    for _ in 0..2 {
        run(|| {
            sender.send(0).expect("running");
            assert!(replies.is_empty(), "the task is not polled inside the wake-up");
        });
        assert_eq!(replies.try_recv(), Ok(true));
        sender.send(0).expect("running");
        assert_eq!(replies.recv().await, Some(false));
    }
}

#[tokio::test]
async fn hand_off_lasts_for_one_poll_and_opt_out_is_permanent() {
    let (sender, mut replies) = reporter(|message| match message {
        1 => Box::pin(hand_off()),
        2 => Box::pin(opt_out()),
        _ => Box::pin(async {}),
    })
    .await;
    for (message, is_inline) in [(1, false), (0, true), (2, false), (0, false)] {
        run(|| sender.send(message).expect("running"));
        assert_eq!(replies.recv().await, Some(is_inline));
    }
}

struct Noting(Mutex<Vec<&'static str>>);

impl Step for Noting {
    fn run(&self) {
        self.0.lock().push(if is_in_scope() { "step" } else { "step outside" });
    }
}

#[tokio::test]
async fn deferred_step_runs_once_after_the_ready_tasks_and_before_the_last() {
    let notes = Arc::new(Noting(Mutex::default()));
    let task = |name: &'static str| -> BoxFuture<()> {
        let notes = notes.clone();
        Box::pin(async move {
            if name == "last" {
                after_others().await
            } else {
                defer(&notes)
            }
            notes.0.lock().push(name);
        })
    };
    run(|| ["last", "one", "two"].into_iter().for_each(|one| start(&Handle::current(), task(one))));
    defer(&notes);
    assert_eq!(*notes.0.lock(), ["one", "two", "step", "last", "step outside"]);
}

#[tokio::test]
async fn task_that_asks_to_run_last_follows_the_tasks_that_others_wake() {
    let (order, runtime) = (Arc::new(Mutex::new(Vec::new())), Handle::current());
    let (last, other) = (order.clone(), order.clone());
    let waiting = async move {
        after_others().await;
        last.lock().push("last");
    };
    let yielding = async move {
        yield_now().await;
        yield_now().await;
        other.lock().push("other");
    };
    run(|| {
        start(&runtime, Box::pin(waiting));
        start(&runtime, Box::pin(yielding));
    });
    assert_eq!(*order.lock(), ["other", "last"]);
}

#[tokio::test]
async fn scope_passes_a_task_that_stays_ready_to_its_host() {
    let (reply, answer) = oneshot::channel();
    let busy = async move {
        while is_in_scope() {
            yield_now().await;
        }
        reply.send(()).expect("the test is running");
    };
    start(&Handle::current(), Box::pin(busy));
    assert_eq!(answer.await, Ok(()));
}

#[tokio::test]
async fn task_started_on_a_plain_thread_uses_the_timers_of_its_runtime() {
    let ((reply, answer), runtime) = (oneshot::channel(), Handle::current());
    let sleeper = async move {
        let began_in_scope = is_in_scope();
        tokio::time::sleep(Duration::from_millis(1)).await;
        reply.send(began_in_scope).expect("the test is running");
    };
    std::thread::spawn(move || start(&runtime, Box::pin(sleeper))).join().expect("no panic");
    assert_eq!(answer.await, Ok(true));
}

#[tokio::test]
async fn join_handle_reports_an_output_or_a_panic_from_a_scope() {
    for divisor in [2, 0] {
        let ((sender, receiver), (started, has_started)) =
            (oneshot::channel::<u32>(), oneshot::channel());
        let task = spawn(async move {
            started.send(()).expect("the test is running");
            6 / receiver.await.expect("sent")
        });
        has_started.await.expect("started");
        run(|| sender.send(divisor).expect("running"));
        let joined = task.await.map_err(|error| error.is_panic());
        assert_eq!(joined, 6u32.checked_div(divisor).ok_or(true));
    }
}

#[test]
fn runtime_shutdown_drops_a_task_whose_waker_is_still_held() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let (sender, _replies) = runtime.block_on(reporter(|_| Box::pin(async {})));
    drop(runtime);
    assert!(sender.is_closed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_wake_up_is_lost_between_scopes_and_the_host() {
    const MESSAGES: u32 = 2_000;
    let (sender, mut replies) = reporter(|_| Box::pin(async {})).await;
    for is_scoped in [true, true, false] {
        let sender = sender.clone();
        std::thread::spawn(move || {
            for message in 0..MESSAGES {
                let send = || sender.send(message).expect("running");
                if is_scoped { run(send) } else { send() }
            }
        });
    }
    for _ in 0..3 * MESSAGES {
        assert!(replies.recv().await.is_some());
    }
}
