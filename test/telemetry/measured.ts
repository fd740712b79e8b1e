import type { ReplicationMode } from "@lockstep/replication"
import { AggregationTemporality } from "@opentelemetry/sdk-metrics"
import { walletIn } from "../conformance/wallet.ts"
import { HostGroup } from "../groups/hosts.ts"
import { Meters } from "./meters.ts"

/** Starts an in-process wallet group and a client, and collects the metrics of both. */
export async function measured(
  mode: ReplicationMode,
  temporality = AggregationTemporality.CUMULATIVE,
  checkpointEveryBatches = 1000,
  disks = true,
) {
  const stack = new AsyncDisposableStack()
  const meters = stack.use(new Meters(temporality))
  const actor = walletIn(mode)
  const group = stack.use(await HostGroup.start([actor], { disks, create: { checkpointEveryBatches } }))
  const client = stack.use(await group.connect())
  const wallet = client.actor(actor, "the key of an actor")
  return { actor, meters, group, client, wallet, [Symbol.asyncDispose]: () => stack.disposeAsync() }
}
