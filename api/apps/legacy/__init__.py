"""The routes of the broadcaster and the video server that Dayfly replaces."""
