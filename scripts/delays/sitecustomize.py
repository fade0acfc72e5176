"""Inject the delays of `scripts/delay.py`. Python imports this file at its start, from PYTHONPATH.

A delay blocks the calling thread, as a busy machine would. In an event loop it therefore stalls all tasks.
Python started with `-I`, or with a `sitecustomize` earlier on its path, gets no delays.
"""

import functools
import itertools
import json
import os
import random
import socket
import sqlite3
import subprocess
import sys
import threading
from time import sleep

VARIABLE = "INJECTED_DELAYS"  # the harness keeps names that begin with DAYFLY_ from its nodes
PLAN = json.loads(os.environ[VARIABLE])

# Each place has its own series, so that the traffic on sockets does not shift the delays of the disk.
series = functools.cache(lambda place: random.Random(f"{PLAN['seed']} {place}"))
children = itertools.count()


def pause(place):
    if place in PLAN["places"] and series(place).random() < PLAN["share"]:
        sleep(PLAN["longest_s"] * 100 ** -series(place).random())  # log-uniform over two decades


def delayed(function, place):
    @functools.wraps(function)
    def call(*arguments, **named):
        pause(place)
        return function(*arguments, **named)

    return call


def delay(place, owner, *names):
    for name in names:
        if hasattr(owner, name):
            setattr(owner, name, delayed(getattr(owner, name), place))


def write(descriptor, data, real=os.write):
    pause("log" if threading.current_thread().name == "log" else "disk")
    return real(descriptor, data)


def start(thread, real=threading.Thread.start):
    delay("threads", thread, "run")
    real(thread)


@functools.cache
def delay_jobs(to_thread):
    """Delay each job of trio's worker threads, because trio starts a thread once and reuses it."""
    real = to_thread.run_sync

    async def run_sync(job, *arguments, **named):
        return await real(delayed(job, "threads"), *arguments, **named)

    to_thread.run_sync = run_sync


def socketpair(*arguments, real=socket.socketpair, **named):
    """Every `trio.run` begins with this call. Importing trio here would change what a command loads."""
    if to_thread := sys.modules.get("trio.to_thread"):
        delay_jobs(to_thread)
    return real(*arguments, **named)


class Connection(sqlite3.Connection):
    """SQLite writes from C, so its statements are delayed instead of its system calls."""


def popen(process, *arguments, env=None, real=subprocess.Popen.__init__, **named):
    """Give a child the delays and a seed of its own, even if the test replaces its environment."""
    env = dict(os.environ if env is None else env)
    env["PYTHONPATH"] = os.pathsep.join(filter(None, [env.get("PYTHONPATH"), os.path.dirname(__file__)]))
    env[VARIABLE] = json.dumps(PLAN | {"seed": f"{PLAN['seed']}.{next(children)}"})
    real(process, *arguments, env=env, **named)


def reseed():
    PLAN["seed"] = f"{PLAN['seed']}.{next(children)}"
    series.cache_clear()


delay("sockets", socket.socket, "accept", "connect", "send", "sendall", "sendto", "sendmsg")
delay("sockets", socket.socket, "recv", "recv_into", "recvfrom", "recvmsg")
delay("disk", os, "fsync", "fdatasync", "replace", "pread", "pwrite")
delay("disk", Connection, "execute", "executemany", "commit")
sqlite3.connect = functools.partial(sqlite3.connect, factory=Connection)
os.write = write
threading.Thread.start = start
socket.socketpair = socketpair
subprocess.Popen.__init__ = popen
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=reseed, after_in_parent=lambda: next(children))
