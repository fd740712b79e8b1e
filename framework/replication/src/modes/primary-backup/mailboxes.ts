import type { ActorDefinition } from "@lockstep/actor"
import type { Delivery } from "../../outbox/inbox.ts"
import type { TransactionalOutbox } from "../../outbox/outbox.ts"
import type { ActorLocks } from "../../replica/actor-locks.ts"
import type { BatchActorRef } from "../../replica/prepared-batch.ts"
import { actorRowId } from "../../storage/row.ts"
import { type HandlerAttempts } from "./handler-attempts.ts"

/** Maximum number of messages in one execution, and so in one record. */
export const RUN_MESSAGES_MAX = 256

/** Approximate limit on the size of the arguments in one execution. */
const RUN_BYTES_MAX = 1024 * 1024

/** Messages that execute together, while their actors are locked. Only `"sync"` runs have several. */
export interface MessageRun {
  readonly actors: Array<BatchActorRef>
  /** In order for each actor. `actor` is an index into `actors`. */
  readonly messages: Array<{ readonly actor: number; readonly delivery: Delivery }>
  readonly kind: keyof HandlerBudget
  bytes: number
}

/** How many more handlers of each kind may start. */
interface HandlerBudget {
  sync: number
  async: number
  /** Handlers that may have ended earlier primaries, whether synchronous or not. */
  suspect: number
}

/** The committed messages for one actor, in order. Those that no longer wait are dropped lazily. */
interface Mailbox {
  readonly actor: BatchActorRef
  readonly deliveries: Set<Delivery>
  /** The request for the actor's lock, granted or not. */
  lock: { end(): void } | undefined
}

/**
 * Decides which messages the primary executes next. Each actor's messages queue for that actor's lock alone, so a
 * slow handler or command delays no other actor. Only actors whose locks are already held share an execution.
 */
export class Mailboxes {
  readonly #outbox: TransactionalOutbox
  readonly #locks: ActorLocks
  readonly #definitions: ReadonlyMap<string, ActorDefinition>
  readonly #attempts: HandlerAttempts
  readonly #byActor = new Map<string, Mailbox>()
  /** The mailboxes that have not asked for their lock, by class and by the kind of their first handler. */
  readonly #unlocked = new Map<string, Record<keyof HandlerBudget, Set<Mailbox>>>()
  #granted: Array<Mailbox> = []
  #turn = 0

  constructor(
    outbox: TransactionalOutbox,
    locks: ActorLocks,
    definitions: ReadonlyMap<string, ActorDefinition>,
    attempts: HandlerAttempts,
  ) {
    this.#attempts = attempts
    this.#outbox = outbox
    this.#locks = locks
    this.#definitions = definitions
  }

  /** Returns the number of a class's actors whose messages wait only because too many handlers are running. */
  queuedOf(type: string): number {
    const unlocked = this.#unlocked.get(type)
    return unlocked === undefined ? 0 : unlocked.sync.size + unlocked.async.size
  }

  add(delivery: Delivery): void {
    const { type, key } = delivery.message
    const id = actorRowId(type, key)
    const known = this.#byActor.get(id)
    if (known !== undefined) return void known.deliveries.add(delivery)
    const mailbox = { actor: { type, key, id }, deliveries: new Set([delivery]), lock: undefined }
    this.#byActor.set(id, mailbox)
    this.#requeue(mailbox)
  }

