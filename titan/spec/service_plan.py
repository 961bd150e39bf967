"""Only for running jobs of release 0.3.0: see `moved.py`."""

from titan.spec.moved import forward

forward(__name__, to="titan.pipeline_file.service_plan")
