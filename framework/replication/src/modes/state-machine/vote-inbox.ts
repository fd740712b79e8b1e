import {
  decodeVoteStatement,
  decodeVote,
  Malformed,
  type Roster,
  ROSTER_REPLICAS_MAX,
  type VoteStatement,
  type Vote,
} from "@lockstep/core"
import type { ClientOptions } from "../../protocol/mode.ts"

/**
 * Maximum number of decoded vote statements (the content of a vote) to cache. Replicas that agree send
 * identical statements, so the cache avoids decoding each one repeatedly.
 */
const CACHED_STATEMENTS_MAX = 2048

/** A valid vote addressed to this client, together with its decoded content (`statement`). */
export interface ReceivedVote {
  readonly vote: Vote
  readonly statement: VoteStatement
}

/** Decodes and validates the messages on a client's vote subjects, which are untrusted input. */
export class VoteInbox {
  readonly #options: Pick<ClientOptions, "client" | "group" | "partition">
  readonly #statements = new Map<string, VoteStatement>()
  /** The later epoch that each sender has last claimed. */
  readonly #claims = new Map<string, number>()
  #roster: Roster

  constructor(options: Pick<ClientOptions, "client" | "group" | "partition" | "roster">) {
    this.#options = options
    this.#roster = options.roster
  }

  /** Switches to a new roster. */
  adopt(roster: Roster): void {
    this.#roster = roster
    this.#statements.clear()
    this.#claims.clear()
  }

  get roster(): Roster {
    return this.#roster
  }

  /** Returns how many voters of a later roster have voted in its epoch. */
  countClaims({ epoch, voters }: Roster): number {
    return voters.filter((voter) => this.#claims.get(voter) === epoch).length
  }

  /**
   * Decodes and validates a vote. A valid vote is addressed to this group, partition and client, names its
   * actual sender, and comes from a voter of the current membership epoch. Returns undefined for an invalid
   * vote.
   *
   * Returns `"later"` if the vote claims a later epoch. Treat `"later"` only as a hint to reread the
   * membership, because a removed replica can claim any epoch.
   */
  read(from: string, bytes: Uint8Array): ReceivedVote | "later" | undefined {
    try {
      const vote = decodeVote(bytes)
      if (vote.replica !== from) return undefined
      const statement = this.#statements.get(vote.statement) ?? this.#parseStatement(vote.statement)
      if (statement === undefined) return undefined
      if (statement.epoch > this.#roster.epoch) {
        if (this.#claims.size < ROSTER_REPLICAS_MAX) this.#claims.set(from, statement.epoch)
        return "later"
      }
      const counts = statement.epoch === this.#roster.epoch && this.#roster.voters.includes(vote.replica)
      return counts ? { vote, statement } : undefined
    } catch (cause) {
      if (cause instanceof Malformed) return undefined
      throw cause
    }
  }

  #parseStatement(text: string): VoteStatement | undefined {
    const statement = decodeVoteStatement(text)
    const { group, partition, client } = this.#options
    const isOurs =
      statement.group === group && statement.partition === partition && statement.client === client
    if (!isOurs) return undefined
    this.#statements.set(text, statement)
    if (this.#statements.size > CACHED_STATEMENTS_MAX) this.#forgetOldest()
    return statement
  }

  #forgetOldest(): void {
    for (const text of this.#statements.keys()) {
      this.#statements.delete(text)
      return
    }
  }
}
