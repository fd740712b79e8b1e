import { type ModeTraits } from "@lockstep/core"
import type { LeaderlessReplicaOptions } from "./leaderless/options.ts"
import type { MultiMasterReplicaOptions } from "./multi-master/options.ts"
import type { StateMachineReplicaOptions } from "./state-machine/options.ts"
import { type ReplicaOptions, type ReplicationMode } from "../protocol/mode.ts"
import { leaderless } from "./leaderless/mode.ts"
import { Row } from "./leaderless/row.ts"
import { CrdtDocument } from "../crdt/document.ts"
import { multiMaster, type MultiMasterOptions } from "./multi-master/mode.ts"
import { primaryBackup } from "./primary-backup/mode.ts"
import { stateMachine } from "./state-machine/mode.ts"

/** A client that knows only a mode's kind and rules finds the built-in mode in this table. */
const BUILT_IN_MODES = new Map<string, BuiltInMode>([
  ["state-machine", { executes: "all", create: stateMachine }],
  ["primary-backup", { executes: "primary", create: primaryBackup }],
  [
    "multi-master",
    // The rules lack the number of replicas, which only limits where the class can be hosted.
    {
      executes: "any",
      create: (options: MultiMasterOptions) => multiMaster({ ...options, replicas: 1 }),
      documentOf: (row) => CrdtDocument.decode(row),
    },
  ],
  ["leaderless", { executes: "any", create: leaderless, documentOf: (row) => new Row(row).state }],
])

interface BuiltInMode {
  readonly executes: ModeTraits["executes"]
  create(options: never): ReplicationMode
  documentOf?(row: Uint8Array): CrdtDocument
}

export const BUILT_IN_MODE_KINDS: ReadonlyArray<string> = [...BUILT_IN_MODES.keys()]

/** Returns the replicas that execute a command in a mode of this kind. Undefined for an unknown kind. */
export function executorsOf(kind: string): ModeTraits["executes"] | undefined {
  return BUILT_IN_MODES.get(kind)?.executes
}

/** Decodes an actor's row in a mode of this kind. Returns undefined if the mode stores plain fields. */
export function storedDocumentOf(kind: string, row: Uint8Array): CrdtDocument | undefined {
  return BUILT_IN_MODES.get(kind)?.documentOf?.(row)
}

/** Rebuilds a mode from its rules, as far as a client needs it. Returns undefined for an unknown kind. */
export function modeFromRules({
  kind,
  rules,
}: Pick<ReplicationMode, "kind" | "rules">): ReplicationMode | undefined {
  // JSON has turned the `acknowledgements` of a synchronous mode from Infinity into null, which is never read.
  const options = { ...rules, conflicts: { kind: rules["conflicts"], clockErrorMs: rules["clockErrorMs"] } }
  return BUILT_IN_MODES.get(kind)?.create(options as never) // each mode's rules are its options, and it checks them
}

/** The options that a mode adds to those of all modes. A shell passes them only to a mode with the right traits. */
export type OwnOptions<Options extends ReplicaOptions> = Omit<Options, keyof ReplicaOptions>

/** The options that a mode's part of the simulator may choose from. */
export type AnyReplicaOptions = StateMachineReplicaOptions &
  MultiMasterReplicaOptions &
  LeaderlessReplicaOptions
