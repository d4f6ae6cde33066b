-- one row
WITH pgrst_source AS (SELECT users.id, users.name FROM users WHERE users.id = $(:42))
SELECT null::bigint AS total_result_set, pg_catalog.count(_postgrest_t) AS page_total, coalesce(json_agg(_postgrest_t), '[]') AS body
FROM (SELECT * FROM pgrst_source) _postgrest_t;
-- a page
WITH pgrst_source AS (SELECT posts.id, posts.title FROM posts ORDER BY posts.created_at DESC LIMIT $(:10) OFFSET $(:0))
SELECT pg_catalog.count(_postgrest_t), coalesce(jsonb_agg(_postgrest_t), '[]') FROM (SELECT * FROM pgrst_source) _postgrest_t;
-- in a list
WITH pgrst_source AS (SELECT posts.id FROM posts WHERE posts.author_id = ANY ($(:{1,2,3})))
SELECT pg_catalog.count(_postgrest_t) FROM (SELECT * FROM pgrst_source) _postgrest_t;
-- embed one
SELECT posts.id, row_to_json(posts_users_1.*)::jsonb AS users FROM posts
LEFT JOIN LATERAL (SELECT users_1.name FROM users AS users_1 WHERE users_1.id = posts.author_id LIMIT $(:100) OFFSET $(:0)) AS posts_users_1 ON TRUE
ORDER BY posts.id DESC LIMIT $(:10) OFFSET $(:0);
-- embed one without a limit
SELECT posts.id, row_to_json(posts_users_1.*)::jsonb AS users FROM posts
LEFT JOIN LATERAL (SELECT users_1.name FROM users AS users_1 WHERE users_1.id = posts.author_id) AS posts_users_1 ON TRUE
ORDER BY posts.id DESC LIMIT $(:10);
-- embed many
SELECT posts.id, COALESCE(posts_comments_1.posts_comments_1, '[]') AS comments FROM posts
LEFT JOIN LATERAL (SELECT json_agg(posts_comments_1)::jsonb AS posts_comments_1 FROM (SELECT comments_1.body FROM comments AS comments_1
WHERE comments_1.post_id = posts.id ORDER BY comments_1.id) AS posts_comments_1) AS posts_comments_1 ON TRUE ORDER BY posts.created_at DESC LIMIT $(:10);
-- embed many-to-many
SELECT posts.id, COALESCE(t.tags, '[]') FROM posts LEFT JOIN LATERAL (SELECT json_agg(t)::jsonb AS tags FROM (SELECT tags.name FROM tags, post_tags
WHERE tags.id = post_tags.tag_id AND posts.id = post_tags.post_id ORDER BY tags.name) AS t) AS t ON TRUE ORDER BY posts.id LIMIT $(:10);
-- embed twice
SELECT users.id, COALESCE(p.list, '[]') FROM users LEFT JOIN LATERAL (SELECT json_agg(p)::jsonb AS list FROM (SELECT posts.id, c.list FROM posts
LEFT JOIN LATERAL (SELECT json_agg(c)::jsonb AS list FROM (SELECT comments.id FROM comments WHERE comments.post_id = posts.id ORDER BY 1) c) c ON TRUE
WHERE posts.author_id = users.id ORDER BY 1) p) p ON TRUE WHERE users.id = $(:21);
-- inner embed filters the parent
SELECT posts.id, row_to_json(u.*)::jsonb FROM posts INNER JOIN LATERAL (SELECT users.name FROM users
WHERE users.email = $(:user21@example.com) AND users.id = posts.author_id) AS u ON TRUE;
-- inner embed of many
SELECT posts.id, c.list FROM posts INNER JOIN LATERAL (SELECT json_agg(c)::jsonb AS list FROM (SELECT comments.id FROM comments
WHERE comments.score > $(:3) AND comments.post_id = posts.id ORDER BY 1) c) c ON c IS NOT NULL ORDER BY posts.id LIMIT $(:5);
-- embed of older versions
SELECT posts.id, COALESCE((SELECT json_agg(c.*)::jsonb FROM (SELECT comments.id FROM comments WHERE comments.post_id = posts.id ORDER BY 1) c), '[]')
FROM posts ORDER BY posts.created_at DESC LIMIT 10;
-- exact count of a filter
WITH pgrst_source AS (SELECT id FROM posts WHERE author_id = $(:21) LIMIT $(:10)), pgrst_source_count AS (SELECT 1 FROM posts WHERE author_id = $(:21))
SELECT (SELECT pg_catalog.count(*) FROM pgrst_source_count), pg_catalog.count(_postgrest_t) FROM (SELECT * FROM pgrst_source) _postgrest_t;
-- patch
WITH pgrst_source AS (UPDATE posts SET title = pgrst_body.title FROM (SELECT $(json:{"title":"new"}) AS json_data) pgrst_payload,
LATERAL (SELECT title FROM json_to_record(pgrst_payload.json_data) AS _(title text)) pgrst_body WHERE posts.id = $(:42) RETURNING posts.id)
SELECT pg_catalog.count(_postgrest_t) FROM (SELECT * FROM pgrst_source) _postgrest_t;
-- delete with a limit
WITH pgrst_affected_rows AS (SELECT id FROM comments WHERE score = $(:3) ORDER BY id LIMIT $(:5))
DELETE FROM comments USING pgrst_affected_rows WHERE comments.id = pgrst_affected_rows.id RETURNING comments.id;
-- policy on the tenant, one row [member]
SELECT * FROM orders WHERE id = $(:42);
-- policy on the tenant, a page [member]
SELECT * FROM orders ORDER BY id DESC LIMIT $(:10);
-- policy on the tenant, a domain key [member]
SELECT * FROM orders WHERE number = $(:N42);
-- policy on the tenant, the greatest key [member]
SELECT max(id) FROM orders;
-- policy on the tenant, an update [member]
UPDATE orders SET total = total + 1 WHERE customer_id = $(:7) RETURNING id;
-- policy with a subquery as its value [member]
SELECT * FROM comments;
-- policy with EXISTS [member]
SELECT * FROM order_lines WHERE tenant_id = $(:2) AND order_id = $(:42);
-- policies on both sides of a join [member]
SELECT o.id, l.line FROM orders o JOIN order_lines l ON l.tenant_id = o.tenant_id AND l.order_id = o.id WHERE o.customer_id = $(:7);
-- policy with OR, a page [member]
SELECT posts.id, users.name FROM posts JOIN users ON users.id = posts.author_id ORDER BY posts.created_at DESC LIMIT $(:10);
-- policy and a list [member]
SELECT id FROM posts WHERE id = ANY ($(:{1,2,3}));
