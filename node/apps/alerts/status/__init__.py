"""Whether everything is fine: the states of checks and machines, and the line that sums them up."""
