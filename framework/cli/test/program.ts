import { spawn } from "node:child_process"
import { once } from "node:events"
import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { buildPackage, PACKAGE } from "../../../test/package.ts"

await buildPackage()

/** A temporary user project in which `lockstep` resolves to the package that this repository builds. */
export class Project implements Disposable {
  readonly folder = mkdtempSync(join(tmpdir(), "lockstep-project-"))
  readonly #program: string

  /** `checkout` selects another built copy of this repository. */
  constructor(files: Record<string, string | Uint8Array> = {}, checkout: string = PACKAGE) {
    this.#program = join(checkout, "dist/cli.js")
    const modules = join(checkout, "node_modules")
    mkdirSync(join(modules, ".cache"), { recursive: true }) // shared, so that one project's bundle serves all
    mkdirSync(this.path("node_modules"))
    for (const { name } of readdirSync(modules, { withFileTypes: true }))
      symlinkSync(name === "lockstep" ? checkout : join(modules, name), this.path(`node_modules/${name}`))
    for (const [name, text] of Object.entries({ "package.json": '{ "type": "module" }', ...files }))
      this.write(name, text)
  }

  path(name: string): string {
    return join(this.folder, name)
  }

  write(name: string, text: string | Uint8Array): void {
    mkdirSync(dirname(this.path(name)), { recursive: true })
    writeFileSync(this.path(name), text)
  }

  /** Spawns `lockstep …`. `output` grows while the process runs. */
  start(...args: ReadonlyArray<string>) {
    return this.#spawn([this.#program, ...args])
  }

  /**
   * Spawns `lockstep …`, and watches for these texts in order, in what it prints or sends to a server. Just before the
   * last one, the process prints the signal's name and receives the signal.
   */
  startSignalled(
    trigger: readonly [...texts: Array<string>, NodeJS.Signals],
    ...args: ReadonlyArray<string>
  ) {
    const hook = `import { Socket } from "node:net"
const [{ write }, texts] = [Socket.prototype, ${JSON.stringify(trigger)}]
const signal = texts.pop()
Socket.prototype.write = function (data, ...rest) {
  if (texts.length > 0 && Buffer.from(data).includes(texts[0]) && texts.shift() && texts.length === 0) {
    write.call(process.stderr, signal + "\\n")
    process.kill(process.pid, signal)
  }
  return write.call(this, data, ...rest)
}`
    return this.#spawn([
      "--import",
      `data:text/javascript,${encodeURIComponent(hook)}`,
      this.#program,
      ...args,
    ])
  }

  #spawn(args: ReadonlyArray<string>) {
    const child = spawn(process.execPath, args, { cwd: this.folder })
    const output = { stdout: "", stderr: "" }
    for (const name of ["stdout", "stderr"] as const)
      child[name].setEncoding("utf8").on("data", (text) => (output[name] += text))
    const ended = once(child, "close").then(() => ({ code: child.exitCode, ...output }))
    return { child, output, ended, [Symbol.dispose]: () => void child.kill("SIGKILL") }
  }

  run(...args: ReadonlyArray<string>) {
    return this.start(...args).ended
  }

  [Symbol.dispose](): void {
    rmSync(this.folder, { recursive: true, force: true })
  }
}
