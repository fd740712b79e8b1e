import { ClientId } from "@lockstep/core"
import {
  bytes,
  type Codec,
  flag,
  list,
  pair,
  replica,
  roster,
  text,
  union,
  type ValueOf,
  whole,
} from "../../wire/codec.ts"

const client: Codec<ClientId> = { ...text, read: (from) => from.name(ClientId) }

/** One try to have a batch executed, in the session that its client has at the receiver. */
export const attemptFields = { client, session: text, attempt: whole }

export interface AttemptId {
  readonly client: ClientId
  readonly session: string
  readonly attempt: number
}

/** What clients ask. Over core NATS: anything may be lost, or come late. */
export const Question = union(0x58, {
  /** Who is there? Attempts below the number of the `probe` are over, but for those that are `open`. */
  Probe: { client, probe: whole, open: list(whole) },
  /** Coordinate this batch, if you have not yet. `witnesses`: with their sessions; a later copy without any waives them. Nothing carries a `copy` twice. */
  Execute: {
    ...attemptFields,
    copy: whole,
    r: whole,
    writesBack: flag,
    witnesses: list(pair(replica, text)),
    envelope: bytes,
  },
  /** To a witness: bring the attempt to its end if you have it, and never take it otherwise. */
  Fence: attemptFields,
})

export type Question<Tag = string> = Extract<ValueOf<typeof Question>, { readonly _tag: Tag }>

/** What replicas answer. */
export const Reply = union(0x58, {
  /** `serves`: it would coordinate a call. */
  Here: { probe: whole, session: text, serves: flag, roster },
  /** The outcomes travel beside it. */
  Answered: { attempt: whole },
  /** It was executed, and only these are known to have it on their disks. */
  Held: { attempt: whole, holders: list(replica) },
  /** The sender has not executed or taken it, and never will. `missing`: who did not answer it. */
  Declined: { attempt: whole, detail: text, missing: list(replica) },
  /** The sender does not know the session, and has done nothing with this copy. */
  Stranger: { attempt: whole, copy: whole },
})

export type Reply<Tag = string> = Extract<ValueOf<typeof Reply>, { readonly _tag: Tag }>
