"""What every Python client prints: see ../README.md."""

import sys
import time

SECONDS_MAX = 900
PAUSE_S = 0.005
TIMEOUT_S = 0.5


def arguments():
    """The addresses of the Sentinels and the name of the group, or the address of a front and None."""
    _, addresses, *group = sys.argv
    pairs = (address.rsplit(":", 1) for address in addresses.split(","))
    return [(host, int(port)) for host, port in pairs], *(group or [None])


def now_ms():
    return time.time() * 1000


def tell(number, began, outcome):
    words = " ".join(str(outcome).split())[:200]
    print(f"{number} {began:.1f} {now_ms():.1f} {words}", flush=True)


def tell_replica(role=b"-"):
    print("replica", role.decode(), flush=True)
