#!/usr/bin/env node
import { existsSync } from "node:fs"
import { resolve } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { pathToFileURL } from "node:url"
import { Cause, Effect, Exit, Fiber } from "effect"
import { type ActorClass, guardProcess, host, type HostOptions } from "lockstep"
import { readConfig, type ReplicaConfig } from "./config.ts"
import { serveHealth } from "./health.ts"
import { Log } from "./log.ts"
import { Repeats } from "./repeats.ts"
import { startTelemetry } from "./telemetry.ts"

/** One replica, for any supervisor: runs until SIGTERM or SIGINT, then drains and ends with 0. Logs JSON lines on stdout. */
const program = Effect.gen(function* () {
  const config = yield* readConfig(process.env)
  yield* Effect.acquireRelease(
    Effect.tryPromise({ try: () => startTelemetry(process.env, config.replica), catch: asError }),
    (telemetry) => Effect.promise(async () => telemetry && within(EXPORT_MS, telemetry.shutdown())),
  )
  guardProcess() // before the classes: what they take along from their surroundings is guarded, too
  const actors = yield* Effect.tryPromise({ try: () => loadActors(config.module), catch: asError })
  const replica = yield* Effect.acquireRelease(
    Effect.tryPromise({ try: () => host(hostOptions(config, actors)), catch: asError }),
    (running) =>
      Effect.promise(() => running.drain(config.drainMs === undefined ? {} : { deadlineMs: config.drainMs })),
    { interruptible: true }, // it may wait long for the log; nothing is lost with a host that nobody has yet
  )
  const health = yield* serveHealth(replica, { host: config.healthHost, port: config.healthPort })
  log.write({
    event: "started",
    health,
    group: replica.group.group,
    build: replica.build.digest.slice(0, 8),
    pid: process.pid,
  })
  return yield* Effect.never
})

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
    onEvent: (event) => repeats.hear(event),
    ...(dataDir === undefined ? {} : { dataDir }),
    ...(config.forgetLogs === undefined ? {} : { forgetLogs: config.forgetLogs }),
    ...(config.acceptDataLoss === undefined ? {} : { acceptDataLoss: config.acceptDataLoss }),
    ...(config.actorBytesMax === undefined ? {} : { actorBytesMax: config.actorBytesMax }),
    ...(config.truncateMarginEntries === undefined
      ? {}
      : { truncateMarginEntries: config.truncateMarginEntries }),
    ...(determinism === undefined ? {} : { determinism }),
    ...(config.drainMs === undefined ? {} : { drainMs: config.drainMs }),
    ...(config.build === undefined ? {} : { build: config.build }),
    ...(config.traceKeys === undefined ? {} : { traceKeys: config.traceKeys }),
    ...loginOf(config),
    ...(replicas === undefined ? {} : { create: { replicas, partitions, log, ...checkpoints } }),
  }
}

function loginOf(config: ReplicaConfig): Pick<HostOptions, "user" | "password" | "keyFile" | "tls"> {
  const { user, password = "", keyFile, tlsCaFile, tlsCertFile, tlsKeyFile } = config
  const tls = {
    ...(tlsCaFile !== undefined && { caFile: tlsCaFile }),
    ...(tlsCertFile !== undefined && { certFile: tlsCertFile }),
    ...(tlsKeyFile !== undefined && { keyFile: tlsKeyFile }),
  }
  return {
    ...(user !== undefined && { user, password }),
    ...(keyFile !== undefined && { keyFile }),
    ...(Object.keys(tls).length > 0 && { tls }),
  }
}

async function loadActors(module: string): Promise<ReadonlyArray<ActorClass>> {
  const file = resolve(module)
  if (!existsSync(file)) throw new Error(`there is no module ${file}, which LOCKSTEP_MODULE names`)
  const { actors } = await load(file)
  if (Array.isArray(actors) && actors.every((item) => typeof item === "function"))
    return actors as ReadonlyArray<ActorClass> // host() checks each of them
  throw new Error(
    `${file} exports no list of classes as \`actors\`. Write there: export const actors = [YourClass]`,
  )
}

async function load(file: string): Promise<{ readonly actors?: unknown }> {
  try {
    return (await import(pathToFileURL(file).href)) as { readonly actors?: unknown } // a module is an object
  } catch (cause) {
    throw new Error(`the module ${file}, which LOCKSTEP_MODULE names, cannot be loaded: ${reasonOf(cause)}`, {
      cause,
    })
  }
}

function asError(cause: unknown): Error {
  return cause instanceof Error ? cause : new Error(String(cause))
}

/** In words: the names of JavaScript's own errors say nothing to an operator, and those of Lockstep's can be looked up. */
function reasonOf(cause: unknown): string {
  const { name, message } = asError(cause)
  return ["Error", "TypeError", "RangeError"].includes(name) ? message : `${name}: ${message}`
}

/** Whoever takes the last spans and metrics has so long for it, milliseconds. */
const EXPORT_MS = 5000

/** Waits for it, but no longer than that. How it ends does not matter: nobody may listen any more. */
async function within(patienceMs: number, work: Promise<void>): Promise<void> {
  await Promise.race([work.catch(() => undefined), sleep(patienceMs)])
}

/** Whatever timers and sockets the actors' module has left open. */
async function end(code: 0 | 1): Promise<void> {
  await log.flush()
  process.exit(code)
}

// All replicas live in one time zone, whatever their machines think.
process.env["TZ"] = "UTC"
const log = new Log(process.stdout)
const repeats = new Repeats((event) => log.write(event))
const fiber = Effect.runFork(Effect.scoped(program))
for (const signal of ["SIGTERM", "SIGINT"] as const)
  process.once(signal, () => {
    log.write({ event: "draining", signal })
    Effect.runFork(Fiber.interrupt(fiber))
  })
// whoever started it is gone, or reads its log no longer: a supervisor that is there starts it again
let isUnheard = false
process.stdout.on("error", () => {
  isUnheard = true
  Effect.runFork(Fiber.interrupt(fiber))
})
process.once("disconnect", () => {
  log.write({ event: "draining", reason: "the process that started it is gone" })
  Effect.runFork(Fiber.interrupt(fiber))
})
fiber.addObserver((exit) => {
  const failed = Exit.isFailure(exit) && !Cause.hasInterruptsOnly(exit.cause)
  repeats.end()
  log.write(failed ? { event: "failed", error: reasonOf(Cause.squash(exit.cause)) } : { event: "drained" })
  void end(failed || isUnheard ? 1 : 0)
})
