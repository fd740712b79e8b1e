import { defineActors, OUTBOX_CLASS, parseActorRowId } from "@lockstep/actor"
import { Partition } from "@lockstep/core"
import { formatCountOf } from "@lockstep/operator/text"
import { decodeBucket, isRunOpen, type Run, TransactionalOutbox } from "@lockstep/replication"
import { Trial, TrialOverrun } from "@lockstep/runtime"
import type { ArchiveRecord } from "../backup/archive.ts"
import { hasMessaging } from "../manifest/links.ts"
import { findMismatch, LISTED_RUNS_MAX, listOf, type Mismatch } from "../upgrade/open-runs.ts"
import type { RestoreTarget } from "./target.ts"

/** Replays the saved open runs with the project's code. Returns a warning for each group in which some cannot go on. */
export async function describeRunRisks(
  targets: ReadonlyArray<RestoreTarget>,
  records: () => AsyncIterable<ArchiveRecord>,
): Promise<ReadonlyArray<string>> {
  const checks = targets.flatMap((target) => {
    const { actors, mode } = target.group.classes
    return hasMessaging(actors) && mode.traits.decides === "votes" ? new RunCheck(target) : []
  })
  if (checks.length === 0) return []
  using trial = new Trial(targets[0]?.group.manifest.watchdogCpuMsMax)
  let check: RunCheck | undefined
  try {
    for await (const record of records())
      if (record._tag === "Group") check = checks.find(({ group }) => group === record.group)
      else if (record._tag === "Bucket") check?.replay(record, trial)
  } catch (cause) {
    if (!(cause instanceof TrialOverrun)) throw cause
    const stuck = `Warning: the check of the open runs has stopped in group ${check?.group}, because this project's code is stuck: ${cause.message}`
    return [...checks.flatMap(({ warning }) => warning ?? []), stuck]
  }
  return checks.flatMap(({ warning }) => warning ?? [])
}

/** Holds only the runs of one bucket, and the first few that do not match. */
class RunCheck {
  readonly group: RestoreTarget["name"]
  readonly definitions: ReturnType<typeof defineActors>
  readonly #listed: Array<Mismatch> = []
  #count = 0

  constructor({ name, group }: RestoreTarget) {
    this.group = name
    this.definitions = defineActors(group.classes.actors)
  }

  get warning(): string | undefined {
    if (this.#count === 0) return undefined
    return `Warning: this project's code cannot continue ${formatCountOf(this.#count, "open run")} of group ${this.group}. Replicas with this code suspend such runs, until you deploy code that matches them or terminate them (docs/operating/runs.md).${listOf(this.#listed, this.#count)}`
  }

  replay(bucket: ArchiveRecord & { readonly _tag: "Bucket" }, trial: Trial): void {
    for (const run of this.#runsIn(bucket)) {
      const mismatch = isRunOpen(run) ? findMismatch(run, this, trial) : undefined
      if (mismatch !== undefined && this.#count++ < LISTED_RUNS_MAX) this.#listed.push(mismatch)
    }
  }

  #runsIn({ bytes, index }: ArchiveRecord & { readonly _tag: "Bucket" }): Iterable<Run> {
    const { group, definitions } = this
    const outbox = new TransactionalOutbox({
      group,
      definitions,
      partition: Partition(0),
      partitions: 1,
      quorum: 1,
      logId: "",
    })
    for (const [id, row] of decodeBucket(bytes, index)) {
      const actor = parseActorRowId(id)
      if (actor?.type === OUTBOX_CLASS.type) outbox.load(actor.key, row)
    }
    return outbox.runs.unordered()
  }
}
