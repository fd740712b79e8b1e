import type { HaltReport } from "@lockstep/replication"
import type { BrokenLog } from "../faults/breakage.ts"
import type { World } from "../simulator/world.ts"

/** Those who must have noticed that the log broke its promise and went on, or stopped for another reason. */
export function unnoticed(world: World): ReadonlyArray<string> {
  const { brokenLog } = world.scenario
  if (brokenLog === undefined) return []
  const { kind } = brokenLog
  return mustHalt(world, brokenLog).flatMap(({ replica, halts }) => {
    const [halt] = halts
    if (halt === undefined) return [`${replica} went on although the log is broken: ${kind}`]
    return REASONS[kind].includes(halt.reason) ? [] : [`${replica} took ${kind} for ${halt.reason}`]
  })
}

/** What a replica may take the break for. Whoever lost its last entry may be contradicted by its peers first. */
const REASONS: Readonly<Record<BrokenLog, ReadonlyArray<HaltReport["reason"]>>> = {
  "lost-tail": ["log-lost-tail", "log-rewritten", "log-forked"],
  "lost-middle": ["log-gap"],
  rewritten: ["log-forked", "state-diverged"],
  recreated: ["log-recreated"],
  fork: ["log-forked", "state-diverged"],
}

/** Who read something that others did not read, or no longer can. */
function mustHalt(world: World, broken: { readonly kind: BrokenLog; readonly target: number }) {
  const { replicas, log, breakage, scenario, mode } = world
  const target = replicas[broken.target]
  if (target === undefined || breakage === undefined) return []
  const { lastSeq, applied, lost } = breakage
  // where the log has the commands, replicas compare what they have read, and a checkpoint is one of the log
  const holdsCommands = mode.traits.executes === "all"
  const isBeyond = (replica: (typeof replicas)[number]): boolean =>
    (replica.protocol?.status.applied ?? 0) > lastSeq
  const others = replicas.filter((replica) => replica !== target && isBeyond(replica))
  switch (broken.kind) {
    case "recreated":
      // one that had executed nothing has lost nothing: it notices when it attaches next
      return replicas.filter((_, i) => (applied[i] ?? 0) > 0)
    case "lost-tail":
      return replicas.filter(
        // whoever has begun with another replica's checkpoint since then knows of the log what that one had read
        ({ transfers }, i) =>
          (applied[i] ?? 0) > lastSeq - lost && (holdsCommands || transfers === breakage.transfers[i]),
      )
    case "lost-middle":
      return log.entries().length > lastSeq + 1 ? [target] : []
    case "rewritten":
    case "fork":
      // it takes others who contradict
      return holdsCommands && isBeyond(target) && others.length > scenario.faults ? [target] : []
  }
}
