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

/**
 * Fields that identify one attempt to execute a batch, within the client's session at the receiving replica.
 */
export const attemptFields = { client, session: text, attempt: whole }

export interface AttemptId {
  readonly client: ClientId
  readonly session: string
  readonly attempt: number
}

/**
 * Requests from clients to leaderless replicas. Sent over core NATS, so any request may be lost or delayed.
 */
export const Question = union(0x58, {
  /** Liveness probe. Also declares all attempts numbered below `probe` finished, except those in `open`. */
  Probe: { client, probe: whole, open: list(whole) },
  /**
   * Asks the receiver to coordinate a batch, unless it already does. `witnesses` lists each witness with the
   * client's session there. A resend with no witnesses waives them. `copy` is unique for each transmission.
   */
  Execute: {
    ...attemptFields,
    copy: whole,
    r: whole,
    writesBack: flag,
    witnesses: list(pair(replica, text)),
    envelope: bytes,
  },
  /** Asks a witness to complete the attempt if it has accepted it, and otherwise never to accept it. */
  Fence: attemptFields,
})

export type Question<Tag = string> = Extract<ValueOf<typeof Question>, { readonly _tag: Tag }>

/** Replies from leaderless replicas to clients. */
export const Reply = union(0x58, {
  /** Reply to `Probe`. `serves` is true if the replica is willing to coordinate calls. */
  Here: { probe: whole, session: text, serves: flag, roster },
  /** The attempt completed. Its outcomes are attached to the message. */
  Answered: { attempt: whole },
  /** The attempt was executed but has no write quorum yet. `holders` are known to have it on disk. */
  Held: { attempt: whole, holders: list(replica) },
  /**
   * The sender has not executed or accepted the attempt, and never will. `missing` lists the replicas that
   * did not reply to the sender.
   */
  Declined: { attempt: whole, detail: text, missing: list(replica) },
  /** The sender does not know the client's session and ignored this copy of the request. */
  Stranger: { attempt: whole, copy: whole },
})

export type Reply<Tag = string> = Extract<ValueOf<typeof Reply>, { readonly _tag: Tag }>
