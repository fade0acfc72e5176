"""Turns subclasses of `str` into plain texts, where they enter the client.

A member of `class Topic(str, Enum)` is a `str` for type checkers and for `+`. But `str()`, f-strings and
`urlencode` turn it into `Topic.CHANGED`, which would end up in ids, queries and texts.
"""

import inspect
from collections.abc import Callable, Mapping
from functools import wraps
from types import FunctionType
from typing import TypeVar

_T = TypeVar("_T")


def plain_text(given: _T) -> _T | str:
    """Return the characters of any `str` as a plain one, and other objects as they are."""
    return str.__str__(given) if isinstance(given, str) else given


def takes_plain_texts(cls: type[_T]) -> type[_T]:
    """Apply `plain_text` to the arguments of the constructor and of each public method of a class.

    A generator function must do that itself, because `inspect` would not take its wrapper for one.
    """
    for name, method in [*vars(cls).items()]:
        if inspect.isgeneratorfunction(method):
            continue
        if isinstance(method, FunctionType) and (name == "__init__" or not name.startswith("_")):
            setattr(cls, name, _converting(method))
    return cls


def _converting(method: Callable[..., object]) -> Callable[..., object]:
    @wraps(method)
    def call(*args: object, **kwargs: object) -> object:
        kwargs = {name: plain_text(given) for name, given in kwargs.items()}
        attributes = kwargs.get("attributes")
        if isinstance(attributes, Mapping):
            kwargs["attributes"] = {plain_text(name): plain_text(text) for name, text in attributes.items()}
        return method(*map(plain_text, args), **kwargs)

    # Setting `__signature__` would help `getfullargspec`, but disable `inspect.signature(eval_str=True)`.
    return call
