"""Procrastinate: eight workers, each with its own connections, empty one queue."""

import asyncio
from importlib.metadata import version

from procrastinate import App, PsycopgConnector

from script import URL, print_version

JOBS = 200
WORKERS = 8
ran: list[int] = []


async def record(number: int) -> None:
    ran.append(number)
    await asyncio.sleep(0.02)


def new_app() -> App:
    app = App(connector=PsycopgConnector(conninfo=URL, min_size=1, max_size=4))
    app.task(name="record")(record)
    return app


async def work() -> None:
    async with new_app().open_async() as app:
        await app.run_worker_async(wait=False, install_signal_handlers=False)


async def main() -> None:
    async with new_app().open_async() as app:
        await app.schema_manager.apply_schema_async()
        await app.tasks["record"].batch_defer_async(*({"number": one} for one in range(JOBS)))
        await asyncio.gather(*(work() for _ in range(WORKERS)))
        assert sorted(ran) == list(range(JOBS)), ran
        statuses = [job.status for job in await app.job_manager.list_jobs_async()]
        assert statuses == ["succeeded"] * JOBS, statuses


print_version(version("procrastinate"))
asyncio.run(main())
