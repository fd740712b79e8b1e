import { SURGE_REPLICA } from "@lockstep/core"
import {
  formatExecution,
  type QuarantineStatus,
  type StuckStatus,
  describeStuckCause,
} from "@lockstep/replication"
import type { GroupStatusSnapshot } from "./survey.ts"

/** A call before which replicas have stopped. */
export interface StuckCall extends StuckStatus {
  readonly partition: number
  /** The replicas that report it. */
  readonly replicas: ReadonlyArray<string>
  /** Those of `missing` that do not respond. */
  readonly silent: ReadonlyArray<string>
}

/** A stuck call or a method in quarantine, in words. The texts contain users' keys and code, and are not escaped. */
export interface StuckNotice {
  readonly found: string
  readonly remedy: string
  /** One item for each frame, innermost first. Empty if no replica knows the stack. */
  readonly stack: ReadonlyArray<string>
}

type Reports = Pick<GroupStatusSnapshot, "replicas">

/** The ways to raise the limit that a call has exceeded. */
const RAISE = {
  time: "raise the manifest's watchdogCpuMsMax (LOCKSTEP_WATCHDOG_CPU_MS_MAX)",
  memory: "raise the replicas' memory (--max-old-space-size, and the container's limit)",
  crash: undefined,
}

export const SLOW_CALL_ADVICE = `if the call would end, ${RAISE.time} or the replicas' memory, and restart the replicas instead`

/** Returns each call that some replica reports as stuck, in the order of the partitions and their logs. */
export function stuckCallsOf({ replicas }: Reports): ReadonlyArray<StuckCall> {
  const all = replicas.flatMap(({ replica, partitions }) =>
    partitions.flatMap(({ partition, stuck }) => (stuck ? [{ ...stuck, partition, replica }] : [])),
  )
  return Array.from(
    Map.groupBy(all, (one) => `${one.partition} ${formatExecution(one)}`).values(),
    (same) => {
      const { replica: _, ...call } = same.reduce((best, one) =>
        best.stack === "" && one.type !== "" ? one : best,
      )
      const silent = call.missing.filter((name) => replicas.every(({ replica }) => replica !== name))
      return { ...call, silent, replicas: same.map(({ replica }) => replica) }
    },
  ).toSorted((a, b) => a.partition - b.partition || a.seq - b.seq || a.index - b.index)
}

/** Names a stuck call, and says why the voters have not skipped it and what to do. */
export function describeStuckCall(call: StuckCall): StuckNotice {
  const { partition, type, member, key, cause, replicas, missing, unproven, finished } = call
  // A replica that has lost its disk knows only the position.
  const name = type === "" ? "a call" : `a call of ${type}.${member} on actor ${JSON.stringify(key)}`
  const reasons = [
    missing.length > 0 && `the log has no statement from ${missing.join(", ")} that the call is stuck`,
    unproven.length > 0 && `${unproven.join(", ")} may have finished the call before a restart`,
    finished.length > 0 && `the log has a claim from ${finished.join(", ")} to have finished the call`,
  ].filter((reason) => reason !== false)
  const why =
    reasons.length === 0 ? "" : `. The voters have not skipped it, because ${reasons.join(", and ")}`
  return {
    found: `partition ${partition} is stuck at ${formatExecution(call)} on ${replicas.join(", ")}: ${name} has ${describeStuckCause(cause)}${why}`,
    remedy: remedyOf(call),
    stack: framesOf(call.stack),
  }
}

function remedyOf({ cause, replicas, missing, silent, unproven, finished }: StuckCall): string {
  const skip = "run lockstep skip, which says what it risks"
  const raise = RAISE[cause]
  if (finished.length > 0 && raise !== undefined)
    return `${raise} and restart ${replicas.join(", ")}; if the call never ends, ${skip}`
  const advice =
    raise === undefined ? "" : `; if the call would end, ${raise} and restart the replicas instead`
  // Nobody can start the temporary voter of an upgrade that has ended.
  const down = silent.filter((name) => name !== SURGE_REPLICA)
  if (unproven.length > 0) return `the voters cannot decide, so ${skip}${advice}`
  if (down.length > 0)
    return `start ${down.join(", ")} with the same data directory; after a clean stop, the voters then skip the call; otherwise ${skip}${advice}`
  const doubt = missing.length > 0 ? `if ${missing.join(", ")} still states nothing then` : "if they do not"
  return `wait a minute for the voters to skip the call; ${doubt}, ${skip}${advice}`
}

/** Describes each method in quarantine once for each scope, with the latest end that a replica reports. */
export function describeQuarantines({ replicas }: Reports): ReadonlyArray<StuckNotice> {
  const all = replicas.flatMap(({ replica, partitions }) =>
    partitions.flatMap(({ partition, quarantine = [] }) =>
      quarantine.map((method) => ({ ...method, replica, partition })),
    ),
  )
  return Array.from(
    Map.groupBy(all, (one) => `${one.type}.${one.member} is in quarantine for ${scopeOf(one)}`),
    ([subject, same]) => {
      const partitions = [...new Set(same.map(({ partition }) => partition))].toSorted((a, b) => a - b)
      const where = `in partition${partitions.length > 1 ? "s" : ""} ${partitions.join(", ")}`
      const names = [...new Set(same.map(({ replica }) => replica))].join(", ")
      const end = new Date(Math.max(...same.map(({ untilMs = Infinity }) => untilMs)))
      const until = Number.isNaN(end.getTime())
        ? "for a period that has not begun"
        : `until ${end.toISOString()}`
      return {
        found: `${where}, ${subject} on ${names} ${until}, because a call was stuck`,
        remedy:
          "correct the method; the quarantine ends by itself or with a new build; lockstep skip --lift ends it now",
        stack: framesOf(same.find(({ stack }) => stack)?.stack),
      }
    },
  )
}

/** Describes a group's stuck calls, and then its methods in quarantine. */
export function stuckNoticesOf(reports: Reports): ReadonlyArray<StuckNotice> {
  return [...stuckCallsOf(reports).map(describeStuckCall), ...describeQuarantines(reports)]
}

function scopeOf({ strikes, key }: QuarantineStatus): string {
  return strikes > 1 ? "all actors of the class" : `actor ${JSON.stringify(key)}`
}

function framesOf(stack = ""): ReadonlyArray<string> {
  return stack.split("\n").flatMap((frame) => frame.trim() || [])
}
