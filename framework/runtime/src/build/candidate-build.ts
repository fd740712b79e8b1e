import { type ActorClass, defineActors } from "@lockstep/actor"
import { type Build, SEMANTICS_VERSION } from "@lockstep/core"
import { versionsBefore } from "./earlier/versions.ts"
import type { Variables } from "./variables.ts"

/**
 * The new actor classes that an operator wants to test before an upgrade. `build` identifies their code and
 * the current JavaScript engine, and is computed in the same way as on a production replica.
 */
export interface CandidateBuild {
  readonly actors: ReadonlyArray<ActorClass>
  readonly build: Build
}

/**
 * Computes the build (the identity of the code and JavaScript engine) that a production replica would have if
 * it hosted `actors`. `name` and `env` are the options `build` and `env` of `host()`. Rejects with
 * DefinitionError if a class is invalid.
 */
export async function candidateBuildOf(
  actors: ReadonlyArray<ActorClass>,
  name?: string,
  env?: Variables,
): Promise<CandidateBuild> {
  const { describeBuild } = await import("./build.ts") // slow to load, and clients never need it
  return { actors, build: describeBuild(defineActors(actors), { determinism: "guarded", name, env }) }
}

/** Returns the builds that these classes have in each version of Lockstep that a log may name, newest first. */
export async function possibleBuildsOf(
  actors: ReadonlyArray<ActorClass>,
  name?: string,
  env?: Variables,
): Promise<ReadonlyArray<Build>> {
  const { describeBuild } = await import("./build.ts")
  return [SEMANTICS_VERSION, ...versionsBefore(SEMANTICS_VERSION)].map((semantics) =>
    describeBuild(defineActors(actors), { determinism: "guarded", name, env, semantics }),
  )
}
