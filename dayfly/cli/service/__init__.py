"""Run a command of Dayfly as a service: `texts` describes it to each system, `managers` installs that."""
