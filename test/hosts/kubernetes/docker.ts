// A stand-in for `docker build -f FILE -t NAME CONTEXT` and `docker push NAME`. The base image is ignored.
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join, posix } from "node:path"
import { parseArgs } from "node:util"
import { type ImageConfig, LAB } from "./layout.ts"

function build(file: string, context: string, image: string): void {
  const config: ImageConfig = { workingDir: "/", env: {}, entrypoint: [], cmd: [] }
  rmSync(image, { recursive: true, force: true })
  mkdirSync(image, { recursive: true })
  for (const [, instruction, text = ""] of readFileSync(file, "utf8").matchAll(/^([A-Z]+) (.+)$/gm)) {
    const words = text.split(" ").filter((word) => !word.startsWith("--"))
    const [source = "", target = ""] = words
    if (instruction === "COPY")
      cpSync(join(context, source), join(image, "root", posix.resolve(config.workingDir, target)), {
        recursive: true,
      })
    else if (instruction === "WORKDIR") Object.assign(config, { workingDir: text })
    else if (instruction === "CMD") Object.assign(config, { cmd: JSON.parse(text) })
    else if (instruction === "ENV")
      Object.assign(config.env, Object.fromEntries(words.map((one) => one.split("="))))
    else if (!["ARG", "FROM", "LABEL", "USER"].includes(instruction ?? ""))
      throw new Error(`The stand-in for docker cannot run ${instruction}.`)
  }
  writeFileSync(join(image, "config.json"), JSON.stringify(config))
}

const { values, positionals } = parseArgs({
  options: { file: { type: "string", short: "f" }, tag: { type: "string", short: "t" } },
  allowPositionals: true,
})
const [verb, subject = ""] = positionals
if (verb === "build") build(values.file ?? "", subject, LAB.image("built", values.tag ?? ""))
else if (verb === "push")
  cpSync(LAB.image("built", subject), LAB.image("pushed", subject), { recursive: true })
else throw new Error(`The stand-in for docker cannot ${verb}.`)
