import { type ActorClass, defineActor } from "@lockstep/actor"
import { type ReplicaReport, replicaSupports } from "@lockstep/runtime"

/** Lists the overrides that begin to inherit options with this upgrade. Returns undefined if there are none. */
export function describeOverrides(
  actors: ReadonlyArray<ActorClass>,
  replicas: ReadonlyArray<ReplicaReport>,
): string | undefined {
  if (replicas.every((report) => replicaSupports(report, "Inheritance"))) return undefined
  const lines = actors.map(defineActor).flatMap(({ type, members }) =>
    [...members.values()].flatMap(({ name, allow = [], inherited = [] }) => {
      const options = inherited.map((one) => (one === "allow" ? `allow: ${JSON.stringify([...allow])}` : one))
      return options.length === 0 ? [] : `  ${type}.${name} inherits ${options.join(", ")}`
    }),
  )
  if (lines.length === 0) return undefined
  return [
    "Warning: these overrides will inherit options from their base methods, and may refuse calls that they accept now:",
    ...lines,
    'To keep one open to every caller, give it allow: "anyone". To accept other values, give it schemas of its own.',
  ].join("\n")
}
