import {
  type ActorContext,
  type ActorLogger,
  type ActorLogLine,
  COMMAND_CONTEXT_MEMBERS,
  CommandContext,
  type Action,
  type CommandScope,
  FIXED_OPTIONS,
  createLogger,
  type Duration,
  type InjectionToken,
  Injector,
  millisecondsOf,
  type Provider,
  type SendAction,
  withOwnMembers,
  type ActorClass,
  defineActor,
  type MessageSender,
  type SendOptions,
} from "@lockstep/actor"
import { decode, GroupName, type ValueForm, type ValueClasses, valueClassesOfProcess } from "@lockstep/core"
import { runAsCommand } from "./checkers/as-command.ts"

/** Options for {@link createTestContext}. */
export interface TestContextOptions {
  /** The actor's key. Default: `"test"`. */
  readonly key?: string
  /** The time, as a date or in milliseconds since the Unix epoch. Default: 2030-01-01T00:00:00Z. */
  readonly now?: number | Date
  /** The caller's id. Default: `"test"`. */
  readonly caller?: string
  /** The caller's authenticated name. Default: none. */
  readonly callerName?: string
  /** The command's id. It also seeds `random()` and `uuid()`. Default: `"test"`. */
  readonly id?: string
  /** The periods that a recurring timer has missed. Default: 0. */
  readonly missed?: number
  /** Values for `context.inject()`, from `provide()`. A unit test never calls a dependency's own `create`. */
  readonly dependencies?: ReadonlyArray<Provider>
}

/** An `ActorContext` that records the actions of methods instead of performing them. */
export interface TestContext<Event = unknown> extends ActorContext<Event> {
  /** The messages and timers, in the order of sending. */
  readonly sent: ReadonlyArray<SentMessage>
  /** The emitted events, as a subscriber would decode them. */
  readonly events: ReadonlyArray<Event>
  /** The names of the cancelled timers. */
  readonly cancelled: ReadonlyArray<string>
  /** The lines of `log`, which prints nothing. */
  readonly logs: ReadonlyArray<ActorLogLine>
  /** Whether a method has called `delete()`. */
  readonly isDeleted: boolean
  /** Moves `now` forward. No timer fires: call its method yourself. */
  advance(duration: Duration): void
  /**
   * Calls synchronous `code` as a state machine would: `Date` reads `now`, `Math.random` is seeded, the time zone is
   * UTC and the locale is `en-US`. Throws `Nondeterminism` for timers, I/O and cryptographic randomness.
   */
  execute<Result>(code: () => Result): Result
}

/** A message or timer that a {@link TestContext} has recorded. */
export interface SentMessage {
  /** The receiving class's name in `@Replicated`. */
  readonly type: string
  /** Identifies the receiving actor within its class. */
  readonly key: string
  /** The command that handles the message. */
  readonly method: string
  /** The arguments, as the receiver would decode them. */
  readonly args: ReadonlyArray<unknown>
  /** For a timer: when it is due, in milliseconds since the Unix epoch. */
  readonly dueMs?: number
  /** For a recurring timer: its period. */
  readonly everyMs?: number
  /** For a named timer: its name. */
  readonly name?: string
}

/**
 * Creates a context for calling an actor's methods directly, without a server. Its time stands still, and its
 * random numbers are the same in every run. Messages and events are validated as in production, and recorded.
 *
 * @example
 * ```ts
 * import type { ActorContext } from "lockstep"
 * import { createTestContext } from "lockstep/testing"
 *
 * class Door {
 *   open(context: ActorContext<string>): void {
 *     context.emit(`${context.key} opened`)
 *   }
 * }
 *
 * const context = createTestContext<string>({ key: "front" })
 * new Door().open(context)
 * console.log(context.events) // [ 'front opened' ]
 * ```
 */
export function createTestContext<Event = unknown>(options: TestContextOptions = {}): TestContext<Event> {
  return withOwnMembers(new RecordingContext<Event>(options), [...COMMAND_CONTEXT_MEMBERS, ...TEST_MEMBERS])
}

const TEST_MEMBERS = Object.keys({
  sent: true,
  events: true,
  cancelled: true,
  logs: true,
  isDeleted: true,
  advance: true,
  execute: true,
} satisfies Record<Exclude<keyof TestContext, keyof ActorContext>, true>)

