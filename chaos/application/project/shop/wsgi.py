from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connections

application = get_wsgi_application()
call_command("migrate", run_syncdb=True)
connections.close_all()  # Gunicorn forks after this.
