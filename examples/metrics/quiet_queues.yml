# For job queues that get less than a push every five minutes. Only workers report a queue, so Prometheus has to know the
# names. Replace them with yours, one line for each, and add this file to `rule_files`.
#
# For a partitioned queue, give the name of one partition, which stands for all. Nobody reports the base name, so its alert
# would never end. `leasehold job-queue partitions invoices 12` prints the names, which change with the count.
groups:
  - name: leasehold-quiet-queues
    rules:
      - alert: LeaseholdQueueUnreported
        expr: >
          absent(leasehold_queue_jobs{queue="webhooks"})
          or absent(leasehold_queue_jobs{queue="invoices.0of12.54"})
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "No worker reports the queue {{ $labels.queue }}"
          description: >
            Its jobs don't run. Start a worker, and check that it reaches Redis and that Prometheus scrapes it.
