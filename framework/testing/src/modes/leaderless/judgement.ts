import { encode } from "@lockstep/core"
import { brokenInvariants, countCalls, Findings, refused } from "../../checkers/findings.ts"
import type { Judgement } from "../../checkers/judgement.ts"
import type { Verdict } from "../../checkers/linearizability.ts"
import { readingsOf } from "../../crdt/amnesia.ts"
import type { Model, View } from "../../crdt/deeds.ts"
import { CALLS_AFTER_HEALING } from "../../checkers/tail.ts"
import { converge } from "./convergence.ts"
import { missesOf } from "./freshness.ts"
import { checkRegisters } from "./registers.ts"
import { textOn } from "./rows.ts"
import type { LeaderlessRun } from "./run.ts"
import { promisesOf } from "./scenario.ts"
import { lastLook, type Sight, sightsOf } from "./sights.ts"
import { LEADERLESS_WORKLOADS } from "./workloads.ts"

/** Names of the documented limits of the leaderless mode, as counted in `excused`. */
const LOST = "w disks lost: write gone"
const STALE = "w disks lost: write missed"
const PARTLY_REMOVED = "w disks lost: sum not removed"

/**
 * Runs all checkers on a finished leaderless run. Checks of individual writes only apply to the mode's
 * built-in workloads, which report what each call saw.
 */
export function judgeLeaderless(run: LeaderlessRun): Judgement {
  const { world } = run
  const { records, workload, replicas, callers, scenario } = world
  const findings = new Findings()
  const unserved = callers.filter(({ isDone }) => !isDone)
  const amiss = converge(run)
  const { model } = Object.values(LEADERLESS_WORKLOADS).find(({ name }) => name === workload.name) ?? {}
  const last = model === undefined ? new Map<string, View>() : lastLook(world)
  findings.found("no invariant of the framework is broken", brokenInvariants(world))
  findings.found("every command may be replicated", refused(records))
  run.invariants.judge(findings)
  run.availability.judge(findings, run.attempts.stranded)
  for (const limit of [LOST, STALE, PARTLY_REMOVED]) findings.excuse(limit, 0)
  findings.found(
    "nobody halts",
    replicas.flatMap(({ replica, halts }) => halts.map(({ detail }) => `${replica}: ${detail}`)),
  )
  findings.found("everybody is served after the last fault", [
    ...unserved.map(
      ({ name }) => `caller ${name} completed fewer than ${CALLS_AFTER_HEALING} calls after the last fault`,
    ),
    ...[...last].flatMap(([key, view]) =>
      view === undefined ? `the final query of actor ${key} got no reply` : [],
    ),
  ])
  findings.found("owners come to equal bytes, and nobody else keeps any", amiss)
  const sights = model === undefined ? [] : sightsOf(records)
  const unanswered = model === undefined ? [] : judgeDeeds(run, { model, sights, last }, findings)
  const { isFresh } = promisesOf(scenario.setting)
  const verdict =
    isFresh && model !== undefined ? judgeOrder(run, [...sights, ...unanswered], findings) : undefined
  return {
    failures: findings.failures,
    ...countCalls(records),
    checked: {
      order: sights.length,
      linearizability: verdict?._tag === "Linearizable" ? verdict.operations : 0,
      convergence: new Set(records.map(({ call }) => call.key)).size,
      tail: callers.length,
      freshness: isFresh ? sights.filter(({ deed }) => deed === undefined).length : 0,
    },
    excused: findings.excused,
    primaries: {},
    outOfSteps: Number(verdict?._tag === "OutOfSteps"),
  }
}

interface Evidence {
  readonly model: Model
  readonly sights: ReadonlyArray<Sight>
  readonly last: ReadonlyMap<string, View | undefined>
}

/**
 * Checks the guarantees that hold for any n, r and w. Returns the commands that took effect without returning
 * a result.
 */
