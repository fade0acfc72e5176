"""Create meshes of linked engines and inspect their frames."""

from cluster.protocol.codec import FrameReader
from cluster.protocol.messages import Push
from tests.fakes.mesh import Mesh


def make(count: int) -> Mesh:
    """Return a mesh of `count` linked nodes."""
    mesh = Mesh()
    for number in range(1, count + 1):
        mesh.add(number)
    mesh.run_until(mesh.linked, 10)
    return mesh


def is_push(frame: bytes) -> bool:
    return any(isinstance(m, Push) for m in FrameReader().feed(frame))
