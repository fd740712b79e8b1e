import { spawnSync } from "node:child_process"
import { readdirSync } from "node:fs"
import { join } from "node:path"
import { DatabaseSync } from "node:sqlite"
import { afterAll, expect, it } from "vitest"
import { PACKAGE } from "../../../test/package.ts"
import { writeWholeFile } from "../src/backup/archive.ts"
import { manifestOf } from "../src/init/templates.ts"
import { Project } from "./program.ts"

const project = new Project()
afterAll(() => project[Symbol.dispose]())
{
  using database = new DatabaseSync(project.path("a.db"))
  database.exec("CREATE TABLE t (a)")
}
const SQL = ["sql", "--from", "a.db"]
const ENDLESS = "with recursive n(i) as (select 1 union all select i + 1 from n) select i from n"

it.each([
  ["--help"],
  [...SQL, "--json", "select hex(zeroblob(2000))"],
  [...SQL, "--csv", ENDLESS],
  [...SQL, ENDLESS],
])("fails if the disk takes only a part of the output of %s (%#)", (...args) => {
  const command = [process.execPath, join(PACKAGE, "dist/cli.js"), ...args]
  const { status, stderr } = spawnSync("sh", ["-c", 'ulimit -f 1 && exec "$@" >out', "sh", ...command], {
    cwd: project.folder,
    env: { NODE_DISABLE_COMPILE_CACHE: "1" },
    encoding: "utf8",
  })
  expect(stderr).toMatch(/^(.*rows.*\n)*lockstep: the output is incomplete: EFBIG.*\nNext: .*\n$/)
  expect(status).toBe(1)
})

it("leaves no part of a file that the disk does not take", async () => {
  const cut = writeWholeFile(project.path("cut.txt"), async (handle) => {
    await handle.writeFile("a part")
    throw Object.assign(new Error("ENOSPC: no space left on device"), { syscall: "write" })
  })
  await expect(cut).rejects.toThrow(/cut.txt was not written: ENOSPC/)
  expect(readdirSync(project.folder).filter((name) => name.startsWith("cut"))).toEqual([])
})

it("ends a listing quietly when its reader leaves", async () => {
  using listing = project.start(...SQL, "--csv", ENDLESS)
  listing.child.stdout.destroy()
  expect(await listing.ended).toMatchObject({ code: 0, stderr: "" })
})

it("does not call a command done because its reader has left", async () => {
  project.write("lockstep.yaml", manifestOf({ group: "main", actors: "actors.js" }))
  project.write(
    "actors.js",
    `process.stdout.write("loading"); await new Promise((done) => setTimeout(done, 50)); throw new Error("late")`,
  )
  using render = project.start("render", "systemd")
  render.child.stdout.destroy()
  expect(await render.ended).toMatchObject({ code: 2, stderr: expect.stringContaining("late") })
})
