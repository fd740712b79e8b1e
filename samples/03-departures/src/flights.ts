import { readFileSync } from "node:fs"
import { createRequire } from "node:module"
import { join } from "node:path"
import type { Flight } from "./airport.ts"

/** Reads 20,000 real US flights of early 2001, in time order, from the npm package vega-datasets. */
export function readFlights(): ReadonlyArray<Flight> {
  // The package exports only a loader that uses the network, so locate the data file relative to it.
  const loader = createRequire(import.meta.url).resolve("vega-datasets")
  const file = join(
    loader.slice(0, loader.lastIndexOf("vega-datasets")),
    "vega-datasets/data/flights-20k.json",
  )
  return JSON.parse(readFileSync(file, "utf8")) as ReadonlyArray<Flight> // from a pinned package
}
