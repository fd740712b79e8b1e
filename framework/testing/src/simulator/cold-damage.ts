import { Random } from "../scheduler/random.ts"
import type { SimulatedDisk } from "../cluster/disk.ts"
import type { SimulatedReplica } from "../cluster/replica.ts"
import type { World } from "./world.ts"

/** In a world with cold damage, the scrubbers pause this long before each pass. */
export const SCRUB_REST_MS = 2000
const WITHDRAWAL_MS = 500

/** Damages stored rows under running replicas, on one disk at a time. */
export function scheduleColdDamage(world: World): void {
  const { scenario, schedule, disks } = world
  const random = new Random(`cold damage ${scenario.seed}`)
  for (const atMs of scenario.coldDamageAtMs ?? [])
    schedule.after(atMs, "a cold page rots", () => {
      const disk = disks.find(({ hasColdDamage }) => hasColdDamage) ?? random.pick(disks)
      if (disk.damageColdRow(random)) world.count("page: damaged while cold")
      withdrawIfLastCopy(world, disk)
    })
}

/** Undoes the damage once no other correct replica serves, because no protocol survives damage to the last copy. */
function withdrawIfLastCopy(world: World, disk: SimulatedDisk): void {
  const { replicas, disks, schedule, scenario } = world
  if (!disk.hasColdDamage) return
  const liars = scenario.liars?.map(({ replica }) => replica) ?? []
  if (replicas.some((one, index) => disks[index] !== disk && !liars.includes(index) && isServing(one)))
    return schedule.after(WITHDRAWAL_MS, "a cold page stays rotten", () => withdrawIfLastCopy(world, disk))
  disk.undoColdDamage()
  world.count("page: damage to the last copy withdrawn")
}

/** Returns the violations of the rule that serving replicas repair their cold damage, and report no other. */
export function findUnrepairedDamage({ replicas, disks, faults, scenario }: World): ReadonlyArray<string> {
  const mayRot = scenario.coldDamageAtMs !== undefined || faults["disk-rotten"] !== undefined
  return replicas.flatMap((one, index) => {
    if (!mayRot && one.scrubs.Damaged > 0) return `${one.replica} has reported damage on an intact disk`
    return disks[index]?.hasColdDamage === true && isServing(one)
      ? `${one.replica} still has a damaged row in its checkpoint`
      : []
  })
}

/**
 * Whether the replica is a member that executes calls. One that waits for its build does not count, because its
 * checkpoint is outdated, and its peers may have overwritten those rows.
 */
function isServing({ isUp, protocol }: SimulatedReplica): boolean {
  const status = isUp ? protocol?.status : undefined
  if (status?.caughtUp !== true || status.role === "unlisted") return false
  return status.halted === undefined && status.waits === undefined
}
