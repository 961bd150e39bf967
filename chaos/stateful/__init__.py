"""`python -m chaos stateful`: PostgreSQL and Redis on volumes, with one network namespace per machine.

`machines` is the cluster, `pipelines` and `programs` are what runs on it, `rounds` injects the faults,
`evidence` reads what was recorded, and `checks` judges it. Titan is reached only through its command line
and REST API, so any release with volumes can be tested.
"""
