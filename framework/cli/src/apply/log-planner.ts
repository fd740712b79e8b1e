import { planPrimaries } from "@lockstep/replication"
import { copiesPerZoneMaxOf, type ManifestServer, zoneOf } from "../manifest/manifest.ts"

/** The servers that store one log. */
export interface LogPlacement {
  readonly stream: string
  readonly holders: ReadonlyArray<string>
  readonly leader: string | undefined
}

/** A copy of a log, or its leadership, goes from one server to another. */
export interface LogMove {
  readonly stream: string
  readonly from: string
  readonly to: string
}

type Server = Pick<ManifestServer, "name" | "host" | "zone">

/**
 * Returns the moves that empty unlisted servers, spread each log over the zones, and then even out the servers. In
 * this order, no move crowds a zone. A plan for the resulting placement is empty.
 */
export function planCopyMoves(
  servers: ReadonlyArray<Server>,
  logs: ReadonlyArray<LogPlacement>,
): ReadonlyArray<LogMove> {
  const layout = new Layout(servers, logs)
  const moves: Array<LogMove> = []
  // Each move removes a misplaced copy, or else lowers the sum of the squared loads, so the loop ends.
  for (let move = layout.nextMove(); move !== undefined; move = layout.nextMove()) {
    layout.carryOut(move)
    moves.push(move)
  }
  return moves
}

/** Returns the changes of leader after which the servers lead as equal a number of logs as their copies allow. */
export function planLeaderMoves(logs: ReadonlyArray<LogPlacement>): ReadonlyArray<LogMove> {
  const led = logs.flatMap(({ stream, leader, holders }) =>
    leader === undefined ? [] : { stream, primary: leader, candidates: holders },
  )
  const planned = planPrimaries(led)
  return led.flatMap(({ stream, primary: from }, index) => {
    const to = planned[index] ?? from
    return from === to ? [] : { stream, from, to }
  })
}

/** The copies of all logs, as the moves so far leave them. */
class Layout {
  readonly #zones: ReadonlyMap<string, string>
  readonly #logs: ReadonlyMap<string, { readonly holders: Set<string>; readonly perZoneMax: number }>
  readonly #loads = new Map<string, number>()

  constructor(servers: ReadonlyArray<Server>, logs: ReadonlyArray<LogPlacement>) {
    this.#zones = new Map(servers.map((server) => [server.name, zoneOf(server)]))
    this.#logs = new Map(
      logs.map(({ stream, holders }) => [
        stream,
        { holders: new Set(holders), perZoneMax: copiesPerZoneMaxOf(servers, holders.length) },
      ]),
    )
    for (const name of logs.flatMap(({ holders }) => holders)) this.#loads.set(name, this.#loadOf(name) + 1)
  }

  /** Prefers a move of a misplaced copy, and then the move between the most unequal servers. */
  nextMove(): LogMove | undefined {
    let best: { readonly move?: LogMove; readonly gain: number } = { gain: 1 }
    for (const { isMisplaced, move } of this.#allowedMoves()) {
      const gain =
        this.#loadOf(move.from) - this.#loadOf(move.to) + (isMisplaced ? 2 * this.#logs.size + 2 : 0)
      if (gain > best.gain) best = { move, gain }
    }
    return best.move
  }

  carryOut({ stream, from, to }: LogMove): void {
    this.#logs.get(stream)?.holders.add(to).delete(from)
    this.#loads.set(from, this.#loadOf(from) - 1).set(to, this.#loadOf(to) + 1)
  }

  /** Yields, for each copy, the move to the emptiest server that may take it. */
  *#allowedMoves(): Generator<{ readonly move: LogMove; readonly isMisplaced: boolean }> {
    const emptiestFirst = [...this.#zones.keys()].toSorted((a, b) => this.#loadOf(a) - this.#loadOf(b))
    for (const [stream, { holders, perZoneMax }] of this.#logs)
      for (const from of holders) {
        const taken = [...holders].filter((name) => name !== from).map((name) => this.#zones.get(name))
        const hasRoom = (name: string): boolean =>
          this.#zones.has(name) && taken.filter((zone) => zone === this.#zones.get(name)).length < perZoneMax
        const to = emptiestFirst.find((name) => !holders.has(name) && hasRoom(name))
        if (to !== undefined) yield { move: { stream, from, to }, isMisplaced: !hasRoom(from) }
      }
  }

  #loadOf(name: string): number {
    return this.#loads.get(name) ?? 0
  }
}
