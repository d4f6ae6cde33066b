"""Wagtail's project template. Pages are published one by one: concurrent publishing deadlocks on
PostgreSQL too."""

import sys
from importlib import import_module
from importlib.metadata import version
from pathlib import Path

import django
from django.apps import apps
from django.conf import settings
from django.contrib.auth import get_user_model
from django.core.management import call_command
from django.test import Client

from script import DJANGO_DATABASES, print_version, run

PAGES = 10

print_version(f"{version('wagtail')}, Django {django.__version__}")
run(Path(sys.executable).with_name("wagtail"), "start", "website", ".")
sys.path.insert(0, ".")
template = vars(import_module("website.settings.dev"))
overrides = {"DATABASES": DJANGO_DATABASES, "WAGTAIL_ENABLE_UPDATE_CHECK": False}
settings.configure(**{name: template[name] for name in template if name.isupper()} | overrides)
django.setup()
call_command("migrate", verbosity=0)

home = apps.get_model("home", "HomePage").objects.get()
# Wagtail's documentation and many projects' fixtures rely on this number.
assert home.id == 3, home.id
browser = Client()
browser.force_login(get_user_model().objects.create_superuser("editor"))


def get(path: str) -> str:
    response = browser.get(path)
    assert response.status_code == 200, (path, response.status_code)
    return response.content.decode()


for number in range(PAGES):
    form = {"title": f"Harbour story{number}", "slug": f"story-{number}", "action-publish": "yes"}
    response = browser.post(f"/admin/pages/add/home/homepage/{home.id}/", form)
    assert response.status_code == 302, response.status_code
    assert form["title"] in get(f"/story-{number}/")

for section in ("", "images/", "documents/", "users/", "reports/site-history/"):
    get(f"/admin/{section}")
assert "story7" in get(f"/admin/pages/{home.id}/")
assert "story7" in get("/admin/pages/search/?q=harb")
assert get("/search/?query=harbour").count("Harbour story") == PAGES
assert get("/search/?query=story3").count("Harbour story") == 1
