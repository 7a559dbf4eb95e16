# Tests when each alert of alerts.yml fires and when it does not: `promtool test rules alerts_test.yml`.
#
# a, b and c are the nodes of a cluster. `count` shows that each alert fires once, however many nodes report the group.
rule_files: [alerts.yml]
evaluation_interval: 30s

tests:
  - name: One node of three restarts, and does not know its servers yet
    interval: 15s
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x8 0 0 1x40" }
      - { series: 'up{job="redis-failover", instance="b"}', values: "1x50" }
      - { series: 'up{job="redis-failover", instance="c"}', values: "1x50" }
      - { series: 'redis_failover_has_leader{job="redis-failover", instance="a"}', values: "1x8 _ _ 0 1x39" }
      - { series: 'redis_failover_has_leader{job="redis-failover", instance="b"}', values: "1x50" }
      - { series: 'redis_failover_has_leader{job="redis-failover", instance="c"}', values: "1x50" }
      - { series: 'redis_failover_group_writable{job="redis-failover", instance="a", group="shop"}', values: "1x8 _ _ 0 1x39" }
      - { series: 'redis_failover_group_writable{job="redis-failover", instance="b", group="shop"}', values: "1x50" }
      - { series: 'redis_failover_group_writable{job="redis-failover", instance="c", group="shop"}', values: "1x50" }
      - { series: 'redis_failover_group_candidates{job="redis-failover", instance="a", group="shop"}', values: "2x8 _ _ 0 2x39" }
      - { series: 'redis_failover_group_candidates{job="redis-failover", instance="b", group="shop"}', values: "2x50" }
      - { series: 'redis_failover_group_candidates{job="redis-failover", instance="c", group="shop"}', values: "2x50" }
      - { series: 'redis_failover_hook_calls_total{job="redis-failover", instance="a", hook="pager", outcome="failed"}', values: "3x8 _ _ 0x40" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 1m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 2m30s, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: [] }

  - name: A single node restarts while its master is replaced
    interval: 15s
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x8 0 1x40" }
      - { series: 'redis_failover_has_leader{job="redis-failover", instance="a"}', values: "1x8 _ 1x40" }
      - { series: 'redis_failover_group_writable{job="redis-failover", instance="a", group="shop"}', values: "1x8 _ 0 1x39" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 2m30s, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: [] }

  - name: A master is dead and not replaced; c is cut off and still reaches it
    interval: 15s
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x50" }
      - { series: 'redis_failover_has_leader{job="redis-failover", instance="a"}', values: "1x50" }
      - { series: 'redis_failover_has_leader{job="redis-failover", instance="b"}', values: "1x50" }
      - { series: 'redis_failover_has_leader{job="redis-failover", instance="c"}', values: "1x4 0x46" }
      - { series: 'redis_failover_group_writable{job="redis-failover", instance="a", group="shop"}', values: "1x4 0x46" }
      - { series: 'redis_failover_group_writable{job="redis-failover", instance="b", group="shop"}', values: "1x4 0x46" }
      - { series: 'redis_failover_group_writable{job="redis-failover", instance="c", group="shop"}', values: "1x50" }
      - { series: 'redis_failover_group_writable{job="redis-failover", instance="a", group="carts"}', values: "1x50" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 1m, exp_samples: [] }
      - expr: 'count by (alertname, group, instance, severity) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="RedisFailoverGroupNotWritable", group="shop", severity="critical"}', value: 1 }
          - { labels: '{alertname="RedisFailoverNodeStale", instance="c", severity="warning"}', value: 1 }

  - name: c is cut off, and has missed that shop was resumed and that carts lost its replicas
    interval: 1m
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x800" }
      - { series: 'redis_failover_has_leader{job="redis-failover", instance="a"}', values: "1x800" }
      - { series: 'redis_failover_has_leader{job="redis-failover", instance="c"}', values: "0x800" }
      - { series: 'redis_failover_group_halted{job="redis-failover", instance="a", group="shop"}', values: "0x800" }
      - { series: 'redis_failover_group_halted{job="redis-failover", instance="c", group="shop"}', values: "1x800" }
      - { series: 'redis_failover_group_candidates{job="redis-failover", instance="a", group="carts"}', values: "0x800" }
      - { series: 'redis_failover_group_candidates{job="redis-failover", instance="c", group="carts"}', values: "1x800" }
      - { series: 'redis_failover_group_acted_on{job="redis-failover", instance="a", group="carts"}', values: "0x800" }
      - { series: 'redis_failover_group_acted_on{job="redis-failover", instance="c", group="carts"}', values: "1x800" }
      - { series: 'redis_failover_group_diagnosis{job="redis-failover", instance="c", group="shop", diagnosis="TwoMasters"}', values: "1x800" }
    promql_expr_test:
      - expr: 'count by (alertname, group, instance) (ALERTS{alertstate="firing"})'
        eval_time: 12h30m
        exp_samples:
          - { labels: '{alertname="RedisFailoverNodeStale", instance="c"}', value: 1 }
          - { labels: '{alertname="RedisFailoverNoCandidate", group="carts"}', value: 1 }
          - { labels: '{alertname="RedisFailoverGroupStillPaused", group="carts"}', value: 1 }

  - name: A second master is demoted in carts, and stays in shop
    interval: 15s
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x50" }
      - { series: 'redis_failover_group_diagnosis{job="redis-failover", instance="a", group="carts", diagnosis="TwoMasters"}', values: "1 1 stale" }
      - { series: 'redis_failover_group_diagnosis{job="redis-failover", instance="a", group="shop", diagnosis="TwoMasters"}', values: "1x50" }
      - { series: 'redis_failover_group_diagnosis{job="redis-failover", instance="b", group="shop", diagnosis="TwoMasters"}', values: "1x50" }
    promql_expr_test:
      - expr: 'count by (alertname, group) (ALERTS{alertstate="firing"})'
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="RedisFailoverTwoMasters", group="shop"}', value: 1 }

  - name: Two of three nodes are dead, and then the master dies too
    interval: 15s
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x80" }
      - { series: 'up{job="redis-failover", instance="b"}', values: "1x4 0x76" }
      - { series: 'up{job="redis-failover", instance="c"}', values: "1x4 0x76" }
      - { series: 'redis_failover_has_leader{job="redis-failover", instance="a"}', values: "1x4 0x76" }
      - { series: 'redis_failover_stale_seconds{job="redis-failover", instance="a"}', values: "0x4 0+15x76" }
      - { series: 'redis_failover_group_writable{job="redis-failover", instance="a", group="shop"}', values: "1x40 0x40" }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="RedisFailoverQuorumLost"}', value: 1 }
          - { labels: '{alertname="RedisFailoverNodeDown", instance="b"}', value: 1 }
          - { labels: '{alertname="RedisFailoverNodeDown", instance="c"}', value: 1 }
      - expr: 'count by (alertname, group) (ALERTS{alertstate="firing", group="shop"})'
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="RedisFailoverGroupNotWritable", group="shop"}', value: 1 }

  - name: There is a leader, but too few nodes to agree that a master is dead
    interval: 15s
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x50" }
      - { series: 'redis_failover_has_leader{job="redis-failover", instance="a"}', values: "1x50" }
      - { series: 'redis_failover_is_leader{job="redis-failover", instance="a"}', values: "1x50" }
      - { series: 'redis_failover_group_diagnosis{job="redis-failover", instance="a", group="shop", diagnosis="QuorumLost"}', values: "1x50" }
      - { series: 'redis_failover_group_diagnosis{job="redis-failover", instance="a", group="carts", diagnosis="QuorumLost"}', values: "1x50" }
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="RedisFailoverQuorumLost", job="redis-failover"}', value: 1 }

  - name: One of two clusters is gone
    interval: 15s
    input_series:
      - { series: 'up{job="redis-failover-eu", instance="a"}', values: "1x4 0x46" }
      - { series: 'up{job="redis-failover-eu", instance="b"}', values: "1x4 0x46" }
      - { series: 'up{job="redis-failover-us", instance="c"}', values: "1x50" }
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="RedisFailoverNoNodeAnswers", job="redis-failover-eu"}', value: 1 }

  - name: Prometheus reads no node at all
    interval: 15s
    input_series:
      - { series: 'up{job="something else", instance="a"}', values: "1x50" }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="RedisFailoverNoNodeAnswers"}', value: 1 }

  - name: One group is halted, another is paused, a third works
    interval: 15m
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x120" }
      - { series: 'redis_failover_group_halted{job="redis-failover", instance="a", group="shop"}', values: "1x120" }
      - { series: 'redis_failover_group_halted{job="redis-failover", instance="b", group="shop"}', values: "1x120" }
      - { series: 'redis_failover_group_halted{job="redis-failover", instance="a", group="carts"}', values: "0x120" }
      - { series: 'redis_failover_group_halted{job="redis-failover", instance="a", group="users"}', values: "0x120" }
      - { series: 'redis_failover_group_acted_on{job="redis-failover", instance="a", group="shop"}', values: "0x120" }
      - { series: 'redis_failover_group_acted_on{job="redis-failover", instance="b", group="shop"}', values: "0x120" }
      - { series: 'redis_failover_group_acted_on{job="redis-failover", instance="a", group="carts"}', values: "0x120" }
      - { series: 'redis_failover_group_acted_on{job="redis-failover", instance="a", group="users"}', values: "1x120" }
    promql_expr_test:
      - expr: 'count by (alertname, group) (ALERTS{alertstate="firing"})'
        eval_time: 1h
        exp_samples:
          - { labels: '{alertname="RedisFailoverGroupHalted", group="shop"}', value: 1 }

  - name: A group was paused long ago
    interval: 1m
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x800" }
      - { series: 'redis_failover_group_halted{job="redis-failover", instance="a", group="carts"}', values: "0x800" }
      - { series: 'redis_failover_group_acted_on{job="redis-failover", instance="a", group="carts"}', values: "0x800" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 11h, exp_samples: [] }
      - expr: 'count by (alertname, group) (ALERTS{alertstate="firing"})'
        eval_time: 12h30m
        exp_samples:
          - { labels: '{alertname="RedisFailoverGroupStillPaused", group="carts"}', value: 1 }

  - name: The next failover would fail, or finds no replica
    interval: 15s
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x50" }
      - { series: 'redis_failover_group_candidates{job="redis-failover", instance="a", group="shop"}', values: "1x50" }
      - { series: 'redis_failover_group_candidates{job="redis-failover", instance="a", group="carts"}', values: "0x50" }
      - { series: 'redis_failover_group_candidates{job="redis-failover", instance="b", group="carts"}', values: "0x50" }
      - { series: 'redis_failover_group_errors{job="redis-failover", instance="a", group="shop"}', values: "2x50" }
      - { series: 'redis_failover_group_errors{job="redis-failover", instance="b", group="shop"}', values: "1x50" }
      - { series: 'redis_failover_group_errors{job="redis-failover", instance="a", group="carts"}', values: "0x50" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: [] }
      - expr: 'count by (alertname, group) (ALERTS{alertstate="firing"})'
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="RedisFailoverNextFailoverWouldFail", group="shop"}', value: 1 }
          - { labels: '{alertname="RedisFailoverNoCandidate", group="carts"}', value: 1 }

  # The clock of these tests begins at 0.
  - name: A master is replaced after 5 minutes, writes are lost, and two more failovers follow
    interval: 15s
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x400" }
      - { series: 'redis_failover_group_last_failover_timestamp_seconds{job="redis-failover", instance="a", group="shop"}', values: "_x20 300x380" }
      - { series: 'redis_failover_group_last_failover_timestamp_seconds{job="redis-failover", instance="b", group="shop"}', values: "_x20 300x380" }
      - { series: 'redis_failover_group_last_loss_timestamp_seconds{job="redis-failover", instance="a", group="shop"}', values: "_x20 300x380" }
      - { series: 'redis_failover_group_last_loss_timestamp_seconds{job="redis-failover", instance="b", group="shop"}', values: "_x20 300x380" }
      - { series: 'redis_failover_group_last_flapping_timestamp_seconds{job="redis-failover", instance="a", group="shop"}', values: "_x20 300x380" }
      - { series: 'redis_failover_group_last_flapping_timestamp_seconds{job="redis-failover", instance="b", group="shop"}', values: "_x20 300x380" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 4m30s, exp_samples: [] }
      - expr: 'count by (alertname, group) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="RedisFailoverFlapping", group="shop"}', value: 1 }
          - { labels: '{alertname="RedisFailoverHappened", group="shop"}', value: 1 }
          - { labels: '{alertname="RedisFailoverWritesPossiblyLost", group="shop"}', value: 1 }
      - expr: 'count by (alertname, group) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="RedisFailoverWritesPossiblyLost", group="shop"}', value: 1 }
      - { expr: 'ALERTS', eval_time: 70m, exp_samples: [] }

  - name: A proxy cannot be told of a new master for 15 minutes
    interval: 15s
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x200" }
      - { series: 'redis_failover_hook_calls_waiting{job="redis-failover", instance="a", hook="codis"}', values: "0x20 1x60 0x120" }
      - { series: 'redis_failover_hook_calls_waiting{job="redis-failover", instance="a", hook="pager"}', values: "0x20 1x4 0x176" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 8m, exp_samples: [] }
      - expr: 'count by (alertname, hook) (ALERTS{alertstate="firing"})'
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="RedisFailoverHookWaits", hook="codis"}', value: 1 }
      - { expr: 'ALERTS', eval_time: 25m, exp_samples: [] }

  - name: A hook fails on the leading node
    interval: 15s
    input_series:
      - { series: 'up{job="redis-failover", instance="a"}', values: "1x200" }
      - { series: 'redis_failover_hook_calls_total{job="redis-failover", instance="a", hook="pager", outcome="failed"}', values: "0x20 1x180" }
      - { series: 'redis_failover_hook_calls_total{job="redis-failover", instance="b", hook="pager", outcome="failed"}', values: "0x200" }
      - { series: 'redis_failover_hook_calls_total{job="redis-failover", instance="a", hook="codis", outcome="delivered"}', values: "0+1x200" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 4m, exp_samples: [] }
      - expr: 'count by (alertname, hook) (ALERTS{alertstate="firing"})'
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="RedisFailoverHookFails", hook="pager"}', value: 1 }
      - { expr: 'ALERTS', eval_time: 30m, exp_samples: [] }
