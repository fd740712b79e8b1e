import { type Action, type ActionSource, isDeleting, Refusal, type SendAction } from "@lockstep/actor"
import { ROW_OVERHEAD_BYTES } from "./backlog.ts"
import { classShareOf } from "./class-sizes.ts"
import type { OutboxState } from "./outbox-state.ts"
import { retainedRunBytesOf } from "./runs.ts"
import type { MessagingLimits } from "./settings.ts"
import { EXPIRY_TIMER, isLongDelay, memoryOf, ownerOf, TIMER_OVERHEAD_BYTES } from "./timers.ts"

// Replicas vote on the texts in this file, and store them. Change these texts only with `SEMANTICS_VERSION`.

/** One command may always send this much, however low the limits are set. */
const COMMAND_BYTES_MIN = 16 * 1024 * 1024
/** No timer is refused below this size of its class's timers, however low the limits are set. */
const TIMER_BYTES_MIN = 1024 * 1024

/** A batch at a primary, whose actions reach the outbox only when it has ended. */
interface UnrecordedBatch {
  readonly nowMs: number
  /** The size of the timers that its commands have added. */
  timerBytes: number
}

/** The memory that the actions of one command add. */
interface Growth {
  readonly nowMs: number
  /** The size of all its messages and timers. */
  sentBytes: number
  /** The size of the timers that each class gains, less that of the timers that it loses. */
  readonly timerBytes: Map<string, number>
}

/**
 * Decides whether the outbox has room for a command's actions. The mode asks after the method has run, and undoes a
 * refused command. A command can thus cancel timers at the limit, or replace them with ones of about the same size.
 */
export class OutboxRoom {
  readonly #state: OutboxState

  constructor(state: OutboxState) {
    this.#state = state
  }

  /** Returns the refusal of a command, or undefined if it may keep its changes. */
  refusalOf(
    call: ActionSource,
    actions: ReadonlyArray<Action>,
    batch?: UnrecordedBatch,
  ): Refusal | undefined {
    const { rules, settings, timers } = this.#state
    if (!rules.boundsHeap || (actions.length === 0 && !this.#expires(call))) return undefined
    const growth: Growth = { nowMs: batch?.nowMs ?? this.#state.nowMs, sentBytes: 0, timerBytes: new Map() }
    this.#measure(call, actions, growth)
    const { partitionBacklogBytes } = settings.limits
    const commandBytesMax = Math.max(COMMAND_BYTES_MIN, partitionBacklogBytes)
    if (growth.sentBytes > commandBytesMax)
      return new Refusal(
        "InvalidArgument",
        `the messages and timers of one command may take ${commandBytesMax} bytes of memory (partitionBacklogBytes), and each counts with ${ROW_OVERHEAD_BYTES} more than its arguments. The command was undone. Send the rest from a later command`,
      )
    const shareBytes = Math.max(TIMER_BYTES_MIN, classShareOf(settings.limits))
    let addedBytes = batch?.timerBytes ?? 0
    for (const [type, bytes] of growth.timerBytes) {
      if (bytes < TIMER_OVERHEAD_BYTES) continue
      addedBytes += bytes
      const isFull = timers.memory.bytes + addedBytes > partitionBacklogBytes
      if (isFull && timers.memory.bytesOf(type) + addedBytes > shareBytes)
        return new Refusal(
          "Backlogged",
          `the timers of this partition, including one for each actor that expires, have reached the limit of ${partitionBacklogBytes} bytes (partitionBacklogBytes), so ${type} can add none until some have fired or are cancelled`,
        )
    }
    if (batch !== undefined) batch.timerBytes = addedBytes
    return undefined
  }

  #expires({ type }: ActionSource): boolean {
    return this.#state.definitions.get(type)?.expiresAfterMs !== undefined
  }

  #measure(call: ActionSource, actions: ReadonlyArray<Action>, growth: Growth): void {
    const [{ timers }, owner] = [this.#state, ownerOf(call)]
    // These hold the size of each timer that the command sets. A cancelled timer has the size 0.
    const [unnamed, named] = [new Array<number>(), new Map<string, number>()]
    for (const action of actions) {
      if (action._tag === "Called") this.#measure(action, action.actions, growth)
      if (action._tag === "Cancel") named.set(action.name, 0)
      if (action._tag !== "Send") continue
      growth.sentBytes += ROW_OVERHEAD_BYTES + action.args.length
      const size = isLongDelay(action.timer, growth.nowMs) ? sizeOfTimer(call, action) : 0
      if (action.timer?.name) named.set(action.timer.name, size)
      else if (size > 0) unnamed.push(size)
    }
    if (isDeleting(actions)) return
    if (this.#expires(call)) named.set(EXPIRY_TIMER, TIMER_OVERHEAD_BYTES)
    const added = [...unnamed, ...named.values()].filter((size) => size > 0)
    const removed = [...named.keys()].flatMap((name) => timers.named(owner, name) ?? []).map(memoryOf)
    // The timer that has fired makes room for its successor.
    if (call.message?.kind === "timer") removed.push(added[0] ?? 0)
    // The sizes of new timers are estimates, so their number counts too.
    const count = added.length - removed.filter((size) => size > 0).length
    const bytes = Math.max(sumOf(added) - sumOf(removed), count * TIMER_OVERHEAD_BYTES)
    growth.timerBytes.set(call.type, (growth.timerBytes.get(call.type) ?? 0) + bytes)
  }
}

/** Returns the memory that one partition's outbox takes if every class with messaging reaches every limit. */
export function outboxBytesMaxOf(
  limits: Pick<MessagingLimits, "partitionBacklogBytes" | "classBacklogBytes" | "eventBytes">,
  counts: { readonly classes: number; readonly withWorkflows: number },
): number {
  const { partitionBacklogBytes, eventBytes } = limits
  // One class may fill the partition, and each of the others keeps its share.
  const bytesOf = (classes: number): number => partitionBacklogBytes + (classes - 1) * classShareOf(limits)
  const [backlogBytes, timerBytes] = [bytesOf(counts.classes), bytesOf(counts.classes)]
  const runBytes =
    counts.withWorkflows === 0 ? 0 : bytesOf(counts.withWorkflows) + retainedRunBytesOf(partitionBacklogBytes)
  return backlogBytes + timerBytes + runBytes + counts.classes * eventBytes
}

/** Estimates `memoryOf` a timer that has not been encoded yet. */
function sizeOfTimer(sender: ActionSource, { key, args }: SendAction): number {
  return TIMER_OVERHEAD_BYTES + sender.key.length + key.length + args.length
}

function sumOf(sizes: ReadonlyArray<number>): number {
  return sizes.reduce((sum, size) => sum + size, 0)
}
