ALTER DATABASE postgres SET timezone = 'Europe/Berlin';
CREATE TYPE mood AS ENUM ('calm', 'tense');
CREATE DOMAIN code AS char(3) DEFAULT 'abc' CHECK (VALUE <> 'bad');
CREATE FUNCTION bucket(bigint) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 1';
CREATE FUNCTION weight(bigint, m mood DEFAULT 'calm') RETURNS int LANGUAGE sql IMMUTABLE RETURN 10;
CREATE TABLE event (id serial PRIMARY KEY, old_name text, at timestamptz, currency char(3) DEFAULT 'USD', c code,
    m mood DEFAULT 'calm' CHECK (m <> 'tense'), seen timestamptz DEFAULT 'now', twice int GENERATED ALWAYS AS (id * 2) STORED);
CREATE INDEX by_zone ON event (id) WHERE at >= '2025-01-01';
CREATE INDEX by_offset ON event (id) WHERE at >= '2025-01-01 00:00+00';
CREATE INDEX by_overload ON event (bucket(id));
CREATE INDEX by_name ON event (lower(old_name));
INSERT INTO event (old_name, at) VALUES ('first', '2024-12-31 23:30+00');
CREATE FUNCTION bucket(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2';
CREATE VIEW calm AS SELECT id, old_name, weight(id) FROM event WHERE m = 'calm';
ALTER TABLE event RENAME old_name TO name;
CREATE POLICY calm_only ON event USING (m = 'calm' AND EXISTS (SELECT FROM calm WHERE calm.id = event.id));
CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.name = upper(new.name); RETURN new; END';
CREATE TRIGGER shout BEFORE INSERT ON event FOR EACH ROW WHEN (new.m = 'calm') EXECUTE FUNCTION shout();
CREATE TABLE reading (n int, v varchar(5), CONSTRAINT sane CHECK (n BETWEEN 0 AND 99 AND v IN ('a', 'b')))
    PARTITION BY LIST ((n % 2));
CREATE INDEX ON reading ((n + 1));
CREATE TYPE lost AS ENUM ('here');
CREATE VIEW broken AS SELECT 'here'::lost;
ALTER TYPE lost RENAME VALUE 'here' TO 'gone';
