import { randomBytes } from "node:crypto"
import { hostname } from "node:os"
import { setTimeout as sleep } from "node:timers/promises"
import { GroupName, type Partition } from "@lockstep/core"
import { describeGroup } from "@lockstep/nats"
import {
  changeOutbox,
  type CommittedOutbox,
  MessagingRefused,
  MessagingUnconfirmed,
  type OutboxChangeSource,
  readOutboxes,
} from "@lockstep/operator"
import { GroupOutboxes } from "@lockstep/operator/readers"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import type { OutboxChange } from "@lockstep/replication"
import { ask, STATUS } from "@lockstep/runtime"
import { printStderr } from "../subcommand.ts"
import { SIGNALS } from "../deployment/interruption.ts"
import { copyFailure } from "./groups.ts"
import type { GroupAccess } from "./live-group.ts"

/** The longest wait for one group to confirm. An interrupted backup ends within two such waits. */
const CONFIRM_TIMEOUT_MS = 30_000
/** Messages wait at most this long for a backup that has been killed. */
const LEASE_MS = 30_000
const RENEWAL_INTERVAL_MS = 5000
/** The time that a healthy but busy replica may take to answer. */
const ANSWER_TIMEOUT_MS = 4000
const ANSWER_GRACE_MS = 200

/** A partition that this backup may have paused. */
interface PausedPartition {
  readonly access: GroupAccess
  readonly partition: Partition
}

/**
 * Keeps the channels among some groups still while their partitions are copied, one after the other. No receiver then
 * gets ahead of its sender's copy, and no sender trims a batch that its receiver's copy lacks. Callers are served.
 */
export class ChannelPause {
  /** The groups that have an outbox. Known once `begin()` has resolved. */
  readonly messagingGroups = new Set<string>()
  readonly #groups: ReadonlyArray<GroupAccess>
  readonly #owner = `backup ${randomBytes(4).toString("hex")} (process ${process.pid} on ${hostname().slice(0, 64)})`
  readonly #paused: Array<PausedPartition> = []
  readonly #cursors = new Map<GroupAccess, string>()
  readonly #ending = new AbortController()
  #pausing: Promise<unknown> = Promise.resolve()
  #resuming: Promise<void> | undefined
  #interruption: NodeJS.Signals | undefined

  constructor(groups: ReadonlyArray<GroupAccess>) {
    this.#groups = groups
  }

