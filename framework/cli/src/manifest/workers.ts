import type { Manifest, ManifestReplica } from "./manifest.ts"

const REPLICAS_MAX = 1024
const PORT_MAX = 65_535

/** Returns one replica for each worker: `a` with three workers becomes `a`, `a-1` and `a-2`. */
export function expandWorkers(written: ReadonlyArray<ManifestReplica>): ReadonlyArray<ManifestReplica> {
  return written.flatMap((first) =>
    Array.from({ length: first.workers ?? 1 }, (_, index) =>
      index === 0
        ? first
        : {
            ...first,
            name: workerNameOf(first.name, index),
            firstWorker: first.name,
            healthPort: first.healthPort === undefined ? undefined : first.healthPort + index,
          },
    ),
  )
}

export function workerNameOf(first: string, index: number): string {
  return index === 0 ? first : `${first}-${index}`
}

/** Returns the replicas as the manifest's file lists them. The inverse of {@link expandWorkers}. */
export function firstWorkersOf({ replicas }: Pick<Manifest, "replicas">): ReadonlyArray<ManifestReplica> {
  return replicas.filter(({ firstWorker }) => firstWorker === undefined)
}

export function hasWorkers({ replicas }: Pick<Manifest, "replicas">): boolean {
  return replicas.some(({ firstWorker }) => firstWorker !== undefined)
}

/** Yields an error message for each limit that the workers exceed, and for each name that they take from a replica. */
export function* findWorkerErrors({ replicas, placeOf }: Manifest): Generator<string> {
  if (replicas.length > REPLICAS_MAX)
    return yield `${placeOf("replicas")}: the replicas have ${replicas.length} workers in all; the maximum is ${REPLICAS_MAX}`
  const further = replicas.filter(({ firstWorker }) => firstWorker !== undefined)
  const owners = new Map(further.map(({ name, firstWorker }) => [name.toLowerCase(), firstWorker]))
  for (const [i, { name, healthPort = 0, workers = 1 }] of firstWorkersOf({ replicas }).entries()) {
    const owner = owners.get(name.toLowerCase())
    if (owner !== undefined)
      yield `${placeOf("replicas", i, "name")}: ${name} is also the name of a worker of ${owner}: rename one of the two replicas`
    if (healthPort + workers - 1 > PORT_MAX)
      yield `${placeOf("replicas", i, "healthPort")}: ${workers} workers need ${workers} consecutive ports, so healthPort must be at most ${PORT_MAX - workers + 1}`
  }
}
