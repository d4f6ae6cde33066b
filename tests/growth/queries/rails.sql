-- find
SELECT users.* FROM users WHERE users.id = $(:42) LIMIT $(:1);
-- last
SELECT posts.* FROM posts ORDER BY posts.id DESC LIMIT $(:1);
-- first of an association
SELECT posts.* FROM posts WHERE posts.author_id = $(:400) ORDER BY posts.id ASC LIMIT $(:1);
-- last of an association
SELECT posts.* FROM posts WHERE posts.author_id = $(:4) ORDER BY posts.created_at DESC LIMIT $(:1);
-- find_each
SELECT users.* FROM users WHERE users.id > $(:100) ORDER BY users.id ASC LIMIT $(:50);
-- uniqueness validation
SELECT 1 AS one FROM users WHERE users.email = $(:user42@example.com) AND users.id != $(:7) LIMIT $(:1);
-- page with a default scope
SELECT posts.* FROM posts WHERE posts.deleted_at IS NULL ORDER BY posts.created_at DESC LIMIT $(:10) OFFSET $(:20);
-- joins, a page
SELECT posts.* FROM posts INNER JOIN users ON users.id = posts.author_id WHERE users.active = $(:t) ORDER BY posts.id DESC LIMIT $(:10);
-- ordered by the other table's key
SELECT users.name, f.bio FROM users INNER JOIN profiles f ON f.user_id = users.id ORDER BY f.user_id DESC LIMIT $(:10);
-- ordered by a joined column without an index
SELECT files.id, users.name FROM ONLY files INNER JOIN users ON users.id = files.id ORDER BY users.id LIMIT $(:10);
-- has_many through
SELECT comments.* FROM comments INNER JOIN posts ON comments.post_id = posts.id WHERE posts.author_id = $(:21) ORDER BY comments.id DESC LIMIT $(:10);
-- tagged posts
SELECT posts.* FROM posts INNER JOIN post_tags ON post_tags.post_id = posts.id INNER JOIN tags ON tags.id = post_tags.tag_id
WHERE tags.name = $(:tag 3) ORDER BY posts.id DESC LIMIT $(:10);
-- eager_load, the keys of a page
SELECT DISTINCT posts.created_at AS alias_0, posts.id FROM posts LEFT OUTER JOIN comments ON comments.post_id = posts.id
ORDER BY posts.created_at DESC LIMIT $(:10);
-- eager_load, the rows
SELECT posts.id AS t0_r0, comments.id AS t1_r0, users.name AS t2_r0 FROM posts LEFT OUTER JOIN comments ON comments.post_id = posts.id
LEFT OUTER JOIN users ON users.id = comments.author_id WHERE posts.id IN ($(:3), $(:4), $(:5));
-- where.missing
SELECT posts.id FROM posts LEFT OUTER JOIN comments ON comments.post_id = posts.id WHERE comments.id IS NULL ORDER BY posts.id LIMIT $(:10);
-- grouped count
SELECT COUNT(*) AS count_all, comments.post_id FROM comments WHERE comments.post_id IN ($(:3), $(:6), $(:9)) GROUP BY comments.post_id;
-- count with a limit
SELECT COUNT(*) FROM (SELECT 1 AS one FROM posts WHERE posts.status = $(:published) LIMIT $(:25)) subquery_for_count;
-- maximum of an association
SELECT MAX(comments.id) FROM comments WHERE comments.post_id = $(:42);
-- cache key of a page
SELECT COUNT(*) AS size, MAX(collection_cache_key_timestamp) AS timestamp FROM
(SELECT posts.created_at AS collection_cache_key_timestamp FROM posts ORDER BY posts.id DESC LIMIT $(:10)) subquery_for_cache_key;
-- rare enum value
SELECT posts.id FROM posts WHERE posts.status = $(:review);
-- rare boolean value
SELECT posts.id FROM posts WHERE posts.pinned = $(:t);
-- boolean test
SELECT posts.id FROM posts WHERE posts.pinned IS TRUE;
-- feed
SELECT posts.id FROM posts WHERE posts.author_id IN (SELECT users.id FROM users WHERE users.manager_id = $(:42))
ORDER BY posts.created_at DESC LIMIT $(:10);
-- composite keys
SELECT orders.* FROM orders WHERE (orders.tenant_id = $(:1) AND orders.id = $(:5) OR orders.tenant_id = $(:2) AND orders.id = $(:6));
-- update_all with a limit
UPDATE posts SET views = $(:0) WHERE posts.id IN (SELECT posts.id FROM posts WHERE posts.deleted_at IS NULL ORDER BY posts.id LIMIT $(:10));
-- delete_all with a join
DELETE FROM comments WHERE (comments.id) IN
(SELECT comments.id FROM comments INNER JOIN posts ON posts.id = comments.post_id WHERE posts.author_id = $(:21));
-- destroy, which cascades
DELETE FROM posts WHERE posts.id = $(:42);
-- upsert_all
INSERT INTO post_tags (post_id, tag_id) VALUES (2, 2), (2, 9) ON CONFLICT (post_id, tag_id) DO NOTHING RETURNING post_id;
-- descendants
WITH RECURSIVE tree AS (SELECT id FROM users WHERE id = $(:41) UNION ALL SELECT users.id FROM users JOIN tree ON users.manager_id = tree.id)
SELECT * FROM tree;
-- ancestors
WITH RECURSIVE chain AS (SELECT id, manager_id FROM users WHERE id = $(:47)
UNION SELECT u.id, u.manager_id FROM chain JOIN users u ON u.id = chain.manager_id) SELECT id FROM chain;
-- search in text [grows]
SELECT posts.id FROM posts WHERE (title ILIKE $(:%tle 42));
