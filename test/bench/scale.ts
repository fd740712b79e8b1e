/**
 * The size of a benchmark run. `"quick"` checks within a minute that everything runs, and gives rough
 * figures.
 */
export type Scale = "quick" | "full"
