"""One master: gateway, leader procedure, dispatcher, worker sessions, blob store, HTTP.

Every master is the same program; a leader is only the one that is allowed to plan. Start at
`wiring.py`, which assembles it and says who serves each request. Then read
`leader/leadership.py`, which is what leading means.
"""
