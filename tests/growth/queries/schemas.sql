-- view with joins, a page
SELECT * FROM live_posts ORDER BY created_at DESC LIMIT 10;
-- view with joins, joined
SELECT c.id, p.category FROM comments c JOIN live_posts p ON p.id = c.post_id WHERE c.author_id = $(int8:42);
-- view with joins, outer joined
SELECT c.id, p.category FROM comments c LEFT JOIN live_posts p ON p.id = c.post_id ORDER BY c.id DESC LIMIT 10;
-- grouped view
SELECT p.id, n.comments FROM posts p LEFT JOIN comment_counts n ON n.post_id = p.id WHERE p.id = $(int8:42);
-- grouped view, a page
SELECT * FROM comment_counts ORDER BY post_id DESC LIMIT 10;
-- DISTINCT ON view
SELECT p.id, l.body FROM posts p JOIN latest_comments l ON l.post_id = p.id WHERE p.id = $(int8:42);
-- windowed view
SELECT id FROM ranked_comments WHERE post_id = $(int8:42) AND rank = 1;
-- UNION ALL view, joined
SELECT a.kind, a.id FROM users u JOIN activity a ON a.author_id = u.id WHERE u.email = $(:user42@example.com);
-- UNION ALL view, filtered and ordered
SELECT * FROM activity WHERE author_id = $(int8:42) ORDER BY id DESC, kind LIMIT 3;
-- barrier view
SELECT * FROM active_users WHERE email = $(:user42@example.com);
-- view with a subquery, a page
SELECT * FROM user_summaries ORDER BY id LIMIT 10;
-- view with a subquery, joined
SELECT p.id, s.posts FROM posts p JOIN user_summaries s ON s.id = p.author_id WHERE p.pinned;
-- WITH read once
WITH live AS (SELECT * FROM posts WHERE deleted_at IS NULL) SELECT id FROM live WHERE author_id = $(int8:21);
-- WITH read twice, not materialized
WITH live AS NOT MATERIALIZED (SELECT * FROM posts WHERE deleted_at IS NULL)
SELECT b.id FROM live a JOIN live b ON b.author_id = a.author_id WHERE a.id = $(int8:42);
-- WITH a page, read twice
WITH page AS (SELECT id FROM posts ORDER BY id DESC LIMIT 10)
SELECT page.id, n.n FROM page LEFT JOIN (SELECT post_id, count(*) n FROM comments WHERE post_id IN (SELECT id FROM page) GROUP BY 1) n ON n.post_id = page.id;
-- lateral without a limit
SELECT u.id, p.id FROM users u, LATERAL (SELECT id FROM posts WHERE author_id = u.id) p WHERE p.id = $(int8:42);
-- row numbers of a page
SELECT id, row_number() OVER (ORDER BY id) FROM posts ORDER BY id LIMIT 10;
-- previous row
SELECT id, lag(created_at) OVER (ORDER BY created_at) FROM posts ORDER BY created_at LIMIT 10;
-- page with the total [grows]
SELECT id, count(*) OVER () FROM posts ORDER BY id LIMIT 10;
-- update from values
UPDATE posts SET views = v.views FROM (VALUES ($(int4:1), 5), ($(int4:2), 6)) v (id, views) WHERE posts.id = v.id;
-- update from a join
UPDATE comments c SET score = 0 FROM posts p JOIN users u ON u.id = p.author_id WHERE c.post_id = p.id AND u.email = $(:user21@example.com);
-- update a counter
UPDATE posts SET views = (SELECT count(*) FROM comments WHERE post_id = posts.id) WHERE author_id = $(int8:21);
-- insert unless present
INSERT INTO post_tags SELECT $(int8:3), $(int4:1) WHERE NOT EXISTS (SELECT 1 FROM post_tags WHERE post_id = $(int8:3) AND tag_id = $(int4:1));
-- full join of two filtered sides
SELECT p.id, c.id FROM (SELECT id FROM posts WHERE author_id = $(int8:21)) p FULL JOIN (SELECT id, post_id FROM comments WHERE author_id = $(int8:26)) c ON c.post_id = p.id;
-- join on either key
SELECT p.id FROM users u JOIN posts p ON p.author_id = u.id OR p.id = u.manager_id WHERE u.email = $(:user42@example.com);
-- join on a range
SELECT p.id FROM posts a JOIN posts p ON p.created_at BETWEEN a.created_at AND a.created_at + interval '5 minutes' WHERE a.id = $(int8:42);
-- series of minutes [grows]
SELECT m, count(p.id) FROM generate_series(timestamp '2020-01-01 01:00', '2020-01-01 01:04', interval '1 minute') m
LEFT JOIN posts p ON p.created_at = m GROUP BY m;
-- tenant, a page with lines
SELECT o.id, sum(l.quantity) FROM orders o JOIN order_lines l ON (l.tenant_id, l.order_id) = (o.tenant_id, o.id)
WHERE o.tenant_id = $(int8:2) GROUP BY o.tenant_id, o.id ORDER BY o.id LIMIT 10;
-- tenant, next number
SELECT coalesce(max(id), 0) + 1 FROM orders WHERE tenant_id = $(int8:2);
-- tenant, join with USING
SELECT l.line FROM orders o JOIN order_lines l USING (tenant_id) WHERE l.order_id = o.id AND tenant_id = $(int8:2) AND o.number = $(:N42);
-- partitions, the newest
SELECT id FROM events ORDER BY at DESC LIMIT 10;
-- partitions, the greatest
SELECT max(at) FROM events;
-- partitions, a range
SELECT count(*) FROM events WHERE at >= $(timestamptz:2024-12-31 00:00Z) - interval '5 minutes';
-- partitions, the last hour
SELECT count(*) FROM events WHERE at >= now() - interval '1 hour';
-- partitions, of a user
SELECT id FROM events WHERE user_id = $(int4:42) ORDER BY at DESC LIMIT 3;
-- partitions, joined
SELECT e.id FROM users u JOIN events e ON e.user_id = u.id WHERE u.email = $(:user42@example.com);
-- partitions, a joined page
SELECT e.id, u.name FROM events e JOIN users u ON u.id = e.user_id ORDER BY e.at DESC LIMIT 10;
-- partitions, the latest of each user
SELECT u.id, e.id FROM users u LEFT JOIN LATERAL (SELECT id FROM events WHERE user_id = u.id ORDER BY at DESC LIMIT 1) e ON true ORDER BY u.id LIMIT 5;
-- partitions, delete with a join
DELETE FROM events e USING users u WHERE e.user_id = u.id AND u.email = $(:user42@example.com);
-- partitions, update
UPDATE events SET kind = 'seen' WHERE user_id = $(int8:42);
-- inheritance, a page
SELECT id FROM files ORDER BY id DESC LIMIT 10;
-- inheritance, joined
SELECT f.owner_id FROM posts p JOIN files f ON f.id = p.id WHERE p.author_id = $(int8:21);
-- inheritance, update
UPDATE files SET owner_id = 1 WHERE id = $(int8:42);
-- never analyzed, a key
SELECT id FROM sessions WHERE user_id = $(int8:42);
-- never analyzed, a joined page
SELECT s.id, u.name FROM sessions s JOIN users u ON u.id = s.user_id ORDER BY s.id DESC LIMIT 10;
-- never analyzed, looked up
SELECT s.id FROM users u JOIN sessions s ON s.user_id = u.id WHERE u.email = $(:user42@example.com);
-- never analyzed, a range
DELETE FROM sessions WHERE id < $(int8:10);
-- cursor over partitions
DECLARE rows CURSOR FOR SELECT id FROM events ORDER BY at DESC;
-- cursor over a view
DECLARE rows CURSOR FOR SELECT * FROM live_posts ORDER BY id;
-- keyset within a tenant
SELECT id FROM jobs WHERE state = 'available' AND queue = 'default' AND (priority, scheduled_at, id) > ($(int2:3), $(timestamptz:2020-01-01 00:00Z), $(int8:0))
ORDER BY priority, scheduled_at, id LIMIT 10;
-- keyset from the far end
SELECT id FROM users WHERE id < $(int8:900) ORDER BY id DESC LIMIT 10;
-- keyset through a join
SELECT p.id, u.name FROM posts p JOIN users u ON u.id = p.author_id WHERE p.id < $(int8:900) ORDER BY p.id DESC LIMIT 10;
-- keyset over partitions
SELECT id FROM events WHERE (at, id) < ($(timestamptz:2024-12-30 23:00Z), $(int8:360)) ORDER BY at DESC, id DESC LIMIT 10;
-- int key in a list of longs
SELECT id FROM profiles WHERE user_id IN ($(int8:1), $(int8:2), $(int8:5000000000));
-- exists over a list
SELECT id FROM users u WHERE EXISTS (SELECT 1 FROM unnest($(int8[]:{1,2,3})) k WHERE k = u.id);
-- two subqueries, of which the second is selective
SELECT id FROM posts WHERE id IN (SELECT post_id FROM post_tags) AND author_id IN (SELECT id FROM users WHERE email = $(:user21@example.com));
-- subquery above an outer join
SELECT p.id, c.id FROM posts p LEFT JOIN comments c ON c.post_id = p.id WHERE p.author_id IN (SELECT id FROM users WHERE manager_id = $(int8:20));
-- subquery above an inner join
SELECT p.id, c.id FROM posts p JOIN comments c ON c.post_id = p.id WHERE p.author_id IN (SELECT id FROM users WHERE manager_id = $(int8:20));
-- exists with a second condition [grows]
SELECT id FROM posts p WHERE EXISTS (SELECT 1 FROM comments c WHERE c.post_id = p.id AND c.author_id = $(int8:42) AND c.author_id <> p.author_id);
-- in a union
SELECT id FROM users WHERE id IN (SELECT author_id FROM posts WHERE id = $(int8:42) UNION SELECT author_id FROM comments WHERE post_id = $(int8:42));
-- in a grouped subquery
SELECT id FROM posts WHERE id IN (SELECT post_id FROM comments WHERE author_id = $(int8:42) GROUP BY post_id HAVING count(*) > 0);
-- in the greatest of each group
SELECT body FROM comments WHERE id IN (SELECT max(id) FROM comments WHERE post_id IN ($(int8:3), $(int8:6)) GROUP BY post_id);
-- in an expression
SELECT id FROM users WHERE id IN (SELECT author_id + 1 FROM posts WHERE pinned);
-- row in a subquery
SELECT total FROM orders WHERE (tenant_id, id) IN (SELECT tenant_id, order_id FROM order_lines WHERE tenant_id = 2 AND order_id < $(int4:5));
-- join on a cast
SELECT u.id FROM sessions s JOIN users u ON u.id = substr(s.data, 6)::bigint WHERE s.id = $(int8:42);
-- join on an array
SELECT u.id FROM posts p JOIN users u ON u.id = ANY (ARRAY[p.author_id, p.id]) WHERE p.id = $(int8:42);
-- join on a list
SELECT u.id FROM posts p JOIN users u ON u.id IN (p.author_id, p.id) WHERE p.id = $(int8:42);
-- right join
SELECT p.id, u.id FROM posts p RIGHT JOIN users u ON u.id = p.author_id ORDER BY u.id, p.id LIMIT 10;
-- derived table with its own order
SELECT * FROM (SELECT id, title FROM posts ORDER BY created_at DESC) p LIMIT 10;
-- page, then joins
SELECT p.id, c.id FROM (SELECT id FROM posts ORDER BY id DESC LIMIT 5) p LEFT JOIN comments c ON c.post_id = p.id LEFT JOIN users u ON u.id = c.author_id;
-- having, a page
SELECT post_id FROM comments GROUP BY post_id HAVING count(*) > 1 ORDER BY post_id LIMIT 5;
-- distinct on, a page
SELECT DISTINCT ON (post_id) post_id, id FROM comments ORDER BY post_id DESC, id DESC LIMIT 5;
-- greatest of a join's one row
SELECT u.id, (SELECT max(at) FROM events e WHERE e.user_id = u.id) FROM users u ORDER BY u.id LIMIT 5;
-- exists without a correlation
SELECT EXISTS (SELECT 1 FROM posts p JOIN comments c ON c.post_id = p.id WHERE c.score = $(int4:3));
-- is null on an index
SELECT id FROM users WHERE manager_id IS NULL ORDER BY id LIMIT 5;
-- false condition
SELECT id FROM posts WHERE 1 = 0;
-- empty array
SELECT id FROM posts WHERE author_id = ANY ($(int8[]:{}));
-- limit zero
SELECT p.id FROM posts p JOIN comments c ON c.post_id = p.id ORDER BY c.body LIMIT 0;
-- update through a view
UPDATE active_users SET name = 'new' WHERE id = $(int8:42);
-- delete orphans of one author
DELETE FROM posts p WHERE author_id = $(int8:21) AND NOT EXISTS (SELECT 1 FROM comments c WHERE c.post_id = p.id);
-- outer joins of five tables
SELECT u.id, p.id, c.id, a.name, f.bio FROM users u LEFT JOIN posts p ON p.author_id = u.id LEFT JOIN comments c ON c.post_id = p.id
LEFT JOIN users a ON a.id = c.author_id LEFT JOIN profiles f ON f.user_id = a.id ORDER BY u.id, p.id, c.id LIMIT 10;
-- filter on the last of mixed joins
SELECT c.id, f.bio, t.tag_id FROM comments c JOIN users a ON a.id = c.author_id LEFT JOIN profiles f ON f.user_id = a.id
JOIN posts p ON p.id = c.post_id LEFT JOIN post_tags t ON t.post_id = p.id JOIN users w ON w.id = p.author_id WHERE w.email = $(:user21@example.com);
-- prefix of an expression
SELECT id FROM users WHERE upper(email) LIKE $(:USER42@%);
-- regular expression
SELECT id FROM users WHERE email ~ $(:^user42@);
-- starts_with
SELECT id FROM users WHERE starts_with(email, $(:user42@));
-- LIKE without a wildcard
SELECT id FROM users WHERE email LIKE $(:user42@example.com);
-- LIKE with an escape
SELECT id FROM users WHERE email LIKE $(:user42\@%);
-- negated bound
SELECT id FROM users WHERE NOT (id > $(int8:10));
-- not false
SELECT id FROM posts WHERE pinned <> false;
-- two upper bounds
SELECT id FROM users WHERE id <= $(int8:100000) AND id < $(int4:10);
-- two lower bounds
SELECT id FROM users WHERE id >= $(int8:5) AND id > (SELECT max(id) - 5 FROM users) ORDER BY id LIMIT 5;
-- a NULL among two bounds
SELECT id FROM users WHERE id < 10 AND id < (SELECT max(id) FROM users WHERE id < 0);
-- exists with DISTINCT
SELECT id FROM users u WHERE EXISTS (SELECT DISTINCT 1 FROM posts p WHERE p.author_id = u.id AND pinned ORDER BY 1);
-- exists in a join's condition
SELECT u.id FROM users u JOIN posts p ON p.author_id = u.id AND EXISTS (SELECT 1 FROM comments c WHERE c.post_id = p.id AND c.author_id = $(int8:42));
-- in a series
SELECT id FROM users WHERE id = ANY (SELECT generate_series(1, 5));
-- in a list of values
UPDATE orders SET total = 0 WHERE (tenant_id, id) IN (VALUES (1, 5), (2, 6));
-- numbered page
SELECT * FROM (SELECT id, row_number() OVER (ORDER BY created_at DESC) n FROM posts) x WHERE n BETWEEN 11 AND 20;
-- top ranks
SELECT * FROM (SELECT id, rank() OVER (ORDER BY created_at DESC) r FROM posts) x WHERE r <= $(int8:10);
-- top ranks with ties
SELECT * FROM (SELECT id, rank() OVER (ORDER BY author_id) r FROM posts) x WHERE r < 4;
-- top dense ranks
SELECT * FROM (SELECT id, dense_rank() OVER (ORDER BY author_id) r FROM posts) x WHERE r <= $(int4:3);
-- running count
SELECT * FROM (SELECT id, count(*) OVER (ORDER BY id) n FROM users) x WHERE n <= 5;
-- bool_or
SELECT bool_or(pinned) FROM posts;
-- bool_and
SELECT bool_and(pinned), every(pinned) FROM posts;
-- below any element
SELECT id FROM users WHERE id < ANY ($(int8[]:{3,NULL,7}));
-- below any of no elements
SELECT id FROM users WHERE id < ANY ($(int8[]:{}));
-- above any element, in partitions
SELECT id FROM events WHERE at > ANY (ARRAY[timestamptz '2024-12-30 23:58Z', '2024-12-30 23:59Z']);
-- negated OR
SELECT id FROM users WHERE NOT (id > $(int8:10) OR NOT active);
-- negated OR as a range
SELECT id FROM posts WHERE NOT (author_id < $(int8:40) OR author_id > $(int8:42));
-- negated AND
SELECT id FROM users WHERE NOT (id <> $(int8:42) AND email <> $(:user7@example.com));
-- comparison equal to true
SELECT name FROM users WHERE (id = $(int8:42)) = true;
-- comparison equal to false
SELECT id FROM users WHERE (id > $(int8:10)) = false;
-- computed flag equal to true
SELECT id FROM (SELECT id, author_id = $(int8:21) AS mine FROM posts) p WHERE mine = true;
-- USING column of a full join
SELECT id, u.name, p.title FROM users u FULL JOIN posts p USING (id) WHERE id = $(int8:42);
-- USING column of two types and three tables
SELECT id, u.name, p.title, c.body FROM users u FULL JOIN posts p USING (id) FULL JOIN comments c USING (id) WHERE id = $(int8:42);
-- condition outside a locking subquery
SELECT * FROM (SELECT id, name FROM users FOR UPDATE) u WHERE id = $(int8:42);
-- correlated subquery for all rows [grows]
SELECT id, (SELECT name FROM users u WHERE u.id = p.author_id) FROM posts p;
-- window over many small partitions [grows]
SELECT id, count(*) OVER (PARTITION BY id / 2) FROM posts;
-- newest posts of a wide period, after other values
SELECT id, title FROM posts
WHERE created_at >= $(:2019-01-01|2020-01-01 03:00|2020-01-01 05:00) AND created_at < $(:2030-01-01|2020-01-01 03:05|2020-01-01 05:05)
ORDER BY id DESC LIMIT 10;
-- newest posts of many authors, after other values
SELECT id, title FROM posts WHERE author_id BETWEEN $(int8:1|40|50) AND $(int8:100000|41|51) ORDER BY created_at DESC LIMIT 10;
-- newest posts in a common state, after other values
SELECT id, title FROM posts WHERE status = ANY ($(:{published,review}|{review})) ORDER BY id DESC LIMIT 10;
