-- The tables grow with :rows. A user, post or order has the same number of related rows at every size.
CREATE TYPE post_status AS ENUM ('draft', 'review', 'published');
CREATE TYPE job_state AS ENUM ('available', 'scheduled', 'executing', 'retryable', 'completed');
CREATE DOMAIN reference AS text CHECK (VALUE <> '');

CREATE TABLE categories (id int PRIMARY KEY, name text NOT NULL);
INSERT INTO categories SELECT g, 'category ' || g FROM generate_series(1, 10) g;

CREATE TABLE users (
    id bigint PRIMARY KEY, email varchar(254) NOT NULL UNIQUE, name text NOT NULL, active boolean NOT NULL,
    manager_id bigint, created_at timestamptz NOT NULL);
CREATE INDEX ON users (upper(email));
CREATE INDEX ON users (manager_id);
INSERT INTO users
SELECT g, 'user' || g || '@example.com', 'name ' || g, g % 10 <> 0, CASE WHEN g % 8 <> 1 THEN g - 1 END,
    timestamptz '2020-01-01 00:00Z' + g * interval '1 minute'
FROM generate_series(1, :rows) g;

CREATE TABLE profiles (id uuid PRIMARY KEY, user_id int NOT NULL UNIQUE, bio text);
INSERT INTO profiles SELECT md5(g::text)::uuid, g, 'bio ' || g FROM generate_series(1, :rows) g WHERE g % 5 <> 0;

CREATE TABLE posts (
    id bigint PRIMARY KEY, author_id bigint NOT NULL, category_id int NOT NULL, title text NOT NULL,
    status post_status NOT NULL, pinned boolean NOT NULL, views int NOT NULL, published_on date,
    created_at timestamp NOT NULL, deleted_at timestamp);
CREATE INDEX ON posts (author_id);
CREATE INDEX ON posts (created_at);
CREATE INDEX ON posts (status, published_on);
CREATE INDEX ON posts (pinned);
INSERT INTO posts
SELECT g, (g + 1) / 2, g % 10 + 1, 'title ' || g,
    (CASE WHEN g IN (7, 17, 27) THEN 'review' WHEN g % 4 = 0 THEN 'draft' ELSE 'published' END)::post_status,
    g IN (3, 33, 333), g % 100, CASE WHEN g % 4 <> 0 THEN date '2020-01-01' + g / 3 END,
    timestamp '2020-01-01' + g * interval '1 minute', CASE WHEN g % 20 = 0 THEN timestamp '2024-01-01' END
FROM generate_series(1, :rows) g;

CREATE TABLE comments (
    id int PRIMARY KEY, post_id bigint NOT NULL, author_id bigint NOT NULL, body text NOT NULL, score int NOT NULL);
CREATE INDEX ON comments (post_id, id);
CREATE INDEX ON comments (author_id);
INSERT INTO comments
SELECT g, (g + 2) / 3 * 3 - g % 2, (g + 1) / 2 + 5, 'comment ' || g, g % 7 FROM generate_series(1, :rows - 10) g;
ALTER TABLE comments ADD FOREIGN KEY (post_id) REFERENCES posts ON DELETE CASCADE;

CREATE TABLE tags (id int PRIMARY KEY, name text NOT NULL UNIQUE);
INSERT INTO tags SELECT g, 'tag ' || g FROM generate_series(1, 10) g;
CREATE TABLE post_tags (post_id bigint, tag_id int, PRIMARY KEY (post_id, tag_id));
CREATE INDEX ON post_tags (tag_id, post_id);
INSERT INTO post_tags SELECT (g + 1) / 2 * 2, g % 10 + 1 FROM generate_series(1, :rows) g;

-- Four tenants.
CREATE TABLE orders (
    tenant_id int, id int, number reference NOT NULL, customer_id int NOT NULL, total numeric(10, 2) NOT NULL,
    PRIMARY KEY (tenant_id, id), UNIQUE (tenant_id, number));
CREATE INDEX ON orders (tenant_id, customer_id);
INSERT INTO orders SELECT g % 4, g / 4, 'N' || g, g / 12, g % 90 + 0.5 FROM generate_series(4, :rows + 3) g;
CREATE TABLE order_lines (tenant_id int, order_id int, line smallint, quantity int NOT NULL, PRIMARY KEY (tenant_id, order_id, line));
INSERT INTO order_lines SELECT g % 4, g / 8, g / 4 % 2, g % 5 + 1 FROM generate_series(8, :rows + 7) g;
ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
ALTER TABLE order_lines ENABLE ROW LEVEL SECURITY;
CREATE POLICY tenant ON orders USING (tenant_id = current_setting('app.tenant')::int);
CREATE POLICY tenant ON order_lines USING (EXISTS (
    SELECT 1 FROM orders o WHERE o.tenant_id = order_lines.tenant_id AND o.id = order_lines.order_id));
ALTER TABLE comments ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON comments USING (author_id = (SELECT current_setting('app.user_id')::bigint));
ALTER TABLE posts ENABLE ROW LEVEL SECURITY;
CREATE POLICY visible ON posts USING (status = 'published' OR author_id = current_setting('app.user_id')::bigint);

