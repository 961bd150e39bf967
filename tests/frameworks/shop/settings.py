import os

FILE = os.environ["SHOP_DATABASE"]
INSTALLED_APPS = ["shop"]
DATABASES = {
    "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": FILE, "TEST": {"NAME": FILE}}
}
TASKS = {
    "default": {
        "BACKEND": "titan.integrations.django.TitanBackend",
        "QUEUES": ["default", "mail"],
        "OPTIONS": {
            "env": {"SHOP_DATABASE": FILE},
            "queues": {"mail": {"env": {"SENDER": "shop"}, "concurrency": 1}},
            "tasks": {"shop.tasks.second_try": {"retries": 1, "retry_backoff": 0.01}},
        },
    }
}
