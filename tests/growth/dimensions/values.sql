CREATE TABLE pages (id int PRIMARY KEY, hits int NOT NULL, title text NOT NULL, body text NOT NULL);
CREATE INDEX ON pages (title);
INSERT INTO pages
SELECT g, 0, 'title ' || g, (SELECT string_agg(md5(g || ' ' || i), '') FROM generate_series(1, :size / 32) i) FROM generate_series(1, 50) g;
CREATE TABLE records (id int PRIMARY KEY, data jsonb NOT NULL, words tsvector NOT NULL, numbers int[] NOT NULL);
INSERT INTO records
SELECT g, jsonb_object_agg('key' || i, jsonb_build_object('n', i, 'hash', md5(g || ' ' || i))),
    string_agg('word' || i || ':' || i % 1000 + 1, ' ')::tsvector, array_agg(i)
FROM generate_series(1, 20) g, generate_series(1, :size / 64) i GROUP BY g;
CREATE TABLE articles (id int PRIMARY KEY, hits int NOT NULL, body text NOT NULL);
INSERT INTO articles SELECT id, hits, repeat(body, 4) || repeat('x', 8192) FROM pages;
ANALYZE pages, records, articles;
-- small columns by key
SELECT title, hits FROM pages WHERE id = $(int4:7);
-- small columns of all rows
SELECT sum(hits), max(title) FROM pages;
-- sorted page with one large value
SELECT body FROM pages ORDER BY hits, id LIMIT 1;
-- is null
SELECT count(*) FROM pages WHERE body IS NOT NULL;
-- prefix
SELECT max(substr(body, 1, 20)) FROM pages;
-- search in text [grows]
SELECT count(*) FROM pages WHERE body LIKE '%needle%';
-- one key of a document
SELECT count(*) FROM records WHERE data -> 'key3' ->> 'n' = $(:3);
-- containment in a document
SELECT count(*) FROM records WHERE data @> '{"key3": {"n": 3}}';
-- key exists in a document
SELECT count(*) FROM records WHERE data ? 'key3';
-- path in a document
SELECT count(*) FROM records WHERE data @? '$.key3.n';
-- document as text [grows]
SELECT data FROM records WHERE id = 7;
-- change of one key [grows]
UPDATE records SET data = jsonb_set(data, '{key3,n}', '0') WHERE id = 7;
-- text search
SELECT count(*) FROM records WHERE words @@ 'word3 & word5'::tsquery;
-- element of an array
SELECT sum(numbers[3]), sum(cardinality(numbers)) FROM records;
-- member of an array [grows]
SELECT count(*) FROM records WHERE 0 = ANY (numbers);
-- delete by key
DELETE FROM pages WHERE id = $(int4:7);
-- counters beside values that are stored apart [commits]
UPDATE articles SET hits = hits + 1;
-- counters beside large values [commits] [benchmark]
UPDATE pages SET hits = hits + 1;
