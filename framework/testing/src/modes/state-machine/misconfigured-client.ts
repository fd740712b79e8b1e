import type { ReplicaId } from "@lockstep/core"
import { contractOf, encodeContract, type ReplicationMode, stateMachine } from "@lockstep/replication"
import type { ActorDefinition } from "@lockstep/actor"
import type { ClientModeOverride } from "../../cluster/client.ts"
import { Random } from "../../scheduler/random.ts"
import type { World } from "../../simulator/world.ts"
import type { StateMachineScenario } from "./scenario.ts"

/**
 * Simulates a misconfigured client of a Byzantine-fault-tolerant group. The client's actor classes wrongly
 * declare the weaker `"crash"` fault model. Only a random subset of clients is misconfigured, and the
 * function returns undefined for the other clients.
 *
 * The result also defines which replication settings each replica announces to the misconfigured client.
 * Correct replicas announce the true settings. Byzantine replicas announce either the weaker fault model or a
 * quorum size that the group cannot reach.
 */
export function maybeMisconfigureClientFaultModel(
  client: string,
  { scenario, mode, replicas }: World<StateMachineScenario>,
  definitions: ReadonlyArray<ActorDefinition>,
): ClientModeOverride | undefined {
  const { seed, faults, faultModel, purpose, liars } = scenario
  const random = new Random(`class copy ${seed}/${client}`)
  if (faultModel !== "byzantine" || purpose !== "survive" || !random.chance(0.4)) return undefined
  const weak = stateMachine({ faults, faultModel: "crash" })
  const encoded = (stated: ReplicationMode): Uint8Array =>
    encodeContract(contractOf(definitions.map((definition) => [definition, stated])))
  const truth = encoded(mode)
  const lie = encoded(random.pick([weak, weak, stateMachine({ faults: faults + 2, faultModel })]))
  // a successor liar behaves correctly while its predecessor is still in the roster
  const lies = (name: ReplicaId): boolean =>
    liars.some(({ replica, heirOf }) => heirOf === undefined && replicas[replica]?.replica === name)
  return { mode: weak, statedBy: (replica) => (lies(replica) ? lie : truth) }
}
