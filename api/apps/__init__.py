"""The routes of the applications, the dashboard, and the adapters for other protocols."""
