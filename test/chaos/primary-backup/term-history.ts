import type { LogLine } from "@lockstep/replica-service/process"
import type { Check } from "../checks.ts"
import { EXECUTED } from "./actors.ts"

/** A primary's term, as replicas logged it. */
export interface Term {
  readonly epoch: number
  readonly primary: string
  /** The last position that the primary held when it was elected. */
  readonly position: number
  /** The maximum number of acknowledged positions that may have been lost at its election. */
  readonly lossWindow: number
}

/**
 * One execution of an entry: the term that the replica knew of, and the execution's one-based index in it.
 */
export interface Execution {
  readonly epoch: number
  readonly serial: number
}

/** The history of primaries and their executions, read from the replicas' log output. */
export class TermHistory {
  readonly #terms = new Map<number, Term>()
  /** The executions by entry. A retried call can have several. */
  readonly executions = new Map<number, ReadonlyArray<Execution>>()
  readonly #contradictions: Array<string> = []
  readonly #impostors: Array<string> = []
  #executed = 0

  /** `logs` holds each replica's log lines in order, across all its incarnations. */
  constructor(logs: ReadonlyMap<string, ReadonlyArray<LogLine>>) {
    for (const [replica, lines] of logs) this.#read(replica, lines)
  }

  /** In ascending order. */
  get terms(): ReadonlyArray<Term> {
    return [...this.#terms.values()].toSorted((a, b) => a.epoch - b.epoch)
  }

  /** Checks that all replicas agree on each epoch, and that only its primary executes. */
  onePrimaryEach(): Check {
    return {
      rule: "each epoch has one primary, and only the primary executes",
      judged: `${this.#terms.size} epochs, ${this.#executed} executions`,
      broken: [...this.#contradictions, ...this.#impostors.slice(0, 10)],
    }
  }

  #read(replica: string, lines: ReadonlyArray<LogLine>): void {
    let term: Term | undefined
    let serial = 0
    for (const line of lines) {
      if (line.event === "reign") {
        const next = termOf(line)
        if (next === undefined) continue
        term = next
        serial = 0
        this.#recordTerm(replica, next)
      } else if (line.event === EXECUTED) {
        this.#executed++
        const item = Number(line["item"])
        if (term?.primary !== replica)
          this.#impostors.push(
            `${replica} executed ${item} while ${term?.primary ?? "nobody"} was the primary`,
          )
        const before = this.executions.get(item) ?? []
        this.executions.set(item, [...before, { epoch: term?.epoch ?? 0, serial: ++serial }])
      }
    }
  }

  #recordTerm(replica: string, term: Term): void {
    const known = this.#terms.get(term.epoch)
    if (known === undefined) this.#terms.set(term.epoch, term)
    else if (JSON.stringify(known) !== JSON.stringify(term))
      this.#contradictions.push(
        `${replica} logged ${JSON.stringify(term)}, but another replica logged ${JSON.stringify(known)}`,
      )
  }
}

function termOf(line: LogLine): Term | undefined {
  const { term, primary, position, lossWindow } = line
  if (typeof primary !== "string") return undefined
  return { epoch: Number(term), primary, position: Number(position), lossWindow: Number(lossWindow) }
}
