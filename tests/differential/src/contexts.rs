//! `cargo xtask diff-postgres --contexts`: runs the corpus inside a function, a procedure after
//! COMMIT, or a trigger, on both servers.
//!
//! The statements of a transaction block run in one call, so each must see what the earlier ones
//! have set. A query on a table also runs with a variable or NEW in place of that table. Rows come
//! back as notices, which survive a later error. Rows, row counts and SQLSTATEs are compared.
//!
//! The stored answers only tell which statements return rows, and where blocks begin and end.

use std::path::Path;

use clap::ValueEnum;

use crate::canonical::{Response, has_result_set};
use crate::compare::{Outcome, orders_rows};
use crate::corpus::{Flags, Script, Statement};
use crate::known::{self, Known};
use crate::runner;
use crate::servers::Servers;
use crate::wire::Connection;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Context {
    Function,
    Procedure,
    Trigger,
}

/// The SQLSTATEs of the notices that carry rows.
const ORDERED: &str = "ROWS1";
const UNORDERED: &str = "ROWS2";
/// The most characters that are shown of a statement or an answer.
const MOST_SHOWN: usize = 400;

/// Runs `calls`, which has two elements for each statement: its text, and the SQLSTATE for its rows
/// if it returns any.
const BODY: &str = "
    declare r record; lines text[]; n bigint;
    begin
      for i in 1..pg_catalog.cardinality(calls) by 2 loop
        if calls[i + 1] = '' then
          execute calls[i];
          get diagnostics n = row_count;
          raise info '%', n using errcode = 'ROWS1';
        else
          lines := '{}';
          for r in execute calls[i] loop lines := lines || r::text; end loop;
          raise info '%', pg_catalog.array_to_string(lines, E'\\n') using errcode = calls[i + 1];
        end if;
      end loop;
    end;";

fn set_up() -> String {
    format!(
        "drop schema if exists contexts cascade;
         create schema contexts;
         create function contexts.run(calls text[]) returns void language plpgsql as $$ {BODY} $$;
         create procedure contexts.after_commit(calls text[], rolls_back boolean)
         language plpgsql as $$
           declare before timestamptz := pg_catalog.clock_timestamp();
           begin
             commit;
             {BODY}
             raise info 'now() has advanced: %', pg_catalog.now() >= before using errcode = 'ROWS1';
             if rolls_back then rollback; end if;
           end $$;
         create table contexts.events (calls text[]);
         create function contexts.fire() returns trigger language plpgsql as $$
           declare calls text[] := new.calls; begin {BODY} return null; end $$;
         create trigger fire before insert on contexts.events
           for each row execute function contexts.fire();
         alter table contexts.events enable always trigger fire;
         grant usage on schema contexts to public;
         grant insert on contexts.events to public"
    )
}

/// A corpus statement, with what its stored answer tells about it.
struct Step<'a> {
    statement: &'a Statement,
    /// The text in lower case.
    sql: String,
    has_rows: bool,
    /// Whether a transaction block is open afterwards.
    is_in_block: bool,
    may_nest: bool,
}

impl<'a> Step<'a> {
    fn new(statement: &'a Statement, stored: &Response, is_known: bool) -> Step<'a> {
        const TOP_LEVEL: &str = "abort begin call checkpoint commit copy end release rollback savepoint \
                                 start vacuum";
        const OWN_TRANSACTION: [&str; 8] = [
            " commit",
            " rollback",
            "concurrently",
            " database ",
            " subscription ",
            "discard all",
            "prepare transaction",
            "client_encoding",
        ];
        let (sql, answer) = (statement.sql.to_lowercase(), stored.text.as_ref().ok());
        let first = sql.split(|next: char| !next.is_alphabetic()).next().unwrap_or_default();
        let is_single = answer
            .is_some_and(|answer| answer.tags.len() + usize::from(answer.error.is_some()) == 1);
        let may_nest = is_single
            && !is_known
            && TOP_LEVEL.split(' ').all(|word| word != first)
            && OWN_TRANSACTION.iter().all(|words| !sql.contains(words));
        let is_in_block = answer.is_some_and(|answer| matches!(answer.state, b'T' | b'E'));
        Step { statement, sql, has_rows: has_result_set(&stored.text), is_in_block, may_nest }
    }

    fn with_sql(&self, sql: String) -> Statement {
        Statement { sql, flags: Flags { is_text_only: true }, ..self.statement.clone() }
    }

    /// This statement's two elements of `calls`.
    fn elements(&self) -> String {
        let rows = if orders_rows(&self.sql) { ORDERED } else { UNORDERED };
        format!("$call${}\n$call$, '{}'", self.statement.sql, if self.has_rows { rows } else { "" })
    }

    /// The first of `tables` that the statement names after FROM, if it is a plain query.
    fn table<'t>(&self, tables: &[&'t str]) -> Option<&'t str> {
        let is_plain = self.may_nest
            && self.has_rows
            && !self.is_in_block
            && self.sql.starts_with("select")
            && self.statement.is_repeatable();
        let mut names = self.sql.split(" from ").skip(1).map(first_name).filter(|_| is_plain);
        names.find_map(|name| tables.iter().copied().find(|table| *table == name))
    }
}

