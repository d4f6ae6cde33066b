-- Function bodies in standard form follow renames, and print as in PostgreSQL.
CREATE TABLE stock (id int PRIMARY KEY, n bigint DEFAULT 5, day date);
CREATE TABLE log (id int, day date);
SET datestyle = 'ISO, DMY';
CREATE FUNCTION put(k int) RETURNS bigint LANGUAGE sql BEGIN ATOMIC INSERT INTO stock AS s VALUES (k, DEFAULT, '03/04/2024') ON CONFLICT (id) DO UPDATE SET n = s.n + excluded.n WHERE s.n < 99 RETURNING n; END;
CREATE PROCEDURE audit() LANGUAGE sql BEGIN ATOMIC INSERT INTO log SELECT id, day FROM stock; INSERT INTO log DEFAULT VALUES; INSERT INTO stock (id) VALUES (1), (2) ON CONFLICT ON CONSTRAINT stock_pkey DO NOTHING; END;
CREATE FUNCTION touch(OUT int, OUT bigint) LANGUAGE sql BEGIN ATOMIC UPDATE log SET (id, day) = (SELECT 2, max(day) FROM stock) WHERE id IS NULL; WITH one AS (SELECT 1 AS id) UPDATE stock SET (n, day) = (n + 1, '05/06/2024') FROM one WHERE one.id = stock.id RETURNING stock.id, n; END;
CREATE FUNCTION take(int, OUT int, OUT date) LANGUAGE sql BEGIN ATOMIC DELETE FROM ONLY log l USING stock WHERE l.id = stock.id AND n = $1 RETURNING l.*; END;
RESET datestyle;
ALTER TABLE stock RENAME n TO amount;
ALTER TABLE stock RENAME TO shelf;
ALTER TABLE shelf RENAME CONSTRAINT stock_pkey TO shelf_key;
ALTER TABLE log ADD amount int;
SELECT put(1), put(1);
CALL audit();
--! text-only
SELECT touch();
SELECT take(5);
SELECT * FROM shelf LEFT JOIN log USING (id) ORDER BY id;
SELECT pg_get_function_sqlbody(f::regproc) FROM unnest('{put,audit,touch,take}'::text[]) f;
ALTER TABLE shelf DROP amount;
ALTER TABLE log DROP amount;
