"""What to do if no node answers, by the cause. `dayfly health` uses it, so it imports nothing slow.

The advice ends the message. `doctor` and a starting service take it out, and give their own.
"""

import re

# Only a refused connection shows that nothing listens. In all other cases, a second node would not help.
START_ADVICE = "; start one with: dayfly up"
TIMEOUT_ADVICE = "; it may be frozen, overloaded or cut off, so try again, or run dayfly doctor there"
RESET_ADVICE = "; it may have restarted, so try again, or read its log"
ADDRESS_ADVICE = "; check the address and the network"

ANY_ADVICE = re.compile(
    "|".join(map(re.escape, (START_ADVICE, TIMEOUT_ADVICE, RESET_ADVICE, ADDRESS_ADVICE)))
)


def advice_for(error: BaseException) -> str:
    """Return the words that follow the cause of a failed request."""
    if isinstance(error, ConnectionRefusedError):
        return START_ADVICE
    if isinstance(error, TimeoutError):
        return TIMEOUT_ADVICE
    # The name stands for `ssl.SSLEOFError`, which is a reset under TLS. Importing `ssl` is slow.
    if isinstance(error, ConnectionError) or type(error).__name__ == "SSLEOFError":
        return RESET_ADVICE
    return ADDRESS_ADVICE
