"""Check the accessibility of a page."""

from typing import Any

from axe_playwright_python.sync_playwright import Axe

from tests.dashboard.tab import Tab


def violations(tab: Tab) -> list[str]:
    """Return what the accessibility checker axe complains of."""
    results: Any = Axe().run(tab.page)
    found: list[dict[str, Any]] = results.response["violations"]
    return [f"{v['id']}: {n['html']}: {n['failureSummary']}" for v in found for n in v["nodes"]]
