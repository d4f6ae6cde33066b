-- The source database of the import tests.
CREATE ROLE readers;
CREATE ROLE "Ann O'Neil" LOGIN PASSWORD 'secret of ann' IN ROLE readers;
ALTER ROLE "Ann O'Neil" SET search_path = "Odd; Schema", public;
CREATE SCHEMA "Odd; Schema";
CREATE TYPE mood AS ENUM ('sad', 'glad');

CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL, name text UNIQUE);
INSERT INTO accounts SELECT n, 0, 'account ' || n FROM generate_series(1, 500) n;
CREATE TABLE payments (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    account int NOT NULL REFERENCES accounts
);
CREATE INDEX ON payments (account);
-- This table has no key. A trigger fills it, and must not fire again on streamed rows.
CREATE TABLE history (payment bigint, at timestamptz DEFAULT clock_timestamp());
CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO public.history (payment) VALUES (NEW.id); RETURN NULL; END $$;
CREATE TRIGGER record AFTER INSERT ON payments FOR EACH ROW EXECUTE FUNCTION record();

CREATE TABLE "Odd; Schema"."it's" (
    day date PRIMARY KEY, mood mood, note text, data jsonb, bytes bytea, ratio float8,
    length int GENERATED ALWAYS AS (length(note)) STORED
) PARTITION BY RANGE (day);
CREATE TABLE rest PARTITION OF "Odd; Schema"."it's" DEFAULT;
INSERT INTO rest VALUES
    ('2020-02-29', 'glad', E'two\nlines\t\\ é', '{"b": [1.50], "a": null}', '\x00ff', 0.1),
    ('infinity', NULL, '', NULL, '', 'NaN');
-- A row that is older than this constraint violates it.
ALTER TABLE rest ADD CHECK (note <> '') NOT VALID;

CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM accounts;
GRANT SELECT ON accounts TO readers;
