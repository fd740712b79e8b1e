import { setTimeout as sleep } from "node:timers/promises"
import { inspect } from "node:util"
import { define, WrongBuild } from "@lockstep/actor"
import { GroupName, type Outcome, Partition } from "@lockstep/core"
import { describeGroup } from "@lockstep/nats"
import type { Difference, GateStatus } from "@lockstep/replication"
import { type Candidate, GateHost } from "@lockstep/runtime"
import type { Deployment } from "../apply/deployment.ts"
import { Failure, reasonOf } from "../failure.ts"
import type { Classes } from "../manifest/classes.ts"
import { print, tell } from "../verb.ts"

export interface GateOptions {
  /** Methods, as `Type.method`. */
  readonly accept: ReadonlyArray<string>
  /** The build that the voters run, where it is at hand. */
  readonly stated?: Candidate | undefined
  readonly watchMs: number
  readonly minCalls: number
}

const LOOK_AGAIN_MS = 50

/** A method may be one that the new build has dropped, but a class may not. */
export function checkAccepted(accept: GateOptions["accept"], { actors }: Classes): void {
  const types = actors.map((actorClass) => define(actorClass).type)
  const unknown = accept.find((method) => !types.some((type) => method.startsWith(`${type}.`)))
  if (unknown !== undefined)
    throw new Failure(
      "usage",
      `--accept ${unknown} names no method of ${types.join(" or ")}.`,
      `write it as ${types[0]}.method`,
    )
}

/** Executes the new build in this process, beside the voters. Throws a Failure unless it answers as they do. */
export async function passGate(
  deployment: Deployment,
  candidate: Candidate,
  options: GateOptions,
): Promise<void> {
  const statuses = await watch(deployment, candidate, options).catch((cause: unknown) => {
    throw cause instanceof WrongBuild
      ? new Failure(
          "refused",
          `no replica would start with this build: ${cause.message}`,
          "correct it, and run the same command again",
        )
      : new Failure(
          "refused",
          `the gate could not judge: ${reasonOf(cause)}. Nothing was changed.`,
          "lockstep status, and then the same command again",
        )
  })
  const findings = statuses.flatMap(({ methods }) => [...methods])
  const compared = sum(findings.map(([, found]) => found.compared))
  print(`gate: ${sum(statuses.map(({ executed }) => executed))} calls executed, ${compared} compared`)
  for (const [method, all] of Map.groupBy(findings, ([name]) => name)) {
    const [calls, differing] = [
      sum(all.map(([, one]) => one.compared)),
      sum(all.map(([, one]) => one.differing)),
    ]
    print(
      `  ${method}: ${differing} of ${calls} differ${options.accept.includes(method) ? " (accepted)" : ""}`,
    )
  }
  const difference = firstDifference(statuses, options)
  if (difference !== undefined) throw stopped(difference)
  if (compared < options.minCalls)
    throw new Failure(
      "refused",
      `the gate could compare ${compared} calls, and needs ${options.minCalls}. Nothing was changed.`,
      "compare past calls with --old, or more new ones with --watch; or go without evidence, with --min-calls 0",
    )
}

async function watch(
  deployment: Deployment,
  candidate: Candidate,
  options: GateOptions,
): Promise<ReadonlyArray<GateStatus>> {
  const { connection, forbidden, manifest, timeoutMs } = deployment
  const beginnings = await certified(deployment)
  const group = await describeGroup(connection, GroupName(manifest.group))
  const gates = beginnings.map(
    (from, index) =>
      new GateHost(connection, candidate, {
        group,
        partition: Partition(index),
        from,
        stated: options.stated,
      }),
  )
  const look = (): ReadonlyArray<GateStatus> => {
    if (forbidden.size > 0)
      throw new Error(
        `the servers deny the operator ${[...forbidden].join(", ")} (with --old it needs no votes)`,
      )
    return gates.map((gate) => gate.status())
  }
  try {
    if (!(await within(timeoutMs, () => look().every(({ caughtUp }) => caughtUp))))
      throw new Error("it has not fetched a checkpoint and executed the log within --timeout")
    tell("The new build has caught up, and is compared with the voters.")
    await within(options.watchMs, () => firstDifference(look(), options) !== undefined)
    return look()
  } finally {
    for (const gate of gates) gate[Symbol.dispose]()
  }
}

/** By partition, where to look for a certificate. What replicas say is a hint: the log decides. */
async function certified(deployment: Deployment): Promise<ReadonlyArray<number>> {
  let found: ReadonlyArray<number> = []
  const left = await deployment.waitFor(({ logs, replicas }) => {
    found = logs.map(({ partition, firstSeq }) => {
      const reports = replicas.flatMap(({ partitions }) => partitions[partition] ?? [])
      const said = reports.flatMap(({ build, durable }) =>
        build?.executes === true ? Math.max(durable, build.since) : [],
      )
      return Math.max(1, firstSeq, Math.min(...said))
    })
    return found.every(Number.isFinite) ? [] : ["no replica executes a build that the log states"]
  })
  if (left !== undefined) throw new Error(left)
  return found
}

/** Whether it came true in time. */
async function within(ms: number, condition: () => boolean): Promise<boolean> {
  const deadlineMs = performance.now() + ms
  while (!condition() && performance.now() < deadlineMs) await sleep(LOOK_AGAIN_MS)
  return condition()
}

type Placed = { readonly first: Difference; readonly partition: number }

function firstDifference(statuses: ReadonlyArray<GateStatus>, { accept }: GateOptions): Placed | undefined {
  return statuses
    .flatMap(({ methods }, partition) =>
      [...methods].flatMap(([method, { first }]) =>
        first === undefined || accept.includes(method) ? [] : { first, partition },
      ),
    )
    .toSorted((a, b) => a.first.seq - b.first.seq)[0]
}

function stopped({ partition, first: { seq, type, key, member, voted, own } }: Placed): Failure {
  const lines = [
    "the new build answers otherwise than the voters. Nothing was changed.",
    `entry   ${seq} of partition ${partition}`,
    `actor   ${type} ${JSON.stringify(key)}`,
    `method  ${member}`,
    `voted   ${inWords(voted)}`,
    `new     ${inWords(own)}`,
  ]
  const next = `correct it (the cause may be an earlier call, or a migration); if it is intended, add --accept ${type}.${member}`
  return new Failure("refused", lines.join("\n  "), next)
}

function inWords(outcome: Outcome): string {
  const style = { depth: 8, breakLength: Number.POSITIVE_INFINITY }
  switch (outcome._tag) {
    case "Returned":
      return inspect(outcome.value, style)
    case "Threw":
      return `throws ${outcome.code} ${inspect(outcome.data, style)}`
    case "Refused":
      return `refused with ${outcome.reason}: ${outcome.detail}`
  }
}

function sum(numbers: ReadonlyArray<number>): number {
  return numbers.reduce((a, b) => a + b, 0)
}
