-- Oban fetch
WITH subset AS (SELECT id FROM jobs WHERE state = 'available' AND queue = $(text:default) ORDER BY priority, scheduled_at, id
LIMIT $(int8:10) FOR UPDATE SKIP LOCKED)
UPDATE jobs AS o0 SET state = $(:executing), attempt = o0.attempt + $(int4:1) FROM subset AS s1 WHERE o0.id = s1.id RETURNING o0.id;
-- Oban stage
UPDATE jobs AS o0 SET state = 'available' FROM (SELECT so0.id FROM jobs AS so0 WHERE so0.state IN ('scheduled', 'retryable')
AND so0.queue IS NOT NULL AND so0.scheduled_at <= $(timestamp:2024-01-01) LIMIT $(int8:5000)) AS s1 WHERE o0.id = s1.id RETURNING o0.id;
-- Oban prune
DELETE FROM jobs AS o0 USING (SELECT id FROM jobs WHERE finished_at < $(timestamp:2024-01-01) ORDER BY finished_at LIMIT $(int8:10)) AS s1
WHERE o0.id = s1.id RETURNING o0.id;
-- Oban rescue
UPDATE jobs SET state = 'available' WHERE state = 'executing' AND locked_at < $(timestamp:2024-01-01) RETURNING id;
-- Oban acknowledge
UPDATE jobs SET state = $(:completed), finished_at = now() WHERE id = ANY($(int8[]:{1,3,5}));
-- Solid Queue poll
SELECT job_id FROM ready_executions WHERE queue_name = $(:default) ORDER BY priority ASC, job_id ASC LIMIT $(:5) FOR UPDATE SKIP LOCKED;
-- Solid Queue claim
DELETE FROM ready_executions WHERE job_id IN ($(:11), $(:13), $(:15));
-- Solid Queue jobs of executions
SELECT jobs.id FROM jobs INNER JOIN ready_executions r ON r.job_id = jobs.id WHERE r.queue_name = $(:mail) ORDER BY r.priority, r.job_id LIMIT $(:5);
-- Solid Queue names [grows]
SELECT DISTINCT queue_name FROM ready_executions;
-- Solid Queue names by recursion
WITH RECURSIVE t AS ((SELECT queue_name FROM ready_executions ORDER BY queue_name LIMIT 1) UNION ALL
SELECT (SELECT queue_name FROM ready_executions WHERE queue_name > t.queue_name ORDER BY queue_name LIMIT 1) FROM t WHERE t.queue_name IS NOT NULL)
SELECT queue_name FROM t WHERE queue_name IS NOT NULL;
-- good_job fetch
SELECT jobs.id FROM jobs WHERE jobs.id IN (WITH rows AS MATERIALIZED (SELECT jobs.id FROM jobs WHERE finished_at IS NULL AND locked_at IS NULL
AND scheduled_at <= $(:2024-01-01) ORDER BY priority ASC NULLS LAST, scheduled_at ASC LIMIT $(:20))
SELECT rows.id FROM rows WHERE pg_try_advisory_xact_lock(rows.id) LIMIT $(:1)) ORDER BY priority ASC NULLS LAST, scheduled_at ASC;
-- good_job fetch without a limit on candidates
SELECT jobs.id FROM jobs WHERE jobs.id IN (WITH rows AS MATERIALIZED (SELECT jobs.id FROM jobs WHERE finished_at IS NULL AND locked_at IS NULL
ORDER BY jobs.id) SELECT rows.id FROM rows LIMIT $(:1));
-- good_job concurrency
SELECT COUNT(*) FROM jobs WHERE concurrency_key = $(:key 41) AND finished_at IS NULL;
-- good_job cleanup
DELETE FROM jobs WHERE id IN (SELECT id FROM jobs WHERE finished_at <= $(:2024-01-01) ORDER BY finished_at ASC LIMIT $(:10));
-- graphile-worker fetch
with j as (select id from jobs where finished_at is null and locked_at is null and scheduled_at <= now() and queue = any($(:{default,mail})::text[])
order by priority asc, scheduled_at asc limit 1 for update skip locked)
update jobs set attempt = jobs.attempt + 1, locked_at = now() from j where jobs.id = j.id returning jobs.id;
-- graphile-worker complete
with j as (delete from jobs using unnest($(:{1,3})::bigint[]) n(n) where id = n returning *)
update ready_executions set priority = 0 from j where ready_executions.job_id = j.id;
-- graphile-worker job key
insert into jobs (id, queue, state, priority, attempt, concurrency_key, scheduled_at) values (0, 'default', 'available', 0, 0, $(:key 41), now())
on conflict (concurrency_key) where concurrency_key is not null and finished_at is null do update set attempt = 0 returning id;
-- pg-boss fetch
WITH next AS (SELECT id FROM jobs WHERE queue = $(:mail) AND state = 'available' AND scheduled_at < now() ORDER BY priority, scheduled_at, id
LIMIT $(:5) FOR UPDATE SKIP LOCKED)
UPDATE jobs j SET state = 'executing', locked_at = now() FROM next WHERE queue = $(:mail) AND j.id = next.id RETURNING j.id;
-- pg-boss complete
WITH results AS (UPDATE jobs SET finished_at = now(), state = 'completed' WHERE queue = $(:default)
AND id IN (SELECT UNNEST($(:{1,5,7})::bigint[])) AND state = 'executing' RETURNING *) SELECT COUNT(*) FROM results;
-- pg-boss fail from JSON
UPDATE jobs SET attempt = x.attempt FROM json_to_recordset($(:[{"id":1,"attempt":2}])) AS x(id bigint, attempt int) WHERE jobs.id = x.id;
-- pg-boss archive
WITH archived AS (DELETE FROM jobs WHERE finished_at < $(:2020-01-01 00:30Z)::timestamptz - interval '10 minutes' RETURNING *)
INSERT INTO ready_executions SELECT id, queue, priority FROM archived ON CONFLICT DO NOTHING;
-- pg-boss states [grows]
SELECT queue, state, count(*) FROM jobs GROUP BY ROLLUP (queue), ROLLUP (state);
-- River fetch
WITH locked_jobs AS (SELECT * FROM jobs WHERE state = 'available' AND queue = $(text:default)::text
AND scheduled_at <= coalesce($(timestamptz:2024-01-01)::timestamptz, now()) ORDER BY priority ASC, scheduled_at ASC, id ASC
LIMIT $(int4:10)::integer FOR UPDATE SKIP LOCKED)
UPDATE jobs SET state = 'executing', attempt = jobs.attempt + 1 FROM locked_jobs WHERE jobs.id = locked_jobs.id RETURNING jobs.id;
-- River set states
WITH job_input AS (SELECT unnest($(int8[]:{1,3,5})::bigint[]) AS id, unnest($(int4[]:{1,1,2})::int[]) AS attempt),
updated AS (UPDATE jobs SET attempt = job_input.attempt FROM job_input WHERE jobs.id = job_input.id AND jobs.state = 'executing' RETURNING jobs.id)
SELECT jobs.id FROM jobs JOIN job_input ON jobs.id = job_input.id WHERE NOT EXISTS (SELECT 1 FROM updated WHERE updated.id = jobs.id)
UNION ALL SELECT id FROM updated;
-- River cancel
WITH locked_job AS (SELECT id, state FROM jobs WHERE jobs.id = $(int8:41) FOR UPDATE),
updated_job AS (UPDATE jobs SET finished_at = now() FROM locked_job WHERE jobs.id = locked_job.id RETURNING jobs.id)
SELECT id FROM jobs WHERE id = $(int8:41)::bigint AND id NOT IN (SELECT id FROM updated_job) UNION SELECT id FROM updated_job;
-- River list
SELECT id FROM jobs WHERE state = any($(:{available,executing})::job_state[]) AND id > $(int8:100) ORDER BY id LIMIT $(int4:10);
-- next due time
SELECT min(scheduled_at) FROM jobs WHERE state = 'available' AND queue = $(:mail) AND priority = $(:1);
-- take one by a scalar subquery
DELETE FROM ready_executions WHERE job_id = (SELECT job_id FROM ready_executions ORDER BY job_id FOR UPDATE SKIP LOCKED LIMIT 1) RETURNING job_id;
-- take some by an array
UPDATE jobs SET attempt = 1 WHERE id = ANY (ARRAY(SELECT id FROM jobs WHERE finished_at IS NULL ORDER BY id LIMIT 5 FOR UPDATE SKIP LOCKED)) RETURNING id;
-- take some by ctid
DELETE FROM ready_executions WHERE ctid IN (SELECT ctid FROM ready_executions ORDER BY job_id LIMIT 5) RETURNING job_id;
-- some of each queue
SELECT j.id FROM (VALUES ('default'), ('mail')) q (name), LATERAL (SELECT id FROM jobs WHERE state = 'available' AND queue = q.name
ORDER BY priority, scheduled_at LIMIT 3) j;
