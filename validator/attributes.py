"""The attributes that clients may set, and where a request may give each.

Every one is accepted in the object `attributes` of a JSON body, as the header `Dayfly-NAME` of a `/v1` route,
and by `--attribute`. The table lists the further places. Peers may send other names, since a later release
may add some.
"""

from enum import Flag, auto
from typing import Final, NamedTuple

# The `type` of a record whose text is the base64 of a binary Redis message. The Redis port decodes this type
# only, so its subscribers still get the base64 text of a binary post to ntfy's routes.
REDIS_BINARY: Final = "application/octet-stream;redis;base64"


class Place(Flag):
    NONE = 0
    FIELD = auto()  # a URL parameter of a post, or beside `raw` in its JSON
    HEADER = auto()  # `NAME` and `X-NAME` outside ntfy's routes, where people write them out of habit
    UPLOAD = auto()  # a URL parameter of an upload, or a field of its form
    ALL = FIELD | HEADER | UPLOAD


class Attribute(NamedTuple):
    """A known attribute of records.

    `ntfy` has its headers and URL parameters on ntfy's routes. Of several in a request, the first wins.
    """

    places: Place
    ntfy: tuple[str, ...] = ()


ATTRIBUTES: Final = {
    "title": Attribute(Place.ALL, ("x-title", "title", "t", "dayfly-title")),
    "priority": Attribute(Place.ALL, ("x-priority", "priority", "prio", "p", "dayfly-priority")),
    "tags": Attribute(Place.ALL, ("x-tags", "tags", "tag", "ta", "dayfly-tags")),
    "click": Attribute(Place.ALL, ("x-click", "click", "dayfly-click")),
    "icon": Attribute(Place.ALL, ("x-icon", "icon", "dayfly-icon")),
    "actions": Attribute(Place.FIELD, ("x-actions", "actions", "action", "dayfly-actions")),
    # ntfy's routes derive these four from other parts of a request, such as its path or `Cache: no`.
    "series": Attribute(Place.FIELD),
    "ends": Attribute(Place.FIELD),
    "type": Attribute(Place.FIELD),
    "ttl": Attribute(Place.ALL),
    # These two are no fields, because programs may already send a `filename` that means something else.
    "attach": Attribute(Place.NONE, ("x-attach", "attach", "a")),
    "filename": Attribute(Place.NONE, ("x-filename", "filename", "file", "f")),
}


def accepted_in(place: Place) -> tuple[str, ...]:
    """Return the names of the attributes that a request may give in this place."""
    return tuple(name for name, attribute in ATTRIBUTES.items() if place in attribute.places)
