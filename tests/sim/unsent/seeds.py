"""Random posts and outages, under the promises of the README. They are judged without the node's own span."""

from random import Random

from tests.sim.unsent.shop import TTL_S, Shop
from tests.sim.world import Violation

# A ping leaves out the records of the last 2 s, and the two clocks differ.
YOUNG_S = 3.0
# A fault so close to a message can keep the other node from learning that it was sent.
REPEAT_S = 10.0


class Run:
    def __init__(self, seed, watch=None):
        self.rng = Random(seed)
        self.house = Shop(self.rng.randint(-500, 500), seed=seed, watch=watch)
        self.world = self.house.world
        self.losses = set()
        self.lost_posts = 0
        self._unsent = []  # the posts that the server has never had
        self._unagreed = []  # the posts since the last agreement
        self._posted_s = 0.0
        self._told_ms = 0
        self._faults_s = []
        self._alarms_s = []

    def run(self):
        house = self.house
        for _ in range(4):
            self._pass(self.rng.choice((1, 5, 40)), self.rng.choice((0, 0.3)))
            self._pass(self.rng.choice((0, 10)))
            self._outage()
        self._pass(45)
        lasting = house.shop.losses()
        if lasting or self._unsent or house.shop.engine.unsent.first_ms:
            self._pass(TTL_S + 10)
        repeats = sum(any(abs(s - fault_s) < REPEAT_S for s in self._alarms_s) for fault_s in self._faults_s)
        if not len(lasting) <= len(house.alarms()) <= len(self.losses) + repeats:
            raise Violation(f"the losses are {self.losses}, but the phone has {house.phone()}")
        return self

    def _outage(self):
        house, rng = self.house, self.rng
        seconds = round(TTL_S * rng.uniform(*rng.choice(((0.01, 0.2), (0.7, 1.05), (1, 3)))))
        if rng.random() < 0.7:
            house.cut(house.shop)
            self._faults_s.append(self.world.now_s)
            open_s = min(seconds, rng.choice((2, 20, seconds)))
            self._pass(open_s, rng.choice((0, 0.05, 0.5)))
            seconds -= open_s
        how = rng.choice(("runs", "kill", "power", "leave", "sleep"))
        host = rng.choice((house.shop, house.shop, house.server))
        self._faults_s.append(self.world.now_s)
        if how == "sleep":
            house.pause(host, suspend=True)
        elif how != "runs":
            house.stop(host, how)
        self._pass(seconds, rng.choice((0, 0.02)))
        if how == "sleep":
            house.resume(host)
        elif how != "runs":
            house.start(host.machine)
        house.heal()

    def _pass(self, seconds, posts_per_s=0.0):
        for _ in range(seconds):
            shop = self.house.shop
            is_open = shop is not None and not shop.paused
            if is_open and self.rng.random() < posts_per_s:
                record = self.house.sell()
                self._unsent.append(record)
                self._unagreed.append(record)
                self._posted_s = shop.now().s
            self.world.run(1)
            if len(self.house.alarms()) > len(self._alarms_s):
                self._alarms_s.append(self.world.now_s)
            if is_open:
                self._judge(shop)

    def _judge(self, shop):
        servers = [host for host in self.world.hosts if host.machine is not shop.machine]
        self._unsent = [post for post in self._unsent if not any(post.id in host.shown for host in servers)]
        expired_ms = shop.wall_ms() - TTL_S * 1000
        losses = shop.losses()
        # After a sleep, a node needs some seconds to notice that its links are dead.
        if losses or self.world.now_s > shop.running_s + 20:
            while self._unsent and self._unsent[0].time_stamp <= expired_ms:
                post = self._unsent.pop(0)
                self.lost_posts += 1
                if not losses and not self._was_told(post):
                    raise Violation(f"silent: {post.id} has expired unsent")
        has_expired = bool(self._unagreed) and self._unagreed[0].time_stamp <= expired_ms
        if not self.losses.issuperset(losses) and not has_expired:
            raise Violation(f"false alarm: {losses}")
        if losses:
            self.losses.update(losses)
            self._told_ms = shop.wall_ms()
        peers = shop.engine.membership.peers.values()
        has_agreed = any((peer.synced_s or 0) > self._posted_s + YOUNG_S for peer in peers)
        # An ordinary ping leaves out the oldest records, so it agrees on a post only if that has arrived.
        if has_agreed and not self._unsent:
            self._unagreed.clear()

    def _was_told(self, post):
        """Return whether the shop reported a loss after this post, which then ended while it was off."""
        return post.time_stamp < self._told_ms
