import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from "node:fs"
import { basename, dirname, join, relative, resolve } from "node:path"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { print } from "../subcommand.ts"
import { findOwnPackage, packPackage } from "./own-package.ts"
import { type InitPlan, planProject } from "./plan.ts"

/** Runs `lockstep init`. */
export async function runInit(given: string): Promise<void> {
  const folder = resolve(given)
  const own = findOwnPackage()
  const read = (path: string): string | undefined =>
    existsSync(join(folder, path)) ? readFileSync(join(folder, path), "utf8") : undefined
  const plan = withFailure("refused", "Nothing was changed.", () => {
    if (statSync(folder, { throwIfNoEntry: false })?.isDirectory() === false)
      throw new Failure("usage", `${given} is a file. Nothing was changed.`, "name a folder")
    return planProject({ name: basename(folder), read, lockstep: own.manifest })
  })
  withFailure("unfinished", "Some files may have been created.", () => {
    const files = new Map<string, string | Buffer>(plan.files)
    if (plan.tarball !== undefined && !existsSync(join(folder, plan.tarball)))
      files.set(plan.tarball, packPackage(own))
    for (const [path, contents] of files) {
      mkdirSync(dirname(join(folder, path)), { recursive: true })
      writeFileSync(join(folder, path), contents, { flag: "wx" })
      print(`created  ${path}`)
    }
    if (plan.packageJson === undefined) return
    writeFileSync(join(folder, "package.json"), plan.packageJson.text)
    print(`added    ${plan.packageJson.added.join(", ")} to package.json`)
  })
  print(formatNextSteps(plan, relative(".", folder) === "" ? undefined : given))
}

function withFailure<Result>(kind: Failure["kind"], effect: string, run: () => Result): Result {
  try {
    return run()
  } catch (cause) {
    if (cause instanceof Failure) throw cause
    throw new Failure(
      kind,
      `${errorMessageOf(cause)}. ${effect}`,
      "fix the cause, then run the same command again",
    )
  }
}

function formatNextSteps({ kept, advice, steps, calls }: InitPlan, folder: string | undefined): string {
  return [
    ...kept.map((path) => `kept     ${path}`),
    ...section("Change by hand:", advice),
    ...section("Next:", [...(folder === undefined ? [] : [`cd ${quotePath(folder)}`]), ...steps]),
    ...section("Then, in a second terminal:", calls),
  ].join("\n")
}

function section(heading: string, lines: ReadonlyArray<string>): ReadonlyArray<string> {
  return lines.length === 0 ? [] : ["", heading, "", ...lines.map((line) => `  ${line}`)]
}

function quotePath(given: string): string {
  const path = given.startsWith("-") ? `./${given}` : given
  if (/^[\w./-]+$/.test(path)) return path
  return process.platform === "win32" ? `"${path}"` : `'${path.replaceAll("'", `'\\''`)}'`
}
