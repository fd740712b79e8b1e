import { type ActorDefinition, type CommandObserver, copyOfActor } from "@lockstep/actor"
import {
  type Digest,
  type Entry,
  type Envelope,
  GroupName,
  Partition,
  ReplicaId,
  type Roster,
  rosterRejectionReason,
  SEMANTICS_VERSION,
} from "@lockstep/core"
import {
  decodeMessagingEntry,
  type Delivery,
  TransactionalOutbox,
  WorkflowEngine,
  type ExecutionGate,
} from "@lockstep/replication"
import { stubTracingObserver } from "../../cluster/command-trace.ts"
import { RunInspector } from "./run-inspector.ts"

export type DeliveryResult = Parameters<TransactionalOutbox["complete"]>[1]

/**
 * Tells the reference executor when the messages and timers of a single partition execute. It uses the
 * production outbox, which the simulation of linked groups checks, because a handler's id and random numbers
 * depend on the outbox's numbering. For the same reason, it uses the production engine for workflows.
 */
export class ReferenceMessaging {
  readonly outbox: TransactionalOutbox
  readonly inspector = new RunInspector()
  /** The messages whose stable id an earlier one has had. */
  readonly repeatedIds: Array<string> = []
  readonly #stableIds = new Set<string>()
  readonly #workflows: WorkflowEngine
  readonly #observer: CommandObserver = {
    ...stubTracingObserver(ReplicaId("reference")),
    threw: (run, error) => this.inspector.noteBug(run, error),
  }
  readonly #quorum: number
  readonly #handle: (delivery: Delivery, seq: number) => DeliveryResult
  #roster: Roster

  constructor(options: {
    readonly definitions: ReadonlyMap<string, ActorDefinition>
    readonly genesis: Roster
    readonly quorum: number
    readonly gate: ExecutionGate
    readonly secret: () => Digest | undefined
    readonly activeBuild: () => Digest | undefined
    readonly handle: (delivery: Delivery, seq: number) => DeliveryResult
    readonly actorOf: (actor: { readonly type: string; readonly key: string }) => object | undefined
  }) {
    const { definitions, quorum } = options
    const place = { group: GroupName("simulated"), partition: Partition(0), partitions: 1, logId: "log" }
    this.outbox = new TransactionalOutbox({
      ...place,
      definitions,
      quorum,
      activeBuild: options.activeBuild,
      replicatedQuarantine: () => options.gate.quarantine,
    })
    this.#quorum = quorum
    this.#roster = options.genesis
    this.#handle = options.handle
    this.#workflows = new WorkflowEngine({
      ...place,
      definitions,
      outbox: this.outbox,
      gate: options.gate,
      secret: options.secret,
      callers: "unrestricted",
      determinism: "checked",
      voters: () => this.#roster.voters,
      actors: {
        find(type, name) {
          const definition = definitions.get(type)
          const member = definition?.members.get(name)
          return definition && member
            ? { definition, member, residents: new Map(), touched: undefined }
            : "UnknownMethod"
        },
        actorOf: ({ definition }, key) =>
          copyOfActor(definition, options.actorOf({ type: definition.type, key })),
        report: () => undefined,
      },
    })
  }

  /** Calls `execute` for the entry's own work. At a batch or a voter's tick, timers run before it and messages after it. */
  apply(
    { seq, source, payload }: Entry,
    envelope: Envelope | undefined,
    nowMs: number,
    execute: () => void,
  ): void {
    const { outbox } = this
    if (envelope?._tag === "Reconfiguration") {
      const context = { source, current: this.#roster, quorum: this.#quorum }
      if (rosterRejectionReason(envelope.roster, context) === undefined) this.#roster = envelope.roster
    }
    const voter = this.#roster.voters.find((name) => source === `replica.${name}`)
    const entry = voter && decodeMessagingEntry(payload)
    if (envelope?._tag !== "Batch" && entry === undefined) return execute()
    const { perEntry } = outbox.settings.limits
    outbox.begin(nowMs)
    this.#workflows.begin({ seq, nowMs, semantics: SEMANTICS_VERSION, observer: this.#observer })
    outbox.scheduler.fireDue()
    if (outbox.timers.firing > 0) this.#run(Math.min(outbox.inboxSize, perEntry), seq)
    execute()
    if (voter !== undefined && entry?._tag === "Results") this.#workflows.applyReports(voter, entry.reports)
    this.#run(perEntry, seq)
    outbox.seal()
    this.inspector.inspect(outbox.runs)
  }

  #run(countMax: number, seq: number): void {
    for (const delivery of this.outbox.takeReady(countMax)) {
      const [stableId = "", usualId] = delivery.id.split("+")
      if (usualId !== undefined && this.#stableIds.has(stableId)) this.repeatedIds.push(delivery.id)
      this.#stableIds.add(stableId)
      const isHandled = this.#workflows.handle(delivery)
      this.outbox.complete(
        delivery,
        isHandled ? { actions: undefined, failure: undefined } : this.#handle(delivery, seq),
      )
    }
  }
}
