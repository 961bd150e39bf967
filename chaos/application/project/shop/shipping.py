from django.db import connection

from shop.background import background, report

TABLE = "sqlite_master"


@background(retries=0, priority=0)
def deliver(key, *inputs):
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT count(*) FROM {TABLE}")
    return report(key, inputs)
