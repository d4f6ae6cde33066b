CREATE TABLE account (id bigint PRIMARY KEY, name text NOT NULL);
CREATE TABLE invoice (
    id bigserial PRIMARY KEY, account_id bigint NOT NULL REFERENCES account, total numeric DEFAULT 0 CHECK (total >= 0));
CREATE INDEX ON invoice (account_id);
CREATE TABLE log (id bigint);
CREATE FUNCTION log_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO log VALUES (NEW.id); RETURN NEW; END';
CREATE TRIGGER logged AFTER UPDATE ON invoice FOR EACH ROW EXECUTE FUNCTION log_row();
INSERT INTO account VALUES (1, 'first');
INSERT INTO invoice (account_id) VALUES (1);
<<CREATE TABLE t:item (id bigserial PRIMARY KEY, parent bigint REFERENCES t:item, code text UNIQUE, n int DEFAULT 0 CHECK (n >= 0))|;
>>;
ANALYZE;
-- join by key
SELECT a.name, i.total FROM invoice i JOIN account a ON a.id = i.account_id WHERE i.id = $(int8:1);
-- update with a trigger [commits]
UPDATE invoice SET total = total + 1 WHERE id = $(int8:1);
-- columns of a table
SELECT a.attname, format_type(a.atttypid, a.atttypmod), pg_get_expr(d.adbin, d.adrelid), col_description(a.attrelid, a.attnum)
FROM pg_attribute a LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
WHERE a.attrelid = 'invoice'::regclass AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum;
-- indexes of a table
SELECT i.relname, x.indisunique, pg_get_indexdef(x.indexrelid)
FROM pg_class t JOIN pg_index x ON x.indrelid = t.oid JOIN pg_class i ON i.oid = x.indexrelid
JOIN pg_namespace n ON n.oid = t.relnamespace WHERE t.relname = $(:invoice) AND n.nspname = current_schema();
-- foreign keys of a table
SELECT c.conname, p.relname, a.attname FROM pg_class t JOIN pg_constraint c ON c.conrelid = t.oid
JOIN pg_class p ON p.oid = c.confrelid JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum = c.conkey[1]
WHERE c.contype = 'f' AND t.relname = 'invoice' AND pg_table_is_visible(t.oid);
-- columns in the information schema
SELECT column_name, data_type FROM information_schema.columns WHERE table_schema = current_schema() AND table_name = 'invoice';
-- type by name
SELECT oid, typarray FROM pg_type WHERE typname = 'int8';
-- types by kind
SELECT t.oid, t.typname, r.rngsubtype FROM pg_type t LEFT JOIN pg_range r ON t.oid = r.rngtypid WHERE t.typtype IN ('r', 'e', 'd');
-- array types by element
SELECT oid, typname FROM pg_type WHERE typelem IN (16, 20, 23, 25);
-- size of a table
SELECT pg_total_relation_size('invoice') > 0;
-- all tables [grows]
SELECT c.relname, obj_description(c.oid, 'pg_class') FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = 'r' AND n.nspname = current_schema() AND pg_table_is_visible(c.oid);
-- all constraints [grows]
SELECT t.relname, pg_get_constraintdef(c.oid) FROM pg_constraint c JOIN pg_class t ON t.oid = c.conrelid
WHERE t.relnamespace = current_schema()::regnamespace;
-- add a column
ALTER TABLE invoice ADD COLUMN note text;
-- rename a column
ALTER TABLE invoice RENAME COLUMN total TO amount;
-- drop a table
DROP TABLE t1;
-- create and drop a role [commits]
CREATE ROLE scratch; DROP ROLE scratch;
-- query after a schema change [commits]
CREATE TABLE scratch (id int PRIMARY KEY); SELECT name FROM account WHERE id = 1; DROP TABLE scratch;
