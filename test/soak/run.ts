import { spawn } from "node:child_process"
import { once } from "node:events"
import { createInterface } from "node:readline"
import { stripVTControlCharacters } from "node:util"
import { commandOf, type Step } from "./plan.ts"

/** The result of one step of the soak. */
export interface StepResult {
  readonly name: string
  readonly minutes: number
  /** The commands that repeat the step's failures. Empty if the step passed. */
  readonly replays: ReadonlyArray<string>
}

export interface SoakOptions {
  readonly minutes: number
  /** Receives each step's command, and its output. */
  readonly onLine: (line: string) => void
}

/** The command with which the simulator and its tests name a failing world. */
const WORLD_REPLAY = /npm run simulate -- [\w -]*--seed \d+/

/** Runs the steps one after another. A failure does not stop the later steps. */
export async function runSoak(
  steps: ReadonlyArray<Step>,
  { minutes, onLine }: SoakOptions,
): Promise<ReadonlyArray<StepResult>> {
  const end = nowMinutes() + minutes
  const results: Array<StepResult> = []
  for (const [index, step] of steps.entries()) {
    const start = nowMinutes()
    const command = commandOf(step, steps.slice(index + 1), end - start)
    onLine(`\n[${index + 1}/${steps.length}] ${command}`)
    const replays = await runCommand(command, onLine)
    results.push({ name: step.name, minutes: nowMinutes() - start, replays })
  }
  return results
}

/** Returns the table of the steps, how to replay each failure, and the time taken against the time given. */
export function summaryOf(results: ReadonlyArray<StepResult>, minutesGiven: number): string {
  const failed = results.filter(({ replays }) => replays.length > 0)
  const taken = results.reduce((sum, { minutes }) => sum + minutes, 0)
  const overrun =
    taken > minutesGiven + 1
      ? ` That is more than the ${minutesGiven} given, because no step is left out.`
      : ""
  return [
    ...results.flatMap(({ name, minutes, replays }) => [
      `  ${replays.length === 0 ? "passed" : "FAILED"}  ${minutes.toFixed(1).padStart(5)} min  ${name}`,
      ...replays.map((replay) => `      replay: ${replay}`),
    ]),
    `${results.length - failed.length} of ${results.length} steps passed, in ${taken.toFixed(1)} minutes.${overrun}`,
  ].join("\n")
}

/** Runs a shell command. If it fails, returns the replays of single worlds that it printed, and the command itself. */
async function runCommand(command: string, onLine: SoakOptions["onLine"]): Promise<ReadonlyArray<string>> {
  const child = spawn(command, { shell: true, stdio: ["ignore", "pipe", "pipe"] })
  const worlds = new Set<string>()
  for (const input of [child.stdout, child.stderr])
    createInterface({ input }).on("line", (line) => {
      onLine(line)
      const [replay] = WORLD_REPLAY.exec(stripVTControlCharacters(line)) ?? []
      if (replay !== undefined) worlds.add(replay)
    })
  await once(child, "close")
  return child.exitCode === 0 ? [] : [...worlds, command]
}

function nowMinutes(): number {
  return performance.now() / 60_000
}