fn first_name(text: &str) -> &str {
    text.split([' ', '\n', '(', ')', ',']).next().unwrap_or_default()
}

impl Context {
    fn call(self, elements: impl Iterator<Item = String>, rolls_back: bool) -> String {
        let calls = format!("array[{}]::text[]", elements.collect::<Vec<_>>().join(", "));
        match self {
            Context::Function => format!("select contexts.run({calls})"),
            Context::Procedure => format!("call contexts.after_commit({calls}, {rolls_back})"),
            Context::Trigger => format!("insert into contexts.events values ({calls})"),
        }
    }

    /// Runs `query` for two rows of `table`, with each row in place of the table, and rolls back.
    /// The row is materialized, since PostgreSQL would evaluate expressions on it while planning.
    fn over_rows(self, query: &str, table: &str) -> String {
        let body = format!(
            "for result_ in with {table} as materialized (select new.*) {query}
             loop lines_ := lines_ || result_::text; end loop;
             raise info '%', array_to_string(lines_, E'\\n') using errcode = '{UNORDERED}';"
        );
        let body = format!("declare result_ record; lines_ text[] := '{{}}'; begin {body} end;");
        let rows = format!("select * from {table} row_ order by row_::text limit 2");
        let each = format!("for new in {rows} loop {body} end loop;");
        let work = match self {
            Context::Function => each,
            Context::Procedure => format!("commit; {each}"),
            Context::Trigger => format!(
                "create table contexts.copied (like {table});
                     create function contexts.read() returns trigger language plpgsql
                       as $read$ begin {body} return null; end $read$;
                     create trigger read before insert on contexts.copied
                       for each row execute function contexts.read();
                     insert into contexts.copied {rows};"
            ),
        };
        format!("do $rows$ declare new {table}%rowtype; begin {work} rollback; end $rows$")
    }

