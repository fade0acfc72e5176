"""A model of ntfy's Android app, after its source. No phone was tried.

- The id of a notification derives from the sequence id (`deriveNotificationId`).
- A notification that still shows is redrawn without a sound (`setOnlyAlertOnce` in NotificationService.kt).
- `message_clear` and `message_delete` cancel the notification (FirebaseService.kt).
- A poll keeps only the newest event of each sequence, and of several in one second the first. It cancels no
  notification (Poller.kt).
"""


class Android:
    """A phone on which nobody swipes anything away. `sounded` has the first lines that made a sound."""

    def __init__(self):
        self.sounded = []
        self._notifications = {}

    @property
    def shown(self):
        return list(self._notifications.values())

    def receive(self, events):
        for event in events:
            if event["event"] == "message":
                line = event["message"].partition("\n")[0]
                if _sequence(event) not in self._notifications:
                    self.sounded.append(line)
                self._notifications[_sequence(event)] = line
            elif event["event"] in ("message_clear", "message_delete"):
                self._notifications.pop(_sequence(event), None)

    def poll(self, events):
        for sequence in dict.fromkeys(map(_sequence, events)):
            newest = max(
                (each for each in events if _sequence(each) == sequence), key=lambda each: each["time"]
            )
            if newest["event"] == "message":
                self.receive([newest])


def _sequence(event):
    return event.get("sequence_id") or event["id"]
