import type { TableKey } from "@lockstep/core"

// The results of inspection. All are plain JSON, and all their texts may come from users or faulty replicas.

/** A value in the JSON form of `lockstep/dynamic`. */
export type JsonForm = unknown

/** One actor, as each replica of its group holds it. */
export interface ActorInspection extends StateComparison {
  readonly group: string
  readonly partition: number
  readonly type: string
  readonly key: string
}

/** The copies of one actor on several replicas. */
export interface StateComparison {
  /**
   * - `"equal"`: all copies that were read are equal.
   * - `"diverged"`: copies differ at the same position, so a replica is faulty.
   * - `"unsettled"`: copies differ, but at different positions or in a mode whose replicas converge later.
   * - `"unknown"`: no copy was read.
   */
  readonly verdict: "equal" | "diverged" | "unsettled" | "unknown"
  /** The verdict as one sentence, with the positions. */
  readonly summary: string
  /** Sorted by replica. */
  readonly replicas: ReadonlyArray<ActorCopy | UnreadCopy>
  /** The fields in which the copies differ. */
  readonly differences: ReadonlyArray<FieldDifference>
  /** The number of further differences, which are left out. */
  readonly differencesOmitted: number
}

/** A replica from which no copy was read. */
export interface UnreadCopy {
  readonly replica: string
  readonly status: "silent" | "unavailable"
  /** The reason, as the predicate of a sentence: "does not answer". */
  readonly detail: string
}

export interface ActorCopy {
  readonly replica: string
  /** `"absent"`: never created, or deleted. `"frozen"`: the actor refuses all calls. */
  readonly status: "present" | "absent" | "frozen"
  /** A remark on the copy, as the predicate of a sentence: "has not caught up". */
  readonly detail?: string
  /** The position in the log or journal that the copy reflects. Absent in modes without a total order. */
  readonly position?: number
  /** The class version of the stored fields. An older one is migrated by the next call. */
  readonly version?: number
  /** The actor's fields by name, except those in `tables`. Present if `status` is `"present"`. */
  readonly fields?: Readonly<Record<string, JsonForm>>
  /** The fields that are tables, by name. Present if the actor has any. */
  readonly tables?: Readonly<Record<string, InspectedTable>>
  /** The size of the whole stored actor, without its pages. */
  readonly bytes: number
  /** One sentence for each part that was cut to fit the size limits. */
  readonly truncated: ReadonlyArray<string>
  /** Pending timers, soonest first. */
  readonly timers: ReadonlyArray<InspectedTimer>
  /** The latest retained events, oldest first. */
  readonly events: ReadonlyArray<InspectedEvent>
}

export interface InspectedTable {
  /** The number of all entries. */
  readonly size: number
  /** Some entries, in the order of their keys. */
  readonly entries: ReadonlyArray<readonly [key: TableKey, value: JsonForm]>
  /** Whether more entries follow. Pass the last key as `after` to get them. */
  readonly hasMore: boolean
}

export interface InspectedTimer {
  readonly name: string
  readonly method: string
  readonly args: JsonForm
  readonly dueMs: number
  /** The interval of a recurring timer. */
  readonly everyMs?: number
}

export interface InspectedEvent {
  /** The number of the event's batch, among those of its class and partition. */
  readonly number: number
  /** The event's `type` or `_tag`, or else empty. */
  readonly name: string
  readonly data: JsonForm
  readonly timeMs: number
}

export interface FieldDifference {
  /** For example `orders.get("a7").lines[2].price`, or `tags.has("new")`. */
  readonly path: string
  /** The distinct values, most replicas first. */
  readonly values: ReadonlyArray<ReplicaValue>
}

/** A value that some replicas share, as one line of text. */
export interface ReplicaValue {
  readonly replicas: ReadonlyArray<string>
  readonly text: string
}

/** The evidence that a group's replicas have kept of their disagreements. */
export interface DissentList {
  readonly group: string
  /** Newest first. */
  readonly dissents: ReadonlyArray<DissentSummary>
  /** The replicas whose evidence is missing from the list. */
  readonly unread: ReadonlyArray<UnreadCopy>
}

export interface DissentSummary {
  readonly partition: number
  /** The log position of the command, or of the checkpoint. With `partition`, it identifies the dissent. */
  readonly seq: number
  /** `"answers"`: replicas answered a call differently. `"checkpoint"`: their checkpoints differed. */
  readonly kind: "answers" | "checkpoint"
  /** The log time of that position. */
  readonly timeMs: number
  /** False if the replicas' own records show no difference, so that only a caller or one replica claims one. */
  readonly isConfirmed?: boolean
  /** The call, such as `bank/Account("ada").deposit`. Absent for a checkpoint. */
  readonly call?: string
}

export interface DissentInspection extends DissentSummary {
  readonly group: string
  /** The calls of the batch that the replicas answered differently. Empty for a checkpoint. */
  readonly commands: ReadonlyArray<DisputedCommand>
  /** The actors of those calls, or those that differ in the checkpoint. */
  readonly actors: ReadonlyArray<ActorInspection>
  /** Sentences on the limits of this evidence. */
  readonly notes: ReadonlyArray<string>
}

export interface DisputedCommand {
  /** The call's index in its batch. */
  readonly index: number
  readonly type: string
  readonly key: string
  readonly method: string
  readonly args: JsonForm
  /** The caller's name in a signed group, otherwise the client's id. */
  readonly caller: string
  /** The distinct answers, most replicas first. */
  readonly answers: ReadonlyArray<ReplicaValue>
}

/** Keys of one class, in the order of their UTF-16 code units. */
export interface InspectedKeys {
  readonly keys: ReadonlyArray<string>
  /** Whether more keys follow. Pass the last key as `after` to get them. */
  readonly hasMore: boolean
  /** The number of all keys with the prefix. A lower bound if replicas hold different parts of the class. */
  readonly total: number
}

/** Reads actors and evidence from one group's replicas. Runs no actor code, and changes nothing. */
export interface Inspector extends AsyncDisposable {
  /**
   * `type` is the full class name, such as `bank/Account`. Rejects with a `Failure` if access is refused.
   * Reads the first twenty entries of each table. With `table`, that table's entries begin after a key.
   */
  actor(
    type: string,
    key: string,
    table?: { readonly name: string; readonly after?: TableKey | undefined },
  ): Promise<ActorInspection>
  /** `limit` is at most 999, and defaults to 100. Rejects with a `Failure` if no replica of a partition answers. */
  keys(
    type: string,
    range?: { readonly prefix?: string; readonly after?: string; readonly limit?: number },
  ): Promise<InspectedKeys>
  /** The list is empty in modes without votes. */
  dissents(): Promise<DissentList>
  /** Returns undefined if no replica has evidence of that position. */
  dissent(at: { readonly partition: number; readonly seq: number }): Promise<DissentInspection | undefined>
}
