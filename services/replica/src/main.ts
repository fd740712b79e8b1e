#!/usr/bin/env node
import { existsSync } from "node:fs"
import { flushCompileCache } from "node:module"
import { join, resolve } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { inspect } from "node:util"
import { setFlagsFromString } from "node:v8"
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { type ActorClass, guardProcess, host, type HostEvent, type HostOptions } from "lockstep"
import { readConfig, type ReplicaConfig } from "./config.ts"
import { DevChannel } from "./dev-channel.ts"
import { serveHealth } from "./health.ts"
import { loginOptionsOf } from "./login.ts"
import { JsonLog } from "./json-log.ts"
import { withOutgoingHttpTraced } from "./outgoing-http.ts"
import { ReplicaState } from "./state.ts"
import { EventThrottle } from "./event-throttle.ts"
import { importActorsModule } from "./release.ts"
import { loadSecrets } from "./secrets.ts"
import { startDevTracing, startTelemetry } from "./telemetry.ts"

/**
 * The replica program: runs one replica, and works under any process supervisor. On SIGTERM or SIGINT, the
 * program lets running commands finish, shuts down, and exits with code 0. It logs JSON lines to stdout.
 */
const program = Effect.gen(function* () {
  const config = yield* readConfig(process.env)
  const { secrets, secretsDir = "." } = config
  if (secrets !== undefined)
    yield* Effect.try({ try: () => loadSecrets(secretsDir, secrets), catch: asError })
  const telemetry = yield* Effect.acquireRelease(
    Effect.tryPromise({ try: () => startTelemetry(process.env, config), catch: asError }),
    (started) => Effect.promise(async () => started && waitAtMost(EXPORT_TIMEOUT_MS, started.shutdown())),
  )
  const isTraced = telemetry !== undefined || dev !== undefined
  const loadModule = (): Promise<ReadonlyArray<ActorClass>> => loadActors(config.module)
  const actors = yield* Effect.tryPromise({
    try: () => (isTraced ? withOutgoingHttpTraced(loadModule) : loadModule()),
    catch: asError,
  })
  const tracing = yield* Effect.acquireRelease(
    Effect.tryPromise({ try: () => startDevTracing(process.env), catch: asError }),
    (started) => Effect.promise(async () => started && waitAtMost(EXPORT_TIMEOUT_MS, started.shutdown())),
  )
  const traceKeys = config.traceKeys ?? tracing?.isPrivate
  yield* Effect.forEach(
    dev?.replicas ?? [config.replica],
    (replica) =>
      Effect.scoped(runReplica({ ...config, replica, traceKeys, ...devDataDirOf(config, replica) }, actors)),
    { concurrency: "unbounded" },
  )
})

/** Hosts one replica until its group fails or the effect is interrupted. */
const runReplica = Effect.fnUntraced(function* (config: ReplicaConfig, actors: ReadonlyArray<ActorClass>) {
  const write = (event: object): void => log.write(event, config.replica)
  const state = new ReplicaState(config)
  const health = yield* serveHealth(state, { host: config.healthHost, port: config.healthPort })
  const failure = Promise.withResolvers<Error>()
  const onEvent = (event: HostEvent): void => {
    state.handle(event)
    if (event.event === "group-failed") failure.resolve(new Error(event.error))
    else if (event.event === "group-waits") write({ ...event, health })
    else if (dev === undefined) throttle.handle(event)
    else write(event)
  }
  const replica = yield* Effect.acquireRelease(
    Effect.tryPromise({
      try: (signal) => host({ ...hostOptions(config, actors), onEvent, wait: { signal } }),
      catch: asError,
    }),
    (running) =>
      Effect.promise(() => running.drain(config.drainMs === undefined ? {} : { deadlineMs: config.drainMs })),
    { interruptible: true }, // startup may wait long for the log, and interrupting it loses nothing
  )
  flushCompileCache() // Node otherwise writes the cache at exit, which a killed replica never reaches
  // V8 counts dead buffers against the heap's growth, and often allows only 8 MB. Each 8 MB of traffic would then cost a
  // full collection.
  setFlagsFromString("--heap-growing-percent=100")
  state.started(replica)
  // Finalizers run in reverse order, so /ready fails before the drain begins.
  yield* Effect.addFinalizer(() => Effect.sync(() => state.stopping()))
  const groups = replica.groups
    .map((one) => one.report())
    .map(({ group, mode, shapes }) => ({
      group,
      mode: mode.kind,
      classes: shapes.map(({ type }) => type),
    }))
  write({
    event: "started",
    health,
    group: replica.group.group,
    groups,
    build: replica.build.digest.slice(0, 8),
    pid: process.pid,
  })
  const isLogLost = (): boolean => replica.status.some(({ lostLog }) => lostLog !== undefined)
  void dev?.reportReady(state, config.replica, isLogLost)
  return yield* Effect.flatMap(
    Effect.promise(() => failure.promise),
    Effect.fail,
  )
})

/** Under `lockstep dev`, the data directory has a folder for each replica. */
function devDataDirOf({ dataDir }: ReplicaConfig, replica: string): { readonly dataDir?: string } {
  return dev === undefined || dataDir === undefined ? {} : { dataDir: join(dataDir, replica) }
}

