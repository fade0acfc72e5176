"""Start a command of Dayfly at login: `texts` describes it to each system, `managers` installs that."""
