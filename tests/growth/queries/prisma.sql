-- findUnique
SELECT id, email FROM users WHERE (users.id = $(int8:42) AND 1=1) LIMIT $(int8:1) OFFSET $(int8:0);
-- findUnique by uuid
SELECT * FROM profiles WHERE (profiles.id = $(uuid:a1d0c6e8-3f02-7327-d846-1063f4ac58a6) AND 1=1) LIMIT $(int8:1) OFFSET $(int8:0);
-- findMany
SELECT id, title FROM posts WHERE 1=1 ORDER BY posts.id ASC LIMIT $(int8:10) OFFSET $(int8:0);
-- include
SELECT id, body FROM comments WHERE comments.post_id IN ($(int8:3),$(int8:6),$(int8:9)) OFFSET $(int8:0);
-- cursor
SELECT id FROM posts WHERE posts.id >= (SELECT posts.id FROM posts WHERE (posts.id) = ($(int8:100)))
ORDER BY posts.id ASC LIMIT $(int8:10) OFFSET $(int8:1);
-- cursor over two keys
SELECT id FROM posts WHERE ((posts.created_at = (SELECT posts.created_at FROM posts WHERE (posts.id) = ($(int8:100)))
AND posts.id <= (SELECT posts.id FROM posts WHERE (posts.id) = ($(int8:100))))
OR (posts.created_at > (SELECT posts.created_at FROM posts WHERE (posts.id) = ($(int8:100)))))
ORDER BY posts.created_at ASC, posts.id DESC LIMIT $(int8:10) OFFSET $(int8:1);
-- cursor of older versions
SELECT posts.id FROM posts, (SELECT posts.created_at AS c0 FROM posts WHERE (posts.id) = ($(int8:100))) AS order_cmp
WHERE posts.created_at >= order_cmp.c0 ORDER BY posts.created_at ASC LIMIT $(int8:10) OFFSET $(int8:1);
-- enum filter
SELECT id FROM posts WHERE posts.status = CAST($(text:review)::text AS post_status) OFFSET $(int8:0);
-- relation filter
SELECT posts.id FROM posts LEFT JOIN users AS j0 ON (j0.id) = (posts.author_id)
WHERE (j0.email = $(text:user21@example.com) AND (j0.id IS NOT NULL)) OFFSET $(int8:0);
-- some
SELECT users.id FROM users WHERE EXISTS(SELECT t0.author_id FROM posts AS t0 WHERE (t0.pinned = $(bool:true)
AND (users.id) = (t0.author_id) AND t0.author_id IS NOT NULL)) OFFSET $(int8:0);
-- some of older versions
SELECT users.id FROM users WHERE (users.id) IN (SELECT t1.author_id FROM posts AS t1 WHERE (t1.views > $(int4:10) AND t1.author_id IS NOT NULL))
ORDER BY users.id ASC LIMIT $(int8:10) OFFSET $(int8:0);
-- none
SELECT users.id FROM users WHERE NOT EXISTS(SELECT t0.author_id FROM posts AS t0 WHERE (t0.views > $(int4:10)
AND (users.id) = (t0.author_id) AND t0.author_id IS NOT NULL)) ORDER BY users.id ASC LIMIT $(int8:5) OFFSET $(int8:0);
-- none of older versions [grows]
SELECT users.id FROM users WHERE (users.id) NOT IN (SELECT t1.author_id FROM posts AS t1 WHERE (t1.views > $(int4:10) AND t1.author_id IS NOT NULL))
ORDER BY users.id ASC LIMIT $(int8:5) OFFSET $(int8:0);
-- nested some
SELECT users.id FROM users WHERE EXISTS(SELECT t0.author_id FROM posts AS t0 WHERE (EXISTS(SELECT t1.post_id FROM comments AS t1
WHERE (t1.author_id = $(int8:42) AND (t0.id) = (t1.post_id))) AND (users.id) = (t0.author_id))) OFFSET $(int8:0);
-- _count of one row
SELECT posts.id, COALESCE(aggr._aggr_count, 0) FROM posts LEFT JOIN (SELECT comments.post_id, COUNT(*) AS _aggr_count FROM comments
WHERE 1=1 GROUP BY comments.post_id) AS aggr ON (posts.id = aggr.post_id) WHERE (posts.id = $(int8:42) AND 1=1) LIMIT $(int8:1) OFFSET $(int8:0);
-- _count of a page
SELECT posts.id, COALESCE(aggr._aggr_count, 0) FROM posts LEFT JOIN (SELECT comments.post_id, COUNT(*) AS _aggr_count FROM comments
WHERE 1=1 GROUP BY comments.post_id) AS aggr ON (posts.id = aggr.post_id) WHERE 1=1 ORDER BY posts.id ASC LIMIT $(int8:10) OFFSET $(int8:0);
-- count
SELECT COUNT(*) FROM (SELECT posts.id FROM posts WHERE posts.author_id = $(int8:42) OFFSET $(int8:0)) AS sub;
-- aggregate with take
SELECT MAX(views) FROM (SELECT posts.views FROM posts WHERE 1=1 ORDER BY posts.id DESC LIMIT $(int8:20) OFFSET $(int8:0)) AS sub;
-- groupBy with take
SELECT COUNT(*), comments.post_id FROM comments WHERE 1=1 GROUP BY comments.post_id ORDER BY comments.post_id ASC LIMIT $(int8:10) OFFSET $(int8:0);
-- relation join to many
SELECT t1.id, u_posts.__prisma_data__ FROM users AS t1 LEFT JOIN LATERAL (SELECT COALESCE(JSONB_AGG(__prisma_data__), '[]') AS __prisma_data__
FROM (SELECT t4.__prisma_data__ FROM (SELECT JSONB_BUILD_OBJECT('id', t3.id, 'title', t3.title) AS __prisma_data__, t3.id
FROM (SELECT t2.* FROM posts AS t2 WHERE t1.id = t2.author_id) AS t3) AS t4 ORDER BY t4.id ASC LIMIT $(int8:5)) AS t5) AS u_posts ON true
ORDER BY t1.id ASC LIMIT $(int8:10);
-- relation join to one
SELECT t1.id, p_author.__prisma_data__ FROM posts AS t1 LEFT JOIN LATERAL (SELECT JSONB_BUILD_OBJECT('name', t2.name) AS __prisma_data__
FROM users AS t2 WHERE t1.author_id = t2.id LIMIT $(int8:1)) AS p_author ON true ORDER BY t1.created_at DESC LIMIT $(int8:10);
-- order by a relation [grows]
SELECT posts.id FROM posts LEFT JOIN users AS orderby_1 ON (orderby_1.id) = (posts.author_id) WHERE 1=1
ORDER BY orderby_1.name ASC, posts.id LIMIT $(int8:10) OFFSET $(int8:0);
-- update
UPDATE users SET name = $(text:new) WHERE (users.email = $(text:user42@example.com) AND 1=1) RETURNING users.id;
-- deleteMany
DELETE FROM comments WHERE (comments.id IN ($(int8:1),$(int8:2)) AND 1=1);
-- upsert
INSERT INTO profiles (id, user_id, bio) VALUES ($(uuid:00000000-0000-0000-0000-000000000001),$(int4:42),$(text:b))
ON CONFLICT (user_id) DO UPDATE SET bio = $(text:c) WHERE (profiles.user_id = $(int4:42) AND 1=1) RETURNING profiles.id;
