CREATE TYPE mood AS ENUM ('sad', 'ok')
CREATE TYPE pair AS (x int, ys int[])
CREATE TABLE t (a int PRIMARY KEY, b text, c numeric(10, 2), d timestamptz, e int[], p pair, ps pair[], j jsonb, v varchar(5))
CREATE TABLE u (a bigint, f boolean, "Odd name" int)
CREATE FUNCTION twice(n int, m int DEFAULT -1) RETURNS int LANGUAGE sql IMMUTABLE RETURN n * 2 + m
CREATE FUNCTION same(l mood, r mood) RETURNS boolean LANGUAGE sql IMMUTABLE RETURN true
CREATE OPERATOR = (LEFTARG = mood, RIGHTARG = mood, FUNCTION = same)
CREATE TABLE moods (m mood, n mood)
