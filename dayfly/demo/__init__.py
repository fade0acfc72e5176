"""`dayfly demo`: start a few nodes on this machine, and show what happens to them.

The nodes are ordinary `dayfly up` processes, and the demo talks to them over HTTP like any other client.
"""
