//! The SQL statements behind the console's pages. They run as the role that signed in, so the
//! server's privilege checks decide what the user sees.

/// The settings of the connection that runs these statements. The search path keeps user-defined
/// objects from shadowing the names that the statements use.
pub const SETTINGS: &[(&str, &str)] = &[
    ("search_path", "pg_catalog"),
    ("statement_timeout", "10s"),
    ("DateStyle", "ISO"),
    ("TimeZone", "UTC"),
];

/// Statements that cancel or terminate the session whose process id is `$1`.
pub const CANCEL: &str = "SELECT pg_cancel_backend($1::int) AS done";
pub const TERMINATE: &str = "SELECT pg_terminate_backend($1::int) AS done";

pub fn find(name: &str) -> Option<&'static str> {
    VIEWS.iter().find(|(own, _)| *own == name).map(|(_, sql)| *sql)
}

/// The query of each page. Every query gives its main relation the alias `console_view`, so that
/// the `statements` page can hide the console's own queries.
///
/// For the schema page, `$1` is the OID of a relation. Otherwise `$1` is a node's id, or 0 for all
/// nodes, and `$2` is a database's name, or empty for all databases. A session's node follows from
/// its process id, as in `process_ids` of `libs/session`.
const VIEWS: &[(&str, &str)] = &[
    (
        "sessions",
        "SELECT pid, usename, datname, application_name, client_addr AS client, state,
                extract(epoch FROM clock_timestamp() - state_change) AS state_seconds,
                extract(epoch FROM clock_timestamp() - xact_start) AS transaction_seconds,
                left(query, 2000) AS query
         FROM pg_stat_activity console_view WHERE pid <> pg_backend_pid()
           AND ($1::int8 % 1000000 - 1) % 2146 + 1 IN (0, pid / 1000000)
           AND $2::text IN ('', datname::text)
         ORDER BY (state = 'active') IS TRUE DESC, xact_start NULLS LAST, pid",
    ),
    (
        "statements",
        "SELECT min(query) AS query, role_name, database_name, count(DISTINCT node_id) AS nodes,
                sum(calls) AS calls, sum(errors) AS errors,
                sum(total_exec_time + failed_exec_time) AS total_time,
                sum(total_exec_time) / nullif(sum(calls), 0) AS mean_time, max(max_exec_time) AS max_time,
                sum(rows) AS rows, sum(rows_read) AS rows_read,
                sum(conflicts) AS conflicts, sum(retries) AS retries, sum(lock_wait_time) AS lock_time,
                sum(snapshot_wait_time) AS snapshot_time, sum(commit_wait_time) AS commit_time,
                sum(cross_region_waits) AS region_waits, sum(cross_region_wait_time) AS region_time
         FROM sys.statements console_view
         WHERE $1::int8 IN (0, node_id) AND $2::text IN ('', database_name)
           AND queryid IS NOT NULL AND strpos(query, 'console_view') = 0
         GROUP BY database_name, role_name, queryid
         ORDER BY CASE $3::text
                  WHEN 'max_time' THEN max(max_exec_time) WHEN 'calls' THEN sum(calls)
                  WHEN 'errors' THEN sum(errors) WHEN 'rows_read' THEN sum(rows_read)
                  WHEN 'conflicts' THEN sum(conflicts) WHEN 'lock_time' THEN sum(lock_wait_time)
                  WHEN 'retries' THEN sum(retries) WHEN 'commit_time' THEN sum(commit_wait_time)
                  WHEN 'snapshot_time' THEN sum(snapshot_wait_time)
                  WHEN 'region_time' THEN sum(cross_region_wait_time) END DESC, total_time DESC
         LIMIT 100",
    ),
    (
        "slow_statements",
        "SELECT extract(epoch FROM slow_at) AS time, slow_exec_time, node_id, region,
                role_name, database_name, query, slow_plan
         FROM sys.statements console_view
         WHERE $1::int8 IN (0, node_id) AND $2::text IN ('', database_name)
           AND slow_plan IS NOT NULL AND strpos(query, 'console_view') = 0
         ORDER BY slow_at DESC LIMIT 20",
    ),
    (
        "hot_keys",
        "SELECT database_name, relation_name, key, count(*) AS conflicts,
                count(*) FILTER (WHERE retried) AS retried,
                extract(epoch FROM clock_timestamp() - max(happened_at)) AS age_seconds
         FROM sys.conflicts console_view
         WHERE $1::int8 IN (0, node_id) AND $2::text IN ('', database_name) AND kind = 'data'
         GROUP BY database_name, relation_name, key ORDER BY conflicts DESC, age_seconds LIMIT 20",
    ),
    (
        "conflicts",
        "SELECT extract(epoch FROM happened_at) AS time, database_name, relation_name, key,
                cause, detail, retried, pid, region, role_name, application_name, query,
                other_pid, other_region, other_role_name, other_application_name, other_query
         FROM sys.conflicts console_view
         WHERE $1::int8 IN (0, node_id) AND $2::text IN ('', database_name)
         ORDER BY happened_at DESC LIMIT 50",
    ),
    (
        "coverage",
        "SELECT node_id, reachable, conflicts_dropped, statements_dropped,
                CASE WHEN $2::text = '' AND NOT pg_has_role('pg_read_all_stats', 'USAGE')
                      AND NOT pg_has_role('pg_monitor', 'USAGE') THEN current_database() END AS limited_to
         FROM sys.statistics_info console_view WHERE $1::int8 IN (0, node_id) ORDER BY node_id",
    ),
    (
        "lock_waits",
        "SELECT pid, locktype, mode, relation::regclass::text AS relation, classid, objid, objsubid,
                database = (SELECT oid FROM pg_database WHERE datname = current_database()) AS is_here,
                extract(epoch FROM clock_timestamp() - waitstart) AS wait_seconds,
                array_to_string(pg_blocking_pids(pid), ', ') AS blocked_by
         FROM pg_locks console_view WHERE NOT granted
           AND ($1::int8 % 1000000 - 1) % 2146 + 1 IN (0, pid / 1000000)
           AND ($2::text = '' OR database = (SELECT oid FROM pg_database WHERE datname = $2::text))
         ORDER BY waitstart LIMIT 100",
    ),
    (
        "jobs",
        "SELECT job_id, kind, description, state, progress, error,
                extract(epoch FROM created_at) AS created,
                extract(epoch FROM coalesce(finished_at, clock_timestamp()) - created_at) AS seconds
         FROM sys.jobs console_view ORDER BY finished_at DESC NULLS FIRST, created_at DESC LIMIT 100",
    ),
    (
        "cluster_events",
        "SELECT extract(epoch FROM happened_at) AS time, kind, description
         FROM sys.events console_view WHERE role_name IS NULL ORDER BY happened_at DESC LIMIT 200",
    ),
    (
        "definition_events",
        "SELECT extract(epoch FROM happened_at) AS time, kind, role_name, database_name, description
         FROM sys.events console_view WHERE role_name IS NOT NULL ORDER BY happened_at DESC LIMIT 200",
    ),
    (
        "databases",
        "SELECT datname FROM pg_database console_view
         WHERE datallowconn AND has_database_privilege(oid, 'CONNECT') ORDER BY datname",
    ),
    (
        "relations",
        "SELECT console_view.oid, nspname AS schema, relname AS name, relkind AS kind,
                format('%I.%I', nspname, relname) AS quoted,
                has_any_column_privilege(console_view.oid, 'SELECT') AS may_select
         FROM pg_class console_view JOIN pg_namespace ON pg_namespace.oid = relnamespace
         WHERE relkind IN ('r', 'p', 'v', 'm') AND nspname !~ '^(pg_|information_schema$|sys$)'
           AND has_schema_privilege(relnamespace, 'USAGE')
         ORDER BY nspname, relname",
    ),
    (
        "columns",
        "SELECT attname AS name, format_type(atttypid, atttypmod) AS type, attnotnull AS not_null,
                attidentity AS identity, attgenerated AS generated, pg_get_expr(adbin, adrelid) AS expression
         FROM pg_attribute console_view LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
         WHERE attrelid = $1::oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum",
    ),
    (
        "definitions",
        "SELECT 'constraint' AS kind, conname AS name, pg_get_constraintdef(oid) AS definition
         FROM pg_constraint console_view WHERE conrelid = $1::oid
         UNION ALL SELECT 'index', relname, pg_get_indexdef(indexrelid)
         FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid WHERE indrelid = $1::oid
         UNION ALL SELECT 'partition key', relname, pg_get_partkeydef(oid)
         FROM pg_class WHERE oid = $1::oid AND relkind = 'p'
         UNION ALL SELECT 'query', relname, pg_get_viewdef(oid)
         FROM pg_class WHERE oid = $1::oid AND relkind IN ('v', 'm')
         ORDER BY 1, 2",
    ),
];
