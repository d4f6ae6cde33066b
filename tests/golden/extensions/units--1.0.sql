create type unit as enum ('m', 'km');
create domain amount as numeric check (value >= 0);
create type distance as (amount amount, unit unit);
create function metres(distance) returns numeric immutable language sql
    return $1.amount * case $1.unit when 'km' then 1000 else 1 end;
create cast (distance as numeric) with function metres(distance);
create function is_shorter(distance, distance) returns boolean immutable language sql return metres($1) < metres($2);
create operator <<< (leftarg = distance, rightarg = distance, function = is_shorter);
create aggregate total(numeric) (sfunc = numeric_add, stype = numeric);
create collation unit_names (provider = icu, locale = 'und-u-kn');
