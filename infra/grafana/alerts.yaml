# Prometheus alert rules for Lockstep. A test checks every metric and label against
# framework/runtime/src/telemetry/metrics/metrics.ts.
groups:
  - name: lockstep
    rules:
      - alert: LockstepReplicaOutvoted
        expr: sum by (lockstep_group, lockstep_partition, lockstep_replica) (increase(lockstep_client_votes_dissented_total[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_replica }} was outvoted in {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }}"
          description: Clients received correct results. The group cannot mask another such fault until this replica is correct again.
      - alert: LockstepNoVoterToSpare
        expr: min by (lockstep_group, lockstep_partition) (lockstep_client_margin <= 0 and rate(lockstep_client_commands_total[5m]) > 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} has no voter to spare"
          description: Calls succeed, but will fail if one more replica fails. To find the replicas that stopped voting, see which are missing from the matching votes.
      - alert: LockstepReplicaStopped
        expr: max by (lockstep_group, lockstep_partition, lockstep_replica, lockstep_state) (lockstep_replica_state{lockstep_state=~"failed|halted"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_replica }} has {{ $labels.lockstep_state }} in {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }}"
          description: The replica does not recover by itself. The event of the same name in its log gives the reason.
      - alert: LockstepReplicaBeganAnew
        expr: sum by (lockstep_group, lockstep_partition, lockstep_replica, lockstep_reason) (increase(lockstep_replica_rejoins_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} reset its state and rejoined: {{ $labels.lockstep_reason }}"
          description: The replica saved the evidence and is on probation. It halts if it is wrong again.
      # Neither the standby of a move nor the moment in which two replicas swap roles raises the peak.
      - alert: LockstepFewerReplicasFollow
        expr: >-
          sum by (lockstep_group, lockstep_partition) (lockstep_replica_state{lockstep_state="following"}
          unless on (lockstep_group, lockstep_partition, lockstep_replica) lockstep_replica_role{lockstep_role="voter"} == 0)
          < max_over_time(min_over_time(sum by (lockstep_group, lockstep_partition) (lockstep_replica_state{lockstep_state="following"}
          unless on (lockstep_group, lockstep_partition, lockstep_replica) lockstep_replica_role{lockstep_role="voter"} == 0)[3m:1m])[1d:1m])
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} has fewer voters than its peak in the last day"
          description: "{{ $value }} voters follow the log. A missing replica can neither vote nor take over."
      - alert: LockstepReplicaWaitsForBuild
        expr: max by (lockstep_group, lockstep_partition, lockstep_replica) (lockstep_replica_state{lockstep_state="waiting"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} is waiting for an operator"
          description: The replica's `waits` event gives the reason. The next entries need another build, which you must start, or a call is stuck, or the log that the replica executed is gone.
      - alert: LockstepCallStuck
        expr: max by (lockstep_group, lockstep_partition) (lockstep_replica_stuck) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Replicas of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} have stopped before a stuck call"
          description: The voters have not agreed to skip the call. `lockstep status` says why, and `lockstep skip` lets you decide.
      - alert: LockstepMethodInQuarantine
        expr: max by (lockstep_group, lockstep_partition) (lockstep_replica_quarantined_methods) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} has {{ $value }} methods in quarantine"
          description: Calls of these methods are refused, because an earlier call was stuck. `lockstep status` shows the stack.
      - alert: LockstepNoMaster
        expr: max by (lockstep_group, lockstep_partition) (lockstep_reign_master) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} has no primary"
          description: All calls fail. Too few replicas are reachable, or none is eligible to take over.
      - alert: LockstepNoBackupToSpare
        expr: (lockstep_reign_margin <= 0) and lockstep_reign_master == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} has no in-sync backup to spare"
          description: The next replica failure will stop writes, or leave no replica.
      - alert: LockstepDegraded
        expr: (lockstep_reign_degraded == 1) and lockstep_reign_master == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} acknowledges writes with fewer replicas than its class requires"
          description: New writes may be lost if the primary fails.
      - alert: LockstepWritesMayBeLost
        expr: max by (lockstep_group, lockstep_partition) (lockstep_reign_loss_window) > 0
        labels: { severity: critical }
        annotations:
          summary: "The last failover of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} may have lost {{ $value }} acknowledged positions"
          description: The number is an upper bound. The alert stays active until the next term.
      - alert: LockstepFailsOverOften
        expr: max by (lockstep_group, lockstep_partition) (increase(lockstep_reign_failovers_total[1h])) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} lost {{ $value | humanize }} primaries within an hour"
          description: Calls stall during each election. Hand-overs by an operator or by a replica that shuts down are not counted.
      - alert: LockstepReplicaFallsBehind
        expr: min by (lockstep_group, lockstep_partition, lockstep_replica) (min_over_time(lockstep_replica_pending[10m])) > 1000
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} has been at least {{ $value | humanize }} entries behind its log for ten minutes"
          description: The replica is not catching up. Its votes arrive too late to count, so it cannot make up for another failed replica.
      - alert: LockstepReplicaIsLate
        expr: histogram_quantile(0.99, sum by (le, lockstep_group, lockstep_partition, lockstep_replica) (rate(lockstep_replica_apply_lag_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} executes entries of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} {{ $value | humanizeDuration }} after they were appended (p99)"
          description: The lag compares two clocks, so check for clock skew first. Then check the duration of the replica's commands and checkpoints.
      - alert: LockstepLogSlow
        expr: histogram_quantile(0.99, sum by (le, lockstep_group, lockstep_partition) (rate(lockstep_client_append_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Appending a batch to the log of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} takes {{ $value | humanizeDuration }} (p99)"
          description: Every call waits for its append. Check the disks of the nats-servers and the network between them.
      - alert: LockstepMachineSlow
        expr: max by (lockstep_group, lockstep_slow_machine, lockstep_slow_part) (lockstep_slow_delay_seconds) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The machine of {{ $labels.lockstep_slow_machine }} is slow: {{ $labels.lockstep_slow_part }}, {{ $value | humanizeDuration }}"
          description: Calls avoid the machine where they can, so the group has little to spare. Repair or replace it. `lockstep doctor` gives its address.
      - alert: LockstepCheckpointOld
        expr: >-
          lockstep_replica_checkpoint_age_seconds > 3600
          and increase(lockstep_replica_commands_total[1h]) > 2000000
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} has not persisted a checkpoint for {{ $value | humanizeDuration }}"
          description: With default group settings, a checkpoint is due long before two million commands. On restart, the replica must replay every command since its last checkpoint.
      - alert: LockstepForbidden
        expr: sum by (lockstep_group, lockstep_replica) (lockstep_replica_events_total{lockstep_event="forbidden"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_replica }} is missing a NATS permission"
          description: The replica's votes may not be delivered, so the group masks one fault fewer. Give the replica its own user, or the permission named in the event, and restart it.
      - alert: LockstepDiskFails
        expr: sum by (lockstep_group, lockstep_partition, lockstep_replica, lockstep_event) (increase(lockstep_replica_events_total{lockstep_event=~"journal-failed|checkpoint-failed|checkpoint-damaged"}[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Disk error on {{ $labels.lockstep_replica }}: {{ $labels.lockstep_event }}"
          description: A failed journal write is retried until it succeeds. The replica acknowledges nothing in the meantime.
      - alert: LockstepLogGrows
        expr: sum by (lockstep_group, lockstep_partition, lockstep_replica) (increase(lockstep_replica_events_total{lockstep_event="truncation-failed"}[1h])) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} cannot truncate the log of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }}"
          description: The log will grow until its stream is full, and then all writes fail. The `truncation-failed` event contains the error.
      - alert: LockstepLogFillsUp
        expr: max by (lockstep_group, lockstep_partition) (lockstep_log_size_bytes / lockstep_log_limit_bytes) > 0.75
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The log of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} is {{ $value | humanizePercentage }} full"
          description: A full log rejects writes, and cannot be truncated until its size limit is raised. Truncate it now, or raise the limit.
      - alert: LockstepLogCopyDamaged
        expr: max by (lockstep_group, lockstep_partition, lockstep_log_server) (lockstep_log_missing) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.lockstep_log_server }} has lost entries of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }}"
          description: Replicas halt while this server is the log's leader. docs/operating/troubleshooting.md explains how to rebuild the copy.
      - alert: LockstepLogAway
        expr: sum by (lockstep_group, lockstep_partition, lockstep_replica) (increase(lockstep_replica_events_total{lockstep_event=~"log-away|log-suspect"}[10m])) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_replica }} repeatedly loses access to the log"
          description: Check the replica's connection and the nats-server that it is connected to.
      - alert: LockstepCallsFail
        expr: >-
          sum by (lockstep_group) (rate(rpc_client_call_duration_seconds_count{rpc_system_name="lockstep",error_type=~"NoQuorum|OutcomeUnknown|Diverged|Overloaded|NotEnoughReplicas"}[5m]))
          / sum by (lockstep_group) (rate(rpc_client_call_duration_seconds_count{rpc_system_name="lockstep"}[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls to {{ $labels.lockstep_group }} fail"
          description: Exceptions thrown by actors are not counted.
      - alert: LockstepChannelStalled
        expr: max by (lockstep_group, lockstep_partition) (lockstep_messaging_channels_stalled) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Messages from {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} are not delivered"
          description: The messages are kept, and the sender's backlog grows. Run `lockstep channels` to compare both ends.
      - alert: LockstepClassBacklogFillsUp
        expr: >-
          max by (lockstep_group, lockstep_partition, lockstep_actor_type) (lockstep_messaging_class_backlog_bytes
          / on (lockstep_group, lockstep_partition, lockstep_replica) group_left
          max by (lockstep_group, lockstep_partition, lockstep_replica) (lockstep_messaging_class_backlog_limit_bytes)) > 0.75
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The backlog of {{ $labels.lockstep_actor_type }} in {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} is at {{ $value | humanizePercentage }} of its limit"
          description: At the limit, commands for the class fail with Overloaded. Run `lockstep channels` and `lockstep dead-letters` to find the cause.
      - alert: LockstepBacklogFillsUp
        expr: max by (lockstep_group, lockstep_partition) (lockstep_messaging_backlog_bytes / lockstep_messaging_backlog_limit_bytes) > 0.75
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The backlog of {{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} is at {{ $value | humanizePercentage }} of its limit"
          description: At the limit, the classes over their own limit wait, or lose the messages that they multiply. Run `lockstep channels` and `lockstep dead-letters` to find the cause.
      - alert: LockstepDeadLetters
        expr: max by (lockstep_group, lockstep_partition) (lockstep_messaging_dead_letters) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} has {{ $value }} dead letters"
          description: These messages have failed, and stay until an operator retries or drops them. Run `lockstep dead-letters`.
      - alert: LockstepRunsSuspended
        expr: max by (lockstep_group, lockstep_partition) (lockstep_messaging_runs_suspended) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }}/{{ $labels.lockstep_partition }} has {{ $value }} suspended runs"
          description: These runs have failed, or the code does not match their histories, so they do not go on. Run `lockstep runs --state suspended`.
      - alert: LockstepChannelsPaused
        expr: max by (lockstep_group) (lockstep_messaging_paused) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The channels to {{ $labels.lockstep_group }} are paused"
          description: If no backup is running, run `lockstep channels resume`.
      - alert: LockstepBackupOverdue
        expr: min by (lockstep_group) (lockstep_backup_age_seconds) > 2 * max by (lockstep_group) (lockstep_backup_interval_seconds)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.lockstep_group }} has had no good backup for {{ $value | humanizeDuration }}"
          description: Scheduled backups fail, or do not start. Read the log of the backup service, and run `lockstep doctor`.
