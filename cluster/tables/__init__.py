"""What the token table and the registry share: small replicated tables whose entries do not expire."""
