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
/// the `statements` page can hide the console's own queries. `$1` is the OID of a relation.
const VIEWS: &[(&str, &str)] = &[
    (
        "sessions",
        "SELECT pid, usename, datname, application_name, client_addr AS client, state,
                extract(epoch FROM clock_timestamp() - state_change) AS state_seconds,
                extract(epoch FROM clock_timestamp() - xact_start) AS transaction_seconds,
                left(query, 2000) AS query
         FROM pg_stat_activity console_view WHERE pid <> pg_backend_pid()
         ORDER BY (state = 'active') IS TRUE DESC, xact_start NULLS LAST, pid",
    ),
    (
        "statements",
        "SELECT left(query, 2000) AS query, pg_get_userbyid(userid) AS role, datname,
                calls, total_exec_time, mean_exec_time, max_exec_time, rows
         FROM pg_stat_statements console_view LEFT JOIN pg_database ON pg_database.oid = dbid
         WHERE queryid IS NOT NULL AND strpos(query, 'console_view') = 0
         ORDER BY total_exec_time DESC LIMIT 100",
    ),
    (
        "hot_keys",
        "SELECT relation_name, key, count(*) AS conflicts,
                extract(epoch FROM clock_timestamp() - max(happened_at)) AS age_seconds
         FROM sys.conflicts console_view WHERE kind = 'data'
         GROUP BY relation_name, key ORDER BY 3 DESC, 4 LIMIT 20",
    ),
    (
        "conflicts",
        "SELECT extract(epoch FROM happened_at) AS time, relation_name, key, kind, pid, other_transaction_id
         FROM sys.conflicts console_view ORDER BY happened_at DESC LIMIT 20",
    ),
    (
        "lock_waits",
        "SELECT pid, locktype, mode, relation::regclass::text AS relation, classid, objid, objsubid,
                database = (SELECT oid FROM pg_database WHERE datname = current_database()) AS is_here,
                extract(epoch FROM clock_timestamp() - waitstart) AS wait_seconds,
                array_to_string(pg_blocking_pids(pid), ', ') AS blocked_by
         FROM pg_locks console_view WHERE NOT granted ORDER BY waitstart LIMIT 100",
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
