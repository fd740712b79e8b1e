import { type ActorClass, type ActorDefinition, checkActorKey, defineActor } from "@lockstep/actor"
import { parseEventCursor, type ReplicationMode } from "@lockstep/replication"
import { replicationModeMismatchError, replicationModeOf } from "../classes/hosting.ts"
import type { EventSource } from "./event-source.ts"
import { type EventSubscription, Subscription } from "./subscription.ts"

/** Options for `client.events()`. */
export interface EventOptions {
  /**
   * The `cursor` of the last event that was handled, or `"oldest"` for all events that the group keeps.
   * Default: the subscription begins now.
   */
  readonly after?: "oldest" | (string & {}) | undefined
  /** Delivers only the events of the actor with this key. Default: those of all actors. */
  readonly key?: string | undefined
  /** Ends the subscription, without an error. */
  readonly signal?: AbortSignal | undefined
}

/**
 * The type of a class's events: the union of `Event` in its methods' `ActorContext<Event>`, or `unknown` if no
 * method names one.
 */
export type EventOf<Instance> = [NamedEvents<Instance>] extends [never] ? unknown : NamedEvents<Instance>

type NamedEvents<Instance> = { [Name in keyof Instance]-?: EventOfMethod<Instance[Name]> }[keyof Instance]

type EventOfMethod<Method> = Method extends (...args: infer Args) => unknown
  ? EventOfParameter<{ [Index in keyof Args]-?: [Args[Index]] }[number]>
  : never

/** Each parameter is wrapped in a tuple, because `any` or `unknown` would absorb the others in a union. */
type EventOfParameter<Wrapped> = Wrapped extends [infer Parameter]
  ? Parameter extends { emit(event: infer Event): void; cancel(name: string): void; readonly missed: number }
    ? unknown extends Event
      ? never
      : Event
    : never
  : never

/** A group, as far as subscriptions need it. */
interface GroupWithEvents {
  readonly group: { readonly group: string }
  agreedMode(own: ReplicationMode): { readonly kind: string } | undefined
  readonly events?: EventSource | undefined
}

/** The part of a client's backend that finds a class's group. */
interface GroupFinder {
  groupOf(definition: ActorDefinition): GroupWithEvents | undefined
  withGroupOf(
    definition: ActorDefinition,
    use: (group: GroupWithEvents) => Promise<unknown>,
  ): Promise<unknown>
}

/** Implements `client.events()`. `closed` aborts when the client closes. */
export function subscribe<Instance extends object>(
  { backend, closed }: { readonly backend: GroupFinder; readonly closed: AbortSignal },
  actorClass: ActorClass<Instance>,
  { after, key, signal }: EventOptions = {},
): EventSubscription<EventOf<Instance>> {
  const definition = defineActor(actorClass)
  const [{ type }, mode] = [definition, replicationModeOf(actorClass)]
  const quorum = eventQuorumOf(definition)
  if (key !== undefined) checkActorKey(type, key)
  if (after !== undefined && after !== "oldest") parseEventCursor(after, { type, key })
  const withSource = async (use: (source: EventSource) => void): Promise<unknown> => {
    const open = async (found: GroupWithEvents): Promise<void> => {
      const [{ events, group }, kind = mode.kind] = [found, found.agreedMode(mode)?.kind]
      // The quorum of another mode could be too small.
      if (kind !== mode.kind) throw replicationModeMismatchError(definition, { group: group.group, kind })
      if (events === undefined) throw new TypeError(`This client cannot read the events of ${type}.`)
      use(events)
    }
    const known = backend.groupOf(definition)
    return known === undefined ? backend.withGroupOf(definition, open) : open(known)
  }
  const ending = AbortSignal.any(signal === undefined ? [closed] : [closed, signal])
  const isVoted = mode.traits.decides === "votes"
  return new Subscription({
    type,
    key,
    after,
    quorum,
    isVoted,
    withSource,
    form: definition.values.wire,
    signal: ending,
  })
}

/** Throws TypeError if the class has no events. */
function eventQuorumOf({ type, mode, messaging }: ActorDefinition): number {
  const support = mode.messaging ?? { refusal: "its commands have no single order" }
  if ("refusal" in support)
    throw new TypeError(
      `${type} has no events, and cannot have \`messaging: true\`: ${support.refusal.replace(/\.$/, "")}.`,
    )
  if (messaging) return support.quorum
  throw new TypeError(
    `${type} has no events. Add \`messaging: true\` to its @Replicated, and call context.emit().`,
  )
}