    /// One call for the first of `steps` and any that belong with it, and how many those are.
    fn next_call(self, steps: &[Step<'_>], is_in_block: bool) -> Option<(String, usize)> {
        let (first, rest) = steps.split_first()?;
        let nested = rest.iter().take_while(|step| step.may_nest).count();
        if self == Context::Procedure && is_in_block {
            return None;
        } else if first.may_nest {
            let count = if is_in_block { 1 + nested } else { 1 };
            return Some((self.call(steps[..count].iter().map(Step::elements), false), count));
        }
        // A procedure replaces a whole block, since it cannot commit inside one.
        let modes = first.sql.strip_prefix("begin").filter(|modes| {
            self == Context::Procedure && first.is_in_block && !modes.contains(';')
        })?;
        let end = rest.get(nested).filter(|end| matches!(&*end.sql, "commit" | "rollback"))?;
        let set = (!modes.is_empty()).then(|| format!("'set transaction {modes}', ''"));
        let elements = set.into_iter().chain(rest[..nested].iter().map(Step::elements));
        Some((self.call(elements, end.sql == "rollback"), nested + 2))
    }

    fn script(self, script: &Script, stored: &[Response], known: &[String]) -> Script {
        let steps: Vec<Step<'_>> = script
            .statements
            .iter()
            .zip(stored)
            .map(|(one, stored)| Step::new(one, stored, is_known(known, one)))
            .collect();
        let created = steps.iter().filter_map(|step| step.sql.strip_prefix("create table "));
        let tables: Vec<&str> =
            created.map(first_name).filter(|name| !name.contains('.')).collect();
        let (mut statements, mut at) = (Vec::new(), 0);
        while let Some(step) = steps.get(at) {
            let call = self.next_call(&steps[at..], at > 0 && steps[at - 1].is_in_block);
            let (sql, count) = call.unwrap_or_else(|| (step.statement.sql.clone(), 1));
            statements.push(step.with_sql(sql));
            let over_rows =
                step.table(&tables).map(|table| self.over_rows(&step.statement.sql, table));
            statements.extend(over_rows.map(|sql| step.with_sql(sql)));
            at += count;
        }
        Script { area: script.area.clone(), name: script.name.clone(), statements }
    }
}

/// The normalized patterns of the statements in `area` whose compared results are known to differ.
fn patterns_in(area: &str, known: &[Known]) -> Vec<String> {
    let kinds = ["rows", "sqlstate", "tag", "lost"];
    let applies = |one: &&Known| kinds.iter().any(|kind| one.covers(area, kind));
    known.iter().filter(applies).map(|one| known::normalized(&one.statement)).collect()
}

fn is_known(patterns: &[String], statement: &Statement) -> bool {
    let sql = known::normalized(&statement.sql);
    patterns.iter().any(|pattern| known::matches_normalized(pattern, &sql))
}

/// The rows of each statement in a call, and then the SQLSTATE if the call failed.
fn results(outcome: &Outcome) -> Vec<String> {
    let Ok(answer) = outcome else { return vec!["connection lost".to_owned()] };
    let notices = answer.notices.iter().filter(|one| [ORDERED, UNORDERED].contains(&&*one.code));
    let rows = notices.map(|notice| {
        let mut lines: Vec<&str> = notice.message.lines().collect();
        if notice.code == UNORDERED {
            lines.sort_unstable();
        }
        lines.join(" ")
    });
    rows.chain(answer.error.iter().map(|error| format!("error {}", error.code))).collect()
}

/// Prints the first result that differs, and returns whether there is one.
fn report(place: &str, statement: &Statement, outcomes: [&Outcome; 2]) -> bool {
    let [postgres, quorate] = outcomes.map(results);
    if postgres == quorate {
        return false;
    }
    let equal = postgres.iter().zip(&quorate).take_while(|(left, right)| left == right).count();
    let sql = statement.sql.split_whitespace().collect::<Vec<_>>().join(" ");
    println!("{place}:{}, result {}: {sql:.MOST_SHOWN$}", statement.line, equal + 1);
    for ((name, results), outcome) in
        [("PostgreSQL", postgres), ("Quorate", quorate)].iter().zip(outcomes)
    {
        let error = outcome.as_ref().ok().and_then(|answer| answer.error.as_ref());
        let result = results.get(equal).map_or("nothing", String::as_str);
        println!("    {name}: {result:.MOST_SHOWN$} {}", error.map_or("", |error| &error.message));
    }
    true
}

pub fn run(
    contexts: &[Context],
    folder: &Path,
    (scripts, stored): (&[Script], &[Vec<Response>]),
    servers: &Servers,
) -> Result<(), String> {
    let known = [known::read(folder)?, known::read(&folder.join("contexts"))?].concat();
    let both = [&servers.postgres, &servers.quorate];
    for server in both {
        let answer =
            Connection::open(&server.address).and_then(|mut open| open.simple(&set_up(), None));
        if let Some(error) = answer.map_err(|error| error.to_string())?.error {
            return Err(format!("cannot create the contexts: {error}"));
        }
    }
    let (mut calls, mut differing) = (0, 0);
    for context in contexts {
        for (script, stored) in scripts.iter().zip(stored) {
            let known = patterns_in(&script.area, &known);
            // A pattern must not hide a whole call whose text it happens to match.
            let listed = script.statements.iter().filter(|one| is_known(&known, one));
            let listed: Vec<&str> = listed.map(|one| one.sql.as_str()).collect();
            let script = context.script(script, stored, &known);
            let [postgres, quorate] =
                both.map(|server| runner::run_script(&script, &server.address, None));
            let place = format!("{context:?} {}", script.path());
            for ((statement, postgres), quorate) in
                script.statements.iter().zip(postgres?).zip(quorate?)
            {
                if !listed.contains(&statement.sql.as_str()) {
                    calls += 1;
                    differing +=
                        usize::from(report(&place, statement, [&postgres.text, &quorate.text]));
                }
            }
        }
    }
    println!("{calls} statements and calls, {differing} differences");
    match differing {
        0 => Ok(()),
        _ => Err("replay with --contexts CONTEXT --only AREA/FILE".to_owned()),
    }
}
