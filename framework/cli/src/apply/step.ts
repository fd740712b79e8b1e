/** One difference between a group and its manifest, and how to remove it. */
export interface Step {
  /** An imperative. */
  readonly text: string
  readonly run: () => Promise<void>
}
