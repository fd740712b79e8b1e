import { createNoopMeter, type Histogram, type Meter, metrics, type Observable } from "@opentelemetry/api"
import { type MetricDefinition, METRICS } from "./metrics.ts"
import { INSTRUMENTATION_SCOPE } from "../names.ts"

type MetricKey = keyof typeof METRICS

/**
 * Returns Lockstep's OpenTelemetry meter, or undefined if the application has not registered a meter
 * provider.
 */
export function registeredMeter(): Meter | undefined {
  const meter = metrics.getMeter(INSTRUMENTATION_SCOPE)
  return meter === createNoopMeter() ? undefined : meter
}

/**
 * Histogram bucket boundaries in seconds. These are the boundaries that the OpenTelemetry semantic
 * conventions recommend, plus smaller ones for latencies below 5 ms within a data center.
 */
const BOUNDARIES_S = [
  0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10,
]
/**
 * Histogram bucket boundaries in seconds, for work that is local to one replica: `BOUNDARIES_S` plus
 * microsecond-scale boundaries.
 */
const FINE_BOUNDARIES_S = [0.000_01, 0.000_025, 0.000_05, 0.0001, 0.000_25, ...BOUNDARIES_S]

/** Creates the histogram for a duration metric. Use `"fine"` for operations that take microseconds. */
export function createDurationHistogram(meter: Meter, key: MetricKey, grain: "fine" | "coarse"): Histogram {
  const { name, unit, meaning: description } = METRICS[key]
  const advice = { explicitBucketBoundaries: grain === "fine" ? FINE_BOUNDARIES_S : BOUNDARIES_S }
  return meter.createHistogram(name, { unit, description, advice })
}

/**
 * Registers a callback that reports counter and gauge values on every metric collection. Returns a function
 * that unregisters it.
 */
export function registerMetricCollector(
  meter: Meter,
  collect: (report: ReportMetricCallback) => void,
): () => void {
  const observables = observablesOf(meter)
  const callback: Parameters<Meter["addBatchObservableCallback"]>[0] = (result) =>
    collect((key, value, attributes) => {
      const observable = observables.get(key)
      if (observable !== undefined) result.observe(observable, value, attributes)
    })
  const all = [...observables.values()]
  meter.addBatchObservableCallback(callback, all)
  return () => meter.removeBatchObservableCallback(callback, all)
}

export type ReportMetricCallback = (
  key: MetricKey,
  value: number,
  attributes: Readonly<Record<string, string | number>>,
) => void

const observablesByMeter = new WeakMap<Meter, ReadonlyMap<MetricKey, Observable>>()

function observablesOf(meter: Meter): ReadonlyMap<MetricKey, Observable> {
  let observables = observablesByMeter.get(meter)
  if (observables === undefined) {
    const made = new Map<MetricKey, Observable>()
    for (const [key, { name, kind, unit, meaning: description }] of entries())
      if (kind === "counter") made.set(key, meter.createObservableCounter(name, { unit, description }))
      else if (kind === "gauge") made.set(key, meter.createObservableGauge(name, { unit, description }))
    observables = made
    observablesByMeter.set(meter, observables)
  }
  return observables
}

function entries(): ReadonlyArray<[MetricKey, MetricDefinition]> {
  return Object.entries(METRICS) as Array<[MetricKey, MetricDefinition]> // `Object.entries` loses the key type
}
