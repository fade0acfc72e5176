"""`PackedSet` against a plain set."""

from random import Random

from node.apps.packed_set import PackedSet


def test_it_agrees_with_a_set(monkeypatch):
    monkeypatch.setattr("node.apps.packed_set.CHUNK_ENTRIES_MAX", 4)
    chance, packed, model = Random(1), PackedSet(2), set()
    for step in range(2_000):
        entry = bytes((chance.randrange(20), chance.randrange(3)))
        key = entry[: chance.choice((1, 2))]
        found = min((each for each in model if each.startswith(key)), default=b"")
        assert packed.find(key) == found
        if step % 97 == 0:
            packed.retain(lambda each: each[1])
            model = {each for each in model if each[1]}
        elif step % 250 == 0:
            entries = [bytes((n, 2)) for n in chance.sample(range(20), 12)]
            packed.update(entries)
            model.update(entries)
        elif chance.random() < (0.8 if step // 250 % 2 else 0.02):
            assert packed.add(entry) == (entry not in model)
            model.add(entry)
        else:
            assert packed.discard(key) == bool(found)
            model.discard(found)
        ordered = sorted(model, reverse=True)
        assert (list(packed.descending()), len(packed)) == (ordered, len(model))
        assert list(packed.descending(key)) == [each for each in ordered if each < key]
        assert (packed.first(), packed.last()) == (min(model, default=b""), max(model, default=b""))
