/** One change that `lockstep apply` makes to bring a group in line with its manifest. */
export interface ApplyStep {
  /** Description in the imperative, such as "grow the log". */
  readonly text: string
  readonly run: () => Promise<void>
}
