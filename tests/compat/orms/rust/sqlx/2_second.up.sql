alter table item add column note text;
create index item_by_price on item (price desc);
