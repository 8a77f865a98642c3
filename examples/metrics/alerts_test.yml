# Run by `promtool test rules examples/metrics/alerts_test.yml`. Each rule fires for a service in trouble, and stays
# quiet for a healthy one.
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: a service in trouble
    interval: 1m
    input_series:
      - series: leasehold_losses_total{job="shop", class="checkout", primitive="mutex", reason="unreachable"}
        values: "0x9 1x10"
      - series: leasehold_losses_total{job="shop", class="export", primitive="mutex", reason="hold_limit"}
        values: "0x9 1x10"
      - series: leasehold_bypassed_total{job="shop", class="tenants", primitive="semaphore"}
        values: "0x9 40x10"
      - series: leasehold_missed_turns_total{job="shop", class="bookings", primitive="fair_lock"}
        values: "0x9 1x10"
      - series: leasehold_throttled{job="shop", class="tenants", primitive="semaphore"}
        values: "600x19"
      - series: leasehold_sessions_in_outage{job="shop"}
        values: "0x9 1x10"
      - series: leasehold_renewal_failures_total{job="shop", class="checkout", primitive="mutex"}
        values: "0+5x19"
      - series: leasehold_renewal_lag_seconds_bucket{job="shop", class="checkout", primitive="mutex", le="5"}
        values: "0x19"
      - series: leasehold_renewal_lag_seconds_bucket{job="shop", class="checkout", primitive="mutex", le="10"}
        values: "0+6x19"
      - series: leasehold_renewal_lag_seconds_bucket{job="shop", class="checkout", primitive="mutex", le="+Inf"}
        values: "0+6x19"
      - series: leasehold_acquires_total{job="shop", class="checkout", primitive="mutex", outcome="acquired"}
        values: "0+80x19"
      - series: leasehold_acquires_total{job="shop", class="checkout", primitive="mutex", outcome="busy"}
        values: "0+900x19"
      - series: leasehold_acquires_total{job="shop", class="checkout", primitive="mutex", outcome="timed_out"}
        values: "0+10x19"
      - series: leasehold_acquires_total{job="shop", class="checkout", primitive="mutex", outcome="redis_error"}
        values: "0+10x19"
      - series: leasehold_wait_seconds_bucket{job="shop", class="checkout", primitive="mutex", le="2.5"}
        values: "0+80x19"
      - series: leasehold_wait_seconds_bucket{job="shop", class="checkout", primitive="mutex", le="5"}
        values: "0+100x19"
      - series: leasehold_wait_seconds_bucket{job="shop", class="checkout", primitive="mutex", le="+Inf"}
        values: "0+100x19"
      - series: leasehold_wait_seconds_count{job="shop", class="checkout", primitive="mutex"}
        values: "0+100x19"
    promql_expr_test:
      - expr: count by (alertname, class) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="LeaseholdLockLost", class="checkout"}'
            value: 1
          - labels: '{alertname="LeaseholdHoldLimitReached", class="export"}'
            value: 1
          - labels: '{alertname="LeaseholdRedisUnreachable"}'
            value: 1
          - labels: '{alertname="LeaseholdRenewalsFail", class="checkout"}'
            value: 1
          - labels: '{alertname="LeaseholdRenewalsLate", class="checkout"}'
            value: 1
          - labels: '{alertname="LeaseholdRedisErrors", class="checkout"}'
            value: 1
          - labels: '{alertname="LeaseholdLimitBypassed", class="tenants"}'
            value: 1
          - labels: '{alertname="LeaseholdCallersGiveUp", class="checkout"}'
            value: 1
          - labels: '{alertname="LeaseholdOverloaded", class="tenants"}'
            value: 1
          - labels: '{alertname="LeaseholdLongWaits", class="checkout"}'
            value: 1
          - labels: '{alertname="LeaseholdTurnMissed", class="bookings"}'
            value: 1
  - name: a healthy service
    interval: 1m
    input_series:
      - series: leasehold_losses_total{job="shop", class="checkout", primitive="mutex", reason="unreachable"}
        values: "1x19"
      # A deployment ends sessions that still hold locks, and operators release some by force.
      - series: leasehold_losses_total{job="shop", class="checkout", primitive="mutex", reason="shutdown"}
        values: "0+1x19"
      - series: leasehold_losses_total{job="shop", class="checkout", primitive="mutex", reason="force_released"}
        values: "0+1x19"
      - series: leasehold_bypassed_total{job="shop", class="tenants", primitive="semaphore"}
        values: "40x19"
      - series: leasehold_missed_turns_total{job="shop", class="bookings", primitive="fair_lock"}
        values: "1x19"
      - series: leasehold_throttled{job="shop", class="tenants", primitive="semaphore"}
        values: "0x19"
      # A failover.
      - series: leasehold_sessions_in_outage{job="shop"}
        values: "0x9 1 0x8"
      # One renewal was lost and repeated.
      - series: leasehold_renewal_failures_total{job="shop", class="checkout", primitive="mutex"}
        values: "0x9 1x10"
      - series: leasehold_renewal_lag_seconds_bucket{job="shop", class="checkout", primitive="mutex", le="0.1"}
        values: "0+6x19"
      - series: leasehold_renewal_lag_seconds_bucket{job="shop", class="checkout", primitive="mutex", le="+Inf"}
        values: "0+6x19"
      - series: leasehold_acquires_total{job="shop", class="checkout", primitive="mutex", outcome="acquired"}
        values: "0+100x19"
      - series: leasehold_acquires_total{job="shop", class="checkout", primitive="mutex", outcome="busy"}
        values: "0+900x19"
      - series: leasehold_acquires_total{job="shop", class="checkout", primitive="mutex", outcome="timed_out"}
        values: "0+1x19"
      - series: leasehold_wait_seconds_bucket{job="shop", class="checkout", primitive="mutex", le="0.1"}
        values: "0+101x19"
      - series: leasehold_wait_seconds_bucket{job="shop", class="checkout", primitive="mutex", le="+Inf"}
        values: "0+101x19"
    promql_expr_test:
      - expr: ALERTS
        eval_time: 15m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 19m
        exp_samples: []
  - name: an overload that ends, and bursts
    interval: 1m
    input_series:
      - series: leasehold_throttled{job="shop", class="lasting", primitive="semaphore"}
        values: "0x4 600x2 0 600x2 0 600x6 0x10"
      - series: leasehold_throttled{job="shop", class="bursts", primitive="semaphore"}
        values: "0x4 5000x1 0x4 5000x1 0x16"
      # The series appears with its first burst.
      - series: leasehold_throttled{job="shop", class="first_burst", primitive="semaphore"}
        values: "_x5 5000x1 0x23"
    promql_expr_test:
      - expr: count by (alertname, class) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="LeaseholdOverloaded", class="lasting"}'
            value: 1
      - expr: ALERTS
        eval_time: 24m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertstate="firing", class!="lasting"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: a queue in trouble beside a healthy one, and its repair
    interval: 1m
    input_series:
      - series: leasehold_queue_blocked_keys{job="shop", queue="stuck"}
        values: "0x4 2x9 0x5"
      - series: leasehold_queue_dead_letters{job="shop", queue="stuck"}
        values: "0x4 1x9 0x5"
      - series: leasehold_queue_oldest_age_seconds{job="shop", queue="stuck"}
        values: "1500+60x14 0x5"
      - series: leasehold_queue_blocked_keys{job="shop", queue="retrying"}
        values: "0x20"
      - series: leasehold_queue_oldest_age_seconds{job="shop", queue="retrying"}
        values: "0+60x20"
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="LeaseholdQueueKeyBlocked", queue="stuck"}'
            value: 1
          - labels: '{alertname="LeaseholdQueueDeadLetters", queue="stuck"}'
            value: 1
          - labels: '{alertname="LeaseholdQueueBacklogOld", queue="stuck"}'
            value: 1
      - expr: ALERTS
        eval_time: 20m
        exp_samples: []
  - name: too few slots, beside a queue that catches up after a pause
    interval: 1m
    input_series:
      - series: leasehold_queue_slot_wait_seconds{job="shop", queue="starved"}
        values: "0x2 100x11 0x5"
      - series: leasehold_queue_slot_wait_seconds{job="shop", queue="resumed"}
        values: "0x8 600x2 0x8"
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - labels: '{alertname="LeaseholdQueueShortOfSlots", queue="starved"}'
            value: 1
      - expr: ALERTS
        eval_time: 20m
        exp_samples: []
  - name: a damaged queue beside a healthy one
    interval: 1m
    input_series:
      - series: leasehold_queue_damaged{job="shop", queue="evicted"}
        values: "0x7 1 0x11"
      - series: leasehold_queue_damaged{job="shop", queue="healthy"}
        values: "0x20"
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="LeaseholdQueueDamaged", queue="evicted"}'
            value: 1
      - expr: ALERTS
        eval_time: 20m
        exp_samples: []
  - name: standstills end, beside a failover and a rare job that each new process runs
    interval: 1m
    input_series:
      - series: leasehold_queue_pushes_total{job="shop", queue="forgotten", outcome="added"}
        values: "0+100x30"
      - series: leasehold_queue_runs_total{job="sender", queue="forgotten", outcome="succeeded"}
        values: "_x15 1+100x15"
      - series: leasehold_queue_pushes_total{job="shop", queue="moving", outcome="redis_error"}
        values: "0+100x15 1500x14"
      - series: leasehold_queue_worker_errors_total{job="sender", queue="moving", cause="redis_error"}
        values: "0+10x15 150x14"
      - series: leasehold_queue_pushes_total{job="shop", queue="failover", outcome="redis_error"}
        values: "0x4 50 90x24"
      - series: leasehold_queue_worker_errors_total{job="sender", queue="failover", cause="redis_error"}
        values: "0x4 5 9x24"
      - series: leasehold_queue_pushes_total{job="shop", queue="rare", outcome="added"}
        values: "1 2x2 3x2 4x23"
      - series: leasehold_queue_runs_total{job="sender", instance="a", queue="rare", outcome="succeeded"}
        values: "_ 1x2 stale"
      - series: leasehold_queue_runs_total{job="sender", instance="b", queue="rare", outcome="succeeded"}
        values: "_x4 1x2 stale"
      - series: leasehold_queue_runs_total{job="sender", instance="c", queue="rare", outcome="succeeded"}
        values: "_x7 1x23"
    promql_expr_test:
      - expr: count by (alertname, queue) (max_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples:
          - labels: '{alertname="LeaseholdQueueHasNoWorker", queue="forgotten"}'
            value: 1
          - labels: '{alertname="LeaseholdQueuePushesFail", queue="moving"}'
            value: 1
          - labels: '{alertname="LeaseholdQueueWorkersFail", queue="moving"}'
            value: 1
      - expr: ALERTS
        eval_time: 30m
        exp_samples: []
  - name: two counts of partitions, beside a queue with one
    interval: 30s
    input_series:
      - series: leasehold_queue_pushes_total{job="shop", queue="mixed.0of12.7"}
        values: "0+9x8 72x11"
      - series: leasehold_queue_pushes_total{job="shop", queue="mixed.0of16.3"}
        values: "0+9x20"
      - series: leasehold_queue_jobs{job="shop", queue="plain"}
        values: "5x8 0x11"
      - series: leasehold_queue_pushes_total{job="shop", queue="plain.1of2.0"}
        values: "0+9x20"
      - series: leasehold_queue_pushes_total{job="shop", queue="even.0of12.7"}
        values: "0+9x20"
      - series: leasehold_queue_pushes_total{job="shop", queue="even.1of12.40"}
        values: "0+9x20"
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - labels: '{alertname="LeaseholdQueueCountsDiffer", name="mixed"}'
            value: 1
          - labels: '{alertname="LeaseholdQueueCountsDiffer", name="plain"}'
            value: 1
      - expr: ALERTS
        eval_time: 10m
        exp_samples: []
  - name: a partition without a worker, beside one that runs a job every eight minutes
    interval: 1m
    input_series:
      - series: leasehold_queue_pushes_total{job="shop", queue="mail.0of2.1", outcome="added"}
        values: "1+6x30"
      - series: leasehold_queue_runs_total{job="shop", queue="mail.1of2.0", outcome="succeeded"}
        values: "1x7 2x7 3x7 4x7"
    promql_expr_test:
      - expr: count by (alertname, partition) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="LeaseholdQueueHasNoWorker", partition="mail.0of2.1"}'
            value: 1
  - name: outages that keep recurring, beside a single one
    interval: 1m
    input_series:
      - series: leasehold_sessions_in_outage{job="flapping"}
        values: "0 1 1 0 1 1 0 1 1 0"
      - series: leasehold_sessions_in_outage{job="once"}
        values: "0 1 1 0x6"
    promql_expr_test:
      - expr: count by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[9m]))
        eval_time: 9m
        exp_samples:
          - labels: '{alertname="LeaseholdRedisUnreachable", job="flapping"}'
            value: 1
      - expr: ALERTS
        eval_time: 9m
        exp_samples: []
