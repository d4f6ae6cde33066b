//! The reader of an outbox misses no row of a commit in doubt, and goes on after a node is lost.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tests::connect::connect;
use tests::server::processors;
use tests::wire::{Wire, errors, frontend, values};
use tests::{Options, Server, command, forming};
use tokio::sync::watch;

use super::proxy::{self, Counts, Fault};
use super::{retry, until};

/// A commit of this many rows is stopped by [`Fault::OnlySmall`].
const DELAYED_ROWS: usize = 500;

/// Three nodes. The first leads and has the reader, and the third has the writers.
struct Outbox {
    servers: Vec<Server>,
    /// The links of the third node.
    links: [watch::Sender<Fault>; 2],
    counts: Arc<Counts>,
    reader: Wire,
    /// The reader has handled all rows with smaller ids.
    bound: i64,
    handled: Vec<String>,
}

impl Outbox {
    async fn start(isolation: &str) -> Outbox {
        let [mut east, mut west, mut north] = ["east", "west", "north"].map(|region| {
            let locality = format!("region={region},zone=a");
            Options::adjudicators(2).with(&["--locality", &locality])
        });
        north = north.with(&["--qp-isolation", isolation, "--transaction-memory", "256KiB"]);
        let counts = Arc::new(Counts::default());
        let links = [
            proxy::counted_link([&mut east, &mut north], counts.clone()).await,
            proxy::counted_link([&mut west, &mut north], counts.clone()).await,
        ];
        let servers = forming::nodes_of(vec![east, west, north], None);
        let arguments = ["cluster", "set", "--leader-region", "east"];
        assert_eq!(command::run(&servers[0].data_directory(), &arguments).code, Some(0));
        until("the east leads", || forming::leaders(&servers[0]) == [1, 1]);
        let table =
            "create table if not exists outbox (txid int8 default txid_current(), body text)";
        retry(&connect(&servers[0]).await, table).await;
        let reader = Wire::start(&servers[0]);
        Outbox { servers, links, counts, reader, bound: 0, handled: Vec::new() }
    }

    fn set_links(&self, fault: Fault) {
        for link in &self.links {
            link.send_replace(fault);
        }
    }

    /// Opens a transaction on the third node that has inserted `count` rows of 64 characters.
    fn writer(&self, count: usize) -> (Wire, i64) {
        let mut writer = Wire::start(&self.servers[2]);
        until("the third node serves", || errors(&writer.query("select from outbox")).is_empty());
        writer.run("begin");
        writer.run(&format!(
            "insert into outbox (body) \
             select md5(random()::text) || md5(random()::text) from generate_series(1, {count})"
        ));
        let id = values(&writer.run("select txid_current()"))[0].parse().expect("a number");
        (writer, id)
    }

    fn read(&mut self) {
        let batch = format!(
            "select bound || '|' || array(select distinct txid from outbox \
               where txid >= {} and txid < bound)::text \
             from txid_snapshot_xmin(txid_current_snapshot()) bound",
            self.bound
        );
        let answer = self.reader.query(&batch);
        if let Some(row) = values(&answer).first() {
            let (bound, ids) = row.split_once('|').expect("two parts");
            self.bound = self.bound.max(bound.parse().expect("a number"));
            let ids = ids.trim_matches(['{', '}']).split_terminator(',');
            self.handled.extend(ids.map(str::to_owned));
        } else {
            assert_eq!(errors(&answer), "57P03");
        }
    }

    fn read_past(&mut self, id: i64) {
        until("the reader's bound advances", || {
            self.read();
            self.bound > id
        });
    }

    /// Heals the links, and compares what the reader has handled with the table.
    fn assert_nothing_missed(&mut self, case: &str) {
        self.set_links(Fault::None);
        let mut id = 0;
        // This commit follows the delayed ones on their connection.
        until("the third node commits", || {
            let mut writer;
            (writer, id) = self.writer(DELAYED_ROWS);
            errors(&writer.query("commit")).is_empty()
        });
        self.read_past(id);
        self.handled.sort();
        let all = values(&self.reader.run("select distinct txid from outbox order by 1"));
        assert_eq!(self.handled, all, "{case}");
    }

    /// Sends a COMMIT, and returns once the links hold it back.
    fn send_commit(&self) -> (Wire, i64) {
        let (mut writer, id) = self.writer(DELAYED_ROWS);
        self.counts.stopped.store(0, Ordering::Relaxed);
        self.set_links(Fault::OnlySmall);
        writer.send(&frontend::query("commit"));
        until("the commit is on its way", || {
            self.counts.stopped.load(Ordering::Relaxed) > 0
                || writer.has_answer(Duration::from_millis(1))
        });
        (writer, id)
    }

    /// Ends the session of a delayed commit with `interrupt`, and reads before the commit arrives.
    fn delay_commit(&mut self, case: &str, interrupt: impl FnOnce(&Server, Wire)) {
        let (writer, _) = self.send_commit();
        interrupt(&self.servers[2], writer);
        self.read();
        self.read();
        self.assert_nothing_missed(case);
    }

    /// Cuts off a small and a large transaction, which the reader must then abort.
    fn cut_off(&mut self) {
        let writers = [self.writer(1), self.writer(4_000)];
        self.set_links(Fault::Reset);
        self.read_past(writers[1].1);
        self.assert_nothing_missed("cut off");
        for (mut writer, _) in writers {
            assert_eq!(errors(&writer.query("commit")), "40001");
        }
        self.assert_nothing_missed("after the refused commits");
    }

    /// The node's first id waits for a commit, which here outlasts every `statement_timeout`.
    fn time_out_first_id(&self) {
        let mut writer = Wire::start(&self.servers[2]);
        let begin = "begin; select from outbox; set local statement_timeout = 100";
        until("an id needs no commit", || {
            let has_snapshot = errors(&writer.query(begin)).is_empty();
            self.set_links(Fault::Silent);
            let has_id = errors(&writer.query("select txid_current()")).is_empty();
            self.set_links(Fault::None);
            writer.run("rollback");
            has_snapshot && has_id
        });
    }

    fn kill_during_commit(&mut self) {
        let (_writer, id) = self.send_commit();
        self.servers[2].kill();
        self.read_past(id);
        self.set_links(Fault::None);
        self.servers[2].restart();
        self.assert_nothing_missed("killed node");
    }
}

fn cancel(server: &Server, mut writer: Wire) {
    writer.cancel(server);
    // The usual answer is 08007. On a slow machine the node may have given up first.
    let error = errors(&writer.until_ready());
    assert!(["08007", "57014", "57P03", ""].contains(&&*error), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn outbox_reader_misses_no_commit_of_a_cancelled_session_or_a_lost_node() {
    let mut outbox = Outbox::start("thread").await;
    tokio::task::block_in_place(|| {
        outbox.time_out_first_id();
        outbox.delay_commit("cancelled", cancel);
        outbox.delay_commit("disconnected", |_, writer| drop(writer));
        outbox.cut_off();
        outbox.kill_during_commit();
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn outbox_reader_misses_no_commit_of_a_killed_query_processor() {
    let mut outbox = Outbox::start("process").await;
    tokio::task::block_in_place(|| {
        outbox.delay_commit("killed query processor", |server, mut writer| {
            for processor in processors(server) {
                let process = Pid::from_raw(processor.cast_signed()).expect("a process id");
                kill_process(process, Signal::KILL).expect("killed");
            }
            while writer.receive().is_some_and(|message| message.kind != 'Z') {}
        });
        outbox.cut_off();
    });
}
