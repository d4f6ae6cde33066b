CREATE TABLE readings (id bigint, day date, sensor int NOT NULL, amount int NOT NULL, PRIMARY KEY (day, id)) PARTITION BY RANGE (day);
<<CREATE TABLE readings_:item PARTITION OF readings FOR VALUES FROM (current_date - :item) TO (current_date - :item + 1)|;
>>;
INSERT INTO readings SELECT g, current_date - (g + 19) / 20, g % 20, g FROM generate_series(1, :size * 20) g;
CREATE TABLE days (id int PRIMARY KEY, day date NOT NULL);
INSERT INTO days VALUES (1, current_date - 1), (2, current_date - 2);
CREATE TABLE documents (tenant int, id int, hits int NOT NULL, PRIMARY KEY (tenant, id)) PARTITION BY LIST (tenant);
<<CREATE TABLE documents_:item PARTITION OF documents FOR VALUES IN (:item)|;
>>;
INSERT INTO documents SELECT (g + 19) / 20, g % 20, 0 FROM generate_series(1, :size * 20) g;
ANALYZE readings, days, documents;
-- row by key
SELECT hits FROM documents WHERE tenant = $(int4:3) AND id = $(int4:7);
-- two partitions
SELECT count(*) FROM documents WHERE tenant IN ($(int4:2), $(int4:3));
-- insert
INSERT INTO documents VALUES ($(int4:3), $(int4:100), 0);
-- update by key [commits]
UPDATE documents SET hits = hits + 1 WHERE tenant = $(int4:3) AND id = $(int4:7);
-- upsert
INSERT INTO documents VALUES ($(int4:3), $(int4:7), 0) ON CONFLICT (tenant, id) DO UPDATE SET hits = documents.hits + 1;
-- delete by key
DELETE FROM documents WHERE tenant = $(int4:3) AND id = $(int4:7);
-- recent days [grows]
SELECT sum(amount) FROM readings WHERE day >= now() - interval '3 days';
-- days from a join [grows]
SELECT sum(r.amount) FROM days d JOIN readings r ON r.day = d.day AND r.id = 25;
-- newest rows [grows]
SELECT id FROM readings ORDER BY day DESC, id DESC LIMIT 5;
-- all partitions [grows]
SELECT sensor, sum(amount) FROM readings GROUP BY sensor;
-- a row for each partition [grows]
INSERT INTO documents SELECT g, 100, 0 FROM generate_series(1, :size) g;
-- add a partition [grows]
CREATE TABLE documents_new PARTITION OF documents FOR VALUES IN (0);
-- bounds of all partitions [grows]
SELECT c.relname, pg_get_expr(c.relpartbound, c.oid) FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid
WHERE i.inhparent = 'documents'::regclass;
