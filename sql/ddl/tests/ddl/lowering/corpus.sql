CREATE DOMAIN positive AS int DEFAULT 1 + 1 CHECK (VALUE > 0 AND VALUE <> -5)
CREATE TABLE defaults (a int DEFAULT -2147483648, b numeric DEFAULT -1.50, c char(3) DEFAULT 'abc', d bit(3) DEFAULT B'101', e text DEFAULT E'it''s \\ */', f date DEFAULT CURRENT_DATE, g timestamptz DEFAULT CURRENT_TIMESTAMP(3), h name DEFAULT SESSION_USER, i mood DEFAULT 'ok', j bigint DEFAULT 5000000000, k float8 DEFAULT 'NaN', l int[] DEFAULT '{}', m serial)
CREATE TABLE generated (a int, b int GENERATED ALWAYS AS (a - (a - 1) * -a) STORED, CHECK (a IN (1, 2, 3) OR NOT b BETWEEN 1 AND 9), CHECK (tableoid IS NOT NULL))
CREATE INDEX ON t (lower(b), (a + 1), (b COLLATE "C"), (j ->> 'k')) WHERE v IN ('x', 'y') AND a IS NOT NULL
CREATE TABLE parts (a int, b text) PARTITION BY RANGE ((a % 10), length(b))
CREATE STATISTICS sums ON (a + 1), (length(b)) FROM t
CREATE POLICY own ON t USING (b = CURRENT_USER AND EXISTS (SELECT FROM t WHERE a = 1)) WITH CHECK (a IN (SELECT u.a FROM u WHERE u.a = t.a))
CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'
CREATE TRIGGER changed BEFORE UPDATE ON u FOR EACH ROW WHEN (old.a IS DISTINCT FROM new.a OR new.f) EXECUTE FUNCTION fire()
CREATE VIEW arithmetic AS SELECT a - (a - 1) AS x1, (a + 1) * 2 AS x2, -a ^ 2 AS x3, -(a + 1) AS x4, a * -1 AS x5, (-a)::text AS x6, @ a + 1 AS x7, b || 'x' || a AS x8, (a < 1) = (a > 2) AS x9 FROM t
CREATE VIEW conditions AS SELECT (f AND f) AND (f AND f) AS x1, (f OR f) AND NOT (f OR f) AS x2, (NOT f) IS NULL AS x3, f IS NOT TRUE AS x4, f IS UNKNOWN AS x5, a IS NOT DISTINCT FROM 1 AS x6, a NOT BETWEEN SYMMETRIC 1 AND 2 AS x7, f IS FALSE AS x8 FROM u
CREATE VIEW lists AS SELECT a IN (1, 2, a) AS x1, a NOT IN (1, 2) AS x2, a = ANY (e) AS x3, a < ALL ('{1,2}') AS x4, b LIKE 'a!%' ESCAPE '!' AS x5, b NOT SIMILAR TO 'x' AS x6, (a, b) < (1, 'x') AS x7, (a, b) = (1, 'x') AS x8 FROM t
CREATE VIEW subqueries AS SELECT (SELECT 1) AS x1, ARRAY(SELECT a FROM u) AS x2, NOT EXISTS (SELECT FROM u) AS x3, a NOT IN (SELECT a FROM u) AS x4, (a, a) IN (SELECT a, a FROM u) AS x5, a > ALL (SELECT a FROM u) AS x6, (a, a) = (SELECT 1, 2) AS x7, a = ANY (ARRAY(SELECT 1)) AS x8 FROM t
CREATE VIEW casts AS SELECT b::varchar(3) AS x1, b::char AS x2, b::bpchar AS x3, c::numeric(5, -1) AS x4, d::timestamp(0) AS x5, b::interval day to second(2) AS x6, b::"char" AS x7, e::bigint[] AS x8, a::positive AS x9, NULL::mood[] AS x10, 't'::regclass AS x11, 1.5::numeric(3, 1) AS x12 FROM t
CREATE VIEW constructors AS SELECT ARRAY[[1, 2], [3, a]] AS x1, ARRAY[]::int[] AS x2, ROW(a, e)::pair AS x3, ROW(a, b) IS NULL AS x4, int4range(a, 9) AS x5, COALESCE(a, 0) AS x6, GREATEST(a, 1) AS x7, LEAST(c, 1) AS x8, NULLIF(a, 1) AS x9 FROM t
CREATE VIEW paths AS SELECT (p).x AS x1, (p).ys[1] AS x2, ps[1].x AS x3, (e[1:2])[1] AS x4, e[:2] AS x5, e[1:] AS x6, (ARRAY[a])[1] AS x7, j['k'] AS x8 FROM t
CREATE VIEW cases AS SELECT CASE a WHEN 1 THEN 'x' END AS x1, CASE WHEN a > 1 THEN 1 ELSE 2.5 END AS x2 FROM t
CREATE VIEW own_operator AS SELECT m = n AS x1, m IS DISTINCT FROM n AS x2, m IS NOT DISTINCT FROM n AS x3, NULLIF(m, n) AS x4, CASE m WHEN n THEN 1 END AS x5, m IN ('ok', 'sad') AS x6 FROM moods
CREATE VIEW calls AS SELECT twice(a) AS x1, twice(m => 1, n => a) AS x2, concat(VARIADIC ARRAY[b]) AS x3, EXTRACT(year FROM d) AS x4, d AT TIME ZONE 'UTC' AS x5, SUBSTRING(b FROM 1 FOR 2) AS x6, TRIM(LEADING 'x' FROM b) AS x7, POSITION('x' IN b) AS x8, (d, d) OVERLAPS (d, d) AS x9, NORMALIZE(b, NFKC) AS x10, b IS NOT NFD NORMALIZED AS x11, OVERLAY(b PLACING 'x' FROM 2) AS x12 FROM t
CREATE VIEW documents AS SELECT JSON_OBJECT('k' : (b IS JSON) WITH UNIQUE KEYS) AS x1, JSON_ARRAY(a, b FORMAT JSON NULL ON NULL RETURNING jsonb) AS x2, b IS NOT JSON OBJECT WITH UNIQUE KEYS AS x3, JSON_ARRAY(b::bytea FORMAT JSON ENCODING UTF8) AS x4, JSON_ARRAY(SELECT a FROM u) AS x5 FROM t
CREATE VIEW aggregates AS SELECT count(*) AS x1, count(DISTINCT b) FILTER (WHERE a > 1) AS x2, string_agg(b, ',' ORDER BY a DESC NULLS LAST, b NULLS FIRST) AS x3, percentile_cont(0.5) WITHIN GROUP (ORDER BY a) AS x4, JSON_ARRAYAGG(a ORDER BY b) AS x5 FROM t HAVING count(*) > 1
CREATE VIEW groups AS SELECT a, GROUPING(a, b) AS g FROM t GROUP BY DISTINCT ROLLUP (a, (b, c)), CUBE (d), GROUPING SETS ((), (a, b), v)
CREATE VIEW repeated_subquery AS SELECT 1 AS one, (SELECT max(u.a) FROM u WHERE u.a < t.a) AS m FROM t GROUP BY (SELECT max(u.a) FROM u WHERE u.a < t.a)
CREATE VIEW windows AS SELECT rank() OVER w AS x1, sum(a) OVER (w ROWS BETWEEN 1 PRECEDING AND 2 FOLLOWING EXCLUDE TIES) AS x2, sum(a) OVER (ORDER BY d RANGE '1 day' PRECEDING) AS x3, sum(a) OVER (ORDER BY a GROUPS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING EXCLUDE GROUP) AS x4 FROM t WINDOW w AS (PARTITION BY b ORDER BY a)
CREATE VIEW sorted AS SELECT DISTINCT ON (b) a, b FROM t ORDER BY b DESC, a + 1, 1 OFFSET 1 LIMIT ALL
CREATE VIEW ties AS SELECT a FROM t ORDER BY a FETCH FIRST (2::bigint) ROWS WITH TIES
CREATE VIEW locked AS SELECT t.a FROM t, u FOR UPDATE OF t, u SKIP LOCKED FOR KEY SHARE NOWAIT
CREATE VIEW sets AS SELECT 1 AS n UNION SELECT 2 INTERSECT ALL SELECT 3 EXCEPT (SELECT a FROM t ORDER BY 1 LIMIT 1) UNION ALL VALUES (4), (5)
CREATE VIEW grouped_sets AS (SELECT 1 AS n UNION SELECT 2) INTERSECT (SELECT 3 EXCEPT SELECT 4) ORDER BY 1
CREATE VIEW nested_limit AS (SELECT a FROM t LIMIT 5) ORDER BY 1
CREATE VIEW sorted_values AS VALUES (1, 'x'), (2, NULL) ORDER BY column1
CREATE VIEW joins AS SELECT a, x.b FROM ONLY t x FULL JOIN u USING (a) CROSS JOIN (moods m1 LEFT JOIN moods m2 ON m1.m IS NULL) NATURAL LEFT JOIN (SELECT 1 AS z) q
CREATE VIEW aliased_join AS SELECT k.n, k.b FROM (t JOIN u USING (a)) k(n), LATERAL (SELECT k.n) l
CREATE VIEW functions AS SELECT g, o.n, r.k, w.y FROM generate_series(1, 2) g, unnest(ARRAY[1]) WITH ORDINALITY o(v, n), jsonb_to_record('{}') r(k int, l text), ROWS FROM (generate_series(1, 2), jsonb_to_record('{}') AS (y int)) w
CREATE VIEW sampled AS SELECT a FROM t TABLESAMPLE bernoulli (10) REPEATABLE (1)
CREATE VIEW whole_rows AS SELECT to_json(u) AS x1, "Odd name", u.tableoid AS x2 FROM u
CREATE VIEW walk AS WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r) SEARCH DEPTH FIRST BY n SET o CYCLE n SET seen TO 'y' DEFAULT 'n' USING path, m AS MATERIALIZED (SELECT 1 AS k) SELECT n, k FROM r, m
CREATE MATERIALIZED VIEW totals AS SELECT b, sum(c) AS total FROM t GROUP BY 1
CREATE FUNCTION writes(n int, text) RETURNS int LANGUAGE sql BEGIN ATOMIC INSERT INTO u DEFAULT VALUES; INSERT INTO t (a, b) VALUES (n, $2), (2, DEFAULT) ON CONFLICT (a) DO UPDATE SET b = excluded.b WHERE t.a > n; INSERT INTO t AS k (a) SELECT 1 ON CONFLICT ON CONSTRAINT t_pkey DO NOTHING; WITH q AS (SELECT 1 AS z) UPDATE ONLY t SET b = 'x', (a, c) = (SELECT 1, 2) FROM q WHERE a = q.z; DELETE FROM t k USING u WHERE k.a = u.a RETURNING k.a; END
