"""Compare the records of two nodes with the Negentropy protocol, to find the records that one of them lacks.
`cluster/broadcast` then requests the missing records.

This code does no I/O.
"""
