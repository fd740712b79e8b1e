import { define } from "@lockstep/actor"
import { encode, encodeShared, Overloaded } from "@lockstep/core"
import { compareStamps } from "@lockstep/replication"
import type { CallRecord } from "../caller.ts"
import { brokenInvariants, countCalls, finalCalls, Findings, refused } from "../findings.ts"
import type { Judgement } from "../judgement.ts"
import { checkTail } from "../tail.ts"
import { readingsOf } from "./amnesia.ts"
import type { Archive } from "./archive.ts"
import { type Deed, follows, isAccount, isView, type Model, type View } from "./deeds.ts"
import type { MultiMasterRun } from "./run.ts"
import { MULTI_MASTER_WORKLOADS } from "./workloads.ts"

/** How long one replica may take to say in the end what there is, virtual milliseconds. */
const LAST_LOOK_MS = 30_000

/** Judges a run of the multi-master mode. */
export function judgeMultiMaster(run: MultiMasterRun): Judgement {
  const { world } = run
  const { records, workload } = world
  const findings = new Findings()
  findings.found("no invariant of the framework is broken", brokenInvariants(world))
  run.invariants.judge(findings)
  findings.found("every command may be replicated", refused(records))
  findings.found("nobody halts", halted(run))
  findings.found("everybody is served after the last fault", checkTail(finalCalls(world)))
  findings.found("whoever reaches a sound replica is answered", run.calm.unanswered(records))
  const last = lastLook(run)
  findings.found("every replica can be asked in the end", last.silent)
  findings.found("replicas that are connected come to one state", different(run))
  findings.found("replicas that have one state have one digest", differentDigests(run))
  const known = Object.values(MULTI_MASTER_WORKLOADS).find(({ name }) => name === workload.name)
  if (known !== undefined) judgeDeeds(run, { model: known.model, last: last.views }, findings)
  return {
    failures: findings.failures,
    ...countCalls(records),
    checked: {
      order: known === undefined ? 0 : records.length,
      linearizability: 0, // nothing is, here
      convergence: run.archive.deeds.size,
      tail: world.callers.length,
    },
    primaries: {},
    outOfSteps: 0,
  }
}

function halted({ world }: MultiMasterRun): ReadonlyArray<string> {
  const mayRot = (world.faults["disk-rotten"] ?? 0) > 0
  return world.replicas.flatMap(({ replica, halts }) =>
    halts
      .filter(({ reason }) => reason !== "store-damaged" || !mayRot)
      .map(({ reason, detail }) => `${replica}: ${reason}: ${detail}`),
  )
}

/** Where the actors that a replica wakes are not, to the byte, those of the first. */
function different({ world, rows }: MultiMasterRun): ReadonlyArray<string> {
  const [first] = rows
  return world.replicas.flatMap(({ replica }, i) =>
    [...(first ?? [])].flatMap(([key, row]) =>
      Buffer.compare(row ?? NOTHING, rows[i]?.get(key) ?? NOTHING) === 0
        ? []
        : [`${key} at ${replica} is not what it is at ${world.replicas[0]?.replica}`],
    ),
  )
}

function differentDigests({ world }: MultiMasterRun): ReadonlyArray<string> {
  const digests = new Set(world.replicas.flatMap(({ protocol }) => protocol?.status.stateDigest() ?? []))
  return digests.size <= 1 ? [] : [[...digests].join(", ")]
}

/** What actors were at any time, and what they are in the end, against what was done to them. */
function judgeDeeds(
  run: MultiMasterRun,
  { model, last }: { readonly model: Model; readonly last: ReadonlyMap<string, View> },
  findings: Findings,
): void {
  const { archive, world } = run
  const { records } = world
  const views = records.flatMap(({ id, call, output }) => {
    const view = returned(output)
    return isView(view) ? [{ who: `${id} (${call.key})`, view }] : []
  })
  for (const [key, view] of last) views.push({ who: `the last look at ${key}`, view })
  findings.found(
    "an actor is what its commands have made of it",
    views.flatMap(({ who, view }) => wrongView(view, archive, model).map((detail) => `${who}: ${detail}`)),
  )
  findings.found("what was acknowledged is kept", forgotten(run, last))
  findings.found("no command is applied twice", doubled(run, last))
  findings.found("what a client has seen it sees again", forgetful(world))
  findings.found("a command is stamped later than all that it saw", backdated(archive.deeds))
}

function wrongView({ saw, value }: View, { deeds, folded }: Archive, model: Model): ReadonlyArray<string> {
  const seen = saw.flatMap((name) => deeds.get(name) ?? [])
  if (seen.length < saw.length) return ["it holds what nobody has written down"]
  const isSo = (reading: ReadonlyArray<Deed>): boolean => encode(model(reading)).equals(encode(value))
  return isSo(seen) || [...readingsOf(seen, folded)].some(isSo)
    ? []
    : [`it is ${JSON.stringify(value)}, and should be ${JSON.stringify(model(seen))}`]
}

