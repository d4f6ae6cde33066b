-- Renaming makes the node generate each definition's SQL again from its stored tree.
\connect expressions
alter table t rename to renamed;
alter table renamed rename n to amount;
alter table u rename to other;
alter type color rename value 'blue' to 'navy';
alter type cell rename attribute y to label;
alter function weight rename to weighed;
select * from constants;
select * from scalars order by 1;
select * from subqueries order by 1;
select * from documents order by list::text;
select * from aggregates order by level, n, c;
select * from by_key order by 1;
select * from windows order by 1;
select * from clauses order by 1;
select * from locked order by 1;
select * from parenthesized order by 1;
select * from recursion order by 1, 2;
select * from joins order by 1;
select * from sources order by 1;
select modify(6);
select * from other;
