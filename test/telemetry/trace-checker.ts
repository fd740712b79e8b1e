import { ATTRIBUTES } from "../../framework/runtime/src/telemetry/names.ts"
import { attributesOf, type ReceivedSpan } from "./otlp.ts"

/** One incarnation of a process: when it started and, if so, when it was killed. */
export interface Incarnation {
  readonly atMs: number
  killedMs: number | undefined
}

/** The spans of a test run, and the facts needed to check them. */
export interface Run {
  readonly spans: ReadonlyArray<{ readonly instance: string; readonly span: ReceivedSpan }>
  /** The incarnations of each replica. Any other instance has exported all its spans. */
  readonly incarnations: ReadonlyMap<string, ReadonlyArray<Incarnation>>
  /** The entries after `from` up to `to`, which a replica has covered with a peer's checkpoint. */
  readonly fetched?: ReadonlyArray<{ readonly replica: string; readonly from: number; readonly to: number }>
  /** Whether replicas vote, in which case each one executes every call. */
  readonly isVoted: boolean
  /** Ids of parent spans that other services made and did not export here. */
  readonly outside: ReadonlySet<string>
  /** The number of retries, by trace id. */
  readonly retries: ReadonlyMap<string, number>
}

/** Span kinds, as OTLP numbers them. */
const INTERNAL = 1
const CLIENT = 3
const PRODUCER = 4
const CONSUMER = 5

/** Spans made this long before a kill may not have been exported. */
const UNEXPORTED_MS = 3000

/** Describes every deviation from the trace shape in docs/reference/telemetry.md. */
export function findTraceProblems(run: Run): ReadonlyArray<string> {
  const forest = new Forest(run)
  return [
    ...forest.twice(),
    ...forest.orphans(),
    ...forest.astray(),
    ...forest.misplaced(),
    ...forest.missing(),
    ...forest.replayed(),
  ]
}

type Kind = "call" | "send" | "vote" | "process" | "apply" | "replay" | "other"

/** A span with its parsed fields. */
interface Node {
  readonly id: string
  readonly parent: string
  readonly trace: string
  readonly instance: string
  readonly name: string
  readonly kind: Kind
  readonly spanKind: number
  readonly startMs: number
  readonly endMs: number
  /** Ids of the linked spans. */
  readonly links: ReadonlyArray<string>
  readonly about: Readonly<Record<string, unknown>>
}

const NAMES: ReadonlyArray<readonly [RegExp, Kind]> = [
  [/^send (cmd|ask)\./, "send"],
  [/^process (cmd|ask)\./, "process"],
  [/^apply \S+\/\w+$/, "apply"],
  [/^vote \S+\/\w+$/, "vote"],
  [/^replay$/, "replay"],
  [/^[\w/]+\/\w+$/, "call"],
]

/** The required parent of each kind. Spans of other kinds may appear anywhere. */
const PARENTS: Readonly<
  Record<Exclude<Kind, "replay" | "other" | "call">, { parent: Kind; spanKind: number }>
> = {
  send: { parent: "call", spanKind: PRODUCER },
  vote: { parent: "call", spanKind: INTERNAL },
  process: { parent: "send", spanKind: CONSUMER },
  apply: { parent: "process", spanKind: INTERNAL },
}

class Forest {
  readonly #run: Run
  readonly #nodes: ReadonlyArray<Node>
  readonly #byId: ReadonlyMap<string, Node>
  readonly #below: ReadonlyMap<string, ReadonlyArray<Node>>

  constructor(run: Run) {
    this.#run = run
    this.#nodes = run.spans.map(({ instance, span }) => nodeOf(instance, span))
    this.#byId = new Map(this.#nodes.map((node) => [node.id, node]))
    this.#below = Map.groupBy(this.#nodes, ({ parent }) => parent)
  }

