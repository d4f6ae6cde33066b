create schema travel_reports;
grant usage on schema travel_reports to eight_guide;
create view travel_reports.lengths as select name, length::numeric as metres from @extschema@.routes;
create procedure forget(route int) language sql begin atomic delete from routes where id = route; end;
revoke execute on procedure forget from public;
