import { UnknownGroup } from "@lockstep/nats"
import {
  changeOutbox,
  type CommittedOutbox,
  MessagingRefused,
  MessagingUnconfirmed,
  readOutboxes,
} from "@lockstep/operator"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import type { Deployment } from "../deployment/deployment.ts"
import { hasMessaging } from "../manifest/links.ts"
import { printStderr } from "../subcommand.ts"
import { SIGNALS } from "./archive.ts"

/** The longest wait for one group to confirm. An interrupted backup ends within two such waits. */
const CONFIRM_TIMEOUT_MS = 30_000

/**
 * Keeps the channels among some groups still while their partitions are copied, one after the other. No receiver then
 * gets ahead of its sender's copy, and no sender trims a batch that its receiver's copy lacks. Callers are served.
 */
export class ChannelPause {
  /** The groups that have an outbox. Known once `begin()` has resolved. */
  readonly messagingGroups = new Set<string>()
  /** True after `end()` if a group has not confirmed that it has resumed. */
  mayRemain = false
  readonly #groups: ReadonlyArray<Deployment>
  /** The partitions that this backup may have paused. One that an operator had paused stays paused. */
  readonly #owned: Array<{ readonly deployment: Deployment; readonly partition: number }> = []
  readonly #paused = new Map<Deployment, string>()
  #pausing: Promise<unknown> = Promise.resolve()
  #resuming: Promise<void> | undefined
  #interruption: NodeJS.Signals | undefined

  constructor(groups: ReadonlyArray<Deployment>) {
    this.#groups = groups.filter(({ classes }) => hasMessaging(classes.actors))
  }

  /** Resolves when every partition that receives from another has committed a pause. Throws a `Failure`. */
  async begin(): Promise<void> {
    const found = await Promise.all(this.#groups.map((group) => this.#inspect(group)))
    const connected = found.flat()
    if (connected.length === 0) return
    for (const signal of SIGNALS) process.on(signal, this.#interrupt)
    const attempts = connected.map(([deployment, outboxes]) => this.#pause(deployment, outboxes))
    this.#pausing = Promise.allSettled(attempts)
    await Promise.all(attempts).catch(throwAsFailure)
    const names = connected.map(([{ manifest }]) => manifest.group).join(", ")
    printStderr(`Messages to ${names} wait until the copy is complete. Calls go on.`)
  }

  /** Throws a `Failure` unless the pause has lasted without a break. */
  async verify(): Promise<void> {
    for (const [deployment, revisions] of this.#paused)
      if (pausedRevisionsOf(await read(deployment).catch(throwAsFailure)) !== revisions)
        throw new Failure(
          "failed",
          `another command has resumed or changed the channels of group ${deployment.manifest.group} during the backup, so the copies may disagree. Nothing was written.`,
          "run the same command again, while no other backup, apply or channels command runs",
        )
  }

  /** Resumes what this backup has paused. Never rejects. After a signal, it then ends the process. */
  end(): Promise<void> {
    return (this.#resuming ??= this.#resume())
  }

  /** Returns the group's outboxes if they have channels to other partitions of the backup. */
  async #inspect(
    deployment: Deployment,
  ): Promise<ReadonlyArray<readonly [Deployment, ReadonlyArray<CommittedOutbox>]>> {
    const { group } = deployment.manifest
    const outboxes = await read(deployment).catch((cause: unknown) =>
      // The messaging build is not deployed yet, or the copy will report the missing group.
      cause instanceof MessagingRefused || cause instanceof UnknownGroup ? [] : throwAsFailure(cause),
    )
    if (outboxes.length > 0) this.messagingGroups.add(group)
    const linked = new Set(outboxes.flatMap(({ settings }) => settings.links.map((link) => link.group)))
    const absent = [...linked].filter((name) => !this.#groups.some(({ manifest }) => manifest.group === name))
    if (absent.length > 0)
      printStderr(
        `Warning: group ${group} is linked with ${absent.join(", ")}, which this backup leaves out. After a restore, their channels may stall, and need lockstep channels.`,
      )
    return outboxes.length > 1 || absent.length < linked.size ? [[deployment, outboxes]] : []
  }

  async #pause(deployment: Deployment, outboxes: ReadonlyArray<CommittedOutbox>): Promise<void> {
    if (outboxes.some(({ settings }) => settings.isPaused))
      printStderr(
        `The channels of group ${deployment.manifest.group} are paused already, and stay so. To resume them: lockstep channels resume`,
      )
    await changeOutbox(deployment.connection, {
      ...selectionOf(deployment),
      change: ({ partition, settings }) => {
        if (settings.isPaused) return undefined
        this.#owned.push({ deployment, partition })
        return { _tag: "Pause", isPaused: true }
      },
    })
    const paused = await read(deployment)
    // A partition that was resumed at once makes `verify()` fail.
    this.#paused.set(deployment, pausedRevisionsOf(paused) ?? "")
  }

  /** Appends the change unconditionally, so that a pause that is still on its way has no effect afterwards. */
  async #resume(): Promise<void> {
    await this.#pausing
    const failures = new Map<string, unknown>()
    await Promise.all(
      this.#owned.map(({ deployment, partition }) =>
        changeOutbox(deployment.connection, {
          ...selectionOf(deployment),
          partition,
          change: { _tag: "Pause", isPaused: false },
        }).catch((cause: unknown) => failures.set(deployment.manifest.group, cause)),
      ),
    )
    for (const signal of SIGNALS) process.off(signal, this.#interrupt)
    for (const [group, cause] of failures)
      printStderr(
        `Warning: messages to group ${group} may still be paused: ${problemOf(cause)}. Once it runs again: lockstep channels resume`,
      )
    if (this.#interruption !== undefined) process.kill(process.pid, this.#interruption)
    this.mayRemain = failures.size > 0
  }

  readonly #interrupt = (signal: NodeJS.Signals): void => {
    this.#interruption ??= signal
    void this.end()
  }
}

function selectionOf({ manifest, timeoutMs }: Deployment): {
  readonly group: string
  readonly deadlineMs: number
} {
  return { group: manifest.group, deadlineMs: Math.min(timeoutMs, CONFIRM_TIMEOUT_MS) }
}

function read(deployment: Deployment): Promise<ReadonlyArray<CommittedOutbox>> {
  return readOutboxes(deployment.connection, selectionOf(deployment))
}

/** Returns undefined unless all partitions are paused. */
function pausedRevisionsOf(outboxes: ReadonlyArray<CommittedOutbox>): string | undefined {
  const isPaused = outboxes.every(({ settings }) => settings.isPaused)
  return isPaused ? outboxes.map(({ settings }) => settings.revision).join() : undefined
}

function throwAsFailure(cause: unknown): never {
  throw new Failure(
    "failed",
    `the channels cannot be paused for a consistent backup: ${problemOf(cause)}. Nothing was written.`,
    "check lockstep status, then run the same command again",
  )
}

function problemOf(cause: unknown): string {
  return cause instanceof MessagingUnconfirmed ? cause.problem : errorMessageOf(cause).replace(/\.$/, "")
}
