\connect access
set role caller;
select * from public_documents();
select * from document;
reset role;
select count(*) from visit;
