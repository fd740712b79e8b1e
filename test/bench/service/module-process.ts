import { type ChildProcess, fork } from "node:child_process"

type Functions = Readonly<Record<string, (input: never) => Promise<unknown>>>

/** Runs a module of this folder in its own process, where `lockstep` is the built package. */
export class ModuleProcess<Module extends Functions> implements Disposable {
  readonly #child: ChildProcess

  constructor(file: string, nodeFlags: ReadonlyArray<string> = []) {
    this.#child = fork(import.meta.filename, [file], { execArgv: [...nodeFlags], serialization: "advanced" })
  }

  get pid(): number {
    return this.#child.pid ?? 0
  }

  /** Calls an exported function. Calls must not overlap. */
  call<Name extends keyof Module & string>(
    name: Name,
    input: Parameters<Module[Name]>[0],
  ): Promise<Awaited<ReturnType<Module[Name]>>> {
    return new Promise((resolve, reject) => {
      const onExit = (): void => reject(new Error(`The process exited during ${name}().`))
      this.#child.once("exit", onExit).once("message", ([result]: [Awaited<ReturnType<Module[Name]>>]) => {
        this.#child.off("exit", onExit)
        resolve(result)
      })
      this.#child.send([name, input])
    })
  }

  [Symbol.dispose](): void {
    this.#child.kill("SIGKILL")
  }
}

if (process.argv[1] === import.meta.filename) {
  const loading = import(`./${process.argv[2]}`)
  process.on("disconnect", () => process.exit())
  process.on("message", ([name, input]: [string, unknown]) => {
    void loading.then(async (module) => process.send?.([await module[name](input)]))
  })
}
