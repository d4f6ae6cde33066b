CREATE TABLE document (id bigint PRIMARY KEY, title text);
INSERT INTO document VALUES (1, 'first');
ALTER TABLE document ENABLE ROW LEVEL SECURITY;
CREATE POLICY members ON document TO member USING (id < 10);
GRANT SELECT ON document TO member;
CREATE ROLE team_:size;
<<CREATE ROLE role_:size_:item IN ROLE team_:size|; >>;
-- query under a policy [member]
SELECT title FROM document WHERE id = $(int8:1);
-- role by name
SELECT oid, rolsuper FROM pg_roles WHERE rolname = 'member';
-- grant a membership
GRANT team_:size TO member;
-- create and drop a role [commits]
CREATE ROLE scratch; SELECT title FROM document WHERE id = 1; DROP ROLE scratch;
