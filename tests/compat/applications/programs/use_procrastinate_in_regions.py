"""Procrastinate: workers in several regions empty one queue, and each region gets jobs throughout.

The arguments are a database URL for each region.
"""

import asyncio
import sys
from collections import Counter

from procrastinate import App, PsycopgConnector

URLS = sys.argv[1:]
JOBS = 180
WORKERS_PER_REGION = 2
PERIODS = 3
ran: list[tuple[int, int]] = []


def new_app(region: int) -> App:
    async def record(number: int) -> None:
        ran.append((number, region))

    app = App(connector=PsycopgConnector(conninfo=URLS[region], min_size=1, max_size=4))
    app.task(name="record")(record)
    return app


async def work(region: int) -> None:
    async with new_app(region).open_async() as app:
        await app.run_worker_async(wait=False, install_signal_handlers=False)


async def main() -> None:
    regions = range(len(URLS))
    async with new_app(0).open_async() as app:
        await app.schema_manager.apply_schema_async()
        await app.tasks["record"].batch_defer_async(*({"number": one} for one in range(JOBS)))
        await asyncio.gather(*(work(one) for one in regions for _ in range(WORKERS_PER_REGION)))
        statuses = [job.status for job in await app.job_manager.list_jobs_async()]
    assert statuses == ["succeeded"] * JOBS, statuses
    assert sorted(number for number, _ in ran) == list(range(JOBS)), ran
    for start in range(0, JOBS, JOBS // PERIODS):
        jobs = Counter(region for _, region in ran[start : start + JOBS // PERIODS])
        print(f"jobs by region, from job {start}: {sorted(jobs.items())}")
        assert set(jobs) == set(regions), "a region got no job"


asyncio.run(main())
