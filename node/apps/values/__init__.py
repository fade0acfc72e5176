"""The current value of each name.

A *series* is the records that share a name; the one with the highest rank is its current value
(`validator.series`). `values` is their index, and `number` says which texts are numbers.
"""