  /** Resolves when every partition that receives from another has committed a pause. Throws a `Failure`. */
  async begin(): Promise<void> {
    const found = await Promise.all(this.#groups.map((group) => this.#inspect(group))).catch(throwAsFailure)
    const connected = found.flat()
    if (connected.length === 0) return
    for (const signal of SIGNALS) process.on(signal, this.#interrupt)
    const attempts = connected.map(([access, outboxes]) => this.#pause(access, outboxes))
    this.#pausing = Promise.allSettled(attempts)
    await Promise.all(attempts).catch(throwAsFailure)
    const names = connected.map(([{ group }]) => group).join(", ")
    printStderr(`Messages to ${names} wait until the copy is complete. Calls go on.`)
  }

  /** Throws a `Failure` if a channel has delivered since `begin()`. Consistency rests on this, and not on the leases. */
  async verify(): Promise<void> {
    for (const [access, cursors] of this.#cursors)
      if ((await this.#readCursors(access).catch(throwAsFailure)) !== cursors)
        throw new Failure(
          "failed",
          `a channel to group ${access.group} has moved during the backup, so the copies may disagree. Either lockstep channels has resumed or reset it, or this command could not renew its pause for ${LEASE_MS / 1000} s. Nothing was written.`,
          "run the same command again",
        )
  }

  /** Resumes what this backup has paused. Never rejects. After a signal, it then ends the process. */
  end(): Promise<void> {
    return (this.#resuming ??= this.#resume())
  }

  /** Returns the group's outboxes if they have channels to other partitions of the backup. */
  async #inspect(
    access: GroupAccess,
  ): Promise<ReadonlyArray<readonly [GroupAccess, ReadonlyArray<CommittedOutbox>]>> {
    const [{ group }, outboxes] = [access, await findOutboxes(access)]
    if (outboxes.length > 0) this.messagingGroups.add(group)
    const linked = new Set(outboxes.flatMap(({ settings }) => settings.links.map((link) => link.group)))
    const absent = [...linked].filter((name) => !this.#groups.some((one) => one.group === name))
    if (absent.length > 0)
      printStderr(
        `Warning: group ${group} is linked with ${absent.join(", ")}, which this backup leaves out. After a restore, their channels may stall, and need lockstep channels.`,
      )
    return outboxes.length > 1 || absent.length < linked.size ? [[access, outboxes]] : []
  }

  async #pause(access: GroupAccess, outboxes: ReadonlyArray<CommittedOutbox>): Promise<void> {
    if (outboxes.some(({ settings }) => settings.isPaused))
      printStderr(
        `The channels of group ${access.group} are paused already, and stay so. To resume them: lockstep channels resume`,
      )
    const lease = { _tag: "Lease", owner: this.#owner, durationMs: LEASE_MS } as const
    await change(access, ({ partition }) => {
      this.#paused.push({ access, partition })
      return lease
    })
    void this.#renew(access, lease)
    this.#cursors.set(access, await this.#readCursors(access))
  }

  /** A lease that has ended is not taken again, because an operator may have ended it. */
  async #renew(access: GroupAccess, lease: OutboxChange): Promise<void> {
    const { signal } = this.#ending
    while (await sleep(RENEWAL_INTERVAL_MS, true, { signal }).catch(() => false))
      await change(access, ({ settings: { leases = [] } }) =>
        !signal.aborted && leases.some(({ owner }) => owner === this.#owner) ? lease : undefined,
      ).catch(() => undefined) // `verify()` finds out whether that has mattered
  }

  async #readCursors(access: GroupAccess): Promise<string> {
    const senders = this.#groups.map(({ group }) => group)
    const group = await describeGroup(access.connection, GroupName(access.group))
    const rules = {
      quorum: quorumOf(access.mode),
      timeoutMs: selectionOf(access).deadlineMs,
      mayHaveRuns: false,
    }
    return await new GroupOutboxes(access.connection, group, rules).readCursors(senders)
  }

  /** Appends the change unconditionally, so that a pause that is still on its way has no effect afterwards. */
  async #resume(): Promise<void> {
    this.#ending.abort()
    await this.#pausing
    const warnings = new Map<string, string>()
    const release = { _tag: "Lease", owner: this.#owner, durationMs: 0 } as const
    await Promise.all(
      this.#paused.map(({ access, partition }) =>
        change(access, release, partition).catch((cause: unknown) =>
          warnings.set(access.group, problemOf(cause)),
        ),
      ),
    )
    for (const signal of SIGNALS) process.off(signal, this.#interrupt)
    for (const [group, warning] of warnings)
      printStderr(
        `Warning: messages to group ${group} may still be paused: ${warning}. The pause expires within ${LEASE_MS / 1000} s.`,
      )
    if (this.#interruption !== undefined) process.kill(process.pid, this.#interruption)
  }

  readonly #interrupt = (signal: NodeJS.Signals): void => {
    this.#interruption ??= signal
    void this.end()
  }
}

/** Returns none for a group without messaging. Finding that out must not need more replicas than the copy does. */
async function findOutboxes(access: GroupAccess): Promise<ReadonlyArray<CommittedOutbox>> {
  const { connection, group, mode } = access
  if (mode.traits.executes === "any") return []
  const { rosters } = await describeGroup(connection, GroupName(group))
  const quorum = quorumOf(mode)
  const answers = await ask(STATUS, { connection, group }, undefined, {
    replicas: rosters[0]?.voters ?? [],
    timeoutMs: Math.max(ANSWER_TIMEOUT_MS, Math.min(access.timeoutMs, CONFIRM_TIMEOUT_MS)),
    resendMs: 1000,
    validate: ({ partitions }) => ({
      hasOutbox: partitions.some(({ messaging }) => messaging !== undefined),
    }),
    isEnough: ({ size }) => size >= quorum,
    graceMs: ANSWER_GRACE_MS,
  })
  if (answers.size < quorum)
    throw copyFailure(group, answers.size === 0 ? "no replica responds" : "too few of its replicas respond")
  if ([...answers.values()].every(({ hasOutbox }) => !hasOutbox)) return []
  return await readOutboxes(connection, selectionOf(access)).catch((cause: unknown) => {
    if (cause instanceof MessagingRefused) return [] // the messaging build is not deployed yet
    throw cause
  })
}

function quorumOf({ traits, quorum }: GroupAccess["mode"]): number {
  return traits.decides === "votes" ? quorum : 1
}

function selectionOf({ group, timeoutMs }: GroupAccess): {
  readonly group: string
  readonly deadlineMs: number
} {
  return { group, deadlineMs: Math.min(timeoutMs, CONFIRM_TIMEOUT_MS) }
}

function change(access: GroupAccess, source: OutboxChangeSource, partition?: Partition): Promise<unknown> {
  return changeOutbox(access.connection, { ...selectionOf(access), partition, change: source })
}

function throwAsFailure(cause: unknown): never {
  if (cause instanceof Failure) throw cause
  throw new Failure(
    "failed",
    `the channels cannot be paused for a consistent backup: ${problemOf(cause)}. Nothing was written.`,
    "check lockstep status, then run the same command again",
  )
}

function problemOf(cause: unknown): string {
  return cause instanceof MessagingUnconfirmed ? cause.problem : errorMessageOf(cause).replace(/\.$/, "")
}
