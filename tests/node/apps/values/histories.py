"""Read the history of a series at once."""


def history_of(values, name, count_max=None):
    return [record for records in values.history_slices(name, count_max=count_max) for record in records]
