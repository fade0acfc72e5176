"""A node's admission and values, with the part of its sweep that concerns floors."""

from node.admission import Admission
from tests.node.admissions import Published
from tests.node.apps.values.indexed import Indexed
from validator.floors import NAME, floor_id


class Site(Indexed):
    can_erase = True

    def restart(self):
        self.bus = Published()
        self.admission = Admission(self.store, self.chain, self.bus, self.ttl_ms)
        if not self.can_erase:  # As with ed25519, only clients can make the tombstone of a text.
            self.admission.store_tombstone = lambda *_: False
        self.admission.floors.load(self.wall_ms)
        self.values = self.new_index()
        self.tick(0)

    def tick(self, ms):
        self.wall_ms += ms
        self.admission.outdate(self.wall_ms)
        while self.admission.floors.sweep(self.wall_ms):
            pass
        self.admission.floors.on_expired(self.sweep())

    def store_floor(self, name):
        return self.admission.retract(floor_id(NAME, name), None, self.wall_ms, name=name).record

    def history(self, name):
        return [value for piece in self.values.history_slices(name) for value in piece]
