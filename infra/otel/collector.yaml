# Configures an OpenTelemetry Collector that receives telemetry from replicas and clients, and forwards it to your
# backends. Needs a distribution with `tail_sampling`, such as otelcol-contrib:
#   LOCKSTEP_TRACES_URL=http://tempo:4318/v1/traces LOCKSTEP_METRICS_URL=http://prometheus:9090/api/v1/otlp/v1/metrics \
#     LOCKSTEP_LOGS_URL=http://loki:3100/otlp/v1/logs otelcol-contrib --config infra/otel/collector.yaml
# README.md in this folder describes which traces are kept.
receivers:
  otlp:
    protocols:
      grpc:
        endpoint: ${env:LOCKSTEP_COLLECTOR_HOST:-127.0.0.1}:4317
      http:
        endpoint: ${env:LOCKSTEP_COLLECTOR_HOST:-127.0.0.1}:4318

processors:
  memory_limiter:
    check_interval: 1s
    limit_percentage: 80
    spike_limit_percentage: 20

  tail_sampling:
    # Counted from a trace's first span. Must exceed the call deadline (`deadlineMs`, 10 s by default).
    decision_wait: 15s
    # Traces held in memory: at least traces per second times `decision_wait`.
    num_traces: 100000
    # A trace is kept if any policy matches.
    policies:
      - name: a replica was outvoted
        type: numeric_attribute
        numeric_attribute:
          key: lockstep.votes.dissent
          min_value: 1
          max_value: 1000
      - name: errors
        type: status_code
        status_code:
          status_codes: [ERROR]
      - name: a share of the rest
        type: probabilistic
        probabilistic:
          sampling_percentage: ${env:LOCKSTEP_KEPT_PERCENT:-5}

  batch: {}

exporters:
  otlphttp:
    traces_endpoint: ${env:LOCKSTEP_TRACES_URL}
    metrics_endpoint: ${env:LOCKSTEP_METRICS_URL}
    logs_endpoint: ${env:LOCKSTEP_LOGS_URL}

service:
  pipelines:
    traces:
      receivers: [otlp]
      processors: [memory_limiter, tail_sampling, batch]
      exporters: [otlphttp]
    metrics:
      receivers: [otlp]
      processors: [memory_limiter, batch]
      exporters: [otlphttp]
    logs:
      receivers: [otlp]
      processors: [memory_limiter, batch]
      exporters: [otlphttp]
