# Alert rules for services that use leasehold. The thresholds fit the default options (a lease of 30 s and a wait of at
# most 5 s); adapt them to yours. `promtool test rules alerts_test.yml` tests them.
#
# An error stays in a window of five minutes for that long. So `for: 8m` means that errors have recurred for three minutes.
#
# A lasting failure alerts within 15 minutes, provided that calls are at most four minutes apart. Hung, paused and retrying
# jobs of a queue alert after 30 minutes. One outage of up to a minute raises no critical alert unless it loses a lock, but
# two within five minutes can.
#
# If a queue gets few pushes, put its name into quiet_queues.yml. Otherwise no alert notices that it has no worker.
# If you write your own standby loop, use `try_acquire`. An acquire that keeps timing out or being dropped raises
# LeaseholdCallersGiveUp. If you run periodic jobs, also read the comment of LeaseholdLongWaits.
#
# These outcomes need no rule of their own:
#
#   acquires  acquired     success
#   acquires  busy         the normal answer to `try_acquire` on a taken lock
#   acquires  cancelled    an operator ended the wait on purpose
#   acquires  missed_turn  LeaseholdTurnMissed reads a counter that includes these
#   pushes    known        `push_once` skipped a duplicate
#   runs      delayed      the job is retried or postponed until it succeeds or grows old
#   runs      stopped      normal in a deployment; the job stays in the queue, and a lost lock has its own alert
groups:
  - name: leasehold
    rules:
      # The alerts read the next four series, so keep them in this group. A counter appears with its first event,
      # which `increase` misses. The lines with `unless` find it.
      - record: leasehold:acquires:increase5m
        expr: >
          sum by (job, instance, class, outcome) (
            increase(leasehold_acquires_total[5m]) > 0
            or (leasehold_acquires_total unless last_over_time(leasehold_acquires_total[5m] offset 5m))
          )

      # One partition may see too few events for an alert. So `webhooks.11of12.32` counts for the queue `webhooks.of12`.
      - record: leasehold:queue_pushes:increase5m
        expr: >
          label_replace(
            label_replace(
              sum by (job, instance, queue, outcome) (
                increase(leasehold_queue_pushes_total[5m]) > 0
                or (leasehold_queue_pushes_total unless last_over_time(leasehold_queue_pushes_total[5m] offset 5m))
              ),
              "partition", "$0", "queue", ".+[.][0-9]+of[0-9]+[.][0-9]+"
            ),
            "queue", "$1.of$2", "queue", "(.+)[.][0-9]+of([0-9]+)[.][0-9]+"
          )

      - record: leasehold:queue_runs:increase5m
        expr: >
          sum by (job, instance, queue, outcome) (label_replace(
            label_replace(
              increase(leasehold_queue_runs_total[5m]) > 0
              or (leasehold_queue_runs_total unless last_over_time(leasehold_queue_runs_total[5m] offset 5m)) > 0,
              "partition", "$0", "queue", ".+"
            ),
            "queue", "$1.of$2", "queue", "(.+)[.][0-9]+of([0-9]+)[.][0-9]+"
          ))

      # A worker that has stopped reports no jobs, whereas one with a long job does.
      - record: leasehold:queue_workers:active5m
        expr: >
          label_replace(
            label_replace(
              group by (queue) (
                max_over_time(leasehold_queue_jobs[5m]) > 0
                or increase(leasehold_queue_runs_total[5m]) > 0
                or (leasehold_queue_runs_total unless leasehold_queue_runs_total offset 5m)
              ),
              "partition", "$0", "queue", ".+[.][0-9]+of[0-9]+[.][0-9]+"
            ),
            "queue", "$1.of$2", "queue", "(.+)[.][0-9]+of([0-9]+)[.][0-9]+"
          )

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
            `LockOptions::hold_at_most` for it.

      # A failover takes less than a minute, and needs no operator. So this fires after two minutes, or after one if
      # there was another outage in the five minutes before.
      - alert: LeaseholdRedisUnreachable
        expr: >
          sum by (job) (leasehold_sessions_in_outage) > 0
          and sum by (job) (max_over_time(leasehold_sessions_in_outage[5m] offset 1m)) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} sessions of {{ $labels.job }} cannot reach Redis"
          description: >
            A master does not answer, or turns the service away. Its locks can be neither acquired nor renewed. Look for
            "outage started" or "not connected to redis yet" in the service's log, which name the cause.

      # Renewals also fail during a harmless restart. If that costs a lock, LeaseholdLockLost fires.
      - alert: LeaseholdRenewalsFail
        expr: >
          sum by (job, class) (increase(leasehold_renewal_failures_total[2m])) > 3
        labels:
          severity: warning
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
          sum by (job, class) (leasehold:acquires:increase5m{outcome="redis_error"}) > 0
        for: 8m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} cannot acquire locks of class {{ $labels.class }} because Redis fails"
          description: >
            For several minutes Redis has not answered or has refused commands. The errors in the service's log name the
            cause, such as a lost connection, a missing right or a full memory.

      # A busy service may discard an occasional grant when a replica is slow.
      - alert: LeaseholdGrantsDiscarded
        expr: >
          sum by (job, class) (leasehold:acquires:increase5m{outcome="discarded"})
          / sum by (job, class) (leasehold:acquires:increase5m{outcome!="busy"})
          > 0.01
        for: 8m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has to discard {{ $value | humanizePercentage }} of its {{ $labels.class }} locks"
          description: >
            Too few replicas confirm the grants, or they arrive with too little of their lease left. Check
            `INFO replication` on each master, and compare the lease with the latency of Redis.

      # A quarantine is normal after a restart. Raise `for` if yours lasts more than four minutes. The second counter
      # includes callers that are still waiting.
      - alert: LeaseholdQuarantineLasts
        expr: >
          sum by (job, class) (leasehold:acquires:increase5m{outcome="quarantined"}) > 0
          or sum by (job, class) (increase(leasehold_quarantined_total[5m])) > 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "A quarantine keeps {{ $labels.job }} from acquiring locks of class {{ $labels.class }}"
          description: >
            Redis probably keeps restarting, failing over or losing data. `Session::preflight` names the cause.

      - alert: LeaseholdAcquiresRefused
        expr: >
          sum by (job, class) (leasehold:acquires:increase5m{outcome="refused"}) > 0
        for: 8m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} keeps making requests for {{ $labels.class }} locks that can never succeed"
          description: >
            Callers ask for more permits than the limit, re-enter a lock too often, or use invalid options. Their errors
            say which. Check whether somebody has lowered a limit.

      # Each process is judged alone, because a rolling deployment closes one session after another.
      - alert: LeaseholdSessionClosed
        expr: >
          sum by (job, instance) (leasehold:acquires:increase5m{outcome="closed"}) > 0
          or sum by (job, instance) (leasehold:queue_pushes:increase5m{outcome="closed"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} keeps using a closed session"
          description: >
            The process goes on after a drain or a shutdown, so its calls fail. Restart it, and find out why it did not
            exit.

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

      # Healthy code also drops acquires, as in `select!`. So those count only if almost all callers do it.
      - alert: LeaseholdCallersGiveUp
        expr: >
          sum by (job, class) (leasehold:acquires:increase5m{outcome=~"timed_out|saturated"})
          / sum by (job, class) (leasehold:acquires:increase5m{outcome!="busy"})
          > 0.05
          or sum by (job, class) (increase(leasehold_acquires_total{outcome="dropped"}[5m]))
          / sum by (job, class) (leasehold:acquires:increase5m{outcome!="busy"})
          > 0.9
        for: 9m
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

      # The standby of a periodic job waits for each run, and looks like a slow caller. So this rule needs a process with
      # more than 12 acquires a minute, and misses rarer callers. If your jobs reach that rate together, or share their class
      # with other locks, give them the class `periodic_job`.
      - alert: LeaseholdLongWaits
        expr: >
          histogram_quantile(0.95,
            sum by (job, class, le) (rate(leasehold_wait_seconds_bucket{class!="periodic_job"}[5m]))
          ) > 2.5
          and max by (job, class) (rate(leasehold_wait_seconds_count[5m])) > 0.2
        for: 9m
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
            The workers are too few or too slow, the queue is paused, or a job keeps failing or is postponed. `leasehold job-queue keys`
            shows the oldest jobs and what they wait for.

      - alert: LeaseholdQueueShortOfSlots
        expr: >
          max by (job, queue) (label_replace(
            label_replace(leasehold_queue_slot_wait_seconds, "partition", "$0", "queue", ".+"),
            "queue", "$1.of$2", "queue", "(.+)[.][0-9]+of([0-9]+)[.][0-9]+"
          )) > 10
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

      # The second half finds a single partition that the queue's workers leave out. It looks back as far as `for`.
      # Otherwise, rare jobs in other partitions would make the halves take turns, and neither would fire.
      - alert: LeaseholdQueueHasNoWorker
        expr: >
          (
            sum by (queue) (leasehold:queue_pushes:increase5m{outcome=~"added|full"})
            unless on (queue) leasehold:queue_workers:active5m
          ) or (
            sum by (queue, partition) (leasehold:queue_pushes:increase5m{outcome=~"added|full"})
            unless on (queue, partition) leasehold:queue_workers:active5m
            and on (queue) last_over_time(leasehold:queue_workers:active5m[6m])
          )
        for: 6m
        labels:
          severity: critical
        annotations:
          summary: "Jobs are pushed to the queue {{ or $labels.partition $labels.queue }}, but no worker runs them"
          description: >
            Start a worker, or find out why `work` has ended in a process that is still up. Check that producers and
            workers use the same server, prefix and queue name, and that Prometheus scrapes the workers.

      - alert: LeaseholdQueuePushesFail
        expr: >
          sum by (job, queue) (leasehold:queue_pushes:increase5m{outcome="redis_error"}) > 0
        for: 8m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} cannot push to the queue {{ $labels.queue }}"
          description: >
            The errors in the service's log name the cause, such as missing replicas or a full server. `TRYAGAIN` means
            that the queue's hash slot is half moved. Don't run `redis-cli --cluster fix`, which can lose its jobs.

      - alert: LeaseholdQueueFull
        expr: >
          sum by (job, queue) (leasehold:queue_pushes:increase5m{outcome="full"}) > 0
        for: 8m
        labels:
          severity: warning
        annotations:
          summary: "The queue {{ $labels.queue }} or one of its keys is full"
          description: >
            Pushes keep failing, and their errors name the limit. `leasehold job-queue keys` shows what the oldest jobs
            wait for. Add workers, speed up the slow key, or raise `max_backlog`. If the queue remembers too many IDs,
            lower `remember_ids`.

      - alert: LeaseholdQueuePushesRefused
        expr: >
          sum by (job, queue) (leasehold:queue_pushes:increase5m{outcome="refused"}) > 0
        for: 8m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} keeps pushing invalid jobs to the queue {{ $labels.queue }}"
          description: >
            A payload is too large, or a key or an ID is not valid. These jobs are not stored, and a retry fails too.

      - alert: LeaseholdQueueWorkersFail
        expr: >
          sum by (job, queue, cause) (label_replace(
            label_replace(
              increase(leasehold_queue_worker_errors_total{cause!="jobs_lost"}[5m]),
              "partition", "$0", "queue", ".+"
            ),
            "queue", "$1.of$2", "queue", "(.+)[.][0-9]+of([0-9]+)[.][0-9]+"
          )) > 0
        for: 8m
        labels:
          severity: critical
        annotations:
          summary: "Workers of the queue {{ $labels.queue }} keep failing to start jobs ({{ $labels.cause }})"
          description: >
            "not_replicated": too few replicas answer. "lock_lost": Redis probably evicts keys. "redis_error": the errors
            in the worker's log name the cause.

      # The four parts: the process fails more often than one job can with the default backoff; at least 95 % of its runs
      # fail; it has under a tenth of the best worker's successes; and some worker mostly succeeds.
      - alert: LeaseholdQueueWorkerBroken
        expr: >
          leasehold:queue_runs:increase5m{outcome="failed"} > 15
          unless ignoring (outcome) (
            19 * leasehold:queue_runs:increase5m{outcome="succeeded"}
            > ignoring (outcome) leasehold:queue_runs:increase5m{outcome="failed"}
          )
          unless ignoring (outcome) (
            10 * leasehold:queue_runs:increase5m{outcome="succeeded"}
            >= on (queue) group_left max by (queue) (leasehold:queue_runs:increase5m{outcome="succeeded"})
          )
          and on (queue) (
            leasehold:queue_runs:increase5m{outcome="succeeded"}
            unless ignoring (outcome) (
              leasehold:queue_runs:increase5m{outcome="failed"}
              >= ignoring (outcome) leasehold:queue_runs:increase5m{outcome="succeeded"}
            )
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} fails nearly all jobs of the queue {{ $labels.queue }}, while other workers succeed"
          description: >
            Stop this worker, because it uses up the attempts of healthy jobs. Its log names the cause, such as a full
            disk. Then unblock the keys with `leasehold job-queue retry QUEUE --all`, in each partition.

      # A partition is called NAME.INDEXofCOUNT.SALT. A plain queue of that name counts too.
      - alert: LeaseholdQueueCountsDiffer
        expr: >
          count by (name) (count by (name, partitions) (
            label_replace(
              label_replace(
                sum by (queue) (increase(leasehold_queue_pushes_total[2m])) > 0
                or sum by (queue) (
                  leasehold_queue_pushes_total unless last_over_time(leasehold_queue_pushes_total[10m] offset 2m)
                )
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
