"""This machine as a member of the cluster, and the notices that a watched member is down or back."""
