import { joinTrace, splitTrace } from "@lockstep/actor"
import { digest } from "@lockstep/core"
import type { Message } from "./message.ts"

// A delivery's id normally names its place in a log or a channel, which a restore changes. A message that may lead to
// an outside effect gets an id from its cause instead, so work that a restored group repeats has the ids that it had.
// That id travels behind the traceparent, where earlier versions of Lockstep ignore it, and no caller can put one.

const ID_LENGTH = 24

interface Identified {
  readonly id: string
  readonly message: Message
}

/** Returns the message with an id that depends only on its cause and its receiver. */
export function withStableId(message: Message, cause: string): Message {
  const { type, key, member, trace } = message
  const id = digest(`${cause}\0${type}\0${member}\0${key}`).slice(0, ID_LENGTH)
  return { ...message, trace: joinTrace({ ...splitTrace(trace), stableId: id }) }
}

export function stableIdOf({ trace }: Message): string | undefined {
  return splitTrace(trace).stableId || undefined
}

/**
 * Moves a message's stable id into its delivery. A state machine's command sees only its usual id, which seeds
 * `context.random()`. The caller of a workflow can compute the stable one, and not every build of a group has one.
 */
export function identify<Delivery extends Identified>(
  delivery: Delivery,
  { hasEffects }: { readonly hasEffects: boolean },
): Delivery {
  const { message } = delivery
  const parts = splitTrace(message.trace)
  const id = `${parts.stableId}${hasEffects ? "" : `+${delivery.id}`}`
  return {
    ...delivery,
    id,
    message: { ...message, trace: joinTrace({ ...parts, stableId: "" }) },
  }
}

/** Returns the part of a delivery's id that a restore keeps, if the backup holds the delivery or its cause. */
export function stablePartOf({ id }: Identified): string {
  return id[ID_LENGTH] === "+" ? id.slice(0, ID_LENGTH) : id
}

/** Returns the part of a delivery's id that its handler sees. */
export function visiblePartOf({ id }: Identified): string {
  return id[ID_LENGTH] === "+" ? id.slice(ID_LENGTH + 1) : id
}
