-- The tables of both the publisher and the subscriber.
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TABLE documents (
    id int PRIMARY KEY, version int, body text, mood mood, data jsonb, tags text[], at timestamptz,
    length int GENERATED ALWAYS AS (length(body)) STORED
);
CREATE INDEX ON documents (version);
CREATE TABLE comments (id int PRIMARY KEY, document int REFERENCES documents ON DELETE CASCADE);
CREATE TABLE keyless (a int, b json, c numeric, body text);
CREATE TYPE diary AS (first mood, rest mood[]);
CREATE TABLE diaries (id int PRIMARY KEY, moods mood[], entries diary[]);
CREATE TABLE by_index (code text NOT NULL UNIQUE, value int);
CREATE TABLE ranks (id int PRIMARY KEY, rank int UNIQUE DEFERRABLE);
CREATE TABLE shifted (id int PRIMARY KEY DEFERRABLE, value int);
CREATE TABLE events (
    id int, day int, note text, document int REFERENCES documents, PRIMARY KEY (id, day)
) PARTITION BY RANGE (day);
CREATE TABLE events_early PARTITION OF events FOR VALUES FROM (0) TO (10);
CREATE TABLE events_late (note text, day int NOT NULL, id int NOT NULL, document int);
ALTER TABLE events ATTACH PARTITION events_late DEFAULT;
CREATE TABLE bulk (id int PRIMARY KEY, pad text);
ALTER TABLE keyless REPLICA IDENTITY FULL;
ALTER TABLE shifted REPLICA IDENTITY FULL;
ALTER TABLE by_index REPLICA IDENTITY USING INDEX by_index_code_key;
