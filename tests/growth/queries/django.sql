-- get by key
SELECT * FROM users WHERE users.id = $(int2:42) LIMIT 21;
-- get by unique text
SELECT * FROM users WHERE users.email = $(:user42@example.com) LIMIT 21;
-- iexact
SELECT * FROM users WHERE UPPER(users.email::text) = UPPER($(:User42@example.com)) LIMIT 21;
-- startswith
SELECT id FROM users WHERE users.email::text LIKE $(:user42@%);
-- select_related page
SELECT posts.*, users.name, categories.name FROM posts INNER JOIN users ON (posts.author_id = users.id)
INNER JOIN categories ON (posts.category_id = categories.id) ORDER BY posts.created_at DESC LIMIT 10;
-- admin list with a second key
SELECT posts.*, users.email FROM posts INNER JOIN users ON (posts.author_id = users.id)
ORDER BY posts.created_at DESC, posts.id DESC LIMIT 10 OFFSET 10;
-- reverse one-to-one
SELECT users.*, profiles.bio FROM users LEFT OUTER JOIN profiles ON (users.id = profiles.user_id) ORDER BY users.id ASC LIMIT 10;
-- select_related after a nullable key
SELECT u.id, m.name, f.bio FROM users u LEFT OUTER JOIN users m ON (u.manager_id = m.id)
LEFT OUTER JOIN profiles f ON (m.id = f.user_id) INNER JOIN posts p ON (p.author_id = u.id) WHERE p.id = $(int2:84);
-- inner join after an outer one, filtered at its end
SELECT c.id, f.bio FROM comments c INNER JOIN users u ON (c.author_id = u.id) LEFT OUTER JOIN profiles f ON (u.id = f.user_id)
INNER JOIN posts p ON (c.post_id = p.id) WHERE p.author_id = $(int2:21);
-- page ordered by a table after an outer join
SELECT p.id, f.bio FROM users u LEFT OUTER JOIN profiles f ON (u.id = f.user_id) INNER JOIN posts p ON (p.author_id = u.id)
ORDER BY p.created_at DESC LIMIT 10;
-- prefetch_related
SELECT * FROM comments WHERE comments.post_id IN ($(int2:3), $(int2:6), $(int2:9), $(int2:12));
-- prefetch many-to-many
SELECT (post_tags.post_id) AS _prefetch_related_val_post_id, tags.* FROM tags
INNER JOIN post_tags ON (tags.id = post_tags.tag_id) WHERE post_tags.post_id IN ($(int2:2), $(int2:4), $(int2:6));
-- sliced prefetch
SELECT * FROM (SELECT * FROM (SELECT comments.id AS col1, comments.post_id AS col2,
ROW_NUMBER() OVER (PARTITION BY comments.post_id ORDER BY comments.id DESC) AS qual0 FROM comments
WHERE comments.post_id IN ($(int2:3), $(int2:6)) ORDER BY comments.id DESC) qualify WHERE (qual0 > 0 AND qual0 <= 2)) qualify_mask ORDER BY col1 DESC;
-- exists
SELECT 1 AS a FROM posts WHERE posts.status = $(:published) LIMIT 1;
-- filter across two relations
SELECT comments.* FROM comments INNER JOIN posts ON (comments.post_id = posts.id) INNER JOIN users ON (posts.author_id = users.id)
WHERE users.email = $(:user21@example.com);
-- annotate Count, one object
SELECT users.id, users.name, COUNT(posts.id) FROM users LEFT OUTER JOIN posts ON (users.id = posts.author_id)
WHERE users.id = $(int2:42) GROUP BY users.id;
-- annotate Count, a page
SELECT users.id, users.email, users.name, COUNT(posts.id) FROM users LEFT OUTER JOIN posts ON (users.id = posts.author_id)
GROUP BY users.id ORDER BY users.id DESC LIMIT 10;
-- annotate Count with select_related
SELECT posts.id, posts.title, users.name, COUNT(comments.id) FROM posts LEFT OUTER JOIN comments ON (posts.id = comments.post_id)
INNER JOIN users ON (posts.author_id = users.id) GROUP BY posts.id, users.id ORDER BY posts.id DESC LIMIT 10;
-- annotate Subquery, a page
SELECT posts.id, (SELECT U0.body FROM comments U0 WHERE U0.post_id = (posts.id) ORDER BY U0.id DESC LIMIT 1) AS last
FROM posts ORDER BY posts.created_at DESC LIMIT 10;
-- annotate Exists, a page
SELECT posts.id, EXISTS(SELECT 1 AS a FROM comments U0 WHERE U0.post_id = (posts.id) LIMIT 1) AS discussed
FROM posts ORDER BY posts.id DESC LIMIT 10;
-- filter Exists, a page
SELECT * FROM posts WHERE EXISTS(SELECT 1 AS a FROM comments U0 WHERE U0.post_id = (posts.id) LIMIT 1) ORDER BY posts.id LIMIT 10;
-- filter Exists that few rows pass
SELECT * FROM posts WHERE EXISTS(SELECT 1 AS a FROM comments U0 WHERE (U0.author_id = $(int2:42) AND U0.post_id = (posts.id)) LIMIT 1);
-- exclude across a relation
SELECT * FROM posts WHERE NOT (EXISTS(SELECT 1 AS a FROM comments U1 WHERE (U1.score = $(int2:3) AND U1.post_id = (posts.id)) LIMIT 1))
ORDER BY posts.id DESC LIMIT 10;
-- isnull across a relation
SELECT users.id FROM users LEFT OUTER JOIN profiles ON (users.id = profiles.user_id) WHERE profiles.id IS NULL ORDER BY users.id LIMIT 5;
-- in a queryset
SELECT * FROM comments WHERE comments.post_id IN (SELECT U0.id FROM posts U0 WHERE U0.author_id = $(int2:21));
-- in a sliced queryset
SELECT * FROM comments WHERE comments.post_id IN (SELECT U0.id FROM posts U0 ORDER BY U0.created_at LIMIT 5);
-- exclude a small queryset
SELECT id FROM posts WHERE NOT (posts.id IN (SELECT U0.post_id FROM comments U0 WHERE U0.author_id = $(int2:7))) ORDER BY id LIMIT 10;
-- count of a slice
SELECT COUNT(*) FROM (SELECT posts.id AS col1 FROM posts WHERE posts.deleted_at IS NULL LIMIT 50) subquery;
-- count of all [grows]
SELECT COUNT(*) AS __count FROM posts;
-- aggregate Min and Max
SELECT MIN(posts.created_at) AS first, MAX(posts.created_at) AS last FROM posts;
-- Q or Q
SELECT id FROM posts WHERE (posts.author_id = $(int2:42) OR posts.id = $(int2:7));
-- get_next_by
SELECT * FROM posts WHERE (posts.created_at > $(timestamp:2020-01-01 00:20) OR (posts.created_at = $(timestamp:2020-01-01 00:20) AND posts.id > $(int2:20)))
ORDER BY posts.created_at ASC, posts.id ASC LIMIT 1;
-- distinct across many-to-many
SELECT DISTINCT posts.id, posts.title FROM posts INNER JOIN post_tags ON (posts.id = post_tags.post_id)
WHERE post_tags.tag_id IN ($(int2:1), $(int2:2)) ORDER BY posts.id DESC LIMIT 10;
-- boolean filter
SELECT id FROM posts WHERE posts.pinned;
-- date range
SELECT id FROM posts WHERE posts.created_at BETWEEN $(timestamptz:2020-01-01 01:00Z) AND $(timestamptz:2020-01-01 01:10Z);
-- union, a page
(SELECT id FROM posts WHERE author_id = $(int2:4)) UNION (SELECT post_id FROM comments WHERE author_id = $(int2:9)) ORDER BY 1 LIMIT 10;
-- select_for_update
SELECT posts.id, users.name FROM posts INNER JOIN users ON (posts.author_id = users.id) WHERE posts.id = $(int2:42) LIMIT 21 FOR UPDATE OF posts;
-- update with F
UPDATE posts SET views = (posts.views + $(int2:1)) WHERE posts.id = $(int2:42);
-- update across a relation
UPDATE posts SET views = $(int2:0) WHERE posts.id IN
(SELECT U0.id FROM posts U0 INNER JOIN users U1 ON (U0.author_id = U1.id) WHERE U1.email = $(:user21@example.com));
-- bulk_update
UPDATE posts SET title = (CASE WHEN (posts.id = $(int2:1)) THEN $(:a) WHEN (posts.id = $(int2:2)) THEN $(:b) ELSE NULL END)::text
WHERE posts.id IN ($(int2:1), $(int2:2));
-- iterator
DECLARE rows NO SCROLL CURSOR FOR SELECT posts.id, users.name FROM posts INNER JOIN users ON (posts.author_id = users.id) ORDER BY posts.id;