function judgeDeeds(
  { world, chronicle, losses }: LeaderlessRun,
  { model, sights, last }: Evidence,
  findings: Findings,
): ReadonlyArray<Sight> {
  const kept = world.replicas.map(({ isRetired }, i) => (isRetired ? "" : textOn(world.disks[i]))).join()
  const views = [
    ...sights.map(({ record, saw, value }) => ({ who: record.id, saw, value })),
    ...[...last].map(([key, view]) => ({
      who: `the final query of actor ${key}`,
      saw: view?.saw ?? [],
      value: view?.value,
    })),
  ]
  findings.found(
    "an actor is what its commands have made of it",
    views.flatMap(({ who, saw, value }) => {
      if (value === undefined) return []
      const deeds = chronicle.named(saw)
      const isSo = (reading: typeof deeds): boolean => encode(model(reading)).equals(encode(value))
      if (isSo(deeds)) return []
      if (![...readingsOf(deeds, chronicle.foldable)].some(isSo))
        return `${who}: got ${JSON.stringify(value)}, expected ${JSON.stringify(model(deeds))}`
      findings.excuse(PARTLY_REMOVED)
      return []
    }),
  )
  findings.found(
    "what was acknowledged is kept",
    sights.flatMap(({ record: { id, call }, deed }) => {
      if (deed === undefined || kept.includes(deed)) return []
      if (!losses.forfeited.has(deed))
        return `call ${id} was acknowledged, but its write ${deed} to actor ${call.key} is on no disk`
      findings.excuse(LOST)
      return []
    }),
  )
  const seen = new Set(sights.flatMap(({ deed }) => deed ?? []))
  for (const { saw } of views) for (const deed of saw) seen.add(deed)
  const byName = Map.groupBy(chronicle.named(seen), ({ name }) => name)
  const commands = world.records.map((record) => ({
    record,
    deeds: byName.get(String(record.call.args[0])) ?? [],
  }))
  findings.found(
    "no command is applied twice",
    commands.flatMap(({ record, deeds }) =>
      deeds.length > 1
        ? `call ${record.id} took effect more than once, as writes ${deeds.map(({ deed }) => deed).join(" and ")}`
        : [],
    ),
  )
  findings.found(
    "what was reported as not executed never appears",
    commands.flatMap(({ record, deeds }) =>
      record.tookEffect === "no" && deeds.length > 0 ? `${record.id}: ${record.errors.at(-1)?.message}` : [],
    ),
  )
  return commands.flatMap(({ record, deeds }) =>
    record.output === undefined ? deeds.map(({ deed, saw }) => ({ record, deed, saw })) : [],
  )
}

/**
 * Checks the guarantees of overlapping quorums. Returns the linearizability verdict, or undefined if the
 * quorum sizes do not allow linearizable reads.
 */
function judgeOrder(
  run: LeaderlessRun,
  sights: ReadonlyArray<Sight>,
  findings: Findings,
): Verdict | undefined {
  const { world } = run
  /** By key: the time from which disk losses may have reverted the actor's registers. */
  const excusedMs = new Map<string, number>()
  const judge = (rule: string, calls: Parameters<typeof missesOf>[1]): void => {
    const misses = missesOf(run, calls)
    findings.found(
      rule,
      misses.flatMap(({ detail, isExcused }) => (isExcused ? [] : detail)),
    )
    for (const { call, calledAtMs } of new Set(
      misses.flatMap(({ record, isExcused }) => (isExcused ? record : [])),
    )) {
      excusedMs.set(call.key, Math.min(calledAtMs, excusedMs.get(call.key) ?? Infinity))
      findings.excuse(STALE)
    }
  }
  const commands = sights.filter(({ deed }) => deed !== undefined)
  const queries = sights.filter(({ record }) => record.call.member === "look")
  judge("a query sees what was acknowledged before it began", { earlier: commands, later: queries })
  const unchanging = sights.filter(({ record }) => record.call.member === "confirm")
  judge("a query sees what a command that changed nothing saw", { earlier: unchanging, later: queries })
  if (!promisesOf(world.scenario.setting).isOrdered) return undefined
  const writtenBack = queries.filter(({ record }) => record.reads === "linearizable")
  judge("a command sees what was acknowledged before it began", { earlier: commands, later: commands })
  judge("what was written back is seen from then on", { earlier: writtenBack, later: sights })
  const verdict = checkRegisters(
    world.records.filter(
      ({ reads, call, returnedAtMs = 0 }) =>
        reads === undefined || returnedAtMs < (excusedMs.get(call.key) ?? Infinity),
    ),
  )
  if (verdict._tag === "NotLinearizable")
    findings.found("registers are linearizable", [
      `register ${verdict.key}: no valid order exists for the operations ${JSON.stringify(verdict.stuck)}`,
    ])
  return verdict
}
