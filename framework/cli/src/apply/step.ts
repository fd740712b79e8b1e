import type { StreamChange } from "@lockstep/operator/readers"

/** One change that `lockstep apply` makes to bring a group in line with its manifest. */
export interface ApplyStep {
  /** Description in the imperative, such as "grow the log". */
  readonly text: string
  /** If true, the step runs before the other steps of all groups. */
  readonly isFirst?: boolean
  /** If true, the step runs after the other steps of all groups. Replicas start only once their groups exist. */
  readonly isLast?: boolean
  /** The storage that the step reserves or frees on the servers. */
  readonly streams?: ReadonlyArray<StreamChange>
  readonly run: () => Promise<void>
}
