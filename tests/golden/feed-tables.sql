-- The tables of a publisher and of its subscriber. A change that is applied twice shows in notes, which has no key.
create table orders (id int primary key, item text, amount numeric);
create table notes (note text);
alter table notes replica identity full;