function hostOptions(config: ReplicaConfig, actors: ReadonlyArray<ActorClass>): HostOptions {
  const { servers, group, replica, standby, accept, dataDir, determinism } = config
  const { createReplicas: replicas, createPartitions: partitions = 1, createCopies } = config
  const log = createCopies === undefined ? {} : { copies: createCopies }
  const every = config.createCheckpointEveryBatches
  const checkpoints = every === undefined ? {} : { checkpointEveryBatches: every }
  return {
    servers,
    group,
    replica,
    standby,
    actors,
    accept,
    watchdog: {
      // Under a debugger, the developer will want to look at the code that is stuck.
      endsProcess: dev?.isDebugged !== true,
      ...(config.watchdogCpuMsMax === undefined ? {} : { cpuMsMax: config.watchdogCpuMsMax }),
    },
    ...(config.groups === undefined ? {} : { groups: config.groups }),
    ...(config.environment === undefined ? {} : { environment: config.environment }),
    ...(dataDir === undefined ? {} : { dataDir }),
    ...(config.forgetLogs === undefined ? {} : { forgetLogs: config.forgetLogs }),
    ...(config.acceptDataLoss === undefined ? {} : { acceptDataLoss: config.acceptDataLoss }),
    ...(config.actorBytesMax === undefined ? {} : { actorBytesMax: config.actorBytesMax }),
    ...(config.truncateMarginEntries === undefined
      ? {}
      : { truncateMarginEntries: config.truncateMarginEntries }),
    ...(determinism === undefined ? {} : { determinism }),
    ...(config.drainMs === undefined ? {} : { drainMs: config.drainMs }),
    ...(config.backupEveryMs === undefined ? {} : { backupEveryMs: config.backupEveryMs }),
    ...(config.build === undefined ? {} : { build: config.build }),
    ...(config.traceKeys === undefined ? {} : { traceKeys: config.traceKeys }),
    env: buildVariablesOf(config),
    ...loginOptionsOf(config),
    ...(replicas === undefined ? {} : { create: { replicas, partitions, log, ...checkpoints } }),
  }
}

/** Returns the variables that are part of the build. A secret never is, because the log holds a digest of each value. */
function buildVariablesOf({ buildEnv = [], secrets = [] }: ReplicaConfig): Record<string, string> {
  const isCovered = (name: string): boolean => buildEnv.includes(name) && !secrets.includes(name)
  return Object.fromEntries(
    Object.entries(startVariables).flatMap(([name, value = ""]) => (isCovered(name) ? [[name, value]] : [])),
  )
}

async function loadActors(module: string): Promise<ReadonlyArray<ActorClass>> {
  guardProcess() // before loading the classes, so that globals they capture are guarded too
  const file = resolve(module)
  if (!existsSync(file)) throw new Error(`Module ${file} (LOCKSTEP_MODULE) does not exist.`)
  const { actors } = await load(file)
  if (Array.isArray(actors) && actors.every((item) => typeof item === "function"))
    return actors as ReadonlyArray<ActorClass> // host() validates each
  throw new Error(
    `Module ${file} does not export an array of classes named \`actors\`. Add: export const actors = [YourClass]`,
  )
}

async function load(file: string): Promise<{ readonly actors?: unknown }> {
  try {
    return (await importActorsModule(file)) as { readonly actors?: unknown } // a module is an object
  } catch (cause) {
    if (dev !== undefined) throw new Error(inspect(cause), { cause })
    throw new Error(`Cannot load module ${file} (LOCKSTEP_MODULE): ${reasonOf(cause)}`, {
      cause,
    })
  }
}

function asError(cause: unknown): Error {
  return cause instanceof Error ? cause : new Error(String(cause))
}

/**
 * Formats an error as a message for operators. Omits the names of generic JavaScript errors. Includes the
 * names of Lockstep's own error classes, because operators can look those names up in the manual.
 */
function reasonOf(cause: unknown): string {
  const { name, message } = asError(cause)
  return ["Error", "TypeError", "RangeError"].includes(name) ? message : `${name}: ${message}`
}

/** Time allowed at exit for exporting the remaining spans and metrics. */
const EXPORT_TIMEOUT_MS = 5000

/**
 * Waits up to `timeoutMs` for `work`. Ignores failure, because the telemetry collector may already be gone.
 */
async function waitAtMost(timeoutMs: number, work: Promise<void>): Promise<void> {
  await Promise.race([work.catch(() => undefined), sleep(timeoutMs)])
}

/** Flushes the log and exits, even if the actors' module has left timers or sockets open. */
async function flushAndExit(code: 0 | 1): Promise<void> {
  await log.flush()
  process.exit(code)
}

// All replicas use UTC, regardless of their machine's time zone.
process.env["TZ"] = "UTC"
const startVariables = { ...process.env } // the actors' module may change them
const dev = DevChannel.open(process.env)
const log: Pick<DevChannel, "write" | "flush"> = dev ?? new JsonLog(process.stdout)
const throttle = new EventThrottle((event) => log.write(event))
const fiber = Effect.runFork(Effect.scoped(program))
for (const signal of ["SIGTERM", "SIGINT"] as const)
  process.once(signal, () => {
    log.write({ event: "draining", signal })
    Effect.runFork(Fiber.interrupt(fiber))
  })
dev?.onStop(() => Effect.runFork(Fiber.interrupt(fiber)))
// Shut down if stdout breaks or the parent process exits. A supervisor, if there is one, restarts the
// replica.
let isStdoutBroken = false
process.stdout.on("error", () => {
  isStdoutBroken = true
  Effect.runFork(Fiber.interrupt(fiber))
})
process.once("disconnect", () => {
  log.write({ event: "draining", reason: "the parent process exited" })
  Effect.runFork(Fiber.interrupt(fiber))
})
fiber.addObserver((exit) => {
  const failed = Exit.isFailure(exit) && !Cause.hasInterruptsOnly(exit.cause)
  throttle.close()
  log.write(failed ? { event: "failed", error: reasonOf(Cause.squash(exit.cause)) } : { event: "drained" })
  void flushAndExit(failed || isStdoutBroken ? 1 : 0)
})
