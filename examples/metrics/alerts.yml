# Alert rules for services that use leasehold. The thresholds fit the default options (a lease of 30 s and a wait of at
# most 5 s); adapt them to yours. `promtool test rules alerts_test.yml` tests them.
groups:
  - name: leasehold
    rules:
      - alert: LeaseholdLockLost
        expr: >
          sum by (job, class, reason) (
            increase(leasehold_losses_total{reason=~"expired|not_owner|unreachable"}[10m])
          ) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} lost locks of class {{ $labels.class }} ({{ $labels.reason }})"
          description: >
            Work under these locks may have run twice. Look for jobs that failed or wrote stale data in the last ten
            minutes. "unreachable": Redis did not answer for a whole lease; check Redis and the network. "expired" and
            "not_owner": the process was paused, or Redis lost the key; check for CPU throttling, failovers, restarts
            and evictions.

      - alert: LeaseholdHoldLimitReached
        expr: >
          sum by (job, class) (increase(leasehold_losses_total{reason="hold_limit"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} held a lock of class {{ $labels.class }} for the longest time allowed"
          description: >
            The lock was taken away after `hold_at_most`. Find out whether the job hangs. If it is only slow, raise
            `Options::hold_at_most` for it.

      # A failover takes less than a minute, and needs no operator.
      - alert: LeaseholdRedisUnreachable
        expr: >
          sum by (job) (leasehold_sessions_in_outage) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} sessions of {{ $labels.job }} cannot reach Redis"
          description: >
            A master does not answer, or turns the service away. Its locks can be neither acquired nor renewed. Look for
            "outage started" or "not connected to redis yet" in the service's log, which name the cause.

      - alert: LeaseholdRenewalsFail
        expr: >
          sum by (job, class) (increase(leasehold_renewal_failures_total[2m])) > 3
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} cannot renew its locks of class {{ $labels.class }}"
          description: >
            Locks are lost when this lasts for a whole lease. Check whether Redis is up, reachable from this service and
            not out of memory.

      - alert: LeaseholdRenewalsLate
        expr: >
          histogram_quantile(0.99,
            sum by (job, class, le) (rate(leasehold_renewal_lag_seconds_bucket[5m]))
          ) > 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} renews its locks of class {{ $labels.class }} late"
          description: >
            Renewals are answered more than 5 s after they are due. With a lease of 30 s, locks are lost at about 20 s.
            Check the service for CPU throttling and Redis for slow commands.

      - alert: LeaseholdRedisErrors
        expr: >
          sum by (job, class) (rate(leasehold_acquires_total{outcome="redis_error"}[5m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} cannot acquire locks of class {{ $labels.class }} because Redis fails"
          description: >
            For five minutes Redis has not answered or has refused commands. The errors in the service's log name the
            cause, such as a lost connection, a missing right or a full memory.

      - alert: LeaseholdLimitBypassed
        expr: >
          sum by (job, class) (increase(leasehold_bypassed_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} served requests of class {{ $labels.class }} without a limit"
          description: >
            Redis was unreachable, and a layer with `fail_open` let requests through. Check Redis and the network, and
            watch the load on whatever the limit protects.

      - alert: LeaseholdTurnMissed
        expr: >
          sum by (job, class) (increase(leasehold_missed_turns_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Jobs of class {{ $labels.class }} may have run out of order in {{ $labels.job }}"
          description: >
            A waiter of a fair lock did not use its grant in time, so later waiters went first. Look for a full worker
            pool, a blocked runtime or a frozen process, and use or raise `keep_turn`.

      - alert: LeaseholdCallersGiveUp
        expr: >
          sum by (job, class) (rate(leasehold_acquires_total{outcome=~"timed_out|saturated"}[5m]))
          / sum by (job, class) (rate(leasehold_acquires_total{outcome!="busy"}[5m]))
          > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of callers of {{ $labels.job }} do not get their {{ $labels.class }} lock"
          description: >
            Callers time out or are turned away by a full queue. If `leasehold_hold_seconds` has grown, the work under the
            lock became slower. If not, there are more callers than one lock can serve: hold it for less of the work, or
            use more locks with a narrower scope.

      # An overloaded process may have nobody waiting at some scrapes, so this looks at the share of the time.
      - alert: LeaseholdOverloaded
        expr: >
          avg_over_time((sum by (job, class) (leasehold_throttled) > bool 0)[5m:15s]) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} keeps throttling its acquires of class {{ $labels.class }}"
          description: >
            More callers arrive than the locks or Redis can serve, so they wait inside their processes. The queues in
            Redis look short meanwhile. Check `leasehold_hold_seconds` and the load on Redis. Then raise the limit, use
            more locks with a narrower scope, or shed load.

      - alert: LeaseholdLongWaits
        expr: >
          histogram_quantile(0.95,
            sum by (job, class, le) (rate(leasehold_wait_seconds_bucket[5m]))
          ) > 2.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Callers of {{ $labels.job }} wait {{ $value | humanizeDuration }} for {{ $labels.class }} locks"
          description: >
            One caller in twenty waits longer than this. At 5 s callers with the default `max_wait` begin to give up.
            Compare `leasehold_hold_seconds` and the rate of acquires with last week's to see whether the work became
            slower or the load grew.

      - alert: LeaseholdQueueKeyBlocked
        expr: >
          max by (job, queue) (leasehold_queue_blocked_keys) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} keys of the queue {{ $labels.queue }} are blocked"
          description: >
            A job has failed permanently, and no later job of its key runs. `leasehold job-queue failed` shows the
            error. Fix the cause and retry the job, or delete it.

      - alert: LeaseholdQueueDeadLetters
        expr: >
          max by (job, queue) (leasehold_queue_dead_letters) > 0
        labels:
          severity: warning
        annotations:
          summary: "The queue {{ $labels.queue }} has {{ $value }} dead letters"
          description: >
            `leasehold job-queue failed` shows their errors. Retry or delete them. Once they fill their space, further
            failures block their keys.

      # A job uses up its default attempts in less than half an hour.
      - alert: LeaseholdQueueBacklogOld
        expr: >
          max by (job, queue) (leasehold_queue_oldest_age_seconds) > 1800
        labels:
          severity: warning
        annotations:
          summary: "A job has been in the queue {{ $labels.queue }} for {{ $value | humanizeDuration }}"
          description: >
            The workers are too few or too slow, the queue is paused, or a job keeps failing. `leasehold job-queue keys`
            shows the oldest jobs and what they wait for.

      - alert: LeaseholdQueueShortOfSlots
        expr: >
          max by (job, queue) (leasehold_queue_slot_wait_seconds) > 10
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Keys of the queue {{ $labels.queue }} wait {{ $value | humanizeDuration }} for a slot"
          description: >
            All slots are busy, perhaps with receivers that hang. Add slots or workers. The figure is also high while
            workers catch up after a pause, an outage or a burst, and while they report that jobs could not start.

      # Once workers have skipped lost jobs, the counts agree again. So this fires on a single sample.
      - alert: LeaseholdQueueDamaged
        expr: >
          max by (job, queue) (max_over_time(leasehold_queue_damaged[5m])) > 0
          or sum by (job, queue) (increase(leasehold_queue_worker_errors_total{cause="jobs_lost"}[5m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "The Redis keys of the queue {{ $labels.queue }} disagree"
          description: >
            Stored jobs may never run. End the cause, such as an eviction or a partial copy. Then pause the queue, and run
            `leasehold job-queue repair`. Don't delete its keys, because they usually still contain the payloads.

      # A worker that has stopped reports no jobs, whereas one with a long job does. `increase` misses the first run of a
      # new process, which the last line finds.
      - alert: LeaseholdQueueHasNoWorker
        expr: >
          sum by (queue) (increase(leasehold_queue_pushes_total{outcome=~"added|full"}[5m])) > 0
          unless on (queue) max_over_time(leasehold_queue_jobs[5m]) > 0
          unless on (queue) increase(leasehold_queue_runs_total[5m]) > 0
          unless on (queue) (leasehold_queue_runs_total unless leasehold_queue_runs_total offset 5m)
        for: 6m
        labels:
          severity: critical
        annotations:
          summary: "Jobs are pushed to the queue {{ $labels.queue }}, but no worker runs them"
          description: >
            Start a worker, or find out why `work` has ended in a process that is still up. Check that producers and
            workers use the same server, prefix and queue name, and that Prometheus scrapes the workers.

      - alert: LeaseholdQueuePushesFail
        expr: >
          sum by (job, queue) (increase(leasehold_queue_pushes_total{outcome="redis_error"}[5m])) > 0
        for: 8m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} cannot push to the queue {{ $labels.queue }}"
          description: >
            The errors in the service's log name the cause, such as missing replicas or a full server. `TRYAGAIN` means
            that the queue's hash slot is half moved. Don't run `redis-cli --cluster fix`, which can lose its jobs.

      - alert: LeaseholdQueueWorkersFail
        expr: >
          sum by (job, queue, cause) (increase(leasehold_queue_worker_errors_total{cause!="jobs_lost"}[5m])) > 0
        for: 8m
        labels:
          severity: critical
        annotations:
          summary: "Workers of the queue {{ $labels.queue }} keep failing to start jobs ({{ $labels.cause }})"
          description: >
            "not_replicated": too few replicas answer. "lock_lost": Redis probably evicts keys. "redis_error": the errors
            in the worker's log name the cause.

      # A partition is called NAME.INDEXofCOUNT.SALT. A plain queue of that name counts too.
      - alert: LeaseholdQueueCountsDiffer
        expr: >
          count by (name) (count by (name, partitions) (
            label_replace(
              label_replace(
                sum by (queue) (increase(leasehold_queue_pushes_total[2m])) > 0
                or max by (queue) (leasehold_queue_jobs) > 0,
                "partitions", "$1", "queue", ".+[.][0-9]+of([0-9]+)[.][0-9]+"
              ),
              "name", "$1", "queue", "(.+?)(?:[.][0-9]+of[0-9]+[.][0-9]+)?"
            )
          )) > 1
        labels:
          severity: warning
        annotations:
          summary: "The queue {{ $labels.name }} is in use with different counts of partitions"
          description: >
            Jobs of one key can run side by side and out of order. Give all processes the same count. This is expected
            while you change the count by the guide's steps, with the new partitions paused.
