import { readFileSync } from "node:fs"
import { drawResults, type Results } from "./results.ts"

/**
 * Draws saved output of `npm run bench -- --json`. Usage:
 * `npm run --silent bench:plot -- run.json … > picture.svg`
 */
const runs = process.argv.slice(2).map((file): Results => JSON.parse(readFileSync(file, "utf8")))
process.stdout.write(drawResults(runs))
