// Preload for `node --import`: gives a Linux process the Windows limits that Lockstep must respect. The platform
// is win32, most signals are unknown, no shell exists, and only a file that is open for writing can be synced.
import childProcess from "node:child_process"
import fs from "node:fs"
import { syncBuiltinESMExports } from "node:module"

const failure = (code, action) => Object.assign(new Error(`${code}: Windows cannot ${action}`), { code })

function checkSync(descriptor) {
  const [, flags] = /^flags:\s+(\d+)/m.exec(fs.readFileSync(`/proc/self/fdinfo/${descriptor}`, "utf8"))
  if (Number.parseInt(flags, 8) % 4 === fs.constants.O_RDONLY)
    throw failure("EPERM", "sync a read-only handle")
}

/** Calls `check` before each call of a method. */
function guard(owner, name, check) {
  const original = owner[name]
  owner[name] = function (...args) {
    check.apply(this, args)
    return original.apply(this, args)
  }
}

const handle = await fs.promises.open(import.meta.filename)
for (const name of ["sync", "datasync"])
  guard(Object.getPrototypeOf(handle), name, function () {
    checkSync(this.fd)
  })
await handle.close()
guard(fs, "fsyncSync", checkSync)
guard(childProcess.ChildProcess.prototype, "kill", (signal = "SIGTERM") => {
  if (!["SIGTERM", "SIGKILL", "SIGINT"].includes(signal))
    throw failure("ERR_UNKNOWN_SIGNAL", `send ${signal}`)
})
guard(childProcess.ChildProcess.prototype, "spawn", ({ file }) => {
  if (/(^|\/)(ba)?sh$/.test(file)) throw failure("ENOENT", `run ${file}`)
})
Object.defineProperty(process, "platform", { value: "win32" })
Object.assign(process, { getuid: undefined, getgid: undefined })
syncBuiltinESMExports()
