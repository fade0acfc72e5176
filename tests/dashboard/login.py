"""Send requests as an admin, and sign in to the dashboard."""

import json

from dayfly.running.local import running_nodes


def admin(node, method, path, **body):
    token = next(local.token for local in running_nodes() if local.url.endswith(f":{node.port}"))
    headers = {"authorization": f"Bearer {token}", "content_type": "application/json"}
    answer = node.ask(method, path, json.dumps(body) if body else None, **headers)
    assert answer.status < 300, answer.body
    return answer.json()


def log_in(page, secret, user=""):
    page.fill("#sign-in-user", user)
    page.fill("#sign-in-secret", secret)
    page.press("#sign-in-secret", "Enter")
