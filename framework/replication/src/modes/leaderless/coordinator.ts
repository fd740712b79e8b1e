import type { Executed } from "@lockstep/actor"
import { BATCH_OUTCOME_BYTES, invariant, RecentMap, type ReplicaId } from "@lockstep/core"
import type { Dot, Writer } from "../../crdt/version.ts"
import { Turns } from "../../replica/turns.ts"
import { envelopeOf, isQuery, type Work, workOf } from "../../replica/work.ts"
import type { Reads } from "./reads.ts"
import type { ReplicaState } from "./replica-state.ts"
import type { AttemptId, Question } from "./request.ts"
import type { Route } from "./ring.ts"
import type { ActorRow } from "./row.ts"
import { commandReads } from "./rules.ts"
import type { Attempt, Taken } from "./sessions.ts"
import type { Update } from "./update.ts"
import type { Write, Writes } from "./writes.ts"

/** Maximum number of large actors whose latest stable dot is cached. */
const STABLE_MAX = 65_536

/** A batch that this replica is coordinating. */
interface Job extends Work {
  readonly question: Question<"Execute">
  readonly kind: "command" | "query"
  readonly ids: ReadonlyArray<string>
  readonly route: Route
  readonly epoch: number
  /** Releases the locks on the batch's actors. */
  release: () => void
}

/** A job that is executing, with its input rows and the writer id that it runs under. */
interface Run {
  readonly job: Job
  readonly rows: ReadonlyArray<ActorRow>
  readonly writer: Writer
}

/**
 * Coordinates a batch: reads from a quorum, executes on the merged rows, writes to a quorum and replies to
 * the client. (Attiya, Bar-Noy and Dolev 1995.)
 */
export class Coordinator {
  readonly #state: ReplicaState
  readonly #reads: Reads
  readonly #writes: Writes
  readonly #turns = new Turns()
  readonly #running = new Map<number, Run>()
  readonly #stable = new RecentMap<string, Dot>(STABLE_MAX, () => 1)

  constructor(state: ReplicaState, reads: Reads, writes: Writes) {
    this.#state = state
    this.#reads = reads
    this.#writes = writes
  }

  /**
   * Handles a client's `Execute` request. `declineReasonFor` returns a reason if this replica must not start
   * new work on an actor.
   */
  execute(question: Question<"Execute">, objection: (id: string) => string | undefined): void {
    const state = this.#state
    const { client, attempt, copy } = question
    const known = state.sessions.find(question)
    if (known === "stranger") return state.reply(client, { _tag: "Stranger", attempt, copy })
    if (known === "over") return
    if (known !== "new") return this.#repeat(question, known)
    const batch = envelopeOf(client, question.envelope)
    if (batch?._tag !== "Batch") return
    const work = workOf(batch)
    const ids = work.actors.map(({ id }) => id)
    const [first = ""] = ids
    const { ring } = state.placement
    const route = ring.routeOf(first)
    if (!route.preferred.includes(state.replica) || ids.some((id) => ring.routeOf(id).name !== route.name))
      return this.#decline(question, "uses a different roster than the client")
    const isBusy = state.inUse.size >= state.limits.jobsMax || state.isBacklogged
    const detail = isBusy ? "has too much work in progress" : objection(first)
    if (detail !== undefined) return this.#decline(question, detail)
    const kind = isQuery(batch, state.options.definitions) ? "query" : "command"
    this.#begin({ ...work, question, kind, ids, route, epoch: state.epoch, release: () => undefined })
  }

  fence(question: Question<"Fence">): void {
    const known = this.#state.sessions.find(question)
    if (known === "new") this.#decline(question, "did not accept the request")
    else if (typeof known === "object") this.#repeat(question, known)
  }

  executed(executed: Executed): void {
    const run = this.#running.get(executed.token)
    if (run === undefined) return
    this.#running.delete(executed.token)
    const { job } = run
    this.#state.counts.executed += job.commands.length
    if (job.kind === "command") return this.#propose(run, executed)
    job.release()
    if (job.question.writesBack) this.#writeBack(run, executed.outcomes)
    else this.#answerQuery(job, executed.outcomes)
  }

