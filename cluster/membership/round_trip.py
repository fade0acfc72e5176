"""Estimate a link's round trip time, as TCP does (RFC 6298)."""

from dataclasses import dataclass

# The RFC's weights of a new sample in the mean and in the deviation, and of the deviation in the timeout.
ALPHA = 1 / 8
BETA = 1 / 4
K = 4


@dataclass(slots=True)
class RoundTrip:
    """The RFC's SRTT and RTTVAR, and the least sample. All are 0 before the first sample."""

    smoothed_s: float = 0.0
    deviation_s: float = 0.0
    least_s: float = 0.0

    @property
    def rto_s(self) -> float:
        """The retransmission timeout: an answer that takes longer was probably lost."""
        return self.smoothed_s + K * self.deviation_s

    def add(self, sample_s: float) -> None:
        if not self.smoothed_s:
            self.smoothed_s = self.least_s = sample_s
            self.deviation_s = sample_s / 2
            return
        self.deviation_s += BETA * (abs(self.smoothed_s - sample_s) - self.deviation_s)
        self.smoothed_s += ALPHA * (sample_s - self.smoothed_s)
        self.least_s = min(self.least_s, sample_s)
