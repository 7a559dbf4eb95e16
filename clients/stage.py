"""Starts and stops a master with two replicas, three nodes of redis-failover or three Sentinels, and optionally a front."""

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from pathlib import Path

import redis

GROUP = "cache"
START_LIMIT_S = 60


def free_ports(count):
    """Returns loopback ports that are currently free."""
    with contextlib.ExitStack() as held:
        sockets = [held.enter_context(socket.socket()) for _ in range(count)]
        for one in sockets:
            one.bind(("127.0.0.1", 0))
        return [one.getsockname()[1] for one in sockets]


def wait_until(what, holds, limit_s=START_LIMIT_S):
    ends_at = time.monotonic() + limit_s
    while not holds():
        if time.monotonic() > ends_at:
            raise TimeoutError(f"timed out after {limit_s} s waiting until {what}")
        time.sleep(0.05)


def connect(port):
    return redis.Redis(port=port, socket_timeout=5, decode_responses=True)


class Stage:
    """Stops all its processes on exit. `way` is how clients reach the master: `ours`, `front` or `Sentinel`."""

    def __init__(self, way, binary):
        self.way = way
        self.front = None
        self.dir = Path(tempfile.mkdtemp(prefix="redis-failover-clients-"))
        self.processes = []
        try:
            self._start_servers()
            start = self._start_sentinels if way == "Sentinel" else self._start_ours
            self.sentinels = start(binary)
            self.wait_until_whole()
            if way == "front":
                self._start_front(binary)
        except BaseException:
            self.__exit__()
            raise

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes:
            process.kill()
        for process in self.processes:
            process.wait()
        shutil.rmtree(self.dir)

    def start(self, name, command, **options):
        """Its output goes to a file with this name. The kernel ends it if this program is killed."""
        output = open(self.dir / name, "wb")
        command = ["setpriv", "--pdeathsig", "KILL", "--", *map(str, command)]
        errors = open(self.dir / f"{name}.errors", "wb")
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=errors, **options)
        self.processes.append(process)
        return process

    def _start_servers(self):
        self.ports = free_ports(3)
        self.servers = {}
        for port in self.ports:
            self._configure(port, "" if port == self.ports[0] else f"replicaof 127.0.0.1 {self.ports[0]}\n")
            self._start_server(port)
        wait_until("the servers answer", lambda: all(map(answers, self.ports)))
        connect(self.ports[0]).set("role", "master")
        for port in self.ports[1:]:
            replica = connect(port)
            wait_until("a replica has a copy", lambda: replica.get("role") == "master")
            # A client that reads this value has read from a replica.
            replica.config_set("replica-read-only", "no")
            replica.set("role", "replica")
            replica.config_set("replica-read-only", "yes")

    def _configure(self, port, replicaof):
        place = self.dir / f"server-{port}"
        place.mkdir(exist_ok=True)
        (place / "redis.conf").write_text(f'port {port}\nbind 127.0.0.1\nsave ""\ndir {place}\n{replicaof}')

    def _start_server(self, port):
        config = self.dir / f"server-{port}/redis.conf"
        self.servers[port] = self.start(f"server-{port}.log", ["redis-server", config])

    def _start_ours(self, binary):
        http, raft, sentinels = free_ports(3), free_ports(3), free_ports(3)
        cluster = ",".join(f"127.0.0.1:{port}" for port in raft)
        config = self.dir / "failover.toml"
        config.write_text(f'[[group]]\nname = "{GROUP}"\nmaster = "127.0.0.1:{self.ports[0]}"\n')
        for node in range(3):
            flags = {
                "config": config,
                "addr": f"127.0.0.1:{http[node]}",
                "sentinel_addr": f"127.0.0.1:{sentinels[node]}",
                "raft_addr": f"127.0.0.1:{raft[node]}",
                "raft_data_dir": self.dir / f"node-{node}",
                "raft_cluster": cluster,
                "check_interval": 100,
                "max_down_time": 1,
                # One fault follows another here.
                "cooldown": 0,
            }
            self.start(f"node-{node}.log", [binary, *(f"-{name}={value}" for name, value in flags.items())])
        self.nodes = ",".join(f"http://127.0.0.1:{port}" for port in http)
        return sentinels

    def _start_front(self, binary):
        [self.front] = free_ports(1)
        address = f"127.0.0.1:{self.front}"
        self.start("front.log", [binary, "front", "--listen", address, "--group", GROUP, "--nodes", self.nodes])
        wait_until("the front leads to the master", lambda: answers(self.front))

    def _start_sentinels(self, _binary):
        ports = free_ports(3)
        for port in ports:
            place = self.dir / f"sentinel-{port}"
            place.mkdir()
            (place / "sentinel.conf").write_text(
                f"port {port}\nbind 127.0.0.1\ndir {place}\n"
                f"sentinel monitor {GROUP} 127.0.0.1 {self.ports[0]} 2\n"
                f"sentinel down-after-milliseconds {GROUP} 1000\n"
            )
            command = ["redis-server", place / "sentinel.conf", "--sentinel"]
            self.start(f"sentinel-{port}.log", command)
        return ports

    def wait_until_whole(self):
        """Waits until every monitor knows the other monitors and both replicas."""
        for port in self.sentinels:
            wait_until(f"the Sentinel on {port} knows all monitors and replicas", lambda: self._knows_all(port))

    def _knows_all(self, port):
        if not answers(port):
            return False
        try:
            sentinel = connect(port)
            master = sentinel.sentinel_master(GROUP)
            replicas = sentinel.sentinel_slaves(GROUP)
        except redis.RedisError:
            return False
        linked = [replica for replica in replicas if replica["master-link-status"] == "ok"]
        return master["flags"] == "master" and master["num-other-sentinels"] == 2 and len(linked) == 2

    def addresses(self):
        """The arguments for a client: the Sentinels and the group, or the front."""
        if self.front:
            return [f"127.0.0.1:{self.front}"]
        return [",".join(f"127.0.0.1:{port}" for port in self.sentinels), GROUP]

    def strike(self, fault):
        """Injects the fault into the master, and returns the time just before it, in ms since 1970."""
        master = self.servers[self.master()]
        at = time.time() * 1000
        if fault == "switchover":
            connect(self.sentinels[0]).execute_command("SENTINEL", "FAILOVER", GROUP)
        else:
            os.kill(master.pid, {"kill -9": signal.SIGKILL, "hang": signal.SIGSTOP}[fault])
        return at

    def restart(self, port):
        """Ends a server that died or hangs, and starts it as a replica."""
        process = self.servers[port]
        process.kill()
        process.wait()
        self._configure(port, f"replicaof 127.0.0.1 {self.master()}\n")
        self._start_server(port)
        wait_until("the old master is a replica", lambda: self.follows(port))

    def master(self):
        """The port of the master, as the monitors report it."""
        return int(connect(self.sentinels[0]).execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP)[1])

    def follows(self, port):
        """Whether the old master is a replica of the new one."""
        try:
            replication = connect(port).info("replication")
        except redis.RedisError:
            return False
        return replication["role"] == "slave" and replication["master_link_status"] == "up"


def answers(port):
    try:
        return connect(port).ping()
    except redis.RedisError:
        return False