-- The newest events are the same at every size.
CREATE TABLE events (id bigint NOT NULL, user_id bigint NOT NULL, kind text NOT NULL, at timestamptz NOT NULL, PRIMARY KEY (at, id))
    PARTITION BY RANGE (at);
CREATE TABLE events_old PARTITION OF events FOR VALUES FROM (MINVALUE) TO ('2024-01-01 00:00Z');
CREATE TABLE events_new PARTITION OF events FOR VALUES FROM ('2024-01-01 00:00Z') TO ('2025-01-01 00:00Z');
CREATE TABLE events_next PARTITION OF events FOR VALUES FROM ('2025-01-01 00:00Z') TO (MAXVALUE);
CREATE INDEX ON events (user_id, at);
INSERT INTO events
SELECT g, (g + 3) / 4, 'kind ' || g % 3, timestamptz '2024-12-31 00:00Z' - g % 2 * interval '365 days 1 hour' - g * interval '10 seconds'
FROM generate_series(1, :rows) g;

CREATE TABLE files (id int PRIMARY KEY, owner_id bigint NOT NULL);
CREATE TABLE images (PRIMARY KEY (id)) INHERITS (files);
INSERT INTO files SELECT g, g FROM generate_series(1, :rows, 2) g;
INSERT INTO images SELECT g, g FROM generate_series(2, :rows, 2) g;

-- Half of the jobs wait, five run, and the others are done.
CREATE TABLE jobs (
    id bigint PRIMARY KEY, queue text NOT NULL, state job_state NOT NULL, priority smallint NOT NULL, attempt int NOT NULL,
    concurrency_key text, scheduled_at timestamptz NOT NULL, locked_at timestamptz, finished_at timestamptz);
CREATE INDEX ON jobs (state, queue, priority, scheduled_at, id);
CREATE INDEX ON jobs (priority, scheduled_at) WHERE finished_at IS NULL AND locked_at IS NULL;
CREATE INDEX ON jobs (finished_at) WHERE finished_at IS NOT NULL;
CREATE UNIQUE INDEX ON jobs (concurrency_key) WHERE concurrency_key IS NOT NULL AND finished_at IS NULL;
INSERT INTO jobs
SELECT g, CASE WHEN g % 3 = 0 THEN 'mail' ELSE 'default' END,
    (CASE WHEN g % 2 = 0 THEN 'completed' WHEN g < 10 THEN 'executing' ELSE 'available' END)::job_state,
    g % 5, 0, CASE WHEN g % 10 = 1 THEN 'key ' || g END, at,
    CASE WHEN g % 2 = 1 AND g < 10 THEN at END, CASE WHEN g % 2 = 0 THEN at END
FROM generate_series(1, :rows) g, LATERAL (SELECT timestamptz '2020-01-01 00:00Z' + g * interval '1 minute') t (at);
CREATE TABLE ready_executions (job_id bigint PRIMARY KEY, queue_name varchar NOT NULL, priority int NOT NULL);
CREATE INDEX ON ready_executions (queue_name, priority, job_id);
INSERT INTO ready_executions SELECT id, queue, priority FROM jobs WHERE state = 'available';

ANALYZE categories, users, profiles, posts, comments, tags, post_tags, orders, order_lines, events, events_old, events_new,
    events_next, files, images, jobs, ready_executions;

-- Never analyzed.
CREATE TABLE sessions (id bigint PRIMARY KEY, user_id bigint NOT NULL, data text) WITH (autovacuum_enabled = false);
CREATE INDEX ON sessions (user_id);
INSERT INTO sessions SELECT g, (g + 1) / 2, 'data ' || g FROM generate_series(1, :rows) g;

CREATE VIEW live_posts AS
    SELECT p.id, p.title, p.author_id, p.created_at, u.name AS author, upper(c.name) AS category
    FROM posts p JOIN users u ON u.id = p.author_id LEFT JOIN categories c ON c.id = p.category_id WHERE p.deleted_at IS NULL;
CREATE VIEW comment_counts AS SELECT post_id, count(*) AS comments, max(id) AS last_id FROM comments GROUP BY post_id;
CREATE VIEW latest_comments AS SELECT DISTINCT ON (post_id) post_id, id, body FROM comments ORDER BY post_id, id DESC;
CREATE VIEW ranked_comments AS
    SELECT id, post_id, row_number() OVER (PARTITION BY post_id ORDER BY score DESC, id) AS rank FROM comments;
CREATE VIEW activity AS
    SELECT 'post' AS kind, id, author_id FROM posts UNION ALL SELECT 'comment', id::bigint, author_id FROM comments;
CREATE VIEW active_users WITH (security_barrier) AS SELECT id, email, name FROM users WHERE active;
CREATE VIEW user_summaries AS
    SELECT u.id, u.name, (SELECT count(*) FROM posts p WHERE p.author_id = u.id) AS posts, f.bio
    FROM users u LEFT JOIN profiles f ON f.user_id = u.id;

GRANT SELECT, UPDATE, DELETE ON orders, order_lines, comments, posts, users TO member;
