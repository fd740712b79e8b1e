# Alert rules for Prometheus, or whatever evaluates its rules. A test compares every name with framework/runtime/src/telemetry/metrics/metrics.ts.
groups:
  - name: lockstep
    rules:
      - alert: LockstepReplicaOutvoted
        expr: sum by (lockstep_group, lockstep_partition, lockstep_replica) (increase(lockstep_client_votes_dissented_total[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_replica }} votes for something else than the others in {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }}"
          description: The answers were right. The group masks no other fault of this kind until the replica is right again.
      - alert: LockstepNoVoterToSpare
        expr: min by (lockstep_group, lockstep_partition) (lockstep_client_margin <= 0 and rate(lockstep_client_commands_total[5m]) > 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} has no voter to spare"
          description: Calls are answered. Once another replica fails, none is. Those that vote no more are missing among the votes that match.
      - alert: LockstepReplicaStopped
        expr: max by (lockstep_group, lockstep_partition, lockstep_replica, lockstep_state) (lockstep_replica_state{lockstep_state=~"failed|halted"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_replica }} has {{ $labels.lockstep_state }} in {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }}"
          description: Its log says why, in the event of that name. It does not go on by itself.
      - alert: LockstepReplicaBeganAnew
        expr: sum by (lockstep_group, lockstep_partition, lockstep_replica, lockstep_reason) (increase(lockstep_replica_rejoins_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} forgot what it knew: {{ $labels.lockstep_reason }}"
          description: It has put its evidence aside, and is on probation. Wrong once more, it halts.
      - alert: LockstepFewerReplicasFollow
        expr: >-
          sum by (lockstep_group, lockstep_partition) (lockstep_replica_state{lockstep_state="following"})
          < max_over_time(sum by (lockstep_group, lockstep_partition) (lockstep_replica_state{lockstep_state="following"})[1d:1m])
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} has fewer replicas than within the last day"
          description: "{{ $value }} follow the log. One that is missing can neither vote nor take over."
      - alert: LockstepReplicaWaitsForBuild
        expr: max by (lockstep_group, lockstep_partition, lockstep_replica) (lockstep_replica_state{lockstep_state="waiting"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} waits for an operator"
          description: Its event `waits` says for what. Another build executes what follows, and is to be started; or the log that it has executed is gone.
      - alert: LockstepNoMaster
        expr: max by (lockstep_group, lockstep_partition) (lockstep_reign_master) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} has no primary"
          description: Nothing is answered. Too few replicas can be reached, or none may take over.
      - alert: LockstepNoBackupToSpare
        expr: (lockstep_reign_margin <= 0) and lockstep_reign_master == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} has no in-sync backup to spare"
          description: The next replica that fails stops writes, or is the last one.
      - alert: LockstepDegraded
        expr: (lockstep_reign_degraded == 1) and lockstep_reign_master == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} acknowledges with fewer replicas than its class asks for"
          description: What is written now may be lost with the primary.
      - alert: LockstepWritesMayBeLost
        expr: max by (lockstep_group, lockstep_partition) (lockstep_reign_loss_window) > 0
        labels: { severity: critical }
        annotations:
          summary: "the last failover of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} may have lost {{ $value }} acknowledged positions"
          description: At most so many. It stays until the next term.
      - alert: LockstepFailsOverOften
        expr: max by (lockstep_group, lockstep_partition) (increase(lockstep_reign_failovers_total[1h])) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} lost {{ $value | humanize }} primaries within an hour"
          description: Callers wait for each of these elections. What operators, and replicas that end, hand over is not counted.
      - alert: LockstepReplicaFallsBehind
        expr: min by (lockstep_group, lockstep_partition, lockstep_replica) (min_over_time(lockstep_replica_pending[10m])) > 1000
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} has been {{ $value | humanize }} entries behind its log, or more, for ten minutes"
          description: It does not catch up. Its votes come too late to count, and it has none to spare for others.
      - alert: LockstepReplicaIsLate
        expr: histogram_quantile(0.99, sum by (le, lockstep_group, lockstep_partition, lockstep_replica) (rate(lockstep_replica_apply_lag_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} is done with entries of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} {{ $value | humanizeDuration }} after the log took them"
          description: By two clocks, so look at these first; then at what its commands, and its checkpoints, take.
      - alert: LockstepLogSlow
        expr: histogram_quantile(0.99, sum by (le, lockstep_group, lockstep_partition) (rate(lockstep_client_append_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the log of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} takes {{ $value | humanizeDuration }} to take a batch in"
          description: No call is quicker than that. Look at the disks of the nats-servers, and at the network between them.
      - alert: LockstepCheckpointOld
        expr: >-
          lockstep_replica_checkpoint_age_seconds > 3600
          and increase(lockstep_replica_commands_total[1h]) > 2000000
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} has kept no checkpoint for {{ $value | humanizeDuration }}"
          description: One is due long before two million commands, where the group was not made otherwise. What was executed since is executed once more when it starts.
      - alert: LockstepForbidden
        expr: sum by (lockstep_group, lockstep_replica) (lockstep_replica_events_total{lockstep_event="forbidden"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_replica }} lacks a permission of the nats-servers"
          description: Nobody may hear it vote, and the group masks one fault less. Give it its own user, or the permission that the event names, and start it again.
      - alert: LockstepDiskFails
        expr: sum by (lockstep_group, lockstep_partition, lockstep_replica, lockstep_event) (increase(lockstep_replica_events_total{lockstep_event=~"journal-failed|checkpoint-failed|checkpoint-damaged"}[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "the disk of {{ $labels.lockstep_replica }}: {{ $labels.lockstep_event }}"
          description: A journal that cannot be written is tried again and again, and nothing is acknowledged meanwhile.
      - alert: LockstepLogGrows
        expr: sum by (lockstep_group, lockstep_partition, lockstep_replica) (increase(lockstep_replica_events_total{lockstep_event="truncation-failed"}[1h])) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} cannot truncate the log of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }}"
          description: The log grows until its stream is full, and nothing can be written then. The event has the error.
      - alert: LockstepLogFillsUp
        expr: max by (lockstep_group, lockstep_partition) (lockstep_log_size_bytes / lockstep_log_limit_bytes) > 0.75
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the log of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} are used"
          description: When it is full, nothing can be written, and it cannot be truncated before it has more room. Truncate it, or give it more.
      - alert: LockstepLogCopyDamaged
        expr: max by (lockstep_group, lockstep_partition, lockstep_log_server) (lockstep_log_missing) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_log_server }} has lost entries of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }}"
          description: While it leads the log, replicas halt. The page of the replica program says how another server takes the lead, and how the copy is renewed.
      - alert: LockstepLogAway
        expr: sum by (lockstep_group, lockstep_partition, lockstep_replica) (increase(lockstep_replica_events_total{lockstep_event=~"log-away|log-suspect"}[10m])) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} loses the log again and again"
          description: Its connection, or the nats-server that it is connected to.
      - alert: LockstepCallsFail
        expr: >-
          sum by (lockstep_group) (rate(rpc_client_call_duration_seconds_count{rpc_system_name="lockstep",error_type=~"NoQuorum|OutcomeUnknown|Diverged|Overloaded|NotEnoughReplicas"}[5m]))
          / sum by (lockstep_group) (rate(rpc_client_call_duration_seconds_count{rpc_system_name="lockstep"}[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls to {{ $labels.lockstep_group }} get no answer"
          description: What actors throw is not among them.
