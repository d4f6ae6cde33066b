CREATE TABLE items (
    id bigint PRIMARY KEY, token uuid NOT NULL UNIQUE, shop int NOT NULL, shelf int NOT NULL,
    code char(8) NOT NULL, name text NOT NULL, weight float8 NOT NULL, price numeric NOT NULL);
CREATE INDEX ON items (shop, shelf);
INSERT INTO items SELECT g, md5(g::text)::uuid, g / 2, g / 3, 'c' || g, 'name ' || g, g, g FROM generate_series(1, :size * 4) g;
ANALYZE items;
-- keys [grows]
SELECT count(name) FROM items WHERE id IN (<<$(int8::item)>>);
-- keys in an array [grows]
SELECT count(name) FROM items WHERE id = ANY ($(int8[]:{<<:item>>}));
-- UUID keys [grows]
SELECT count(name) FROM items WHERE token IN (<<md5(':item')::uuid>>);
-- excluded keys [grows]
SELECT count(*) FROM items WHERE id NOT IN (<<:item>>);
-- strings without an index [grows]
SELECT count(*) FROM items WHERE name IN (<<$(:name :item)>>);
-- padded strings without an index [grows]
SELECT count(*) FROM items WHERE code IN (<<'c:item'>>);
-- floats without an index [grows]
SELECT count(*) FROM items WHERE weight IN (<<:item.0>>);
-- decimals without an index [grows]
SELECT count(*) FROM items WHERE price IN (<<:item.0>>);
-- lists on two columns of an index [grows]
SELECT count(*) FROM items WHERE shop IN (<<:item>>) AND shelf IN (<<:item>>);
-- alternatives of two columns [grows]
SELECT count(*) FROM items WHERE id < 20 AND (<<(shop = :item AND shelf = :item)| OR >>);
-- join with VALUES [grows]
SELECT count(name) FROM items JOIN (VALUES <<(:item)>>) v (id) USING (id);
-- keys in their given order [grows]
SELECT name FROM unnest(ARRAY[<<:item>>]) WITH ORDINALITY u (id, place) JOIN items USING (id) ORDER BY place LIMIT 5;
-- insert of many rows [grows]
INSERT INTO items VALUES <<(-:item, md5('new :item')::uuid, 0, :item, 'new', $(:new :item), 0, 0)>>;
-- update from VALUES [grows] [commits]
UPDATE items SET price = price + v.more FROM (VALUES <<(:item, 1)>>) v (id, more) WHERE items.id = v.id;
-- CASE with many branches [grows]
UPDATE items SET price = CASE <<WHEN id = :item THEN :item| >> END WHERE id <= 10;
