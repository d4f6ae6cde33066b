-- Ends while only some definitions are bound. The changed rows are on both sides of the conversion to pages.
\connect converting
\until select array_agg(distinct adrelid::regclass::text) filter (where adbin::text like '/*bound:%') = '{wide}' from pg_attrdef;
update wide set n = n + 1 where id in (2, 1500, 3000);