const GROUP = GroupName("test")

/** The context does not know the method that uses it, so it permits everything that a command may do. */
function anyCommandOf(values: ValueClasses): CommandScope {
  const definition = { messaging: true, values, form: values.wire, ...FIXED_OPTIONS }
  return { definition, member: { kind: "command" } } as CommandScope // only these fields are read
}

class RecordingContext<Event> extends CommandContext implements TestContext<Event> {
  readonly logs: Array<ActorLogLine> = []
  readonly #options: TestContextOptions
  readonly #injector: Injector
  readonly #recorded: Array<Action> = []
  readonly #values = valueClassesOfProcess()
  /** The forms of the classes that messages were sent to, by name. */
  readonly #receivers = new Map<string, ValueForm>()
  #nowMs: number

  constructor(options: TestContextOptions) {
    super()
    const { key = "test", caller = "test", id = "test", now = Date.UTC(2030, 0, 1) } = options
    this.#options = options
    this.#injector = new Injector(options.dependencies)
    this.#nowMs = Number(now)
    if (!Number.isFinite(this.#nowMs))
      throw new TypeError(`now must be a valid Date or a number of milliseconds; got ${String(now)}.`)
    const routes = { own: GROUP, groupOf: () => GROUP }
    this.begin(
      { log: id, seq: 0, index: 0, nowMs: 0, caller, session: 0, number: 0, routes },
      { key },
      anyCommandOf(this.#values),
    )
  }

  override get now(): number {
    return this.#nowMs
  }

  override get id(): string {
    return this.#options.id ?? "test"
  }

  override get callerName(): string | undefined {
    return this.#options.callerName
  }

  override get missed(): number {
    return this.#options.missed ?? 0
  }

  override get log(): ActorLogger {
    return createLogger((line) => void this.logs.push(line))
  }

  override send<Instance extends object>(
    actorClass: ActorClass<Instance>,
    key: string,
    options?: SendOptions,
  ): MessageSender<Instance> {
    const { type, values } = defineActor(actorClass)
    this.#receivers.set(type, values.wire)
    return super.send(actorClass, key, options)
  }

  override call(): never {
    throw new TypeError(
      "context.call() needs the other actors. Test a transaction with createInMemoryClient().",
    )
  }

  override inject<Value>(token: InjectionToken<Value>): Value {
    if (this.#options.dependencies?.some((provider) => provider.token === token) === true)
      return this.#injector.get(token)
    throw new TypeError(
      `The dependency ${token.name} has no value. Pass \`dependencies: [provide(…)]\` to createTestContext().`,
    )
  }

  advance(duration: Duration): void {
    const ms = millisecondsOf(duration)
    if (ms === undefined || ms < 0)
      throw new TypeError(
        `advance() needs a duration such as 500 or "2 hours"; got ${JSON.stringify(duration)}.`,
      )
    this.#nowMs += ms
  }

  execute<Result>(code: () => Result): Result {
    return runAsCommand(this, code)
  }

  get sent(): ReadonlyArray<SentMessage> {
    return this.#actions.flatMap((action) =>
      action._tag === "Send" ? sentMessageOf(action, this.#receivers.get(action.type)) : [],
    )
  }

  get events(): ReadonlyArray<Event> {
    const emitted = this.#actions.filter((action) => action._tag === "Emit")
    return emitted.map(({ event }) => decode(event, this.#values.wire) as Event) // emit() took an Event
  }

  get cancelled(): ReadonlyArray<string> {
    return this.#actions.flatMap((action) => (action._tag === "Cancel" ? action.name : []))
  }

  get isDeleted(): boolean {
    return this.#actions.some(({ _tag }) => _tag === "Delete")
  }

  get #actions(): ReadonlyArray<Action> {
    this.#recorded.push(...this.takeActions())
    return this.#recorded
  }
}

function sentMessageOf(
  { type, key, member, args, timer }: SendAction,
  form: ValueForm | undefined,
): SentMessage {
  return {
    type,
    key,
    method: member,
    args: decode(args, form) as ReadonlyArray<unknown>, // send() encoded an array
    ...(timer && { dueMs: timer.dueMs }),
    ...(timer && timer.everyMs > 0 && { everyMs: timer.everyMs }),
    ...(timer && timer.name !== "" && { name: timer.name }),
  }
}
