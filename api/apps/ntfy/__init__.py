"""The protocol adapter for ntfy's clients (docs.ntfy.sh), such as its phone app.

`validator.series.topic_of` gives the topic of a record. A series is what ntfy calls a sequence id: the name
under which messages update or remove one notification. Accounts, e-mail, phone calls and attachments are not
supported.

This code does no I/O, except in `routes`, `reading`, `series` and `resume`.
"""