/** Another process asks each replica for each actor, while it reaches no other one. */
function lastLook({ world }: MultiMasterRun): {
  readonly views: ReadonlyMap<string, View>
  readonly silent: ReadonlyArray<string>
} {
  const { schedule, workload, network, replicas, records, clients } = world
  const { type, members } = define(workload.actorClass)
  const query = [...members.values()].find(({ kind }) => kind === "query")
  const views = new Map<string, View>()
  const silent: Array<string> = []
  const [client] = clients
  if (client === undefined || query === undefined) return { views, silent }
  const keys = [...new Set(records.map(({ call }) => call.key))]
  const look = { type, member: query.name, args: encodeShared([]), reads: "eventual" } as const
  for (const { replica } of replicas) {
    const others = replicas.filter((other) => other.replica !== replica)
    for (const other of others) network.cut("c0", other.replica)
    client.crash()
    let answers = 0
    const ask = (key: string): void =>
      client.invoke({ id: `the last look at ${key}`, key, ...look }, (settlement) => {
        if (settlement._tag === "Failed") return ask(key) // some queries take long
        if (settlement._tag === "Abandoned") return
        answers++
        const { outcome } = settlement
        if (outcome._tag === "Returned" && isView(outcome.value)) views.set(key, outcome.value)
      })
    for (const key of keys) ask(key)
    schedule.run(schedule.nowMs + LAST_LOOK_MS, () => answers === keys.length)
    if (answers < keys.length) silent.push(replica)
    for (const other of others) network.mend("c0", other.replica)
  }
  return { views, silent }
}

/** Commands that were answered, and are in no actor. What was on the disk of one replica only may go with it; and then nobody can apply what follows on that. */
function forgotten(
  { archive, world }: MultiMasterRun,
  last: ReadonlyMap<string, View>,
): ReadonlyArray<string> {
  const lost = [...archive.deeds.values()].filter(
    ({ deed, key }) => archive.robbed.has(deed) && last.get(key)?.saw.includes(deed) === false,
  )
  return world.records.flatMap(({ id, call, output }) => {
    const account = returned(output)
    if (!isAccount(account) || archive.robbed.has(account.deed)) return []
    const deed = archive.deeds.get(account.deed)
    if (deed !== undefined && lost.some((cause) => follows(deed, cause))) return []
    return last.get(call.key)?.saw.includes(account.deed) === false
      ? [`${id} (${account.act} ${account.of}) was answered, and is gone`]
      : []
  })
}

function doubled({ archive }: MultiMasterRun, last: ReadonlyMap<string, View>): ReadonlyArray<string> {
  return [...last].flatMap(([key, { saw }]) => {
    const names = saw.map((deed) => archive.deeds.get(deed)?.name)
    return names
      .filter((name, i) => names.indexOf(name) !== i)
      .map((name) => `${name} stands more than once in ${key}`)
  })
}

/** Calls that did not see what their client had been told before it made them. One that was refused for that takes what is there. */
function forgetful({ records, scenario }: MultiMasterRun["world"]): ReadonlyArray<string> {
  const refusals = records.filter(({ errors }) => errors.some((error) => error instanceof Overloaded))
  const answered = records.flatMap((record) => {
    const value = returned(record.output)
    if (!isAccount(value) && !isView(value)) return []
    return [{ ...record, value, told: isAccount(value) ? [...value.saw, value.deed] : value.saw }]
  })
  return answered.flatMap(({ id, client, call, calledAtMs, returnedAtMs = Infinity, value }) => {
    const sinceMs = refusals
      .filter((other) => other.client === client && other.calledAtMs <= returnedAtMs)
      .reduce(
        (latest, other) =>
          Math.max(latest, other.calledAtMs + (other.errors.length + 1) * scenario.deadlineMs),
        0,
      )
    const known = answered
      .filter((earlier) => earlier.client === client && earlier.call.key === call.key)
      .filter(({ returnedAtMs: toldAtMs = Infinity }) => toldAtMs < calledAtMs && toldAtMs >= sinceMs)
    const saw = new Set(value.saw)
    const [missing] = known.flatMap(({ told }) => told.find((deed) => !saw.has(deed)) ?? [])
    return missing === undefined ? [] : [`${id} did not see ${missing}, which its client knew of`]
  })
}

/** Lamport's clock condition. Commands of one record share its stamp. */
function backdated(deeds: ReadonlyMap<string, Deed>): ReadonlyArray<string> {
  return [...deeds.values()].flatMap(({ deed, saw, stamp, index }) => {
    const later = [...saw].find((name) => {
      const cause = deeds.get(name)
      return cause !== undefined && (compareStamps(cause.stamp, stamp) || cause.index - index) >= 0
    })
    return later === undefined ? [] : [`${deed} saw ${later}, and is not stamped later`]
  })
}

function returned(output: CallRecord["output"]): unknown {
  return output !== undefined && "returned" in output ? output.returned : undefined
}

const NOTHING = Buffer.alloc(0)
