/** A grouped bar chart. It is plain data, so that it can be drawn later from the output of `--json`. */
export interface Chart {
  readonly title: string
  readonly unit: Unit
  readonly better: "more" | "less"
  /**
   * Use a logarithmic scale if values differ more than a hundredfold: short bars would look alike otherwise.
   */
  readonly scale: "linear" | "logarithmic"
  readonly groups: ReadonlyArray<BarGroup>
}

export type Unit = "milliseconds" | "calls per second" | "bytes per second" | "times"

export interface BarGroup {
  /** The group's label. Omit it if the chart's title says enough. */
  readonly name?: string
  readonly bars: ReadonlyArray<Bar>
}

export interface Bar {
  /** {@link PLAIN}, and names that start with {@link LOCKSTEP}, have a fixed colour in all charts. */
  readonly name: string
  readonly value: number
  /** Half the interquartile range of the rounds, as a fraction of the value. */
  readonly spread?: number
}

export const LOCKSTEP = "lockstep"
export const PLAIN = "plain code"
