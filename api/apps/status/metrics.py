"""The metrics of alerts."""

from collections.abc import Iterator
from typing import get_args

from prometheus_client.core import Metric

from api.routes.metric_families import metric
from node.apps.alerts.checks.state import State
from node.apps.alerts.members.health import CERTIFICATE, FILES, STORE, TOKEN, subject_of
from node.apps.alerts.status.troubles import shown_troubles
from node.node import Node


def check_metrics(node: Node) -> Iterator[Metric]:
    waiting, late = node.plans.counts()
    totals = node.plans.scheduler.totals
    states = dict.fromkeys(get_args(State), 0)
    succeeded_s: dict[str, float] = {}
    took_s: dict[str, float] = {}
    for status in node.checks.under("", "", node.wall_ms()):
        states[status.state] += 1
        history = node.checks.reports.history(status.name)
        if history.success is not None:
            succeeded_s[status.name] = history.success.at / 1000
        if history.runs and history.runs[-1].took is not None:
            took_s[status.name] = history.runs[-1].took / 1000
    yield metric("dayfly_series_waiting", "Names with a scheduled message or an expected report.", waiting)
    yield metric("dayfly_series_late", "Checks that are late or have failed.", late)
    yield metric("dayfly_checks", "Checks of the cluster, by their state.", states, "state")
    help = "When a check last succeeded, in Unix time."
    yield metric("dayfly_check_last_success_timestamp_seconds", help, succeeded_s, "check")
    yield metric("dayfly_check_last_run_seconds", "How long a check's last run took.", took_s, "check")
    yield metric("dayfly_planned_total", "Scheduled messages, by what this node did.", totals, "result")


def health_metrics(node: Node) -> Iterator[Metric]:
    running_out = dict.fromkeys((CERTIFICATE, TOKEN, STORE), 0)
    run_out = dict.fromkeys((CERTIFICATE, TOKEN, STORE, FILES), 0)
    for trouble in shown_troubles(node.health.own):
        counts = running_out if trouble.is_warning else run_out
        if (subject := subject_of(trouble.kind)) in counts:
            counts[subject] += 1
    yield metric("dayfly_running_out", "Warnings that something will run out.", running_out, "what")
    yield metric("dayfly_run_out", "What has expired, or has no room left.", run_out, "what")


def destination_metrics(node: Node) -> Iterator[Metric]:
    views = [(sender.rule.name, sender.status()) for sender in node.forwarder.senders.values()]
    views.sort(key=lambda each: (each[1].state == "failing", each[0]))  # the worse namesake counts
    failing = {name: view.state == "failing" for name, view in views}
    nodes = {name: len(view.nodes) for name, view in views}
    waiting = {name: view.waiting for name, view in views}
    yield metric("dayfly_notify_failing", "1 while a notification rule fails.", failing, "rule")
    yield metric("dayfly_notify_nodes", "Nodes in line for a rule.", nodes, "rule")
    yield metric("dayfly_notify_waiting", "Records that a rule has not sent yet.", waiting, "rule")