  /** No span is exported twice, and no execution has two spans. */
  *twice(): Iterable<string> {
    for (const [id, same] of Map.groupBy(this.#nodes, (node) => node.id))
      if (same.length > 1)
        yield `${same.length} spans have the id ${id}: ${same.map(describeSpan).join(", ")}`
    const processes = Map.groupBy(this.#of("process"), ({ instance, trace, parent, about }) =>
      [instance, trace, parent, about[ATTRIBUTES.logSeq]].join(),
    )
    for (const same of processes.values()) {
      const [first] = same
      const retries = this.#run.isVoted ? 0 : (this.#run.retries.get(first?.trace ?? "") ?? 0)
      if (first !== undefined && same.length > 1 + retries)
        yield `${first.instance} exported ${same.length} spans for one execution: ${describeSpan(first)}`
    }
  }

  /** Every parent span exists. */
  *orphans(): Iterable<string> {
    for (const node of this.#nodes) {
      if (node.parent === "" || this.#byId.has(node.parent) || this.#run.outside.has(node.parent)) continue
      // A `process` span ends last, so it may have been lost in a kill.
      if (node.kind !== "send" && this.#isLost(node.instance, node.endMs)) continue
      yield `${describeSpan(node)} has a parent that was not exported`
    }
  }

  /** Every linked span exists. */
  *astray(): Iterable<string> {
    const killed = [...this.#run.incarnations.keys()]
    for (const node of this.#nodes)
      for (const id of node.links)
        if (!this.#byId.has(id) && !killed.some((replica) => this.#isLost(replica, node.startMs)))
          yield `${describeSpan(node)} links to ${id}, which was not exported`
  }

  /** Every span has the right kind, parent and children. */
  *misplaced(): Iterable<string> {
    for (const node of this.#nodes) {
      const above = this.#byId.get(node.parent)
      if (above !== undefined && above.trace !== node.trace)
        yield `${describeSpan(node)} is in another trace than its parent`
      switch (node.kind) {
        case "call":
          if (node.spanKind !== CLIENT) yield `${describeSpan(node)} is of kind ${node.spanKind}`
          yield* this.#amiss(node, "send", 1)
          if (isAnswered(node)) yield* this.#amiss(node, "vote", this.#run.isVoted ? 1 : 0)
          break
        case "send":
        case "vote":
        case "process":
        case "apply": {
          const { parent, spanKind } = PARENTS[node.kind]
          if (node.spanKind !== spanKind) yield `${describeSpan(node)} is of kind ${node.spanKind}`
          if (above !== undefined && above.kind !== parent)
            yield `${describeSpan(node)} is below ${describeSpan(above)}`
          if (node.parent === "") yield `${describeSpan(node)} has no parent`
          if (node.kind === "process") yield* this.#amiss(node, "apply", 1)
          break
        }
        case "replay":
          if (node.parent !== "") yield `${describeSpan(node)} is not the root of its trace`
          break
        case "other":
          break
      }
    }
  }

  /** Every replica that executed a call exports a span for it: each voter, or else one primary. */
  *missing(): Iterable<string> {
    const replicas = [...this.#run.incarnations.keys()]
    for (const call of this.#of("call").filter(isAnswered)) {
      const [send] = this.#childrenOf(call, "send")
      const exporters = new Set(this.#childrenOf(send, "process").map(({ instance }) => instance))
      const isMissed = (replica: string): boolean =>
        !exporters.has(replica) && !this.#isExcused(replica, call)
      const missed = this.#run.isVoted ? replicas.filter(isMissed) : []
      for (const replica of missed) yield `${replica} exported no span for ${describeSpan(call)}`
      if (!this.#run.isVoted && exporters.size === 0 && replicas.every(isMissed))
        yield `no replica exported a span for ${describeSpan(call)}`
    }
  }

  /** Whether the replica replayed or fetched the call after a restart, or was killed before it could export the span. */
  #isExcused(replica: string, { startMs, endMs, about }: Node): boolean {
    const seq = Number(about[ATTRIBUTES.logSeq])
    const isReplayed = this.#of("replay").some(
      (replay) =>
        replay.instance === replica &&
        seq > Number(replay.about[ATTRIBUTES.replayFrom]) &&
        seq <= Number(replay.about[ATTRIBUTES.replayTo]),
    )
    const isFetched = this.#run.fetched?.some(
      (one) => one.replica === replica && seq > one.from && seq <= one.to,
    )
    return isReplayed || isFetched === true || this.#isLost(replica, startMs) || this.#isLost(replica, endMs)
  }

  /** A replay produces one span per restart, and no spans for the replayed commands. */
  *replayed(): Iterable<string> {
    for (const [replica, incarnations] of this.#run.incarnations) {
      const replays = this.#of("replay").filter(({ instance }) => instance === replica)
      for (const [index, { atMs }] of incarnations.entries()) {
        const endMs = incarnations[index + 1]?.atMs ?? Number.POSITIVE_INFINITY
        const [replay, ...others] = replays.filter(({ startMs }) => startMs >= atMs && startMs < endMs)
        const wanted = this.#run.isVoted && index > 0 ? 1 : 0
        if (others.length > 0 || (replay === undefined && wanted === 1))
          yield `${replica} exported ${others.length + Number(replay !== undefined)} replay spans in incarnation ${index}`
        if (replay === undefined) continue
        const again = this.#of("process").filter(
          ({ instance, startMs, about }) =>
            instance === replica &&
            startMs >= atMs &&
            startMs < endMs &&
            Number(about[ATTRIBUTES.logSeq]) <= Number(replay.about[ATTRIBUTES.replayTo]),
        )
        for (const node of again) yield `${replica} exported ${describeSpan(node)}, which it replayed`
      }
    }
  }

  *#amiss(node: Node, kind: Kind, wanted: number): Iterable<string> {
    const found = this.#childrenOf(node, kind).length
    if (found === wanted) return
    if (found < wanted && this.#isLost(node.instance, node.endMs)) return
    yield `${describeSpan(node)} has ${found} child spans of kind ${kind}`
  }

  #of(kind: Kind): ReadonlyArray<Node> {
    return this.#nodes.filter((node) => node.kind === kind)
  }

  #childrenOf(node: Node | undefined, kind: Kind): ReadonlyArray<Node> {
    return (this.#below.get(node?.id ?? "none") ?? []).filter((child) => child.kind === kind)
  }

  /** Whether a span from `atMs` may be lost, because the replica was killed soon after. */
  #isLost(instance: string, atMs: number): boolean {
    const incarnations = this.#run.incarnations.get(instance) ?? []
    return incarnations.some(
      ({ killedMs }) => killedMs !== undefined && atMs > killedMs - UNEXPORTED_MS && atMs <= killedMs,
    )
  }
}

function nodeOf(instance: string, span: ReceivedSpan): Node {
  return {
    id: span.spanId,
    parent: span.parentSpanId,
    trace: span.traceId,
    instance,
    name: span.name,
    kind: NAMES.find(([pattern]) => pattern.test(span.name))?.[1] ?? "other",
    spanKind: span.kind,
    startMs: Number(BigInt(span.startTimeUnixNano) / 1_000_000n),
    endMs: Number(BigInt(span.endTimeUnixNano) / 1_000_000n),
    links: span.links.map(({ spanId }) => spanId),
    about: attributesOf(span),
  }
}

const describeSpan = ({ name, instance, id, trace }: Node): string =>
  `"${name}" (${instance}, ${id} in ${trace})`

/** Whether the call was decided, with a result or an actor's error. */
const isAnswered = ({ about }: Node): boolean => about[ATTRIBUTES.logSeq] !== undefined
