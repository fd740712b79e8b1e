import { type GuardExemptCallHandler, determinismGuard } from "@lockstep/actor"
import {
  context,
  type Context,
  createNoopMeter,
  diag,
  INVALID_SPAN_CONTEXT,
  isSpanContextValid,
  logs,
  metrics,
  ProxyTracerProvider,
  ROOT_CONTEXT,
  type Span,
  type SpanOptions,
  trace,
  type Tracer,
} from "@opentelemetry/api"
import { DUMMY_INSTRUMENTATION_SCOPE, INSTRUMENTATION_SCOPE } from "../names.ts"

/**
 * Lets actor commands use the registered OpenTelemetry SDK.
 *
 * Commands must be deterministic, so a guard normally forbids them to read clocks or random numbers. The SDK
 * needs both, so this function wraps the SDK's methods to run outside that guard. The methods are replaced in
 * place, because actors may already hold a tracer.
 *
 * An error in a wrapped method never fails the command. Other replicas may have a different SDK or none, and
 * all replicas must reach the same result.
 */
export function allowTelemetryInCommands(): void {
  const tracer = registeredTracer()
  if (tracer !== undefined) exemptTracerFromDeterminismGuard(tracer)
  const starting = trace.getActiveSpan()
  // it stays active afterwards, including in commands
  if (starting !== undefined) exemptSpanFromDeterminismGuard(starting)
  const logger = logs.getLogger(INSTRUMENTATION_SCOPE)
  determinismGuard.admit(logger, ["emit"], emitInCommand)
  determinismGuard.admit(logger, ["enabled"], quietly(true))
  const meter = metrics.getMeter(DUMMY_INSTRUMENTATION_SCOPE)
  if (meter === createNoopMeter()) return
  // Creating instruments is the only way to reach their classes. Instruments that record nothing are not
  // exported.
  determinismGuard.admit(meter.createCounter("counter"), ["add"], quietly(undefined))
  determinismGuard.admit(meter.createUpDownCounter("up-down-counter"), ["add"], quietly(undefined))
  determinismGuard.admit(meter.createHistogram("histogram"), ["record"], quietly(undefined))
  determinismGuard.admit(meter.createGauge("gauge"), ["record"], quietly(undefined))
}

/**
 * Returns Lockstep's OpenTelemetry tracer, or undefined if the application has not registered a tracer
 * provider.
 */
export function registeredTracer(): Tracer | undefined {
  const provider = trace.getTracerProvider()
  return provider instanceof ProxyTracerProvider
    ? provider.getDelegateTracer(INSTRUMENTATION_SCOPE)
    : provider.getTracer(INSTRUMENTATION_SCOPE)
}

/**
 * Runs a function so that the spans it starts become children of `parent`, even if no context manager is
 * registered.
 */
export function runInCommandContext<Result>(parent: Context, run: () => Result): Result {
  const before = commandContext
  commandContext = parent
  try {
    return context.with(parent, run)
  } finally {
    commandContext = before
  }
}

/** The parent context for spans created by the running command. Undefined if the command is not traced. */
let commandContext: Context | undefined

export function exemptTracerFromDeterminismGuard(tracer: Tracer): void {
  if (!needsWrapping(tracer)) return
  determinismGuard.admit(tracer, ["startSpan"], startSpan)
  determinismGuard.admit(tracer, ["startActiveSpan"], startActiveSpan)
}

export function exemptSpanFromDeterminismGuard<Some extends Span>(span: Some): Some {
  if (!needsWrapping(span)) return span
  determinismGuard.admit(span, SPAN_METHODS, ({ self, isSilent, original }) =>
    isSilent || commandContext === undefined ? self : (tryTelemetry(original) ?? self),
  )
  return span
}

/**
 * Whether the methods of an OpenTelemetry tracer or span may still need to be wrapped for use inside
 * commands. Instances of a class share their methods, so this returns true only once per class.
 */
function needsWrapping(owner: object): boolean {
  const ofClass: unknown = Object.getPrototypeOf(owner)
  if (typeof ofClass !== "object" || ofClass === null || ofClass === Object.prototype) return true
  if (wrappedPrototypes.has(ofClass)) return false
  wrappedPrototypes.add(ofClass)
  return true
}

const wrappedPrototypes = new WeakSet<object>()

const SPAN_METHODS: ReadonlyArray<keyof Span> = [
  "setAttribute",
  "setAttributes",
  "addEvent",
  "addLink",
  "addLinks",
  "setStatus",
  "updateName",
  "end",
  "recordException",
]

const NO_SPAN = trace.wrapSpanContext(INVALID_SPAN_CONTEXT)

/**
 * Wraps `Tracer.startSpan` for use inside a command. The new span always becomes a descendant of the
 * command's span, even if the caller sets the `root` option. Otherwise each replica would start a separate
 * trace.
 */
const startSpan: GuardExemptCallHandler = ({ args, isSilent, original }) => {
  const [name, options, given] = args as Parameters<Tracer["startSpan"]> // wraps Tracer.startSpan
  const parent = parentOf(given)
  if (isSilent || parent === undefined) return NO_SPAN
  const span = tryTelemetry(() => original([name, { ...options, root: false }, parent]) as Span | undefined) // startSpan returns a Span
  return span === undefined ? NO_SPAN : exemptSpanFromDeterminismGuard(span)
}

const startActiveSpan: GuardExemptCallHandler = ({ self, args, isSilent }) => {
  const run = args.at(-1)
  if (typeof run !== "function") return undefined
  const [name, options, given] = args.slice(0, -1) as [string, SpanOptions?, Context?] // the arguments before the callback
  const parent = parentOf(given)
  if (isSilent || parent === undefined) return Reflect.apply(run, undefined, [NO_SPAN]) as unknown // avoids `any`
  const span = (self as Tracer).startSpan(name, options, parent) // wraps a Tracer method
  return runInCommandContext(trace.setSpan(parent, span), (): unknown =>
    Reflect.apply(run, undefined, [span]),
  )
}

const emitInCommand: GuardExemptCallHandler = ({ args, isSilent, original }) => {
  if (isSilent) return
  const [record] = args as Parameters<ReturnType<typeof logs.getLogger>["emit"]> // wraps Logger.emit
  tryTelemetry(() =>
    original([{ ...record, context: record.context ?? parentOf(undefined) ?? ROOT_CONTEXT }]),
  )
}

function quietly(silent: unknown): GuardExemptCallHandler {
  return ({ isSilent, original }) => (isSilent ? silent : tryTelemetry(original))
}

/**
 * Returns the parent context for a span that a command creates. Outside a traced command, returns undefined.
 *
 * The preferred parent is `given`, which defaults to the active context. If that context has no valid span,
 * the function returns the running command's context instead.
 */
export function parentOf(given: Context | undefined): Context | undefined {
  if (commandContext === undefined) return undefined
  const parent = given ?? context.active()
  const above = trace.getSpanContext(parent)
  return above !== undefined && isSpanContextValid(above) ? parent : commandContext
}

function tryTelemetry<Result>(call: () => Result): Result | undefined {
  try {
    return call()
  } catch (cause) {
    diag.error("lockstep: an OpenTelemetry call inside a command threw, so its telemetry was dropped", cause)
    return undefined
  }
}
