-- The catalog queries that subscribers of PostgreSQL 15, 16 and 18 send to a publisher. A table's OID is written as a cast.
create table t (a int primary key, b text);
create table u (a int not null, b text);
create unique index on u (a);
alter table u replica identity using index u_a_idx;
create table r (a int primary key) partition by range (a);
create table r1 partition of r default;
insert into t values (1, 'x');
insert into r values (2);
create publication p for table t (a);
create publication q for table u, r with (publish_via_partition_root);
SELECT t.pubname FROM pg_catalog.pg_publication t WHERE t.pubname IN ('p', 'q');
SELECT DISTINCT t.schemaname, t.tablename, t.attnames FROM pg_catalog.pg_publication_tables t WHERE t.pubname IN ('p', 'q');
SELECT DISTINCT P.pubname AS pubname FROM pg_publication P, LATERAL pg_get_publication_tables(P.pubname) GPT JOIN pg_subscription_rel PS ON (GPT.relid = PS.srrelid OR GPT.relid IN (SELECT relid FROM pg_partition_ancestors(PS.srrelid) UNION SELECT relid FROM pg_partition_tree(PS.srrelid))), pg_class C JOIN pg_namespace N ON (N.oid = C.relnamespace) WHERE C.oid = GPT.relid AND P.pubname IN ('p', 'q') AND NOT (N.nspname = 'public' AND C.relname = 't');
SELECT DISTINCT n.nspname, c.relname, gpt.attrs FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN (SELECT (pg_get_publication_tables(VARIADIC array_agg(pubname::text))).* FROM pg_publication WHERE pubname IN ('p', 'q')) AS gpt ON gpt.relid = c.oid;
--! let table = t // u // r
SELECT c.oid::regclass, c.relreplident, c.relkind FROM pg_catalog.pg_class c INNER JOIN pg_catalog.pg_namespace n ON (c.relnamespace = n.oid) WHERE n.nspname = current_schema AND c.relname = '@table@';
SELECT DISTINCT (CASE WHEN (array_length(gpt.attrs, 1) = c.relnatts) THEN NULL ELSE gpt.attrs END) FROM pg_publication p, LATERAL pg_get_publication_tables(p.pubname) gpt, pg_class c WHERE gpt.relid = '@table@'::regclass AND c.oid = gpt.relid AND p.pubname IN ('p', 'q');
SELECT a.attnum, a.attname, a.atttypid, a.attnum = ANY(i.indkey) FROM pg_catalog.pg_attribute a LEFT JOIN pg_catalog.pg_index i ON (i.indexrelid = pg_get_replica_identity_index('@table@'::regclass::oid::int)) WHERE a.attnum > 0::pg_catalog.int2 AND NOT a.attisdropped AND a.attgenerated = '' AND a.attrelid = '@table@'::regclass ORDER BY a.attnum;
SELECT DISTINCT pg_get_expr(gpt.qual, gpt.relid) FROM pg_publication p, LATERAL pg_get_publication_tables(p.pubname) gpt WHERE gpt.relid = '@table@'::regclass AND p.pubname IN ('p', 'q');
BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ;
COPY t (a) TO STDOUT;
COPY (SELECT a FROM r) TO STDOUT;
COMMIT;
drop publication p, q;
