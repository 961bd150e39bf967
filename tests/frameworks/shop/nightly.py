import os

import django
from django.tasks import task

from shop.models import Note
from titan import sdk

ENV = {name: os.environ[name] for name in ("DJANGO_SETTINGS_MODULE", "SHOP_DATABASE")}


@task(takes_context=True)
async def count(context, extra: int = 0):
    return await Note.objects.acount() + extra * context.attempt


@sdk.task(detach=True, setup=django.setup, env=ENV)
def count_on_titan(extra: int = 0):
    return Note.objects.count() + extra
