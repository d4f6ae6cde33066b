//! Runs one query of the growth tests against tables of a given size.

use growth::{Form, Query, Workload};
use tests::Server;
use tests::wire::{Message, Wire, errors, frontend, values};

/// A query that counts the rows which a cursor has read. EXPLAIN ANALYZE cannot be used, because it
/// would run the cursor to its end. The table statistics give an exact count, since nothing else
/// reads these tables meanwhile.
const CURSOR_COUNT: &str = "SELECT sum(seq_tup_read + coalesce(idx_tup_fetch, 0))
    FROM pg_stat_user_tables WHERE schemaname = current_schema()";
/// Counts the rows and index entries that PostgreSQL has read in the current transaction.
const POSTGRES_COUNT: &str = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))
    FROM pg_class WHERE relnamespace = current_schema()::regnamespace";
/// Enough runs for a simple query to get a shared plan, and then to use it several times.
const WARM_UP_RUNS: usize = 8;

pub struct Session(Wire);

impl Session {
    pub fn start(server: &Server) -> Session {
        let mut wire = Wire::start(server);
        wire.run(growth::SETTINGS);
        Session(wire)
    }

    pub fn run(&mut self, sql: &str) -> Vec<Message> {
        self.0.run(sql)
    }

    pub fn load(&mut self, sizes: &[u64]) {
        self.run(growth::CREATE_ROLE);
        for &rows in sizes {
            self.set_up(&Workload::rows(rows));
        }
    }

    pub fn set_up(&mut self, workload: &Workload) {
        for statement in &workload.setup {
            self.run(statement);
        }
    }

    /// Runs the query with other values, so that the plans which all sessions share are made for those.
    pub fn warm_up(&mut self, query: &Query, form: Form, rows: u64) {
        let others = [0, 1].map(|round| query.varied(round));
        if others[0].values == query.values {
            return;
        }
        self.with_statement(query, form, rows, |session| {
            session.in_transaction(query, |session| {
                for other in others.iter().cycle().take(WARM_UP_RUNS) {
                    session.execute(other, form);
                }
            });
        });
    }

    /// The number of rows and index entries that Quorate reads for the query, and the query's plan.
    pub fn rows_read(&mut self, query: &Query, form: Form, rows: u64) -> (u64, String) {
        if query.fetch().is_some() {
            return (self.counted_by(CURSOR_COUNT, query, rows), query.simple.clone());
        }
        let plan = self.with_statement(query, form, rows, |session| {
            let quoted: Vec<String> = query.values.iter().map(|one| format!("'{one}'")).collect();
            let statement = match form {
                Form::Simple => query.simple.clone(),
                Form::Prepared => format!("EXECUTE q ({})", quoted.join(", ")),
            };
            let explain = format!("EXPLAIN (ANALYZE, TIMING OFF) {statement}");
            values(&session.in_transaction(query, |session| session.run(&explain)))
        });
        let total = plan.iter().find_map(|line| line.strip_prefix("Total Rows Read: "));
        (total.map_or(0, |total| total.parse().expect("a count")), plan.join("\n"))
    }

    pub fn rows_read_by_postgres(&mut self, query: &Query, rows: u64) -> u64 {
        self.counted_by(POSTGRES_COUNT, query, rows)
    }

    fn counted_by(&mut self, counter: &str, query: &Query, rows: u64) -> u64 {
        let count = |session: &mut Session| -> u64 {
            values(&session.run(counter))[0].parse().expect("a count")
        };
        self.with_statement(query, Form::Simple, rows, |session| {
            session.in_transaction(query, |session| {
                let before = count(session);
                session.execute(query, Form::Simple);
                count(session) - before
            })
        })
    }

    /// Runs the query, and returns its rows followed by its command tag. The rows are sorted,
    /// unless the query has its own ORDER BY.
    pub fn answer(&mut self, query: &Query, form: Form, rows: u64) -> Vec<String> {
        let messages = self.with_statement(query, form, rows, |session| {
            session.in_transaction(query, |session| session.execute(query, form))
        });
        let text = |row: &Message| {
            let columns = row.columns().into_iter().map(|column| column.map(String::from_utf8));
            format!("{:?}", columns.collect::<Vec<_>>())
        };
        let mut answer: Vec<String> = messages.iter().filter(|m| m.kind == 'D').map(text).collect();
        if !query.is_ordered() {
            answer.sort();
        }
        answer.extend(messages.iter().filter(|m| m.kind == 'C').map(Message::text));
        answer
    }

    /// Runs `body` with the search path set to the schema whose tables have the size `rows`. If
    /// `form` asks for a prepared statement, first prepares the query as `q`.
    pub fn with_statement<T>(
        &mut self,
        query: &Query,
        form: Form,
        rows: u64,
        body: impl FnOnce(&mut Session) -> T,
    ) -> T {
        self.run(&format!("DEALLOCATE ALL; SET search_path = {}", growth::schema(rows)));
        if form == Form::Prepared {
            self.exchange(query, &[frontend::parse("q", &query.prepared, &query.types)]);
        }
        body(self)
    }

    pub fn in_transaction<T>(&mut self, query: &Query, body: impl FnOnce(&mut Session) -> T) -> T {
        self.run(query.begin());
        let result = body(self);
        self.run(query.end());
        result
    }

    pub fn execute(&mut self, query: &Query, form: Form) -> Vec<Message> {
        let values: Vec<&str> = query.values.iter().map(String::as_str).collect();
        let messages = match form {
            Form::Simple => self.run(&query.simple),
            Form::Prepared => {
                self.exchange(query, &[frontend::bind("", "q", &values), frontend::execute("", 0)])
            }
        };
        query.fetch().map_or(messages, |fetch| self.run(fetch))
    }

    fn exchange(&mut self, query: &Query, parts: &[Vec<u8>]) -> Vec<Message> {
        let messages = self.0.exchange(&[parts.concat(), frontend::sync()]);
        assert_eq!(errors(&messages), "", "{}", query.name);
        messages
    }
}
