import { ReplicaProcess } from "lockstep/replica"
import { fileURLToPath } from "node:url"

/** The three replica processes of the departures service. */
export interface Service extends AsyncDisposable {
  readonly r0: ReplicaProcess
  readonly r1: ReplicaProcess
  /** Runs the buggy class from faulty-actors.ts. */
  readonly r2: ReplicaProcess
}

export async function startService(servers: string, faultyPeriods: string): Promise<Service> {
  const replica = (name: string, module: string): ReplicaProcess =>
    new ReplicaProcess(
      {
        servers,
        group: "departures",
        replica: name,
        createReplicas: "r0,r1,r2",
        module: fileURLToPath(new URL(module, import.meta.url)),
        // As in production. Outside production, the default runs every command twice and compares.
        determinism: "guarded",
      },
      { FAULTY_PERIODS: faultyPeriods },
    )
  const replicas = {
    r0: replica("r0", "./actors.js"),
    r1: replica("r1", "./actors.js"),
    r2: replica("r2", "./faulty-actors.js"),
  }
  const stop = async (): Promise<void> => {
    await Promise.all(Object.values(replicas).map((running) => running.stop()))
  }
  try {
    await Promise.all(Object.values(replicas).map((starting) => starting.start()))
  } catch (cause) {
    await stop()
    throw cause
  }
  return { ...replicas, [Symbol.asyncDispose]: stop }
}
