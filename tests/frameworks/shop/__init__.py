"""A Django project for `test_django_tasks.py`."""
