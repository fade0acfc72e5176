"""Commands that decide who gets in: set-up, invitations, tokens and logins."""
