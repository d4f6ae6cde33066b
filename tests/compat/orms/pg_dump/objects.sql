-- Aggregates, operators, casts and range types of users. `steps` reads it when `objects` is among its `dump_schema` and `check_objects`
-- among its `dump_checks`.

create type shop.price_range as range (subtype = numeric, multirange_type_name = shop.price_ranges);
comment on type shop.price_range is 'from a price to another';
create function shop.length_between(a text, b text) returns double precision language sql immutable strict
  as 'select (length(b) - length(a))::double precision';
create type shop.text_range as range (subtype = text, collation = "C", subtype_diff = shop.length_between);

create function shop.joined_state(state text, value text, separator text) returns text language sql immutable
  as $$select case when state is null then value else state || separator || value end$$;
create aggregate shop.joined_up (text, text) (sfunc = shop.joined_state, stype = text);
create function shop.sum_state(state numeric[], value numeric) returns numeric[] language sql immutable strict
  as 'select array[state[1] + value, state[2] + 1]';
create function shop.sum_final(state numeric[]) returns numeric language sql immutable strict
  as 'select case when state[2] > 0 then round(state[1] / state[2], 2) end';
create function shop.sum_both(a numeric[], b numeric[]) returns numeric[] language sql immutable strict
  as 'select array[a[1] + b[1], a[2] + b[2]]';
create aggregate shop.mean (numeric) (sfunc = shop.sum_state, stype = numeric[], finalfunc = shop.sum_final, combinefunc = shop.sum_both,
    initcond = '{0,0}', parallel = safe);
comment on aggregate shop.mean (numeric) is 'rounded';
create aggregate shop.greatest_of (int) (sfunc = int4larger, stype = int, sortop = >);

create function shop.same_town(a shop.address, b shop.address) returns boolean language sql immutable
  as 'select (a).town is not distinct from (b).town';
create function shop.other_town(a shop.address, b shop.address) returns boolean language sql immutable
  as 'select (a).town is distinct from (b).town';
create operator shop.=== (leftarg = shop.address, rightarg = shop.address, function = shop.same_town,
    commutator = operator(shop.===), negator = operator(shop.!==), restrict = eqsel, join = eqjoinsel);
create operator shop.!== (leftarg = shop.address, rightarg = shop.address, function = shop.other_town,
    commutator = operator(shop.!==), negator = operator(shop.===));
create function shop.no_mood(m shop.mood) returns boolean language sql immutable as $$select m = 'sad'$$;
create operator shop.!! (rightarg = shop.mood, function = shop.no_mood);
comment on operator shop.=== (shop.address, shop.address) is 'in one town';

create function shop.mood_number(m shop.mood) returns int language sql immutable as $$select length(m::text)$$;
create cast (shop.mood as int) with function shop.mood_number(shop.mood) as assignment;
create cast (shop.address as text) with inout as implicit;
comment on cast (shop.mood as int) is 'its letters';

create table shop.offer (
    id int primary key,
    prices shop.price_range,
    many shop.price_ranges,
    words shop.text_range,
    exclude using gist (prices with &&)
);
insert into shop.offer values (1, '[1,2.5)', '{[1,2),[3,4)}', '[a,b)'), (2, '[10,]', null, null);
create view shop.means as select shop.mean(price::numeric) as mean, shop.joined_up(code::text, '+' order by id) as codes from shop.item;
create view shop.towns as select a.id from shop.maker a join shop.maker b on a.place operator(shop.===) b.place where a.id = b.id;
grant execute on function shop.mean(numeric) to dump_reader;
