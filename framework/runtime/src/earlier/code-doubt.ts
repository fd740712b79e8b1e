import type { ActorDefinition } from "@lockstep/actor"
import { type Build, LEGACY_SEMANTICS_VERSION, SEMANTICS_VERSION } from "@lockstep/core"
import {
  type AcceptedRisk,
  type Connection,
  type Environment,
  type GroupDescriptor,
  probeSubject,
} from "@lockstep/nats"
import { coversVariables } from "../build/earlier/versions.ts"
import type { Variables } from "../build/variables.ts"
import { ask } from "../control/ask.ts"
import { STATUS } from "../control/questions.ts"

interface StartingReplica {
  readonly connection: Connection
  readonly group: GroupDescriptor
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly environment: Environment
  readonly build: Build
  readonly options: {
    readonly accept?: ReadonlyArray<AcceptedRisk>
    readonly build?: string
    readonly env?: Variables
  }
}

interface RunningPeer {
  readonly build: string
  readonly semantics: number
  readonly isDoubted: boolean
}

const PROBLEM = "an earlier version of Lockstep has not recorded the code of this group's last calls"
/** A replica waits this long for peers that are connected but do not answer. */
const TIMEOUT_MS = 3000
/** After the first answer, a replica waits this long for the other peers. */
const GRACE_MS = 300

/**
 * Returns why a state machine's replica may lack the code with which an earlier version has answered calls. It matters
 * only if the log turns out not to name that code. A group that has stopped leaves nothing to compare.
 */
export async function findCodeDoubt(replica: StartingReplica): Promise<string | undefined> {
  const { group, definitions, environment, options } = replica
  const replays = [...definitions.values()].some(({ mode }) => mode.traits.executes === "all")
  if (!replays || coversVariables(group.semantics ?? LEGACY_SEMANTICS_VERSION)) return undefined
  if (environment === "development" || options.accept?.includes("unrecorded-code") === true) return undefined
  const cause = await findCause(replica)
  return (
    cause &&
    `${PROBLEM}, and ${cause}. This replica answers nothing, because other code could change the results of those calls. Start it with the classes, packages and variables with which the group has run. If it has them, add unrecorded-code to \`accept\` or LOCKSTEP_ACCEPT until every voter is upgraded`
  )
}

async function findCause(replica: StartingReplica): Promise<string | undefined> {
  const variables = Object.keys(replica.options.env ?? {})
  if (variables.length > 0) return `the values of ${variables.join(", ")} may have changed`
  const peers = replica.group.authority === undefined ? await askPeers(replica) : undefined
  if (peers === undefined) return "the servers do not let a replica ask its peers for theirs"
  // Peers of the earlier version decide while one runs, because upgraded peers may share this replica's mistake.
  const earlier = peers.filter(({ semantics }) => semantics < SEMANTICS_VERSION)
  for (const peer of earlier.length > 0 ? earlier : peers)
    if (!peer.isDoubted && (await hasBuildOf(peer, replica))) return undefined
  return peers.length > 0 ? "the running replicas have other code or another Node, or wait too" : undefined
}

/** Asks the running peers for their builds. Returns undefined if the servers deny the question. */
async function askPeers({
  connection,
  group,
}: StartingReplica): Promise<ReadonlyArray<RunningPeer> | undefined> {
  const place = { connection, group: group.group }
  const reach = await probeSubject(connection, STATUS.requestSubject(place, { replica: "*", asker: "*" }))
  if (reach !== "sent") return reach === "unheard" ? [] : undefined
  const answers = await ask(STATUS, place, undefined, {
    timeoutMs: TIMEOUT_MS,
    graceMs: GRACE_MS,
    isEnough: (found: ReadonlyMap<string, RunningPeer>) => found.size > 0,
    validate: ({ build, semantics = SEMANTICS_VERSION - 1, partitions }): RunningPeer => ({
      build,
      semantics,
      isDoubted: partitions.some(({ waits }) => waits?.startsWith(PROBLEM)),
    }),
  })
  return [...answers.values()]
}

/** Returns true if the peer runs this replica's classes. The digest is computed as the peer's version computes it. */
async function hasBuildOf(peer: RunningPeer, replica: StartingReplica): Promise<boolean> {
  const { definitions, options, build } = replica
  if (peer.semantics >= SEMANTICS_VERSION) return peer.build === build.digest.slice(0, 8)
  const { describeBuild } = await import("../build/build.ts") // slow to load, and clients never need it
  const earlier = { name: options.build, semantics: SEMANTICS_VERSION - 1 }
  return (["guarded", "checked"] as const).some(
    (determinism) =>
      peer.build === describeBuild(definitions, { ...earlier, determinism }).digest.slice(0, 8),
  )
}
