"""Runs the programs in this directory, one for each library, and evaluates their writes."""

import time
from itertools import takewhile
from pathlib import Path

HERE = Path(__file__).parent
BUILT = HERE.parent / "target/clients"
PYTHON = BUILT / "python/bin/python"
JAVA = ["java", "-XX:+UseSerialGC", "-Xmx256m", "-cp", f"{BUILT}/java/classes:{BUILT}/java/dependency/*", "Clients"]

PROGRAMS = {
    "redis-py": [PYTHON, HERE / "python/redis_py.py"],
    "redis-py asyncio": [PYTHON, HERE / "python/redis_py_asyncio.py"],
    "valkey-py": [PYTHON, HERE / "python/valkey_py.py"],
    "ioredis": ["node", HERE / "node/ioredis.js"],
    "node-redis": ["node", HERE / "node/node_redis.js"],
    "go-redis": [BUILT / "go", "go-redis"],
    "rueidis": [BUILT / "go", "rueidis"],
    "jedis": [*JAVA, "jedis"],
    "lettuce": [*JAVA, "lettuce"],
    "lettuce MasterReplica": [*JAVA, "lettuce MasterReplica"],
    "redisson": [*JAVA, "redisson"],
    "redis-rs": [BUILT / "rust/debug/clients", "redis-rs"],
    "fred": [BUILT / "rust/debug/clients", "fred"],
}


class Client:
    """One running program."""

    def __init__(self, library, on):
        self.library = library
        self.replica = None
        self.writes = []
        self._dir = on.dir
        self._process = on.start(library, [*PROGRAMS[library], *on.addresses()])
        self._output = open(on.dir / library, encoding="utf-8")
        self._rest = ""

    def read(self):
        """Reads the program's output since the last call."""
        *lines, self._rest = (self._rest + self._output.read()).split("\n")
        for line in lines:
            number, began, *ended = line.split(" ", 3)
            if number == "replica":
                self.replica = began
            else:
                self.writes.append((int(number), float(began), float(ended[0]), ended[1]))

    def has_written(self, since, times=1):
        """Whether this many writes that began since then were acknowledged, the last ones without an error between them."""
        self.read()
        if (status := self._process.poll()) is not None:
            errors = (self._dir / f"{self.library}.errors").read_text()
            raise RuntimeError(f"{self.library} has ended with {status}:\n{errors[-2000:]}")
        recent = takewhile(lambda write: write[1] >= since and write[3] == "ok", reversed(self.writes))
        return sum(1 for _ in recent) >= times

    def pause_ms(self, since):
        """The longest time without an acknowledged write that ended after this moment."""
        ended = [write[2] for write in self.writes if write[3] == "ok"]
        return max(after - before for before, after in zip(ended, ended[1:]) if after >= since)

    def errors(self, since):
        return [write[3] for write in self.writes if write[3] != "ok" and write[2] >= since]

    def lost(self, since, master):
        """How many writes that were acknowledged after this moment this server does not have."""
        kept = master.smembers(self.library)
        acknowledged = (write for write in self.writes if write[3] == "ok" and write[2] >= since)
        return sum(1 for write in acknowledged if str(write[0]) not in kept)


def wait_for_all(clients, limit_s, **writes):
    """Returns the clients that did not complete these writes within the time limit."""
    ends_at = time.monotonic() + limit_s
    waiting = clients
    while waiting and time.monotonic() < ends_at:
        time.sleep(0.1)
        waiting = [client for client in waiting if not client.has_written(**writes)]
    return waiting
