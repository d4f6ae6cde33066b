//! Runs corpus files on a server and collects its answers in canonical form.
//!
//! Files create roles, casts and extensions, so a server runs one file at a time. For Quorate, the
//! files are divided among several servers before the run starts, so no answer depends on timing.

use std::cmp::Reverse;
use std::thread;

use super::canonical::{self, Response, has_result_set};
use super::corpus::Script;
use super::no_shortcuts::NeededRules;
use super::servers::Instance;
use super::side::Side;
use super::wire::{Address, Connection};

/// A query that lists the user-created objects. It omits some kinds, such as indexes and
/// extensions, because an object of those kinds always depends on an object that the query does
/// list.
const USER_OBJECTS: &str = "
    select pg_describe_object(tableoid, oid, 0) from (
        select tableoid, oid from pg_authid union all select tableoid, oid from pg_database
        union all select tableoid, oid from pg_namespace where nspname !~ '^pg_'
        union all select tableoid, oid from pg_class union all select tableoid, oid from pg_type
        union all select tableoid, oid from pg_proc union all select tableoid, oid from pg_operator
        union all select tableoid, oid from pg_cast union all select tableoid, oid from pg_collation
        union all select tableoid, oid from pg_ts_config union all select tableoid, oid from pg_ts_dict
        union all select tableoid, oid from pg_default_acl
    ) objects where oid >= 16384";

/// PostgreSQL's answers to the corpus, which Quorate's answers are compared with.
pub struct Reference {
    /// The release, such as `16.14`.
    pub version: String,
    /// PostgreSQL's responses, indexed by corpus file and then by statement.
    pub responses: Vec<Vec<Response>>,
}

/// Runs the files in order. Fails if one leaves objects behind, because the answers of later files
/// could depend on them.
pub fn on_postgres(scripts: &[Script], server: &Instance) -> Result<Reference, String> {
    let mut observer =
        Connection::open(&server.address).map_err(|error| format!("PostgreSQL: {error}"))?;
    let version =
        values(&mut observer, "select split_part(current_setting('server_version'), ' ', 1)")?;
    let existing = values(&mut observer, USER_OBJECTS)?;
    let mut responses = Vec::new();
    for script in scripts {
        responses.push(run_script(script, &server.address, None)?);
        let mut left = values(&mut observer, USER_OBJECTS)?;
        left.retain(|object| !existing.contains(object));
        if !left.is_empty() {
            return Err(format!(
                "{} must drop what it creates outside its schema: {}",
                script.path(),
                left.join(", ")
            ));
        }
    }
    Ok(Reference { version: version.concat(), responses })
}

/// Runs the files on all servers at once, and returns the answers in the order of `scripts`. With
/// `rules`, the optimizer's other rules are off.
pub fn on_quorate(
    scripts: &[Script],
    servers: &[Instance],
    rules: Option<&NeededRules>,
) -> Result<Vec<Vec<Response>>, String> {
    let costs: Vec<usize> = scripts.iter().map(|script| script.statements.len()).collect();
    let shares = divide(&costs, servers.len());
    thread::scope(|scope| {
        let mut workers = Vec::new();
        for (server, share) in servers.iter().zip(&shares) {
            workers.push(scope.spawn(move || {
                let run = |&index: &usize| run_script(&scripts[index], &server.address, rules);
                share.iter().map(run).collect::<Result<Vec<_>, String>>()
            }));
        }
        let mut responses = vec![Vec::new(); scripts.len()];
        for (worker, share) in workers.into_iter().zip(&shares) {
            for (&index, file) in share.iter().zip(worker.join().expect("no worker panics")?) {
                responses[index] = file;
            }
        }
        Ok(responses)
    })
}

/// Divides indexes of `costs` into `count` ascending lists of about equal total cost.
fn divide(costs: &[usize], count: usize) -> Vec<Vec<usize>> {
    let mut order: Vec<usize> = (0..costs.len()).collect();
    order.sort_by_key(|&index| Reverse(costs[index]));
    let mut shares: Vec<Vec<usize>> = vec![Vec::new(); count];
    for index in order {
        let total =
            |share: &&mut Vec<usize>| share.iter().map(|&index| costs[index]).sum::<usize>();
        shares.iter_mut().min_by_key(total).expect("there is a server").push(index);
    }
    shares.iter_mut().for_each(|share| share.sort_unstable());
    shares
}

pub fn run_script(
    script: &Script,
    address: &Address,
    rules: Option<&NeededRules>,
) -> Result<Vec<Response>, String> {
    let mut side = Side::open(address, &format!("diff_{}", script.name.replace('-', "_")))?;
    if let Some(switch) = rules.map(|rules| rules.switch(script))
        && !side.run(|open| open.simple(&switch, None)).is_ok_and(|answer| answer.error.is_none())
    {
        return Err(format!("{}: could not turn off the rules: {switch}", script.path()));
    }
    let mut responses = Vec::new();
    for statement in &script.statements {
        let (sql, copy) = (statement.sql.as_str(), statement.copy.as_deref());
        let text =
            side.run(|open| open.simple(sql, copy)).map(|answer| canonical::text(sql, answer));
        let binary = (has_result_set(&text) && statement.is_repeatable()).then(|| {
            side.run(|open| open.binary(sql)).map(|answer| canonical::binary(sql, answer))
        });
        responses.push(Response { text, binary });
    }
    side.clean();
    Ok(responses)
}

/// The non-null values that a query returns.
fn values(connection: &mut Connection, sql: &str) -> Result<Vec<String>, String> {
    let answer = connection.simple(sql, None).map_err(|error| format!("PostgreSQL: {error}"))?;
    if let Some(error) = answer.error {
        return Err(format!("PostgreSQL: {error}"));
    }
    let values = answer.rows.iter().flatten().flatten();
    Ok(values.map(|bytes| String::from_utf8_lossy(bytes).into_owned()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corpus_files_are_divided_among_servers_by_cost() {
        assert_eq!(divide(&[1, 6, 2, 3], 2), [vec![1], vec![0, 2, 3]]);
        assert_eq!(divide(&[1, 6, 2, 3], 1), [vec![0, 1, 2, 3]]);
    }
}
