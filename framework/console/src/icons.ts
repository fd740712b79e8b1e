import { type Markup, markup } from "./markup.ts"

/** Outlines on a grid of 16 by 16. */
const OUTLINES = {
  pulse: "M1.5 8h3l2-5 3 10 2-5h3",
  cube: "M8 1.75 13.5 4.75v6.5L8 14.25 2.5 11.25v-6.5zM2.5 4.75 8 7.75l5.5-3M8 7.75v6.5",
  arrows: "M2.5 5h11M10.75 2.25 13.5 5l-2.75 2.75M13.5 11h-11M5.25 8.25 2.5 11l2.75 2.75",
  flag: "M3.5 14V2.5h9l-2 3.25 2 3.25h-9",
  warning: "M8 2.25 14.25 13.25H1.75zM8 6.5v3M8 11.4v.1",
  letter: "M2 3.5h12v9H2zM2 4l6 4.75L14 4",
  fork: "M8 14V9L3.5 4.5M8 9l4.5-4.5M3 7V4h3M13 7V4h-3",
  search: "M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9M10.5 10.5l3 3",
  lock: "M3.5 7h9v6.5h-9zM5.5 7V5a2.5 2.5 0 0 1 5 0v2",
  steps: "M2 3.5h6M5 8h6M8 12.5h6",
} as const

export type IconName = keyof typeof OUTLINES

/** Returns a decorative icon. The text beside it carries the meaning. */
export function icon(name: IconName): Markup {
  return markup`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d="${OUTLINES[name]}"/></svg>`
}
