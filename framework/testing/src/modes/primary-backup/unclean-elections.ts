import { OPERATOR_SOURCE } from "@lockstep/core"
import { planUncleanElection, PRIMARY_BACKUP_ENTRIES } from "@lockstep/replication"
import type { World } from "../../simulator/world.ts"

const SURVEY_MS = 1000

/** Simulates an operator who keeps running `lockstep apply --accept-loss`, with a manifest that lists `staying()`. */
export function scheduleUncleanElections(world: World, staying: () => ReadonlyArray<string>): void {
  const { schedule, network, log, operator, replicas } = world
  schedule.after(SURVEY_MS, "apply --accept-loss", () => {
    scheduleUncleanElections(world, staying)
    const reports = replicas.flatMap(({ replica, isUp, protocol }) =>
      isUp && protocol !== undefined ? [[replica, protocol.status] as const] : [],
    )
    const plan = planUncleanElection(new Map(reports), { roster: operator.copy, staying: staying() })
    if (plan?._tag !== "Elect") return
    world.count("unclean election")
    const entry = PRIMARY_BACKUP_ENTRIES.encode("UncleanElection", plan.offer)
    network.send(OPERATOR_SOURCE, "log", "unclean election", "connection", () => {
      log.append(OPERATOR_SOURCE, OPERATOR_SOURCE, entry)
    })
  })
}
