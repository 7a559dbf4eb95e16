"""`make clients`: real clients of Redis write through failovers of redis-failover, and of three Sentinels.

They reach redis-failover as if it were Sentinel, and then through a front, as plain clients of one server. All libraries write
to the same group at the same time, so each failover measures all of them. The exit status is 1 when a library did not write
again, lost an acknowledged write in a switchover of redis-failover, or got an error in a switchover through a front.
"""

import argparse
import json
import statistics
import sys
import time
from collections import Counter

from redis import RedisError

from client import BUILT, PROGRAMS, Client, wait_for_all
from stage import Stage, connect, wait_until

FAULTS = ("kill -9", "hang", "switchover")
WAYS = ("front", "ours", "Sentinel")
START_LIMIT_S = 120
AGAIN_LIMIT_S = 30
# Sentinel demotes the old master 10 s after the promotion at the earliest.
DEMOTED_LIMIT_S = 60
# With more failovers in a minute a group counts as flapping, and the next one is delayed on purpose.
FAILOVERS_MAX = 3
WARM_WRITES = 50
# One and a half seconds at least: some libraries look for the master a second time.
STEADY_WRITES = 300
# By design, this library keeps a connection that does not answer until the operating system closes it.
STAYS_WITH_A_HANGING_MASTER = ("lettuce",)
# These have no client for a single server.
NOT_THROUGH_A_FRONT = ("lettuce MasterReplica",)


def play(stage, fault, clients):
    """Injects one fault into a healthy group, and then restores the group. Returns a row for each library."""
    old = stage.master()
    struck_at = stage.strike(fault)
    since = struck_at
    if fault == "switchover":
        wait_until("the old master is a replica", lambda: stage.follows(old), DEMOTED_LIMIT_S)
        since = time.time() * 1000
    leaving = [client for client in clients if not stays(stage.way, fault, client.library)]
    stuck = wait_for_all(leaving, AGAIN_LIMIT_S, since=since, times=STEADY_WRITES)
    stuck += [client for client in clients if client not in leaving and not client.has_written(since)]
    master = connect(stage.master())
    rows = []
    for client in clients:
        client.read()
        errors = client.errors(struck_at)
        rows.append({
            "way": stage.way,
            "fault": fault,
            "library": client.library,
            "read_from": client.replica,
            "again_ms": None if client in stuck else client.pause_ms(struck_at),
            "errors": len(errors),
            "first_error": next(iter(errors), ""),
            "lost": client.lost(struck_at, master),
        })
    if fault != "switchover":
        stage.restart(old)
    stage.wait_until_whole()
    expect_writes(clients, since=time.time() * 1000, times=STEADY_WRITES)
    return rows


def play_for(minutes, way, faults, libraries, binary):
    """Repeats all faults for this time, at least once. Stops at the first unexpected error."""
    ends_at = time.monotonic() + minutes * 60
    libraries = [name for name in libraries if name not in NOT_THROUGH_A_FRONT or way != "front"]
    failovers = sum(fault != "switchover" for fault in faults)
    while True:
        with Stage(way, binary) as stage:
            clients = start_all(libraries, stage)
            for _ in range(FAILOVERS_MAX // max(failovers, 1)):
                began = time.monotonic()
                for fault in faults:
                    yield from play(stage, fault, clients)
                took = time.monotonic() - began
                if time.monotonic() + took >= ends_at:
                    return


def start_all(libraries, stage):
    """Starts two clients at a time, because some libraries fail at once when a busy machine delays them."""
    clients = []
    for library in libraries:
        clients.append(Client(library, stage))
        expect_writes(clients[-2:-1], since=0, times=WARM_WRITES)
    expect_writes(clients, since=0, times=STEADY_WRITES)
    return clients


def expect_writes(clients, since, times):
    if late := wait_for_all(clients, START_LIMIT_S, since=since, times=times):
        names = ", ".join(client.library for client in late)
        raise TimeoutError(f"no writes of {names} within {START_LIMIT_S} s")


def stays(way, fault, library):
    return way != "front" and fault == "hang" and library in STAYS_WITH_A_HANGING_MASTER


def complaints(row):
    if row["read_from"] == "master":
        yield "asked the master instead of a replica"
    if row["again_ms"] is None and not stays(row["way"], row["fault"], row["library"]):
        yield f"did not write again within {AGAIN_LIMIT_S} s"
    if row["fault"] == "switchover" and row["way"] != "Sentinel" and row["lost"]:
        yield f"lost {row['lost']} acknowledged writes"
    if row["fault"] == "switchover" and row["way"] == "front" and row["errors"]:
        yield f"had errors through a front, the first: {row['first_error']}"


def figures(rows, name):
    values = [row[name] for row in rows]
    if not values:
        return ""
    if None in values:
        return "never"
    median, worst = statistics.median(values), max(values)
    return f"{median:,.0f} / {worst:,.0f}"


def table(rows, fault, ways, libraries):
    """In Markdown: median and worst of all runs."""
    names = {"again_ms": "ms", "errors": "errors"} | ({"lost": "lost"} if fault == "switchover" else {})
    heads = [f"{way}: {name}" for way in ways for name in names.values()]
    lines = [f"| {fault} | " + " | ".join(heads) + " |", "|---" * (len(heads) + 1) + "|"]
    for library in libraries:
        cells = [library]
        for way in ways:
            mine = [row for row in rows if (row["fault"], row["way"], row["library"]) == (fault, way, library)]
            cells += [figures(mine, name) for name in names]
        lines.append("| " + " | ".join(cells) + " |")
    return "\n".join(lines)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", help="the program redis-failover")
    parser.add_argument("--minutes", type=float, default=0, help="makes as many runs as fit into this time (one)")
    parser.add_argument("--library", action="append", choices=PROGRAMS, help="only this one; may be repeated")
    parser.add_argument("--fault", action="append", choices=FAULTS)
    parser.add_argument("--way", "--monitor", action="append", choices=WAYS, help="how clients reach the master")
    parser.add_argument("--add", action="store_true", help="adds to the existing results")
    wanted = parser.parse_args()
    libraries, faults, ways = wanted.library or list(PROGRAMS), wanted.fault or FAULTS, wanted.way or WAYS

    kept = BUILT / "clients.json"
    rows, wrong = json.loads(kept.read_text()) if wanted.add and kept.exists() else [], []
    for way in ways:
        try:
            for row in play_for(wanted.minutes / len(ways), way, faults, libraries, wanted.binary):
                rows.append(row)
                found = [f"{row['library']}, {row['fault']}, {way}: {words}" for words in complaints(row)]
                wrong += found
                print(json.dumps(row), *found, sep="\n", file=sys.stderr)
        except (OSError, RuntimeError, RedisError) as error:
            wrong.append(f"{way}: {error}")

    kept.write_text(json.dumps(rows, indent=1) + "\n")
    measured = [way for way in WAYS if any(row["way"] == way for row in rows)]
    for way in measured:
        runs = Counter((row["fault"], row["library"]) for row in rows if row["way"] == way)
        print(f"{way}: {max(runs.values())} runs")
    print("median / worst\n")
    for fault in faults:
        print(table(rows, fault, measured, libraries), end="\n\n")
    if wrong:
        sys.exit("\n".join(wrong))


main()
