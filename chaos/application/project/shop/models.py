from django.db import models


class Ticket(models.Model):
    """A view saves one for each call, and the task reads it."""

    key = models.CharField(primary_key=True, max_length=100)
    task = models.CharField(max_length=100)
