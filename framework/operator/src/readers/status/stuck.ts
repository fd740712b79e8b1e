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
}

/** A stuck call or a method in quarantine, in words. The texts contain users' keys and code, and are not escaped. */
export interface StuckNotice {
  readonly found: string
  readonly remedy: string
  /** One item for each frame, innermost first. Empty if no replica knows the stack. */
  readonly stack: ReadonlyArray<string>
}

type Reports = Pick<GroupStatusSnapshot, "replicas">

export const SLOW_CALL_ADVICE =
  "if the call is merely slow, raise the manifest's watchdogCpuMsMax (LOCKSTEP_WATCHDOG_CPU_MS_MAX) and restart the replicas instead"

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
      return { ...call, replicas: same.map(({ replica }) => replica) }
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
  const skip = "run lockstep skip, which says what it risks"
  const remedy =
    unproven.length > 0
      ? `the voters cannot decide, so ${skip}`
      : missing.length > 0
        ? `start ${missing.join(", ")} if necessary, and wait for the voters to skip the call; if that fails, ${skip}`
        : `wait for the voters to skip the call; if they do not, ${skip}`
  return {
    found: `partition ${partition} is stuck at ${formatExecution(call)} on ${replicas.join(", ")}: ${name} has ${describeStuckCause(cause)}${why}`,
    remedy: cause === "time" ? `${remedy}; ${SLOW_CALL_ADVICE}` : remedy,
    stack: framesOf(call.stack),
  }
}

/** Describes each method in quarantine once for each partition, with the latest end that a replica reports. */
export function describeQuarantines({ replicas }: Reports): ReadonlyArray<StuckNotice> {
  const all = replicas.flatMap(({ replica, partitions }) =>
    partitions.flatMap(({ partition, quarantine = [] }) =>
      quarantine.map((method) => ({
        ...method,
        replica,
        subject: `in partition ${partition}, ${method.type}.${method.member} is in quarantine for ${scopeOf(method)}`,
      })),
    ),
  )
  return Array.from(
    Map.groupBy(all, ({ subject }) => subject),
    ([subject, same]) => {
      const end = new Date(Math.max(...same.map(({ untilMs = Infinity }) => untilMs)))
      const until = Number.isNaN(end.getTime())
        ? "for a period that has not begun"
        : `until ${end.toISOString()}`
      return {
        found: `${subject} on ${same.map(({ replica }) => replica).join(", ")} ${until}, because a call was stuck`,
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
