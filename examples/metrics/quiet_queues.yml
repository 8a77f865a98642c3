# For job queues that get less than a push every five minutes. Only workers report a queue, so Prometheus has to know the
# names. Replace them with yours, one line for each, and add this file to `rule_files`.
groups:
  - name: leasehold-quiet-queues
    rules:
      - alert: LeaseholdQueueUnreported
        expr: >
          absent(leasehold_queue_jobs{queue="webhooks"})
          or absent(leasehold_queue_jobs{queue="invoices"})
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "No worker reports the queue {{ $labels.queue }}"
          description: >
            Its jobs don't run. Start a worker, and check that it reaches Redis and that Prometheus scrapes it.
