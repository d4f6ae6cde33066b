"""Django's ORM under threads, with no retry loop."""

import threading
from collections.abc import Callable
from typing import TypeVar

import django
from django.conf import settings
from django.db import OperationalError, connection, models, transaction

from script import DJANGO_DATABASES, in_threads, print_version

T = TypeVar("T")
THREADS = 8
ROUNDS = 10

print_version(django.__version__)
settings.configure(DATABASES=DJANGO_DATABASES)
django.setup()


class Counter(models.Model):
    name = models.CharField(max_length=40, unique=True)
    value = models.IntegerField(default=0)

    class Meta:
        app_label = "shop"


class Job(models.Model):
    counter = models.ForeignKey(Counter, models.CASCADE)
    is_done = models.BooleanField(default=False)

    class Meta:
        app_label = "shop"


def race(step: Callable[[int], T]) -> list[T]:
    """Each thread does each round, and all begin a round together."""
    barrier = threading.Barrier(THREADS)

    def work(_: int) -> list[T]:
        results = []
        try:
            for number in range(ROUNDS):
                barrier.wait()
                results.append(step(number))
        except threading.BrokenBarrierError:
            pass  # The thread that broke it raises the cause.
        except Exception:
            barrier.abort()
            raise
        finally:
            connection.close()
        return results

    return [result for results in in_threads(THREADS, work) for result in results]


def get_or_create(number: int) -> bool:
    return Counter.objects.get_or_create(name=f"got {number}")[1]


def update_or_create(number: int) -> bool:
    return Counter.objects.update_or_create(
        name=f"updated {number}",
        defaults={"value": models.F("value") + 1},
        create_defaults={"value": 1},
    )[1]


@transaction.atomic
def increment(_: int) -> int:
    counter = Counter.objects.select_for_update().get(name="hot")
    counter.value += 1
    counter.save()
    return counter.value


@transaction.atomic
def take_job(_: int) -> int:
    job = Job.objects.select_for_update(skip_locked=True).filter(is_done=False).earliest("id")
    job.is_done = True
    job.save()
    return job.id


def try_lock(_: int) -> str | None:
    try:
        with transaction.atomic():
            Counter.objects.select_for_update(nowait=True).get(name="hot")
    except OperationalError as error:
        return error.__cause__.sqlstate
    finally:
        connection.close()
    return None


with connection.schema_editor() as editor:
    editor.create_model(Counter)
    editor.create_model(Job)

assert sum(race(get_or_create)) == ROUNDS
assert sum(race(update_or_create)) == ROUNDS
updated = Counter.objects.filter(name__startswith="updated")
assert [counter.value for counter in updated] == [THREADS] * ROUNDS

hot = Counter.objects.create(name="hot")
assert sorted(race(increment)) == list(range(1, THREADS * ROUNDS + 1))

# A waiting job is always left, since SKIP LOCKED may pass over a row that is about to be released.
Job.objects.bulk_create(Job(counter=hot) for _ in range(THREADS * (ROUNDS + 1)))
assert len(set(race(take_job))) == Job.objects.filter(is_done=True).count() == THREADS * ROUNDS

with transaction.atomic():
    Counter.objects.select_for_update().get(name="hot")
    assert in_threads(THREADS, try_lock) == ["55P03"] * THREADS