  /**
   * Starts a job. Queues for the actor locks immediately, to preserve batch order, and reads the quorum while
   * waiting.
   */
  #begin(job: Job): void {
    const { sessions, inUse, rules } = this.#state
    const { question, route, ids, actors, batch } = job
    let awaited = 2
    const goOn = (): void => {
      if (--awaited === 0) this.#run(job)
    }
    sessions.set(question, { _tag: "Begun" })
    inUse.add(ids)
    const turn = this.#turns.add({ actors, begin: goOn })
    job.release = () => {
      if (inUse.delete(ids)) turn.end()
    }
    const needed = job.kind === "query" ? question.r : commandReads(rules, question.r)
    const onFailed = (missing: ReadonlyArray<ReplicaId>): void => {
      job.release()
      this.#decline(question, "could not reach a read quorum", missing)
    }
    this.#reads.begin({ route, ids, needed, traces: batch.traces, onQuorum: goOn, onFailed })
  }

  #run(job: Job): void {
    const { ledger, writer, isLost } = this.#state
    invariant(!isLost, "a replica executes nothing before it has recovered")
    const { batch, commands, kind } = job
    const { client, session, number } = batch
    const token = this.#state.nextToken()
    const rows: Array<ActorRow> = []
    const actors = job.actors.map((name) => {
      const row = ledger.row(name.id)
      rows.push([name.id, row])
      return row.lend(name)
    })
    this.#running.set(token, { job, rows, writer })
    const execution = { token, client, session, number, actors, commands, room: BATCH_OUTCOME_BYTES, kind }
    this.#state.say({
      _tag: "Execute",
      execution: { ...execution, writer: kind === "command" ? writer : undefined },
    })
  }

  /**
   * Proposes a command's result to the witnesses. The actors stay locked until the rows are applied locally.
   * Otherwise a later batch could build on the rows and spread them without a witness having accepted them.
   */
  #propose(run: Run, executed: Executed): void {
    const state = this.#state
    const { question, route, epoch, release } = run.job
    const { client, attempt, witnesses } = question
    const { outcomes } = executed
    const changes = this.#changesOf(run, executed)
    const ids = changes.rows.map(([id]) => id)
    const taken: Taken = { _tag: "Taken", ids, outcomes, holders: new Set(), stage: "idle" }
    const proposed: Attempt = { _tag: "Proposed" }
    state.sessions.set(question, proposed)
    proposed.waive = this.#writes.begin({
      ...changes,
      route,
      epoch,
      needed: state.rules.w,
      ...(witnesses.length > 0 && { proposal: { client, attempt, outcomes, witnesses: new Map(witnesses) } }),
      observed: this.#observe("write", run.job),
      onTaken: (holders) => {
        state.sessions.set(question, Object.assign(taken, { holders, stage: "writing" }))
        release()
      },
      onQuorum: () => this.#acknowledge(question, taken),
      onFailed: () => {
        if (taken.stage === "writing") return this.#complete(question, taken)
        const size = changes.rows.reduce((sum, [, row]) => sum + row.size, 0)
        state.sessions.set(question, { _tag: "Withheld", rows: changes.rows, size, taken })
        state.rename()
        release()
      },
    })
  }

  /**
   * Builds the rows and updates to write. Unchanged rows also need a write quorum, because a command may have
   * found its work already done by an unacknowledged write.
   */
  #changesOf({ rows: before, writer }: Run, executed: Executed): Pick<Write, "rows" | "brief" | "onQuiet"> {
    const { rules, wallMs } = this.#state
    const [rows, brief, large] = [Array<ActorRow>(), Array<Update>(), Array<ActorRow>()]
    for (const [index, [id, row]] of before.entries()) {
      const operations = executed.rows[index]
      const known = row.isLarge ? this.#stable.get(id) : undefined
      const stable = known?.writer === writer ? known.seq : 0
      const next = operations === undefined ? row : row.changed({ writer, wallMs, operations, stable })
      rows.push([id, next])
      brief.push([id, next.since(row.version)])
      if (row.isLarge && next !== row) large.push([id, next])
    }
    const onQuiet = (): void => {
      for (const [id, row] of large) this.#stable.set(id, { writer, seq: row.version.last(writer) })
    }
    return { rows, brief, onQuiet: large.length > 0 && rules.conflicts.kind === "crdt" ? onQuiet : undefined }
  }

  /**
   * Writes the rows that a linearizable query read to w replicas before replying, so that no later query sees
   * older state.
   */
  #writeBack({ job, rows }: Run, outcomes: Uint8Array): void {
    this.#writes.begin({
      ...this.#confirming(job, rows),
      observed: this.#observe("write-back", job),
      onQuorum: () => this.#answerQuery(job, outcomes),
      onFailed: () => this.#decline(job.question, "could not write the rows it read back to a quorum"),
    })
  }

  /**
   * Replicates an accepted attempt to a write quorum of its actors' current owners. Reads first, which
   * ensures that the former owners can no longer form a quorum.
   */
  #complete(id: AttemptId, taken: Taken): void {
    const { placement, epoch, ledger } = this.#state
    const groups = Map.groupBy(taken.ids, (actor) => placement.ring.routeOf(actor).name)
    let [open, isShort] = [groups.size, false]
    const onQuorum = (): void => {
      if (--open > 0) return
      if (isShort) taken.stage = "idle"
      else this.#acknowledge(id, taken)
    }
    const onFailed = (): void => {
      isShort = true
      onQuorum()
    }
    const onTaken = (holders: ReadonlySet<ReplicaId>): void => void (taken.holders = holders)
    taken.stage = "writing"
    for (const ids of groups.values()) {
      const route = placement.ring.routeOf(ids[0] ?? "")
      const write = (): void =>
        void this.#writes.begin({
          ...this.#confirming({ route, epoch }, ledger.rows(ids)),
          onTaken,
          onQuorum,
          onFailed,
        })
      this.#reads.begin({ route, ids, needed: 1, traces: [], onQuorum: write, onFailed })
    }
  }

  /** Builds a write that sends only versions at first, for rows that most owners probably have. */
  #confirming(
    { route, epoch }: Pick<Job, "route" | "epoch">,
    rows: ReadonlyArray<ActorRow>,
  ): Omit<Write, "onQuorum" | "onFailed"> {
    const brief = rows.map(([id, row]): Update => [id, row.head])
    return { route, epoch, needed: this.#state.rules.w, rows, brief }
  }

  /** Handles a request for an attempt that this replica already knows. */
  #repeat(id: Question<"Execute" | "Fence">, known: Attempt): void {
    const { client, attempt } = id
    switch (known._tag) {
      case "Begun":
        return
      case "Fenced":
        return this.#decline(id, "did not accept the request")
      case "Proposed":
        if (id._tag === "Execute" && id.witnesses.length === 0) known.waive?.()
        return this.#state.reply(client, { _tag: "Held", attempt, holders: [] })
      case "Withheld":
        if (id._tag === "Fence" || id.witnesses.length > 0) return this.#repeat(id, { _tag: "Proposed" })
        this.#state.ledger.take(known.rows)
        this.#state.sessions.set(id, known.taken)
        return this.#complete(id, known.taken)
      case "Taken":
        if (known.stage === "acknowledged") return this.#acknowledge(id, known)
        this.#state.reply(client, { _tag: "Held", attempt, holders: [...known.holders] })
        if (known.stage === "idle") this.#complete(id, known)
    }
  }

  #acknowledge({ client, attempt }: AttemptId, taken: Taken): void {
    taken.stage = "acknowledged"
    this.#state.reply(client, { _tag: "Answered", attempt }, taken.outcomes)
  }

  /** Replies to a query without retaining the result. A client that misses the reply starts a new attempt. */
  #answerQuery({ question }: Job, outcomes: Uint8Array): void {
    this.#state.sessions.set(question, { _tag: "Fenced" })
    this.#state.reply(question.client, { _tag: "Answered", attempt: question.attempt }, outcomes)
  }

  #decline(id: AttemptId, detail: string, missing: ReadonlyArray<ReplicaId> = []): void {
    this.#state.sessions.set(id, { _tag: "Fenced" })
    this.#state.reply(id.client, { _tag: "Declined", attempt: id.attempt, detail, missing })
  }

  #observe(kind: "write" | "write-back", { batch: { traces } }: Job): Write["observed"] {
    const { options, rules } = this.#state
    return traces.length === 0 ? undefined : options.quorums?.begin({ kind, needed: rules.w, traces })
  }
}
