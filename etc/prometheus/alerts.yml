# Alerts for redis-failover. Load this file with `rule_files` in prometheus.yml; docs/http.md has an example.
#
# All nodes report every group, so the rules combine them: an alert is about a group or a cluster, and fires once.
# The label `job` identifies the cluster. The names of these jobs must contain "redis-failover".
#
# NODE in a description is any node of the cluster.
groups:
  - name: redis-failover
    rules:
      # Nodes that have lost the leader while others have one. They report old masters and states, which do not count.
      - record: redis_failover:cut_off
        expr: |
          (redis_failover_stale_seconds > 10 or redis_failover_has_leader == 0)
          and on (job)
          max by (job) (redis_failover_has_leader) == 1

      - alert: RedisFailoverGroupNotWritable
        expr: max by (job, group) (redis_failover_group_writable unless on (job, instance) redis_failover:cut_off) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Group {{ $labels.group }} accepts no writes"
          description: >-
            The master refuses writes or does not answer as a master, and was not replaced within 30 s.
            Run `curl http://NODE:11000/v1/groups/{{ $labels.group }}`: `diagnosis` says what is wrong, and
            `not_acting_because` says why nothing is done.
            If the master is dead and a replica is good enough, `POST /v1/groups/{{ $labels.group }}/failover` promotes it.

      - alert: RedisFailoverGroupHalted
        expr: max by (job, group) (redis_failover_group_halted unless on (job, instance) redis_failover:cut_off) == 1
        labels:
          severity: critical
        annotations:
          summary: "Group {{ $labels.group }} is halted after a failed failover"
          description: >-
            Nothing is done to this group until you resume it, even if its master dies.
            Read `status_reason` in `GET /v1/groups/{{ $labels.group }}`, remove the cause, and run
            `curl -X POST http://NODE:11000/v1/groups/{{ $labels.group }}/resume`.

      - alert: RedisFailoverTwoMasters
        expr: |
          max by (job, group) (
            redis_failover_group_diagnosis{diagnosis="TwoMasters"} unless on (job, instance) redis_failover:cut_off
          ) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Group {{ $labels.group }} has two masters"
          description: >-
            Writes to the second master are lost when it becomes a replica.
            Run `curl http://NODE:11000/v1/groups/{{ $labels.group }}`: `diagnosis` names the server, and
            `not_acting_because` says why it stays a master.

      - alert: RedisFailoverQuorumLost
        expr: |
          max by (job) (redis_failover_has_leader) == 0
          or
          max by (job) (
            redis_failover_group_diagnosis{diagnosis="QuorumLost"} and on (job, instance) redis_failover_is_leader == 1
          ) == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The nodes of {{ $labels.job }} have no quorum"
          description: >-
            No dead master is replaced until more nodes run and reach each other.
            `problems` in `GET /v1/health` says what is missing. Start the nodes that are down, and check the network
            between them, or the ZooKeeper or etcd that they use.

      - alert: RedisFailoverNoNodeAnswers
        expr: |
          max by (job) (up{job=~".*redis-failover.*"}) == 0
          or
          absent(up{job=~".*redis-failover.*"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No node of redis-failover answers Prometheus"
          description: >-
            It is possible that no node is monitoring your Redis servers.
            Check that the nodes run (`curl http://NODE:11000/v1/health`) and that Prometheus reaches them.
            If they do, check the scrape configuration: the name of the job must contain "redis-failover".

      - alert: RedisFailoverNodeDown
        expr: |
          up{job=~".*redis-failover.*"} == 0
          and on (job)
          max by (job) (up{job=~".*redis-failover.*"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.instance }} of redis-failover is down"
          description: >-
            The other nodes continue, but one more failure may leave them without a quorum.
            Start the node. If it is permanently lost, replace it: see `POST /v1/cluster/members`.

      - alert: RedisFailoverNodeStale
        expr: redis_failover:cut_off
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.instance }} of redis-failover is cut off from the others"
          description: >-
            It returns the last known masters, which may be out of date.
            `problems` in `GET /v1/health` of this node says why. Check the network between the nodes.
            Its answers are correct again when it reaches the others; a restart does not help.

      - alert: RedisFailoverNoCandidate
        expr: max by (job, group) (redis_failover_group_candidates unless on (job, instance) redis_failover:cut_off) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "No replica of group {{ $labels.group }} could be promoted"
          description: >-
            If the master dies now, nothing replaces it.
            `not_eligible_because` in `GET /v1/groups/{{ $labels.group }}` says for each replica what is wrong.
            Repair a replica or attach one.

      - alert: RedisFailoverNextFailoverWouldFail
        expr: max by (job, group) (redis_failover_group_errors unless on (job, instance) redis_failover:cut_off) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The next failover of group {{ $labels.group }} would fail"
          description: >-
            Run `redis-failover doctor --nodes http://NODE:11000 {{ $labels.group }}`. It names each problem and how to
            solve it.

      # These three read the history, which survives a restart of the nodes.
      - alert: RedisFailoverFlapping
        expr: time() - max by (job, group) (redis_failover_group_last_flapping_timestamp_seconds) < 900
        labels:
          severity: warning
        annotations:
          summary: "The master of group {{ $labels.group }} was replaced three times within a minute"
          description: >-
            Something kills the masters one after the other: often a query, too little memory, or an unstable network.
            Compare `cause` and `reason` in `GET /v1/history?group={{ $labels.group }}` with the logs of the servers.

      - alert: RedisFailoverHappened
        expr: time() - max by (job, group) (redis_failover_group_last_failover_timestamp_seconds) < 900
        labels:
          severity: info
        annotations:
          summary: "A dead master of group {{ $labels.group }} was replaced"
          description: >-
            The group has a new master. `GET /v1/history?group={{ $labels.group }}` says why, and how long no writes were
            accepted. Find out why the old master died, and start it again: it becomes a replica.
            This alert ends 15 minutes after the failover.

      - alert: RedisFailoverWritesPossiblyLost
        expr: time() - max by (job, group) (redis_failover_group_last_loss_timestamp_seconds) < 3600
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} may have lost acknowledged writes"
          description: >-
            No replica had received the last writes of a master, or an old master accepted writes after it was replaced.
            `bytes_possibly_lost` in `GET /v1/history?group={{ $labels.group }}` says how much, and `started_at` when.
            Read `reason`: a few bytes may be only pings. Otherwise tell the owners of the data. This alert ends after an hour.

      # Only the leading node runs most hooks, so the counts of the nodes can be added up.
      - alert: RedisFailoverHookFails
        expr: sum by (job, hook) (increase(redis_failover_hook_calls_total{outcome="failed"}[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "The hook {{ $labels.hook }} fails"
          description: >-
            This hook did not deliver an event, possibly the address of a new master.
            `last_error` in `GET /v1/hooks` of the leading node says why. Calls that failed permanently are not retried.

      # Calls of proxies are never given up, and other calls only after hours.
      - alert: RedisFailoverHookWaits
        expr: max by (job, hook) (redis_failover_hook_calls_waiting) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Calls of the hook {{ $labels.hook }} have been waiting for 5 minutes"
          description: >-
            A proxy or script may not have learned of a new master, so clients may still use the old one.
            `last_error` in `GET /v1/hooks` of the leading node says why. The calls are retried.

      - alert: RedisFailoverGroupStillPaused
        expr: |
          max by (job, group) (
            (redis_failover_group_acted_on unless redis_failover_group_halted == 1)
            unless on (job, instance) redis_failover:cut_off
          ) == 0
        for: 12h
        labels:
          severity: info
        annotations:
          summary: "Group {{ $labels.group }} has been paused for 12 hours"
          description: >-
            Its master is not replaced if it dies. If the work is done, run
            `curl -X POST http://NODE:11000/v1/groups/{{ $labels.group }}/resume`.
            If Sentinels still act on the group, use `redis-failover takeover` instead.
