"""The table of named tokens.

The token table (docs/contributing/decisions/0021) is no record and does not expire.
`cluster/tables` replicates it.

1. `node.tokens` (`cluster/tokens/service.py`) gives a new or revoked entry to the engine.
   `cluster/tokens/table.py` merges it, and `cluster/tables/exchange.py` floods it.
2. Each outbox sends entries ahead of records. Each node tells its listeners, which cut open connections, and
   saves the table (`node/data/saved_tokens.py`).
3. `cluster/tables/polls.py` asks all nodes whether they hold the change, and `confirmation.py` compares the
   answers with the known nodes.
"""
