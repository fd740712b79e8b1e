import { createHash } from "node:crypto"
import { callerNameOf, type CallerIdentityMode } from "./access.ts"

// Replicas vote on this file's error messages if a command catches and returns them. Change these texts only
// with `SEMANTICS_VERSION`.

/**
 * Gives a command the time, randomness and its caller's identity. In a state machine all values derive from
 * the log, so they are the same on every replica. A method receives the context by declaring it as its last
 * parameter, named `context` or `ctx`. Callers do not pass it.
 */
export interface ActorContext {
  /**
   * The time in milliseconds since the Unix epoch. In a state machine: the time at which the log ordered the
   * command, which never decreases. In other modes: the clock of the executing replica, which may go back
   * after a failover.
   */
  readonly now: number
  /**
   * The log position of the command's entry. Always 0 in modes that execute a command on a single replica.
   */
  readonly seq: number
  /** The key of this actor. */
  readonly key: string
  /** The id of the client that issued the command. */
  readonly caller: string
  /**
   * The caller's authenticated name, as listed in the deployment manifest. Undefined unless the group
   * requires clients to sign their requests.
   */
  readonly callerName?: string | undefined
  /**
   * A unique id for this command that stays the same across retries. External systems can use it to
   * deduplicate.
   */
  readonly id: string
  /**
   * Returns a random number in [0, 1). Every replica computes the same number, so do not use it for secrets
   * or tokens.
   */
  random(): number
  /** Returns a version 4 UUID. Every replica computes the same UUID, so do not use it as a secret. */
  uuid(): string
}

/** Locates a command in the log (entry and index in the batch) and in its client's session. */
export interface CommandPosition {
  /** The log's unique id. Two logs with the same name still have different ids. */
  readonly log: string
  readonly seq: number
  readonly index: number
  readonly nowMs: number
  readonly caller: string
  readonly session: number
  /** The command's sequence number within its session. */
  readonly number: number
}

/**
 * The `ActorContext` that commands receive in state machine mode. One instance is reused for all commands, to
 * avoid an allocation per command. Its members throw if they are used after the command has ended.
 */
export class CommandContext implements ActorContext {
  #position: CommandPosition | undefined
  #actor: { readonly key: string } | undefined
  #isLive = false
  #stream: RandomStream | undefined
  readonly #callers: CallerIdentityMode | undefined

  constructor(callers?: CallerIdentityMode) {
    this.#callers = callers
  }

  begin(position: CommandPosition, actor: { readonly key: string }): void {
    // A batch's commands share one position object. Skip the store, whose GC write barrier costs a call into
    // V8.
    if (this.#position !== position) this.#position = position
    this.#actor = actor
    this.#isLive = true
    this.#stream = undefined
  }

  end(): void {
    this.#isLive = false
  }

  /**
   * Throws if the context is converted to a number or string. That happens when a caller omits the method's
   * last argument, so that the parameter receives the context instead. Without this check, arithmetic on the
   * parameter would put NaN into the actor's state.
   */
  [Symbol.toPrimitive](): never {
    throw new TypeError("the context of a command was used as a value: the call lacks an argument")
  }

  get now(): number {
    return this.#live().nowMs
  }

  get seq(): number {
    return this.#live().seq
  }

  get caller(): string {
    return this.#live().caller
  }

  get callerName(): string | undefined {
    return callerNameOf(this.caller, this.#callers)
  }

  get id(): string {
    const { caller, session, number } = this.#live()
    return `${caller}/${session}/${number}`
  }

  get key(): string {
    this.#live()
    return this.#actor?.key ?? ""
  }

  random(): number {
    // 53 random bits: 27 high and 26 low.
    const stream = this.#random()
    return ((stream.next() >>> 5) * 0x4000000 + (stream.next() >>> 6)) / 0x20000000000000
  }

  uuid(): string {
    const stream = this.#random()
    const hex = [0, 1, 2, 3].map(() => stream.next().toString(16).padStart(8, "0")).join("")
    const variant = ((Number.parseInt(hex.charAt(16), 16) & 0x3) | 0x8).toString(16)
    return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-4${hex.slice(13, 16)}-${variant}${hex.slice(17, 20)}-${hex.slice(20)}`
  }

  #random(): RandomStream {
    const { log, seq, index } = this.#live()
    return (this.#stream ??= new RandomStream(`${log}/${seq}/${index}`))
  }

  #live(): CommandPosition {
    if (this.#isLive && this.#position !== undefined) return this.#position
    throw new Error(
      "an actor's context was used after its command had ended: read what you need during the command",
    )
  }
}

/** The sfc32 generator (Doty-Humphrey, PractRand), seeded with the SHA-256 of a string. */
class RandomStream {
  #a: number
  #b: number
  #c: number
  #counter: number

  constructor(seed: string) {
    const bytes = createHash("sha256").update(seed).digest()
    this.#a = bytes.readInt32LE(0)
    this.#b = bytes.readInt32LE(4)
    this.#c = bytes.readInt32LE(8)
    this.#counter = bytes.readInt32LE(12)
  }

  /** Returns the next 32 bits as an unsigned integer. */
  next(): number {
    const sum = (this.#a + this.#b + this.#counter) | 0
    this.#counter = (this.#counter + 1) | 0
    this.#a = this.#b ^ (this.#b >>> 9)
    this.#b = (this.#c + (this.#c << 3)) | 0
    this.#c = ((this.#c << 21) | (this.#c >>> 11)) + sum
    this.#c |= 0
    return sum >>> 0
  }
}
