import { mkdtempDisposableSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import {
  Command,
  Replicated,
  connect,
  type ConnectOptions,
  host,
  type HostEvent,
  stateMachine,
} from "lockstep"
import { createGroup } from "lockstep/admin"
import { connectionOptionsOf } from "../src/keys/operator.ts"
import { acceptedRisksOf } from "../src/manifest/existing-cluster.ts"
import type { Manifest } from "../src/manifest/manifest.ts"

@Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Counter {
  value = 0

  @Command()
  add(amount: number): number {
    return (this.value += amount)
  }

  @Command()
  addLengthOf(text: string): number {
    return (this.value += text.length)
  }
}

/** Creates the manifest's signed group, and runs its replicas in this process, each with its own login. */
export async function hostCounter(manifest: Manifest) {
  const { group, log } = manifest
  const shared = { group, environment: "production", accept: acceptedRisksOf(manifest) } as const
  const replicas = manifest.replicas.map(({ name }) => name)
  const operator = connectionOptionsOf(manifest, "operator")
  const sizes = { copies: log.copies, maxBytes: 64 * 1024 ** 2, maxEntryBytes: 1024 ** 2 }
  await createGroup({ ...operator, ...shared, replicas, signed: true, log: sizes })
  const forbidden: Array<string> = []
  const onEvent = (event: HostEvent): void =>
    void (event.event === "forbidden" && forbidden.push(event.detail))
  const folder = mkdtempDisposableSync(join(tmpdir(), "lockstep-counter-"))
  const hosts = await Promise.all(
    replicas.map((replica) => {
      const login = connectionOptionsOf(manifest, `replica-${replica}`)
      return host({
        ...login,
        ...shared,
        replica,
        actors: [Counter],
        dataDir: join(folder.path, replica),
        onEvent,
      })
    }),
  )
  const caller = connectionOptionsOf(manifest, "caller-shop")
  return {
    /** The details of the replicas' `forbidden` events. */
    forbidden,
    async caller(options: Partial<ConnectOptions> = {}) {
      const client = await connect({ ...caller, group, ...options })
      return { counter: client.actor(Counter, "c"), [Symbol.asyncDispose]: () => client.close() }
    },
    async [Symbol.asyncDispose](): Promise<void> {
      await Promise.all(hosts.map((one) => one.drain()))
      folder.remove()
    },
  }
}
