import type { Fault } from "../../faults/faults.ts"
import { Random } from "../../simulator/random.ts"
import type { World } from "../../simulator/world.ts"

/**
 * Blocks random one-way network links, and returns a function that restores them. The fault kind `links`
 * blocks links between replicas. The fault kind `client-links` blocks links from clients to replicas, so that
 * different clients send their calls to different replicas.
 */
export function cutRandomNetworkLinks(
  { replicas, clients, network }: World,
  { kind, atMs, amount }: Fault,
): () => void {
  const random = new Random(`${kind} ${atMs} ${amount}`)
  const names = replicas.map(({ replica }): string => replica)
  const [senders, share] =
    kind === "links" ? [names, 0.1 + amount / 3] : [clients.map((_, i) => `c${i}`), 0.4]
  const links = senders
    .flatMap((from) => names.map((to) => [from, to] as const))
    .filter(() => random.chance(share))
  for (const link of links) network.cut(...link)
  return () => {
    for (const link of links) network.restore(...link)
  }
}
