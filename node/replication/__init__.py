"""The store as gossip sees it, and posts that wait until peers hold their records."""
