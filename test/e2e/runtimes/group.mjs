// Runs the command in the arguments, and passes it the address of a group.
import { spawn } from "node:child_process"
import { once } from "node:events"
import { develop } from "lockstep/develop"
import { Till } from "./actors.mjs"

await using group = await develop([Till], { onEvent() {} })
const [program, ...args] = process.argv.slice(2)
const [code] = await once(
  spawn(program, [...args, group.servers], { stdio: "inherit", timeout: 60_000 }),
  "close",
)
process.exitCode = code ?? 1
