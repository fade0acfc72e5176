"""Alerts: messages for later, checks, watched machines, and forwarding to destinations.

`alerts.py` joins the rules, which do no I/O, and `application.py` drives them in a real node. Each of
`plans`, `checks`, `members` and `notify` imports only those before it. `scheduling` joins plans and checks
with values, and `status` sums everything up.
"""
