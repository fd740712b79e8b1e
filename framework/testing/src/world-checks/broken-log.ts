import type { HaltReport } from "@lockstep/replication"
import type { BrokenLogKind } from "../scenario/broken-log-fault.ts"
import type { World } from "../simulator/world.ts"

/**
 * Checks that the replicas detected the log corruption that the scenario injected. Returns a message for each
 * replica that should have halted but kept running, and for each replica that halted for the wrong reason.
 */
export function checkBrokenLogDetected(world: World): ReadonlyArray<string> {
  const { brokenLog } = world.scenario
  if (brokenLog === undefined) return []
  const { kind } = brokenLog
  return replicasThatMustHalt(world, brokenLog).flatMap(({ replica, halts }) => {
    const [halt] = halts
    if (halt === undefined) return [`${replica} kept running although the log is broken (${kind})`]
    return EXPECTED_HALT_REASONS[kind].includes(halt.reason)
      ? []
      : [`${replica} halted with reason ${halt.reason}, which does not match the log fault ${kind}`]
  })
}

/**
 * The reasons for halting that a replica may report, for each kind of injected log fault.
 *
 * `log-forked` is also accepted when the log loses its newest entries. A replica may notice that its
 * cumulative log hash differs from its peers' hashes before it notices the missing entries.
 */
const EXPECTED_HALT_REASONS: Readonly<Record<BrokenLogKind, ReadonlyArray<HaltReport["reason"]>>> = {
  "lost-tail": ["log-lost-tail", "log-rewritten", "log-forked"],
  "lost-middle": ["log-gap"],
  rewritten: ["log-forked", "state-diverged"],
  recreated: ["log-recreated"],
  fork: ["log-forked", "state-diverged"],
}

/**
 * Returns the replicas that must halt after the log fault. These replicas read an entry that the other
 * replicas did not read, or an entry that the log has since lost.
 */
function replicasThatMustHalt(
  world: World,
  broken: { readonly kind: BrokenLogKind; readonly target: number },
) {
  const { replicas, log, breakage, scenario, mode } = world
  const target = replicas[broken.target]
  if (target === undefined || breakage === undefined) return []
  const { lastSeq, applied, lost } = breakage
  // replicas compare chains, and checkpoints refer to log positions, only if the log holds the commands
  const holdsCommands = mode.traits.executes === "all"
  const isBeyond = (replica: (typeof replicas)[number]): boolean =>
    (replica.protocol?.status.applied ?? 0) > lastSeq
  const others = replicas.filter((replica) => replica !== target && isBeyond(replica))
  switch (broken.kind) {
    case "recreated":
      // a replica that had executed nothing has lost nothing; it notices on its next attach
      return replicas.filter((_, i) => (applied[i] ?? 0) > 0)
    case "lost-tail":
      return replicas.filter(
        // a replica that has since installed a peer's checkpoint only knows what that peer had read
        ({ transfers }, i) =>
          (applied[i] ?? 0) > lastSeq - lost && (holdsCommands || transfers === breakage.transfers[i]),
      )
    case "lost-middle":
      return log.entries().length > lastSeq + 1 ? [target] : []
    case "rewritten":
    case "fork":
      // detection needs more than f peers that contradict the target
      return holdsCommands && isBeyond(target) && others.length > scenario.faults ? [target] : []
  }
}