  /** Returns the runs to start now, and releases the locks that it cannot use. Reduces `budget`. */
  take(budget: HandlerBudget): ReadonlyArray<MessageRun> {
    if (this.#unlocked.size > 0 && budget.sync + budget.async > 0) this.#requestLocksInTurns(budget)
    if (this.#granted.length === 0) return NO_RUNS
    const granted = this.#granted
    this.#granted = []
    const runs: Array<MessageRun> = []
    const started = new Set<string>()
    let shared = emptyRun("sync")
    for (const mailbox of granted) {
      const first = this.#firstOf(mailbox)
      if (isFull(shared)) shared = emptyRun("sync")
      const kind = first === undefined ? "sync" : this.#kindOf(first)
      const run = kind === "sync" ? shared : emptyRun(kind)
      if (!this.#fill(run, mailbox, budget, started)) this.#requeue(mailbox)
      else if (run.actors.length === 1) runs.push(run)
    }
    return runs
  }

  /** Releases the locks of a run whose results have been recorded. */
  release({ actors }: MessageRun): void {
    for (const { id } of actors) {
      const mailbox = this.#byActor.get(id)
      if (mailbox !== undefined) this.#requeue(mailbox)
    }
  }

  /** Takes back a run that has not started. Its actors keep their locks, and come first in the next `take`. */
  putBack({ actors }: MessageRun): void {
    this.#granted = actors.flatMap(({ id }) => this.#byActor.get(id) ?? []).concat(this.#granted)
  }

  /** The classes take turns to ask first, so a long queue for one class delays no other. */
  #requestLocksInTurns(budget: HandlerBudget): void {
    const classes = [...this.#unlocked]
    const first = this.#turn++ % classes.length
    for (const [type, unlocked] of [...classes.slice(first), ...classes.slice(0, first)]) {
      if (this.#outbox.policy.isHeld(type)) continue
      this.#requestLocks(unlocked.suspect, budget.suspect)
      this.#requestLocks(unlocked.sync, budget.sync)
      this.#requestLocks(unlocked.async, budget.async)
      if (this.queuedOf(type) + unlocked.suspect.size === 0) this.#unlocked.delete(type)
    }
  }

  #requestLocks(mailboxes: Set<Mailbox>, countMax: number): void {
    let left = countMax
    for (const mailbox of mailboxes) {
      if (left-- <= 0) return
      mailboxes.delete(mailbox)
      mailbox.lock = this.#locks.add({ actors: [mailbox.actor], begin: () => this.#granted.push(mailbox) })
    }
  }

  /** Adds a mailbox's next messages to a run. Returns false if it adds none. */
  #fill(run: MessageRun, mailbox: Mailbox, budget: HandlerBudget, started: Set<string>): boolean {
    const [{ kind }, before] = [run, run.messages.length]
    for (const delivery of mailbox.deliveries) {
      if (!this.#outbox.isWaiting(delivery)) continue
      if (isFull(run) || budget[kind] <= 0 || this.#kindOf(delivery) !== kind) break
      const { senderType, senderKey, args } = delivery.message
      // An earlier handler of the timer's owner may cancel it, and that shows only once the handler is recorded.
      if (delivery.timer !== 0 && started.has(actorRowId(senderType, senderKey))) break
      run.messages.push({ actor: run.actors.length, delivery })
      run.bytes += args.length
      budget[kind]--
      started.add(mailbox.actor.id)
    }
    if (run.messages.length === before) return false
    run.actors.push(mailbox.actor)
    return true
  }

  /** Releases a mailbox's lock. The mailbox queues again behind the calls that have arrived meanwhile. */
  #requeue(mailbox: Mailbox): void {
    mailbox.lock?.end()
    mailbox.lock = undefined
    const first = this.#firstOf(mailbox)
    const { id, type } = mailbox.actor
    if (first === undefined) return void this.#byActor.delete(id)
    const unlocked = this.#unlocked.get(type) ?? { sync: new Set(), async: new Set(), suspect: new Set() }
    unlocked[this.#kindOf(first)].add(mailbox)
    this.#unlocked.set(type, unlocked)
  }

  #firstOf({ deliveries }: Mailbox): Delivery | undefined {
    for (const delivery of deliveries) {
      if (this.#outbox.isWaiting(delivery)) return delivery
      deliveries.delete(delivery)
    }
    return undefined
  }

  #kindOf(delivery: Delivery): keyof HandlerBudget {
    if (this.#attempts.isSuspect(delivery)) return "suspect"
    const { message } = delivery
    const method = this.#definitions.get(message.type)?.members.get(message.member)
    return method?.isAsynchronous === true ? "async" : "sync"
  }
}

function emptyRun(kind: keyof HandlerBudget): MessageRun {
  return { actors: [], messages: [], kind, bytes: 0 }
}

function isFull({ kind, messages, bytes }: MessageRun): boolean {
  return messages.length >= (kind === "sync" ? RUN_MESSAGES_MAX : 1) || bytes >= RUN_BYTES_MAX
}

const NO_RUNS: ReadonlyArray<MessageRun> = []
