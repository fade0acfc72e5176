"""A loss of posts is logged before the note that would tell of it is overwritten."""

import pytest
from structlog.testing import capture_logs

from cluster.engine.unsent import Unsent
from node.data.saved_unsent import SavedUnsent

TTL_MS = 60_000
POSTED_MS = 1_700_000_000_000


@pytest.mark.parametrize(("is_only_watched", "level"), [(True, "warning"), (False, "error")])
async def test_a_loss_is_logged_once_although_no_sweep_comes(tmp_path, is_only_watched, level):
    unsent = Unsent([], TTL_MS, lambda: is_only_watched)
    saved = SavedUnsent(tmp_path, unsent, TTL_MS, POSTED_MS)
    unsent.posted(POSTED_MS, POSTED_MS)
    unsent.lose()
    with capture_logs() as logs:
        assert await saved.save() == ""
        assert await saved.save() == ""
    assert [(log["log_level"], log["event"]) for log in logs] == [(level, "posts may have expired unsent")]
