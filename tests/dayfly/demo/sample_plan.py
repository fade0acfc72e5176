"""A plan of the demo, and two of its nodes."""

from pathlib import Path

from dayfly.demo.story import DemoSettings, NodeSnapshot, State

PLAN = DemoSettings(count=2, ttl="24h", cluster="demo-8080", command=("./scripts/dayfly",), logs=Path("logs"))
AMBER = NodeSnapshot("amber", 8080, 11, State.UP, "again amber", peers=1, records=0, in_sync=True)
BIRCH = NodeSnapshot("birch", 8081, 12, State.UP, "again birch", peers=1, records=0, in_sync=True)
